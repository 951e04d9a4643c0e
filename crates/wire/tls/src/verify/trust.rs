//! Trust store and certificate chain verification.

use std::collections::HashSet;

use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::Error;
use crate::formats::certificate::Certificate;
use crate::verify::path::{self, Search};
use crate::verify::presented::Presented;
use crate::verify::verify_error::VerifyError;

/// Maximum total size of the CA names sent to clients as hints.
const MAX_HINT_BYTES: usize = 32 << 10;

/// The certificates of a trusted CA file, or of the system.
#[derive(Debug, Default)]
pub(crate) struct TrustStore {
    /// All certificates, including non-CAs: Go accepts a leaf that is itself in the list.
    all: Vec<CertificateDer<'static>>,
    /// The subject of each certificate in `all`, so that a handshake parses only those it needs.
    subjects: Vec<DistinguishedName>,
    /// Whether a CA can sign and had not expired when it was loaded.
    has_anchors: bool,
    sends_hints: bool,
}

impl TrustStore {
    /// Creates a trust store from the certificates of a file. As in etcd, an empty list is valid
    /// and trusts nothing, whereas an invalid certificate is an error.
    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>, now: i64) -> Result<Self, Error> {
        let mut trust = Self::default();
        for der in distinct(certificates) {
            trust.add(&der, now).map_err(Error::Malformed)?;
        }
        // The hints must fit into one handshake message. An empty list means any CA.
        let length: usize = trust.subjects.iter().map(|a| a.as_ref().len() + 4).sum();
        trust.sends_hints = length <= MAX_HINT_BYTES;
        Ok(trust)
    }

    /// Loads the system's certificates, skipping unusable ones.
    pub(crate) fn system(now: i64) -> Self {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!(error = %error, "a certificate of the system cannot be used");
        }
        let mut trust = Self::default();
        for der in distinct(found.certs) {
            let _ = trust.add(&der, now);
        }
        trust
    }

    fn add(&mut self, der: &CertificateDer<'static>, now: i64) -> Result<(), String> {
        let certificate = Certificate::parse(der)?;
        self.has_anchors |= certificate.may_sign() && now <= certificate.not_after;
        self.subjects.push(certificate.subject.raw.to_vec().into());
        self.all.push(der.clone());
        Ok(())
    }

    /// Returns all trusted certificates.
    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.all
    }

    /// Returns whether there is no usable CA.
    pub(crate) fn has_no_anchors(&self) -> bool {
        !self.has_anchors
    }

    /// Returns the names by which clients select a certificate. Go and Java send a trusted
    /// self-signed leaf only if it is named too.
    pub(crate) fn hints(&self) -> &[DistinguishedName] {
        if self.sends_hints {
            &self.subjects
        } else {
            &[]
        }
    }

    /// Verifies the leaf of `chain` against this trust store.
    pub(crate) fn verify(
        &self,
        chain: &Presented<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), VerifyError> {
        let leaf = &chain.leaf;
        let usage = chain.usage;
        let now = now.as_secs() as i64;
        if self.all.iter().any(|trusted| trusted.as_ref() == leaf.der) {
            return path::check_certificate(leaf, now, usage);
        }
        let is_named = |subject: &[u8]| chain.certificates().any(|one| one.issuer.raw == subject);
        let roots: Vec<_> = self
            .all
            .iter()
            .zip(&self.subjects)
            .filter(|(_, subject)| is_named(subject.as_ref()))
            .filter_map(|(der, _)| Certificate::parse(der).ok())
            .collect();
        let search = Search {
            roots: &roots,
            intermediates: &chain.intermediates,
            now,
            usage,
            algorithms,
        };
        search.verify(leaf)
    }
}

/// Removes repeated certificates, which would use up the signature checks of a search.
fn distinct(mut certificates: Vec<CertificateDer<'static>>) -> Vec<CertificateDer<'static>> {
    let mut seen = HashSet::new();
    certificates.retain(|der| seen.insert(der.to_vec()));
    certificates
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::*;
    use crate::formats::certificate::Usage;
    use crate::server::crl::Revoked;

    #[test]
    fn hints_name_a_trusted_certificate_that_is_no_ca() {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::ExplicitNoCa;
        let leaf = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let trust = TrustStore::new(vec![leaf.der().clone()], 1_700_000_000).unwrap();
        assert!(trust.has_no_anchors());
        assert_eq!(trust.hints().len(), 1);
    }

    /// Any client that can reach the listener can send an arbitrary certificate.
    #[test]
    fn corrupt_certificates_are_rejected_without_panic() {
        let mut params = CertificateParams::new(vec!["ca".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let ca = CertifiedIssuer::self_signed(params.clone(), key).unwrap();
        let trust = TrustStore::new(vec![ca.der().clone()], 1_700_000_000).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let algorithms = provider.signature_verification_algorithms;
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_700_000_000));
        let leaf_key = KeyPair::generate().unwrap();
        let mut leaf =
            CertificateParams::new(vec!["a.example".to_owned(), "10.0.0.1".to_owned()]).unwrap();
        let mut chains = Vec::new();
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Constrained(1))] {
            leaf.is_ca = is_ca;
            let der = leaf.signed_by(&leaf_key, &ca).unwrap().der().clone();
            chains.push([der, ca.der().clone()]);
        }
        let mut state = 7_u64;
        let mut random = |limit: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % limit
        };
        let verify = |chain: &[CertificateDer<'_>]| {
            trust.verify(&Presented::parse(chain, Usage::Client)?, now, &algorithms)
        };
        for chain in &chains {
            assert_eq!(verify(chain), Ok(()));
            for _ in 0..1500 {
                let mut bytes = chain[0].to_vec();
                for _ in 0..=random(3) {
                    let index = random(bytes.len());
                    bytes[index] = random(256) as u8;
                }
                if random(8) == 0 {
                    bytes.truncate(random(bytes.len()));
                }
                if bytes == *chain[0] {
                    continue;
                }
                let corrupt = [CertificateDer::from(bytes), chain[1].clone()];
                assert!(verify(&corrupt).is_err());
                if let Ok(certificate) = Certificate::parse(&corrupt[0]) {
                    let _ = (certificate.names(), certificate.common_name());
                }
                let _ = Revoked::parse(&corrupt[0]);
                let _ = Revoked::default().check(&corrupt);
            }
        }
    }
}
