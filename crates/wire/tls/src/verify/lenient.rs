//! Path validation for leaf certificates that Go accepts but webpki rejects: version 1 certificates
//! (which `openssl x509 -req` creates without an extensions file) and CA certificates.
//!
//! It follows RFC 5280 with one exception: a path through a CA with name constraints is rejected
//! instead of checked.

use std::cell::Cell;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};

use crate::formats::certificate::{Certificate, Usage};
use crate::formats::der;
use crate::verify::verify_error::VerifyError;

/// Limits on the intermediates in a path and on signature checks, which bound the cost of a
/// malicious chain.
const MAX_DEPTH: usize = 6;
const MAX_SIGNATURE_CHECKS: usize = 32;

struct Search<'a> {
    roots: Vec<Certificate<'a>>,
    intermediates: Vec<Certificate<'a>>,
    now: i64,
    usage: Usage,
    algorithms: &'a WebPkiSupportedAlgorithms,
    signatures: Cell<usize>,
}

/// Checks that there is a path from the first certificate of `chain`, through its other
/// certificates, to one of `roots`.
pub(crate) fn verify<'a>(
    chain: &'a [CertificateDer<'_>],
    roots: &'a [CertificateDer<'static>],
    now: i64,
    usage: Usage,
    algorithms: &'a WebPkiSupportedAlgorithms,
) -> Result<(), VerifyError> {
    let (leaf, others) = chain.split_first().ok_or_else(VerifyError::malformed)?;
    let leaf = Certificate::parse(leaf)?;
    leaf.check_time(now)?;
    leaf.check_usage(usage)?;
    leaf.check_critical()?;
    let parse = |der| Certificate::parse(der).ok();
    let search = Search {
        roots: roots.iter().map(AsRef::as_ref).filter_map(parse).collect(),
        intermediates: others.iter().map(AsRef::as_ref).filter_map(parse).collect(),
        now,
        usage,
        algorithms,
        signatures: Cell::new(0),
    };
    search.find_path(&leaf, &mut Vec::new())
}

impl Search<'_> {
    /// Searches for a path from `subject` to a root. `path` holds the intermediates used so far,
    /// which prevents cycles.
    fn find_path(
        &self,
        subject: &Certificate<'_>,
        path: &mut Vec<usize>,
    ) -> Result<(), VerifyError> {
        let mut reason = VerifyError::UnknownAuthority;
        for root in &self.roots {
            match self.check_issuer(root, subject, path.len(), true) {
                Ok(()) => return Ok(()),
                Err(error) => keep_most_specific(&mut reason, error),
            }
        }
        if path.len() == MAX_DEPTH {
            return Err(reason);
        }
        for (index, issuer) in self.intermediates.iter().enumerate() {
            if path.contains(&index) {
                continue;
            }
            let step = self
                .check_issuer(issuer, subject, path.len(), false)
                .and_then(|()| {
                    path.push(index);
                    let further = self.find_path(issuer, path);
                    path.pop();
                    further
                });
            match step {
                Ok(()) => return Ok(()),
                Err(error) => keep_most_specific(&mut reason, error),
            }
        }
        Err(reason)
    }

    /// Checks that `issuer` issued `subject`, in a path with `depth` intermediates below the
    /// issuer.
    fn check_issuer(
        &self,
        issuer: &Certificate<'_>,
        subject: &Certificate<'_>,
        depth: usize,
        root: bool,
    ) -> Result<(), VerifyError> {
        if issuer.x509.subject().as_raw() != subject.x509.issuer().as_raw()
            || !issuer.may_sign()
            || (!root && !issuer.is_v3())
        {
            return Err(VerifyError::UnknownAuthority);
        }
        if let Some((_, Some(limit))) = issuer.basic_constraints()
            && depth > limit as usize
        {
            return Err(VerifyError::path_length());
        }
        issuer.check_time(self.now)?;
        issuer.check_usage(self.usage)?;
        issuer.check_critical()?;
        if !matches!(issuer.x509.name_constraints(), Ok(None)) {
            return Err(VerifyError::Other(
                "x509: name constraints cannot be applied to a certificate of version 1 or of an authority".to_owned(),
            ));
        }
        self.signatures.set(self.signatures.get() + 1);
        if self.signatures.get() > MAX_SIGNATURE_CHECKS {
            return Err(VerifyError::UnknownAuthority);
        }
        signed_by(subject, issuer, self.algorithms)
    }
}

/// Keeps the first error that is more specific than an unknown issuer.
fn keep_most_specific(reason: &mut VerifyError, error: VerifyError) {
    if *reason == VerifyError::UnknownAuthority {
        *reason = error;
    }
}

/// Verifies the signature of `subject` with the issuer's key, using the algorithm that the
/// certificate names.
fn signed_by(
    subject: &Certificate<'_>,
    issuer: &Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), VerifyError> {
    if subject.x509.signature_algorithm != subject.x509.tbs_certificate.signature
        || subject.x509.signature_value.unused_bits != 0
    {
        return Err(VerifyError::malformed());
    }
    let named = der::signature_algorithm(subject.der).ok_or_else(VerifyError::malformed)?;
    let key = SubjectPublicKeyInfoDer::from(issuer.x509.public_key().raw);
    let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| VerifyError::malformed())?;
    let message = subject.x509.tbs_certificate.as_ref();
    let signature = subject.x509.signature_value.as_ref();
    let valid = algorithms
        .all
        .iter()
        .filter(|algorithm| algorithm.signature_alg_id().as_ref() == named)
        .any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok());
    if valid {
        Ok(())
    } else {
        Err(VerifyError::UnknownAuthority)
    }
}
