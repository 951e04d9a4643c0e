//! Matching of host names and IP addresses against a certificate's subject alternative names.

use std::net::IpAddr;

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
