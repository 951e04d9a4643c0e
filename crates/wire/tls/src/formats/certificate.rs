//! X.509 certificates, and the checks that need only one certificate.

use std::borrow::Cow;

use rustls::pki_types::CertificateDer;

use crate::formats::algorithm::Algorithm;
use crate::formats::alt_names::AltName;
use crate::formats::der::{INTEGER, Integer, Reader, SEQUENCE, constructed, primitive};
use crate::formats::extensions::Extensions;
use crate::formats::name::Name;
use crate::formats::public_key::{KeyKind, PublicKey};
use crate::formats::time;
use crate::verify::hosts::SubjectAltNames;
use crate::verify::verify_error::VerifyError;

/// The role in which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// Server authentication.
    Server,
    /// Client authentication.
    Client,
}

/// A certificate that is well-formed by Go's rules, apart from [`Certificate::rejected_by_etcd`].
pub(crate) struct Certificate<'a> {
    pub(crate) der: &'a [u8],
    /// The part of `der` that the issuer has signed.
    pub(crate) signed: &'a [u8],
    pub(crate) algorithm: Algorithm<'a>,
    pub(crate) signature: Cow<'a, [u8]>,
    is_v3: bool,
    pub(crate) serial: Integer<'a>,
    pub(crate) issuer: Name<'a>,
    pub(crate) subject: Name<'a>,
    not_before: i64,
    pub(crate) not_after: i64,
    /// The encoded `SubjectPublicKeyInfo`, from which `key` was parsed.
    pub(crate) key_info: &'a [u8],
    pub(crate) key: PublicKey<'a>,
    pub(crate) extensions: Extensions<'a>,
}

impl<'a> Certificate<'a> {
    /// Parses a certificate. The error is the first that Go would report.
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, String> {
        let mut input = Reader(der);
        let mut outer = input.sequence().ok_or("x509: malformed certificate")?;
        let signed = outer
            .element(SEQUENCE)
            .ok_or("x509: malformed tbs certificate")?;
        let mut fields = Reader(signed.content);
        let version = read_version(&mut fields)?;
        let serial = fields
            .integer(INTEGER)
            .ok_or("x509: malformed serial number")?;
        let algorithm = read_algorithm(&mut fields, &mut outer)?;
        let issuer = read_name(&mut fields)?;
        let mut validity = fields.sequence().ok_or("x509: malformed validity")?;
        let not_before = time::read(&mut validity)?;
        let not_after = time::read(&mut validity)?;
        let subject = read_name(&mut fields)?;
        let key_info = fields.element(SEQUENCE).ok_or("x509: malformed spki")?.raw;
        let key = PublicKey::parse(key_info)?;
        let extensions = read_extensions(fields, version)?;
        let signature = outer.bits().ok_or("x509: malformed signature")?;
        if !input.is_empty() {
            return Err("x509: trailing data".to_owned());
        }
        Ok(Self {
            der,
            signed: signed.raw,
            algorithm,
            signature: signature.right_aligned(),
            is_v3: version == 3,
            serial,
            issuer,
            subject,
            not_before,
            not_after,
            key_info,
            key,
            extensions,
        })
    }

    /// Returns why etcd 3.7 rejects this certificate, if it is of a kind that only Stele accepts.
    pub(crate) fn rejected_by_etcd(&self) -> Option<&'static str> {
        if self.serial.is_negative() {
            Some("it has a negative serial number")
        } else if matches!(self.key.kind, KeyKind::MlDsa(_)) {
            Some("it has an ML-DSA key")
        } else {
            self.algorithm
                .ml_dsa_id()
                .map(|_| "it has an ML-DSA signature")
        }
    }

    /// Returns whether this certificate may sign others. Versions 1 and 2 cannot state this and are
    /// allowed to, as in Go.
    pub(crate) fn may_sign(&self) -> bool {
        (self.extensions.is_ca || !self.is_v3) && !self.extensions.forbids_signing
    }

    /// Checks the validity period.
    pub(crate) fn check_time(&self, now: i64) -> Result<(), VerifyError> {
        let not_before = self.not_before;
        let not_after = self.not_after;
        if now < not_before {
            return Err(VerifyError::NotYetValid { now, not_before });
        }
        if now > not_after {
            return Err(VerifyError::Expired { now, not_after });
        }
        Ok(())
    }

    /// Checks the extended key usage. A certificate that names no purpose may be used for anything.
    pub(crate) fn check_usage(&self, usage: Usage) -> Result<(), VerifyError> {
        // The OIDs 2.5.29.37.0, 1.3.6.1.5.5.7.3.1 and 1.3.6.1.5.5.7.3.2.
        const ANY: &[u8] = &[0x55, 0x1d, 37, 0];
        const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
        const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
        let wanted = match usage {
            Usage::Server => SERVER_AUTH,
            Usage::Client => CLIENT_AUTH,
        };
        let purposes = &self.extensions.purposes;
        if purposes.is_empty() || purposes.contains(&ANY) || purposes.contains(&wanted) {
            return Ok(());
        }
        Err(VerifyError::IncompatibleUsage)
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject.raw == self.issuer.raw
    }

    /// Returns the subject's common name, or an empty string if there is none.
    pub(crate) fn common_name(&self) -> &str {
        self.subject.common_name()
    }

    /// Checks that a server with this certificate is valid for `host`.
    pub(crate) fn check_host(&self, host: &str) -> Result<(), VerifyError> {
        let names = self.names();
        if names.is_empty() && self.common_name().eq_ignore_ascii_case(host) {
            return Err(VerifyError::Other(
                "x509: certificate relies on legacy Common Name field, use SANs instead".to_owned(),
            ));
        }
        names.check_host(host).map_err(VerifyError::Other)
    }

    /// Returns the DNS and IP subject alternative names.
    pub(crate) fn names(&self) -> SubjectAltNames {
        let mut names = SubjectAltNames::default();
        for name in &self.extensions.alt_names {
            match name {
                AltName::Dns(name) => names.dns.push((*name).to_owned()),
                AltName::Address(address) => names.addresses.push(*address),
                AltName::Mail(_) | AltName::Uri { .. } => {}
            }
        }
        names
    }
}

