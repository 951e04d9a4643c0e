//! The extensions of a certificate.
//!
//! Every extension that Go parses is parsed here too, even one that no check uses, because a
//! malformed one makes Go reject the whole certificate. Also like Go, most parsers ignore what
//! follows the fields that they read.

use std::collections::BTreeSet;

use crate::formats::alt_names::{self, AltName, URI};
use crate::formats::constraints::Constraints;
use crate::formats::der::{self, INTEGER, OCTET_STRING, OID, Reader, constructed, primitive};

// The OIDs below 2.5.29.
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
const POLICIES: &[u8] = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
pub(crate) const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
/// The OID 1.3.6.1.5.5.7.1.1.
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];

/// One extension of a certificate or of a revocation list, with its value still encoded.
pub(crate) struct Extension<'a> {
    pub(crate) oid: &'a [u8],
    is_critical: bool,
    pub(crate) value: Reader<'a>,
}

/// What the extensions of one certificate say. The default is a certificate without any.
#[derive(Default)]
pub(crate) struct Extensions<'a> {
    pub(crate) is_ca: bool,
    /// How many intermediates may follow this CA in a path.
    pub(crate) path_length: Option<u64>,
    /// Whether there is a key usage that is not empty and lacks `keyCertSign`.
    pub(crate) forbids_signing: bool,
    /// The OIDs of the extended key usage. An empty list allows any use.
    pub(crate) purposes: Vec<&'a [u8]>,
    /// Host checks and name constraints both read this list, so that no name counts for one and
    /// escapes the other.
    pub(crate) alt_names: Vec<AltName<'a>>,
    pub(crate) constraints: Option<Constraints<'a>>,
    pub(crate) policies: Policies<'a>,
    /// Key identifiers are empty if they are absent.
    pub(crate) subject_key_id: &'a [u8],
    pub(crate) authority_key_id: &'a [u8],
    /// Whether an extension is critical but not understood, which makes the certificate unusable in
    /// a path.
    pub(crate) has_unhandled_critical: bool,
}

/// The policy extensions. Each number counts the certificates that may follow before the
/// restriction applies.
#[derive(Default)]
pub(crate) struct Policies<'a> {
    pub(crate) asserted: BTreeSet<&'a [u8]>,
    /// Pairs of the issuer's policy and the subject's.
    pub(crate) mappings: Vec<(&'a [u8], &'a [u8])>,
    pub(crate) require_explicit: Option<u64>,
    pub(crate) inhibit_mapping: Option<u64>,
    pub(crate) inhibit_any: Option<u64>,
}

impl<'a> Extension<'a> {
    /// Parses the content of a sequence of extensions.
    pub(crate) fn parse_list(mut list: Reader<'a>) -> Result<Vec<Self>, &'static str> {
        let mut all = Vec::new();
        while !list.is_empty() {
            let mut fields = list.sequence().ok_or("x509: malformed extension")?;
            all.push(Self {
                oid: fields.oid().ok_or("x509: malformed extension OID field")?,
                is_critical: fields
                    .flag()
                    .ok_or("x509: malformed extension critical field")?,
                value: fields
                    .nested(OCTET_STRING)
                    .ok_or("x509: malformed extension value field")?,
            });
        }
        Ok(all)
    }

    /// Parses an extension that must not be critical. `name` is what error messages call it.
    fn non_critical<T>(
        &self,
        name: &str,
        parse: impl FnOnce(Reader<'a>) -> Option<T>,
    ) -> Result<T, String> {
        if self.is_critical {
            return Err(format!("x509: {name} incorrectly marked critical"));
        }
        parse(self.value).ok_or_else(|| format!("x509: invalid {name}"))
    }

    /// Parses this extension as an authority key identifier.
    pub(crate) fn authority_key_id(&self) -> Result<&'a [u8], String> {
        self.non_critical("authority key identifier", |mut value| {
            Some(value.sequence()?.optional(primitive(0))?.0)
        })
    }
}

impl<'a> Extensions<'a> {
    /// Parses the content of a certificate's sequence of extensions.
    pub(crate) fn parse(list: Reader<'a>) -> Result<Self, String> {
        let mut parsed = Self::default();
        let mut seen = BTreeSet::new();
        for extension in Extension::parse_list(list)? {
            if !seen.insert(extension.oid) {
                let oid = der::oid_text(extension.oid);
                return Err(format!(
                    "x509: certificate contains duplicate extension with OID \"{oid}\""
                ));
            }
            let is_understood = parsed.add(&extension)?;
            parsed.has_unhandled_critical |= extension.is_critical && !is_understood;
        }
        Ok(parsed)
    }

