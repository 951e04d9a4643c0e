//! Certificate policy validation (RFC 5280, section 6.1).
//!
//! etcd requires no particular policy, so it only matters whether any policy is valid along the
//! whole path. The deepest level of the RFC's policy tree decides that, and only it is kept.

use std::collections::BTreeSet;

use crate::formats::certificate::Certificate;
use crate::formats::extensions::Policies;
use crate::verify::verify_error::VerifyError;

/// The encoded OID 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

type PolicySet<'a> = BTreeSet<&'a [u8]>;

/// Validates a path that starts with the leaf. It excludes the root, whose policy extensions have
/// no effect.
pub(crate) fn check(path: &[&Certificate<'_>]) -> Result<(), VerifyError> {
    let (leaf, intermediates) = path.split_first().ok_or_else(VerifyError::malformed)?;
    let mut expected = PolicySet::from([ANY_POLICY]);
    let mut until_explicit = u64::MAX;
    let mut until_no_mapping = u64::MAX;
    let mut until_no_any = u64::MAX;
    // Go disregards mappings, even invalid ones, from the first certificate without policies on.
    let mut all_have_policies = true;
    for certificate in intermediates.iter().rev() {
        let policies = &certificate.extensions.policies;
        let is_self_issued = certificate.is_self_issued();
        expected = policies.valid(&expected, until_no_any > 0 || is_self_issued);
        all_have_policies &= !policies.asserted.is_empty();
        if all_have_policies {
            expected = policies.map(&expected, until_no_mapping > 0)?;
        }
        for (counter, limit) in [
            (&mut until_explicit, policies.require_explicit),
            (&mut until_no_mapping, policies.inhibit_mapping),
            (&mut until_no_any, policies.inhibit_any),
        ] {
            let remaining = counter.saturating_sub(u64::from(!is_self_issued));
            *counter = remaining.min(limit.unwrap_or(u64::MAX));
        }
    }
    let policies = &leaf.extensions.policies;
    // The leaf itself uses up one step.
    let is_required = until_explicit <= 1 || policies.require_explicit == Some(0);
    if is_required && policies.valid(&expected, until_no_any > 0).is_empty() {
        return Err(VerifyError::invalid_policies());
    }
    Ok(())
}

impl<'a> Policies<'a> {
    /// Returns the policies that are valid for this certificate, given those its issuer expects.
    fn valid(&self, expected: &PolicySet<'a>, may_assert_any: bool) -> PolicySet<'a> {
        let mut valid = self.asserted.clone();
        let asserts_any = valid.remove(ANY_POLICY);
        if !expected.contains(ANY_POLICY) {
            valid.retain(|policy| expected.contains(policy));
        }
        if asserts_any && may_assert_any {
            valid.extend(expected);
        }
        valid
    }

    /// Returns the policies that this CA expects of the next certificate. An inhibited mapping
    /// drops its policy.
    fn map(&self, valid: &PolicySet<'a>, may_map: bool) -> Result<PolicySet<'a>, VerifyError> {
        let mut expected = valid.clone();
        for &(from, _) in &self.mappings {
            expected.remove(from);
        }
        if !may_map {
            return Ok(expected);
        }
        for &(from, to) in &self.mappings {
            if from == ANY_POLICY || to == ANY_POLICY {
                return Err(VerifyError::invalid_policies());
            }
            if valid.contains(from) || valid.contains(ANY_POLICY) {
                expected.insert(to);
            }
        }
        Ok(expected)
    }
}