/// Returns the earliest expiry time of these certificates.
pub(crate) fn earliest_expiry(certificates: &[CertificateDer<'_>]) -> Option<i64> {
    let expiry = |der: &CertificateDer<'_>| Some(Certificate::parse(der).ok()?.not_after);
    certificates.iter().filter_map(expiry).min()
}

/// Returns the version, from 1 to 3. The field counts from zero, and is optional for version 1.
fn read_version(fields: &mut Reader<'_>) -> Result<i64, &'static str> {
    const MALFORMED: &str = "x509: malformed version";
    if !fields.is_at(constructed(0)) {
        return Ok(1);
    }
    let mut field = fields.nested(constructed(0)).ok_or(MALFORMED)?;
    match field.int64(INTEGER).filter(|_| field.is_empty()) {
        Some(number @ 0..=2) => Ok(number + 1),
        Some(3..) => Err("x509: invalid version"),
        _ => Err(MALFORMED),
    }
}

/// Reads the signature algorithm, which is stated both inside the signed part and after it.
pub(crate) fn read_algorithm<'a>(
    signed: &mut Reader<'a>,
    outer: &mut Reader<'a>,
) -> Result<Algorithm<'a>, &'static str> {
    let inner = signed
        .sequence()
        .ok_or("x509: malformed signature algorithm identifier")?;
    let repeated = outer
        .sequence()
        .ok_or("x509: malformed algorithm identifier")?;
    if inner.0 != repeated.0 {
        return Err("x509: inner and outer signature algorithm identifiers don't match");
    }
    Algorithm::parse(inner)
}

/// Reads an issuer or a subject. Go has one message for both.
pub(crate) fn read_name<'a>(fields: &mut Reader<'a>) -> Result<Name<'a>, String> {
    Name::parse(fields.element(SEQUENCE).ok_or("x509: malformed issuer")?)
}

/// Reads the fields after the public key. Go ignores those that the version does not have.
fn read_extensions(mut fields: Reader<'_>, version: i64) -> Result<Extensions<'_>, String> {
    if version >= 2 {
        fields
            .optional(primitive(1))
            .ok_or("x509: malformed issuerUniqueID")?;
        fields
            .optional(primitive(2))
            .ok_or("x509: malformed subjectUniqueID")?;
    }
    if version < 3 || !fields.is_at(constructed(3)) {
        return Ok(Extensions::default());
    }
    let list = fields
        .nested(constructed(3))
        .and_then(|mut field| field.sequence());
    Extensions::parse(list.ok_or("x509: malformed extensions")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::der::encode;

    /// The message tells an operator whether a CA file holds a key, a request or a CRL.
    #[test]
    fn reports_first_missing_element() {
        let sequence = |parts: &[&[u8]]| encode(SEQUENCE, &parts.concat());
        let number = [INTEGER, 1, 7];
        let text = [0x0c, 1, b'a'];
        let algorithm = sequence(&[&text]);
        let signed = sequence(&[&number, &algorithm]);
        for (bytes, expected) in [
            (text.to_vec(), "malformed certificate"),
            (sequence(&[&number]), "malformed tbs certificate"),
            (sequence(&[&algorithm]), "malformed serial number"),
            (
                sequence(&[&sequence(&[&number])]),
                "malformed signature algorithm identifier",
            ),
            (sequence(&[&signed]), "malformed algorithm identifier"),
            (
                sequence(&[&signed, &signed]),
                "inner and outer signature algorithm identifiers don't match",
            ),
            (sequence(&[&signed, &algorithm]), "malformed OID"),
        ] {
            let error = Certificate::parse(&bytes).err();
            assert_eq!(error, Some(format!("x509: {expected}")));
        }
    }
}