    /// Records an extension, and returns whether it is understood well enough to be critical.
    fn add(&mut self, extension: &Extension<'a>) -> Result<bool, String> {
        let mut value = extension.value;
        let policies = &mut self.policies;
        match extension.oid {
            SUBJECT_ALT_NAME => {
                self.alt_names = alt_names::parse(value)?;
                return Ok(!self.alt_names.is_empty());
            }
            NAME_CONSTRAINTS => {
                let parsed =
                    Constraints::parse(value).ok_or("x509: invalid NameConstraints extension")?;
                return Ok(!self.constraints.insert(parsed).has_unchecked_forms);
            }
            BASIC_CONSTRAINTS => {
                (self.is_ca, self.path_length) =
                    basic_constraints(value).ok_or("x509: invalid basic constraints")?;
            }
            KEY_USAGE => {
                let bits = value.bits().ok_or("x509: invalid key usage")?;
                self.forbids_signing = forbids_signing(bits.bytes);
            }
            EXTENDED_KEY_USAGE => {
                let purposes = value.sequence().and_then(|list| list.list(Reader::oid));
                self.purposes = purposes.ok_or("x509: invalid extended key usages")?;
            }
            POLICIES => {
                policies.asserted =
                    asserted_policies(value).ok_or("x509: invalid certificate policies")?;
            }
            POLICY_MAPPINGS => {
                policies.mappings =
                    policy_mappings(value).ok_or("x509: invalid policy mappings extension")?;
            }
            POLICY_CONSTRAINTS => {
                [policies.require_explicit, policies.inhibit_mapping] =
                    policy_constraints(value)
                        .ok_or("x509: invalid policy constraints extension")?;
            }
            INHIBIT_ANY_POLICY => {
                let count = value
                    .int64(INTEGER)
                    .ok_or("x509: invalid inhibit any policy extension")?;
                policies.inhibit_any = count.try_into().ok();
            }
            SUBJECT_KEY_ID => {
                let parse = |mut value: Reader<'a>| value.content(OCTET_STRING);
                self.subject_key_id = extension.non_critical("subject key identifier", parse)?;
            }
            AUTHORITY_KEY_ID => self.authority_key_id = extension.authority_key_id()?,
            AUTHORITY_INFO_ACCESS => extension.non_critical("authority info access", access)?,
            CRL_DISTRIBUTION_POINTS => {
                distribution_points(value).ok_or("x509: invalid CRL distribution points")?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Returns whether the subject is a CA, and its path length limit.
fn basic_constraints(mut value: Reader<'_>) -> Option<(bool, Option<u64>)> {
    let mut fields = value.sequence()?;
    let is_ca = fields.flag()?;
    if !fields.is_at(INTEGER) {
        return Some((is_ca, None));
    }
    Some((is_ca, Some(fields.int64(INTEGER)?.try_into().ok()?)))
}

/// Go reads the nine defined bits of a key usage, and takes one with none of them for absent.
fn forbids_signing(usage: &[u8]) -> bool {
    const KEY_CERT_SIGN: u8 = 0x04;
    let byte = |index: usize| usage.get(index).copied().unwrap_or(0);
    let is_empty = byte(0) == 0 && byte(1) < 0x80;
    !is_empty && byte(0) & KEY_CERT_SIGN == 0
}

/// Returns the policies, unless one is repeated.
fn asserted_policies(mut value: Reader<'_>) -> Option<BTreeSet<&[u8]>> {
    let list = value
        .sequence()?
        .list(|list| list.sequence()?.large_oid())?;
    let set: BTreeSet<_> = list.iter().copied().collect();
    (set.len() == list.len()).then_some(set)
}

/// Go compares the OIDs of mappings without validating them.
fn policy_mappings(mut value: Reader<'_>) -> Option<Vec<(&[u8], &[u8])>> {
    value.sequence()?.list(|list| {
        let mut pair = list.sequence()?;
        Some((pair.content(OID)?, pair.content(OID)?))
    })
}

/// Returns `requireExplicitPolicy` and `inhibitPolicyMapping`. A negative number has no effect.
fn policy_constraints(mut value: Reader<'_>) -> Option<[Option<u64>; 2]> {
    let mut fields = value.sequence()?;
    let mut counts = [None; 2];
    for (tag, count) in [primitive(0), primitive(1)].into_iter().zip(&mut counts) {
        if fields.is_at(tag) {
            *count = u64::try_from(fields.int64(tag)?).ok();
        }
    }
    Some(counts)
}

/// Checks the structure of the authority information access.
fn access(mut value: Reader<'_>) -> Option<()> {
    let mut list = value.sequence()?;
    while !list.is_empty() {
        let mut description = list.sequence()?;
        description.oid()?;
        description.optional(URI)?;
    }
    Some(())
}

/// Checks the structure of the CRL distribution points. Go accepts only full names, and reads each
/// up to the first part that is not a URI.
fn distribution_points(mut value: Reader<'_>) -> Option<()> {
    let mut list = value.sequence()?;
    while !list.is_empty() {
        let mut point = list.sequence()?;
        if point.is_at(constructed(0)) {
            let mut full_name = point.nested(constructed(0))?.nested(constructed(0))?;
            while full_name.is_at(URI) {
                full_name.any()?;
            }
        }
    }
    Some(())
}
