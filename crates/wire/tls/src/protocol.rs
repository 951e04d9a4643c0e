//! TLS versions and cipher suites.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::{Error, suites};

/// The enabled TLS versions and cipher suites, from `--tls-min-version`, `--tls-max-version` and
/// `--cipher-suites`.
#[derive(Clone, Debug)]
pub struct Protocol {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    suite_names: Vec<String>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self::with(0, VERSIONS.len() - 1, &[]).expect("an empty cipher suite list is always valid")
    }
}

const VERSIONS: [(&str, &SupportedProtocolVersion); 2] =
    [("TLS1.2", &version::TLS12), ("TLS1.3", &version::TLS13)];

impl Protocol {
    /// Validates the versions and cipher suites.
    ///
    /// Each version is `TLS1.2`, `TLS1.3` or empty. The default range is from TLS 1.2 to the newest
    /// version. Suites are given by their IANA or Go names, and an empty list enables all. The list
    /// restricts only TLS 1.2, because the suites of TLS 1.3 are not configurable.
    pub fn new<S: AsRef<str>>(min: &str, max: &str, suites: &[S]) -> Result<Self, Error> {
        let min = version_index(min)?.unwrap_or(0);
        let max = version_index(max)?.unwrap_or(VERSIONS.len() - 1);
        if min > max {
            return Err(Error::VersionOrder {
                min: VERSIONS[min].0,
                max: VERSIONS[max].0,
            });
        }
        if min == VERSIONS.len() - 1 && !suites.is_empty() {
            return Err(Error::SuitesOfTls13);
        }
        let names: Vec<&str> = suites.iter().map(AsRef::as_ref).collect();
        Self::with(min, max, &names)
    }

    fn with(min: usize, max: usize, names: &[&str]) -> Result<Self, Error> {
        let mut provider = aws_lc_rs::default_provider();
        if !names.is_empty() {
            let chosen = resolve_suites(names)?;
            provider.cipher_suites.retain(|suite| {
                suite.version().version == ProtocolVersion::TLSv1_3 || chosen.contains(suite)
            });
        }
        let wanted = &VERSIONS[min..=max];
        provider.cipher_suites.retain(|suite| {
            wanted
                .iter()
                .any(|(_, version)| version.version == suite.version().version)
        });
        // rustls rejects a version that has no suites left.
        let versions = wanted
            .iter()
            .map(|(_, version)| *version)
            .filter(|version| {
                provider
                    .cipher_suites
                    .iter()
                    .any(|suite| suite.version().version == version.version)
            })
            .collect();
        Ok(Self {
            provider: Arc::new(provider),
            versions,
            suite_names: names.iter().map(|&name| name.to_owned()).collect(),
        })
    }

    /// Returns the configured suite names, for the startup log.
    pub fn suite_names(&self) -> &[String] {
        &self.suite_names
    }

    /// Checks that the suite list includes one that HTTP/2 requires. etcd demands that of the
    /// TLS ports that serve its HTTP API, but not of those that serve only gRPC or metrics.
    pub fn check_http2(&self) -> Result<(), Error> {
        const HTTP2_REQUIRED_SUITES: [&str; 2] = [
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        ];
        let names = &self.suite_names;
        if !names.is_empty()
            && !names
                .iter()
                .any(|name| HTTP2_REQUIRED_SUITES.contains(&name.as_str()))
        {
            return Err(Error::SuiteOfHttp2);
        }
        Ok(())
    }

    pub(crate) fn provider(&self) -> &Arc<CryptoProvider> {
        &self.provider
    }

    pub(crate) fn versions(&self) -> &[&'static SupportedProtocolVersion] {
        &self.versions
    }
}

/// Returns the suites with these names. Weak suites are not supported. They are dropped if the list
/// also names supported ones, because such lists are long-lived and few clients depend on the weak
/// suites.
fn resolve_suites(names: &[&str]) -> Result<Vec<SupportedCipherSuite>, Error> {
    let mut chosen = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match suites::by_name(name)? {
            Some(suite) => chosen.push(suite),
            None => missing.push(*name),
        }
    }
    if let Some(first) = missing.first() {
        if chosen.is_empty() {
            return Err(Error::UnsupportedSuite(go_compat::quote(first)));
        }
        tracing::warn!(
            "cipher-suites" = missing.join(","),
            "left out cipher suites without forward secrecy or authenticated encryption, which are not supported"
        );
    }
    Ok(chosen)
}

fn version_index(name: &str) -> Result<Option<usize>, Error> {
    if name.is_empty() {
        return Ok(None);
    }
    VERSIONS
        .iter()
        .position(|(known, _)| *known == name)
        .map(Some)
        .ok_or_else(|| Error::UnknownVersion(go_compat::quote(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(min: &str, max: &str, suites: &[&str]) -> String {
        Protocol::new(min, max, suites).unwrap_err().to_string()
    }

    #[test]
    fn version_errors_match_etcd() {
        assert_eq!(
            error("TLS1.1", "", &[]),
            "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)"
        );
        assert_eq!(
            error("TLS1.3", "TLS1.2", &[]),
            "min version (TLS1.3) is greater than max version (TLS1.2)"
        );
        assert_eq!(
            error("TLS1.3", "", &["TLS_AES_128_GCM_SHA256"]),
            "cipher suites cannot be configured when only TLS1.3 is enabled"
        );
        assert_eq!(Protocol::default().versions().len(), 2);
        let old = Protocol::new::<&str>("", "TLS1.2", &[]).unwrap();
        assert_eq!(old.versions(), [&version::TLS12]);
    }

    #[test]
    fn a_list_restricts_tls_1_2_only() {
        let list = Protocol::new("", "", &["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]).unwrap();
        let suites = &list.provider().cipher_suites;
        let of = |version| {
            let of = |suite: &&SupportedCipherSuite| suite.version().version == version;
            suites.iter().filter(of).count()
        };
        assert_eq!(
            (of(ProtocolVersion::TLSv1_2), of(ProtocolVersion::TLSv1_3)),
            (1, 3)
        );
        assert!(list.check_http2().is_ok());

        let weak = "TLS_RSA_WITH_AES_128_GCM_SHA256";
        let mixed = Protocol::new("", "", &[weak, "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]);
        assert_eq!(mixed.unwrap().provider().cipher_suites, *suites);
        let text = error("", "", &[weak]);
        let start = format!("TLS cipher suite \"{weak}\" is not supported");
        assert!(text.starts_with(&start), "{text}");

        // A list of only TLS 1.3 suites disables TLS 1.2.
        let only13 = Protocol::new("", "", &["TLS_AES_128_GCM_SHA256"]).unwrap();
        assert_eq!(only13.versions(), [&version::TLS13]);
        assert_eq!(only13.check_http2(), Err(Error::SuiteOfHttp2));
    }
}
