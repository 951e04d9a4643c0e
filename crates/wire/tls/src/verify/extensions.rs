//! Validation of a certificate's extensions. The other checks read an extension that did not parse
//! as absent, so every certificate of a path passes this one first.

use std::collections::BTreeSet;

use go_compat::Url;
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Extension, X509Version};

use crate::formats::certificate::Certificate;
use crate::formats::der;
use crate::verify::name_constraints::{Constraints, is_domain};
use crate::verify::verify_error::VerifyError;

// The last components of the extensions' OIDs, below 2.5.29.
const KEY_USAGE: u8 = 15;
const SUBJECT_ALT_NAME: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
const CRL_DISTRIBUTION_POINTS: u8 = 31;
const POLICIES: u8 = 32;
const POLICY_MAPPINGS: u8 = 33;
const POLICY_CONSTRAINTS: u8 = 36;
const EXTENDED_KEY_USAGE: u8 = 37;
const INHIBIT_ANY_POLICY: u8 = 54;

/// Rejects an extension that is repeated, malformed, or critical and not understood.
pub(crate) fn check(certificate: &Certificate<'_>) -> Result<(), VerifyError> {
    if certificate.x509.version().0 > X509Version::V3.0 {
        return Err(VerifyError::malformed());
    }
    let mut seen = BTreeSet::new();
    for extension in certificate.x509.extensions() {
        let is_first = seen.insert(extension.oid.as_bytes());
        match is_understood(extension).filter(|_| is_first) {
            None => return Err(VerifyError::invalid_extension(extension)),
            Some(false) if extension.critical => return Err(VerifyError::critical_extension()),
            Some(_) => {}
        }
    }
    Ok(())
}

/// Returns whether the extension may be critical, or `None` if it is malformed.
fn is_understood(extension: &X509Extension<'_>) -> Option<bool> {
    let id = match extension.oid.as_bytes() {
        [0x55, 0x1d, id] => *id,
        // Padding would make a known OID look unknown.
        [0x80, ..] => return None,
        oid if oid.windows(2).any(|two| two[0] < 0x80 && two[1] == 0x80) => return None,
        _ => return Some(false),
    };
    match (id, extension.parsed_extension()) {
        (NAME_CONSTRAINTS, _) => Some(!Constraints::parse(extension.value)?.has_unchecked_forms),
        (CRL_DISTRIBUTION_POINTS, _) => der::take(extension.value, der::SEQUENCE).map(|_| true),
        (_, ParsedExtension::SubjectAlternativeName(names)) => {
            let mut names = names.general_names.iter();
            names.try_fold(false, |any, name| Some(is_known_form(name)? || any))
        }
        (_, ParsedExtension::CertificatePolicies(policies)) => {
            let mut seen = BTreeSet::new();
            let mut ids = policies.iter().map(|policy| policy.policy_id.as_bytes());
            ids.all(|id| seen.insert(id)).then_some(true)
        }
        (
            KEY_USAGE | SUBJECT_ALT_NAME | BASIC_CONSTRAINTS | POLICIES | POLICY_MAPPINGS
            | POLICY_CONSTRAINTS | EXTENDED_KEY_USAGE | INHIBIT_ANY_POLICY,
            parsed,
        ) => parsed.error().is_none().then_some(true),
        _ => Some(false),
    }
}

/// Returns whether a name has one of the four forms that Go reads, or `None` if it is malformed.
fn is_known_form(name: &GeneralName<'_>) -> Option<bool> {
    let is_valid = match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => text.is_ascii(),
        GeneralName::URI(text) => {
            text.is_ascii() && Url::parse(text).is_ok_and(|url| is_domain(&url.host))
        }
        GeneralName::IPAddress(bytes) => matches!(bytes.len(), 4 | 16),
        // A mail address, DNS name or URI that is not even UTF-8.
        GeneralName::Invalid(tag, _) if matches!(tag.0, 1 | 2 | 6) => false,
        _ => return Some(false),
    };
    is_valid.then_some(true)
}
