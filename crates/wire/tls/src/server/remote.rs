//! Verification of a client certificate's SANs against the remote address.

use std::net::IpAddr;

use crate::go;
use crate::server::resolver::Resolver;
use crate::verify::hosts::SubjectAltNames;

/// Maximum number of DNS names that are resolved for one certificate.
const MAX_LOOKUPS: usize = 64;

/// Checks that a certificate matches the remote address: by an IP SAN, by a reverse lookup of the
/// address, or by a forward lookup of its DNS SANs. A certificate without SANs matches any address.
/// The rules and messages are etcd's (`docs/reference/tls.md`).
pub(crate) async fn check(
    names: &SubjectAltNames,
    remote: Option<IpAddr>,
    resolver: &dyn Resolver,
) -> Result<(), String> {
    if names.is_empty() {
        return Ok(());
    }
    let Some(remote) = remote.map(|address| address.to_canonical()) else {
        return Err("address @: missing port in address".to_owned());
    };
    if !names.addresses.is_empty() {
        match names.check_address(remote) {
            Ok(()) => return Ok(()),
            Err(error) if names.dns.is_empty() => return Err(error),
            Err(_) => {}
        }
    }
    if let Ok(found) = resolver.names(remote).await
        && found.iter().any(|host| matches_host(&names.dns, host))
    {
        return Ok(());
    }
    let error = match resolves_to(&names.dns, remote, resolver).await {
        Ok(()) => return Ok(()),
        Err(error) => error,
    };
    let list = go::quoted_list(&names.dns);
    let detail = error.map_or_else(String::new, |error| format!(" ({error})"));
    Err(format!(
        "tls: {} does not match any of DNSNames {list}{detail}",
        go_compat::quote(&remote.to_string())
    ))
}

/// Returns whether one of `names` matches `host`. As in etcd, a wildcard covers any number of labels.
fn matches_host(names: &[String], host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let mut names = names.iter().map(|name| name.to_ascii_lowercase());
    names.any(|name| name == host || name.starts_with("*.") && host.ends_with(&name[1..]))
}

/// Succeeds if one of `names` resolves to `remote`. Otherwise returns the last lookup error, if
/// any.
async fn resolves_to(
    names: &[String],
    remote: IpAddr,
    resolver: &dyn Resolver,
) -> Result<(), Option<String>> {
    let mut error = None;
    let names = names.iter().filter(|name| !name.starts_with("*."));
    for name in names.take(MAX_LOOKUPS) {
        match resolver.addresses(name.clone()).await {
            Ok(found) if found.iter().any(|ip| ip.to_canonical() == remote) => return Ok(()),
            Ok(_) => {}
            Err(reason) => error = Some(reason),
        }
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::resolver::LookupFuture;

    /// 10.0.0.1 reverse-resolves to a.example. b.example resolves to 10.0.0.2, which
    /// reverse-resolves to another name.
    struct FakeResolver;

    impl Resolver for FakeResolver {
        fn names(&self, address: IpAddr) -> LookupFuture<Vec<String>> {
            let result = match address.to_string().as_str() {
                "10.0.0.1" => Ok(vec!["a.example.".to_owned()]),
                "10.0.0.2" => Ok(vec!["host-2.internal.".to_owned()]),
                other => Err(format!("lookup {other}: no such host")),
            };
            Box::pin(std::future::ready(result))
        }

        fn addresses(&self, name: String) -> LookupFuture<Vec<IpAddr>> {
            let result = match name.as_str() {
                "b.example" => Ok(vec!["10.0.0.2".parse().unwrap()]),
                other => Err(format!("lookup {other}: no such host")),
            };
            Box::pin(std::future::ready(result))
        }
    }

    async fn check_remote(dns: &[&str], addresses: &[&str], remote: &str) -> Result<(), String> {
        let names = SubjectAltNames {
            dns: dns.iter().map(|&name| name.to_owned()).collect(),
            addresses: addresses.iter().map(|a| a.parse().unwrap()).collect(),
        };
        check(&names, remote.parse().ok(), &FakeResolver).await
    }

    #[tokio::test]
    async fn matches_by_ip_reverse_lookup_or_forward_lookup() {
        assert_eq!(check_remote(&[], &[], "10.9.9.9").await, Ok(()));
        assert_eq!(check_remote(&[], &["10.0.0.1"], "10.0.0.1").await, Ok(()));
        assert_eq!(
            check_remote(&[], &["10.0.0.1"], "::ffff:10.0.0.1").await,
            Ok(())
        );
        assert_eq!(check_remote(&["a.example"], &[], "10.0.0.1").await, Ok(()));
        assert_eq!(
            check_remote(&["*.example"], &["10.5.5.5"], "10.0.0.1").await,
            Ok(())
        );
        assert_eq!(check_remote(&["b.example"], &[], "10.0.0.2").await, Ok(()));
        assert!(matches_host(&["*.Svc".to_owned()], "m0.etcd.ns.svc."));
    }

    #[tokio::test]
    async fn lookups_per_certificate_are_bounded() {
        let mut names = vec!["c.example"; MAX_LOOKUPS];
        names.push("b.example");
        assert_eq!(check_remote(&names[1..], &[], "10.0.0.2").await, Ok(()));
        assert!(check_remote(&names, &[], "10.0.0.2").await.is_err());
    }

    #[tokio::test]
    async fn mismatch_errors_match_etcd() {
        assert_eq!(
            check_remote(&[], &["10.9.9.9"], "127.0.0.1")
                .await
                .unwrap_err(),
            "x509: certificate is valid for 10.9.9.9, not 127.0.0.1"
        );
        assert_eq!(
            check_remote(&["c.example", "d.example"], &[], "10.0.0.1")
                .await
                .unwrap_err(),
            "tls: \"10.0.0.1\" does not match any of DNSNames [\"c.example\" \"d.example\"] (lookup d.example: no such host)"
        );
        assert_eq!(
            check_remote(&["b.example"], &[], "10.0.0.1")
                .await
                .unwrap_err(),
            "tls: \"10.0.0.1\" does not match any of DNSNames [\"b.example\"]"
        );
        // A wildcard matches whole labels.
        assert!(check_remote(&["*.le"], &[], "10.0.0.1").await.is_err());
        // A Unix socket has no remote address.
        assert!(check_remote(&["b.example"], &[], "").await.is_err());
    }
}
