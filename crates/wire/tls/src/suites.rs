//! Cipher suites by name.

use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs::cipher_suite as here;

use crate::Error;

/// A suite that etcd knows: its names, with the IANA name first, and its rustls implementation, if
/// any.
struct SuiteEntry {
    names: &'static [&'static str],
    suite: Option<SupportedCipherSuite>,
}

const fn supported(names: &'static [&'static str], suite: SupportedCipherSuite) -> SuiteEntry {
    SuiteEntry {
        names,
        suite: Some(suite),
    }
}

const fn unsupported(names: &'static [&'static str]) -> SuiteEntry {
    SuiteEntry { names, suite: None }
}

/// All names that etcd's `--cipher-suites` accepts. rustls has no suites that lack forward secrecy
/// or use CBC, RC4 or 3DES.
static KNOWN_SUITES: &[SuiteEntry] = &[
    supported(&["TLS_AES_128_GCM_SHA256"], here::TLS13_AES_128_GCM_SHA256),
    supported(&["TLS_AES_256_GCM_SHA384"], here::TLS13_AES_256_GCM_SHA384),
    supported(
        &["TLS_CHACHA20_POLY1305_SHA256"],
        here::TLS13_CHACHA20_POLY1305_SHA256,
    ),
    supported(
        &["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"],
        here::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    supported(
        &["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"],
        here::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    supported(
        &[
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        ],
        here::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    supported(
        &["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
        here::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
    supported(
        &["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"],
        here::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    supported(
        &[
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        ],
        here::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    unsupported(&["TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"]),
    unsupported(&["TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA"]),
    unsupported(&["TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"]),
    unsupported(&["TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA"]),
    unsupported(&["TLS_RSA_WITH_RC4_128_SHA"]),
    unsupported(&["TLS_RSA_WITH_3DES_EDE_CBC_SHA"]),
    unsupported(&["TLS_RSA_WITH_AES_128_CBC_SHA"]),
    unsupported(&["TLS_RSA_WITH_AES_256_CBC_SHA"]),
    unsupported(&["TLS_RSA_WITH_AES_128_CBC_SHA256"]),
    unsupported(&["TLS_RSA_WITH_AES_128_GCM_SHA256"]),
    unsupported(&["TLS_RSA_WITH_AES_256_GCM_SHA384"]),
    unsupported(&["TLS_ECDHE_ECDSA_WITH_RC4_128_SHA"]),
    unsupported(&["TLS_ECDHE_RSA_WITH_RC4_128_SHA"]),
    unsupported(&["TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA"]),
    unsupported(&["TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256"]),
    unsupported(&["TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256"]),
];

/// Returns the suite for a `--cipher-suites` name, or `None` if it is known but not supported.
pub(crate) fn by_name(name: &str) -> Result<Option<SupportedCipherSuite>, Error> {
    let known = KNOWN_SUITES
        .iter()
        .find(|known| known.names.contains(&name));
    let known = known.ok_or_else(|| Error::UnknownSuite(go_compat::quote(name)))?;
    Ok(known.suite)
}

#[cfg(test)]
pub(crate) fn names() -> impl Iterator<Item = (&'static str, bool)> {
    KNOWN_SUITES.iter().flat_map(|known| {
        known
            .names
            .iter()
            .map(|name| (*name, known.suite.is_some()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_name_the_same_suite() {
        for kind in ["RSA", "ECDSA"] {
            let long = format!("TLS_ECDHE_{kind}_WITH_CHACHA20_POLY1305_SHA256");
            let short = format!("TLS_ECDHE_{kind}_WITH_CHACHA20_POLY1305");
            assert_eq!(by_name(&long).unwrap(), by_name(&short).unwrap());
        }
    }

    #[test]
    fn distinguishes_unknown_and_unsupported_suites() {
        assert_eq!(
            by_name("FOO").unwrap_err().to_string(),
            "unexpected TLS cipher suite \"FOO\""
        );
        assert_eq!(by_name("TLS_RSA_WITH_AES_128_GCM_SHA256"), Ok(None));
        assert_eq!(names().filter(|(_, here)| *here).count(), 11);
    }
}
