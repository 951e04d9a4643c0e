//! Certification path building and validation, by the rules of Go's `crypto/x509`.
//! `docs/internals/decisions.md` says why no library does this.
//!
//! Anyone who can reach a listener can send a chain, so the search is bounded.

use rustls::crypto::WebPkiSupportedAlgorithms;

use crate::formats::certificate::{Certificate, Usage};
use crate::verify::verify_error::VerifyError;
use crate::verify::{name_constraints, policies};

/// Signature checks for one chain, as in Go. Each step of the search needs one, so this also bounds
/// its depth and the number of paths.
const MAX_SIGNATURE_CHECKS: usize = 100;
/// Comparisons of a name with a constraint, for all paths of one chain.
const MAX_NAME_COMPARISONS: usize = 1_000_000;

/// The inputs of a search for a path from a leaf to a root.
pub(crate) struct Search<'a> {
    pub(crate) roots: &'a [Certificate<'a>],
    pub(crate) intermediates: &'a [Certificate<'a>],
    pub(crate) now: i64,
    pub(crate) usage: Usage,
    pub(crate) algorithms: &'a WebPkiSupportedAlgorithms,
}

/// The work that a search may still do.
struct Budget {
    signatures: usize,
    comparisons: usize,
}

/// Checks what every certificate of a path must satisfy by itself, including the root.
pub(crate) fn check_certificate(
    certificate: &Certificate<'_>,
    now: i64,
    usage: Usage,
) -> Result<(), VerifyError> {
    if certificate.extensions.has_unhandled_critical {
        return Err(VerifyError::critical_extension());
    }
    certificate.check_time(now)?;
    certificate.check_usage(usage)
}

impl<'a> Search<'a> {
    /// Checks that at least one valid path leads from `leaf` to a root.
    pub(crate) fn verify(&self, leaf: &'a Certificate<'a>) -> Result<(), VerifyError> {
        check_certificate(leaf, self.now, self.usage)?;
        let mut budget = Budget {
            signatures: MAX_SIGNATURE_CHECKS,
            comparisons: MAX_NAME_COMPARISONS,
        };
        self.extend(&[leaf], &mut budget)
    }

    /// Tries each issuer of the last certificate in `path`, which starts with the leaf. Returns the
    /// first error that is more specific than an unknown authority.
    fn extend(&self, path: &[&'a Certificate<'a>], budget: &mut Budget) -> Result<(), VerifyError> {
        let subject = path.last().ok_or_else(VerifyError::malformed)?;
        let roots = candidates(self.roots, subject).map(|root| (root, true));
        // Versions 1 and 2 cannot state that they are CAs, so only the CA file can make them one.
        let intermediates =
            candidates(self.intermediates, subject).filter(|one| one.extensions.is_ca);
        let mut reason = VerifyError::UnknownAuthority;
        for (issuer, is_root) in roots.chain(intermediates.map(|one| (one, false))) {
            if budget.signatures == 0 {
                break;
            }
            budget.signatures -= 1;
            if !issuer.may_sign()
                || path.iter().any(|earlier| is_same_entity(earlier, issuer))
                || !is_signed_by(subject, issuer, self.algorithms)
            {
                continue;
            }
            match self.continue_through(path, issuer, is_root, budget) {
                Ok(()) => return Ok(()),
                Err(error) if reason == VerifyError::UnknownAuthority => reason = error,
                Err(_) => {}
            }
        }
        Err(reason)
    }

    /// Continues `path` with `issuer`, which has signed its last certificate.
    fn continue_through(
        &self,
        path: &[&'a Certificate<'a>],
        issuer: &'a Certificate<'a>,
        is_root: bool,
        budget: &mut Budget,
    ) -> Result<(), VerifyError> {
        check_certificate(issuer, self.now, self.usage)?;
        if let Some(limit) = issuer.extensions.path_length
            && path.len() as u64 - 1 > limit
        {
            return Err(VerifyError::path_length());
        }
        let longer = [path, &[issuer]].concat();
        if !is_root {
            return self.extend(&longer, budget);
        }
        // These cost the most, so they only see certificates that a trusted CA vouches for.
        policies::check(path)?;
        name_constraints::check(&longer, &mut budget.comparisons)
    }
}

/// Returns the certificates of `pool` that have the name of the subject's issuer. Those with the
/// right key identifier come first, and those with a wrong one last, so that the search finds the
/// issuer among more namesakes than it may check signatures.
fn candidates<'a>(
    pool: &'a [Certificate<'a>],
    subject: &Certificate<'_>,
) -> std::vec::IntoIter<&'a Certificate<'a>> {
    let wanted = subject.extensions.authority_key_id;
    let mut found: Vec<_> = pool
        .iter()
        .filter(|one| one.subject.raw == subject.issuer.raw)
        .collect();
    found.sort_by_key(|one| {
        let id = one.extensions.subject_key_id;
        (id != wanted, !id.is_empty() && !wanted.is_empty())
    });
    found.into_iter()
}

/// Returns whether a path with both certificates would have a loop.
fn is_same_entity(a: &Certificate<'_>, b: &Certificate<'_>) -> bool {
    a.subject.raw == b.subject.raw
        && a.key_info == b.key_info
        && a.extensions.alt_names == b.extensions.alt_names
}

/// Verifies the signature of `subject` with the issuer's key, using the algorithm that the
/// certificate names.
fn is_signed_by(
    subject: &Certificate<'_>,
    issuer: &Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let named = subject.algorithm.signature_id();
    algorithms
        .all
        .iter()
        .filter(|algorithm| Some(algorithm.signature_alg_id()) == named)
        .any(|algorithm| {
            issuer
                .key
                .verifies(*algorithm, subject.signed, &subject.signature)
        })
}
