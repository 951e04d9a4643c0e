//! X.509 certificate parsing and the checks that TLS needs.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Tag;
use x509_parser::oid_registry::OID_KEY_TYPE_EC_PUBLIC_KEY;
use x509_parser::prelude::{
    FromDer as _, GeneralName, SubjectPublicKeyInfo, X509Certificate, X509Version,
};

use crate::Error;
use crate::verify::verify_error::VerifyError;

/// Returns the common name of the certificate in `file`, or an empty string if it has none.
pub fn common_name(file: &str) -> Result<String, Error> {
    let chain = crate::formats::pem::chain(&crate::files::read(file)?)?;
    let malformed = |_| Error::Malformed("x509: malformed certificate".to_owned());
    let certificate = Certificate::parse(&chain[0]).map_err(malformed)?;
    Ok(certificate.common_name())
}

/// The role in which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// Server authentication.
    Server,
    /// Client authentication.
    Client,
}

/// A parsed certificate.
pub(crate) struct Certificate<'a> {
    pub(crate) der: &'a [u8],
    pub(crate) x509: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    /// Parses a certificate. Trailing bytes are an error.
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, VerifyError> {
        match X509Certificate::from_der(der) {
            Ok(([], x509)) => Ok(Self { der, x509 }),
            _ => Err(VerifyError::malformed()),
        }
    }

    /// Rejects keys on curves that Go does not support, with Go's error message.
    pub(crate) fn check_curve(&self) -> Result<(), &'static str> {
        const SUPPORTED_CURVE_OIDS: [&str; 4] = [
            "1.3.132.0.33",
            "1.2.840.10045.3.1.7",
            "1.3.132.0.34",
            "1.3.132.0.35",
        ];
        let algorithm = &self.x509.public_key().algorithm;
        let curve = algorithm
            .parameters
            .as_ref()
            .and_then(|any| any.as_oid().ok());
        match curve {
            Some(curve)
                if algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY
                    && !SUPPORTED_CURVE_OIDS.contains(&&*curve.to_id_string()) =>
            {
                Err("x509: unsupported elliptic curve")
            }
            _ => Ok(()),
        }
    }

    /// Checks that the certificate's public key equals `public`, the DER `SubjectPublicKeyInfo` of
    /// a private key. Returns Go's error message otherwise.
    pub(crate) fn check_key(&self, public: &[u8]) -> Result<(), &'static str> {
        let own = self.x509.public_key();
        if own.raw == public {
            return Ok(());
        }
        match SubjectPublicKeyInfo::from_der(public) {
            Ok((_, key)) if key.algorithm.algorithm != own.algorithm.algorithm => {
                Err("tls: private key type does not match public key type")
            }
            _ => Err("tls: private key does not match public key"),
        }
    }

    pub(crate) fn is_v3(&self) -> bool {
        self.x509.version() == X509Version::V3
    }

    /// Returns the `basicConstraints` extension: whether this is a CA, and its path length limit.
    pub(crate) fn basic_constraints(&self) -> Option<(bool, Option<u32>)> {
        let constraints = self.x509.basic_constraints().ok()??.value;
        Some((constraints.ca, constraints.path_len_constraint))
    }

    /// Returns whether this certificate may sign others. Version 1 certificates cannot state this
    /// and are allowed to, as in Go.
    pub(crate) fn may_sign(&self) -> bool {
        if self.is_v3() && !matches!(self.basic_constraints(), Some((true, _))) {
            return false;
        }
        match self.x509.key_usage() {
            // Go reads an empty key usage as an absent one.
            Ok(Some(usage)) => usage.value.key_cert_sign() || usage.value.flags == 0,
            Ok(None) => true,
            Err(_) => false,
        }
    }

    /// Checks the validity period.
    pub(crate) fn check_time(&self, now: i64) -> Result<(), VerifyError> {
        let (not_before, not_after) = (self.not_before(), self.not_after());
        if now < not_before {
            return Err(VerifyError::NotYetValid { now, not_before });
        }
        if now > not_after {
            return Err(VerifyError::Expired { now, not_after });
        }
        Ok(())
    }

    pub(crate) fn not_before(&self) -> i64 {
        self.x509.validity().not_before.timestamp()
    }

    pub(crate) fn not_after(&self) -> i64 {
        self.x509.validity().not_after.timestamp()
    }

    /// Checks the extended key usage. A certificate without that extension may be used for
    /// anything.
    pub(crate) fn check_usage(&self, usage: Usage) -> Result<(), VerifyError> {
        let allowed = match self.x509.extended_key_usage() {
            Ok(None) => true,
            Ok(Some(extension)) => {
                let usages = extension.value;
                usages.any
                    || match usage {
                        Usage::Server => usages.server_auth,
                        Usage::Client => usages.client_auth,
                    }
            }
            Err(_) => return Err(VerifyError::malformed()),
        };
        if allowed {
            Ok(())
        } else {
            Err(VerifyError::IncompatibleUsage)
        }
    }

    /// Returns the encoded name of the subject. Like Go, this crate compares names bytewise.
    pub(crate) fn subject(&self) -> &[u8] {
        self.x509.subject().as_raw()
    }

    /// Returns the encoded name of the issuer.
    pub(crate) fn issuer(&self) -> &[u8] {
        self.x509.issuer().as_raw()
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject() == self.issuer()
    }

    /// Returns the subject's last common name, as Go does, or an empty string if there is none.
    pub(crate) fn common_name(&self) -> String {
        let Some(attribute) = self.x509.subject().iter_common_name().last() else {
            return String::new();
        };
        if let Ok(text) = attribute.as_str() {
            return text.to_owned();
        }
        let data = attribute.attr_value().data;
        // Go reads a TeletexString as Latin-1. Older CAs use it for names with `_` or `@`.
        if attribute.attr_value().tag() == Tag::TeletexString {
            return data.iter().copied().map(char::from).collect();
        }
        // A BMPString is encoded as UTF-16.
        let units: Vec<u16> = data
            .chunks_exact(2)
            .map(|pair| u16::from_be_bytes([pair[0], pair[1]]))
            .collect();
        String::from_utf16_lossy(&units)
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

    /// Returns all subject alternative names. Host checks and name constraints both read them here,
    /// so that no name counts for one and escapes the other.
    pub(crate) fn alternative_names(&self) -> &[GeneralName<'a>] {
        match self.x509.subject_alternative_name() {
            Ok(Some(extension)) => &extension.value.general_names,
            _ => &[],
        }
    }

    /// Returns the DNS and IP subject alternative names.
    pub(crate) fn names(&self) -> SubjectAltNames {
        let mut names = SubjectAltNames::default();
        for name in self.alternative_names() {
            match name {
                GeneralName::DNSName(name) => names.dns.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => names.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        names
    }
}

/// Decodes an IP address of 4 or 16 bytes.
pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// The DNS and IP subject alternative names (SANs) of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubjectAltNames {
    pub(crate) dns: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
}

impl SubjectAltNames {
    pub(crate) fn is_empty(&self) -> bool {
        self.dns.is_empty() && self.addresses.is_empty()
    }

    /// Checks that the certificate is valid for a host name or an IP address, optionally in
    /// brackets. Returns Go's error message otherwise.
    pub(crate) fn check_host(&self, host: &str) -> Result<(), String> {
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        if let Ok(address) = bare.parse::<IpAddr>() {
            return self.check_address(address);
        }
        if self.dns.iter().any(|pattern| matches(pattern, host)) {
            return Ok(());
        }
        if self.dns.is_empty() {
            return Err(format!(
                "x509: certificate is not valid for any names, but wanted to match {host}"
            ));
        }
        Err(format!(
            "x509: certificate is valid for {}, not {host}",
            self.dns.join(", ")
        ))
    }

    /// Checks that the certificate is valid for an IP address.
    pub(crate) fn check_address(&self, address: IpAddr) -> Result<(), String> {
        let address = address.to_canonical();
        if self
            .addresses
            .iter()
            .any(|known| known.to_canonical() == address)
        {
            return Ok(());
        }
        if self.addresses.is_empty() {
            return Err(format!(
                "x509: cannot validate certificate for {address} because it doesn't contain any IP SANs"
            ));
        }
        let known: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        Err(format!(
            "x509: certificate is valid for {}, not {address}",
            known.join(", ")
        ))
    }
}

/// Matches a host against a DNS SAN. A wildcard matches exactly the whole first label.
///
/// As in Go, what is not a host name still matches itself, such as the allowed hostname `*.example`.
fn matches(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    if !is_host_name(pattern, true) || !is_host_name(relative, false) {
        return !relative.is_empty() && pattern.eq_ignore_ascii_case(host);
    }
    let (pattern_first, pattern_rest) = pattern.split_once('.').unwrap_or((pattern, ""));
    let (host_first, host_rest) = relative.split_once('.').unwrap_or((relative, ""));
    (pattern_first == "*" || pattern_first.eq_ignore_ascii_case(host_first))
        && pattern_rest.eq_ignore_ascii_case(host_rest)
}

fn is_host_name(name: &str, allow_wildcard: bool) -> bool {
    if name.is_empty() || name == "*" {
        return false;
    }
    name.split('.').enumerate().all(|(index, label)| {
        (allow_wildcard && index == 0 && label == "*")
            || (!label.is_empty()
                && !label.starts_with('-')
                && label
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')))
    })
}

/// Returns the earliest expiry time in a chain.
pub(crate) fn earliest_expiry(chain: &[CertificateDer<'_>]) -> Option<i64> {
    chain
        .iter()
        .filter_map(|der| Some(Certificate::parse(der).ok()?.not_after()))
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dns: &[&str], addresses: &[&str]) -> SubjectAltNames {
        SubjectAltNames {
            dns: dns.iter().map(|&name| name.to_owned()).collect(),
            addresses: addresses.iter().map(|text| text.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn wildcard_matches_one_label() {
        for (pattern, host, expected) in [
            ("a.example", "A.Example", true),
            ("a.example", "a.example.", true),
            ("*.example", "a.example", true),
            ("*.example", "a.b.example", false),
            ("*.example", "example", false),
            ("*.example", ".example", false),
            ("a.*", "a.example", false),
            ("a*.example", "ab.example", false),
            ("*", "example", false),
            ("exa mple", "exa mple", true),
            ("*.example", "*.Example", true),
            ("a.example", "*.example", false),
            ("a.example.", "a.example.", true),
            ("a.example.", "a.example", false),
            (".", ".", false),
            ("", "", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }

    #[test]
    fn host_mismatch_errors_match_go() {
        let both = names(&["a.example", "b.example"], &["10.9.9.9", "::1"]);
        assert!(both.check_host("b.example").is_ok());
        assert!(both.check_host("10.9.9.9").is_ok());
        assert!(both.check_host("[::1]").is_ok());
        assert!(both.check_host("::ffff:10.9.9.9").is_ok());
        assert_eq!(
            both.check_host("c.example").unwrap_err(),
            "x509: certificate is valid for a.example, b.example, not c.example"
        );
        assert_eq!(
            both.check_host("127.0.0.1").unwrap_err(),
            "x509: certificate is valid for 10.9.9.9, ::1, not 127.0.0.1"
        );
        assert_eq!(
            names(&[], &[]).check_host("a").unwrap_err(),
            "x509: certificate is not valid for any names, but wanted to match a"
        );
        assert_eq!(
            names(&["a"], &[]).check_host("1.2.3.4").unwrap_err(),
            "x509: cannot validate certificate for 1.2.3.4 because it doesn't contain any IP SANs"
        );
    }
}
