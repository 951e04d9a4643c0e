//! Name resolution: shared lookups, dialling by name, SRV records, and the comparison of URL lists.
//!
//! Architecture invariant: this crate knows about URLs and addresses, not about clusters.

#![allow(clippy::disallowed_methods)] // Lookups have a real-time deadline.

mod connect;
mod lookup;
mod records;
mod sockets;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use go_compat::Url;

pub use connect::connect;
pub use lookup::{addresses, names};
pub use records::{Dns, LookupError, SrvRecord};

/// Interval between lookups of a name. In dynamic environments, DNS records can appear with a
/// delay.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Total time allowed for name resolution.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a function that compares two URL lists, first literally and then by their resolved
/// addresses. As in etcd, `localhost` is not resolved. All calls share one resolution deadline.
pub fn same_urls() -> impl FnMut(&[String], &[String]) -> Result<(), String> {
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    move |a, b| same_urls_until(a, b, deadline)
}

fn same_urls_until(a: &[String], b: &[String], deadline: Instant) -> Result<(), String> {
    let mut left = a.to_vec();
    let mut right = b.to_vec();
    left.sort_unstable();
    right.sort_unstable();
    if left == right {
        return Ok(());
    }
    if left.len() != right.len() {
        return Err(format!(
            "len([{}]) != len([{}])",
            quoted(&left),
            quoted(&right)
        ));
    }
    let left = resolve_all(&left, deadline)?;
    let right = resolve_all(&right, deadline)?;
    if left == right {
        return Ok(());
    }
    Err(format!(
        "resolved urls: {} != {}",
        quoted(&left),
        quoted(&right)
    ))
}

fn quoted<'a>(urls: impl IntoIterator<Item = &'a String>) -> String {
    let urls = urls.into_iter().map(|url| go_compat::quote(url));
    urls.collect::<Vec<_>>().join(" ")
}

fn resolve_all(urls: &[String], deadline: Instant) -> Result<BTreeSet<String>, String> {
    urls.iter().map(|url| resolve(url, deadline)).collect()
}

/// Resolves a host to its first address, preferring IPv4. Retries until the deadline.
fn look_up(url: &str, parsed: &Url, deadline: Instant) -> Result<SocketAddr, String> {
    let host = parsed.host.as_str();
    loop {
        let found = lookup::all_addresses(parsed.hostname());
        let error = match &found {
            Ok(found) => match found.iter().find(|a| a.is_ipv4()).or(found.first()) {
                Some(address) => return Ok(*address),
                None => "no address".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        if Instant::now() + RETRY_INTERVAL > deadline {
            tracing::warn!(url, host, error, "failed to resolve URL Host; returning");
            return Err(format!("failed to resolve {url}: {error}"));
        }
        tracing::warn!(
            url,
            host,
            "retry-interval" = %go_compat::GoDuration(RETRY_INTERVAL),
            error,
            "failed to resolve URL Host"
        );
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Replaces the host of a URL with its address in canonical form.
fn resolve(text: &str, deadline: Instant) -> Result<String, String> {
    let Ok(url) = Url::parse(text) else {
        return Ok(text.to_owned());
    };
    let host = url.hostname();
    let port = url.port();
    if url.is_unix() || host == "localhost" || port.is_empty() {
        return Ok(text.to_owned());
    }
    let host = match canonical_ip(host) {
        Some(host) => host,
        None => look_up(text, &url, deadline)?
            .ip()
            .to_canonical()
            .to_string(),
    };
    let host_port = go_compat::join_host_port(&host, port);
    Ok(format!("{}://{host_port}", url.scheme))
}

/// Returns the canonical form of an IP address, which may have a zone: `0:0:0:0:0:0:0:1` becomes
/// `::1`, and `::ffff:10.0.0.1` becomes `10.0.0.1`. Returns `None` for a host name.
fn canonical_ip(host: &str) -> Option<String> {
    let (address, zone) = match host.split_once('%') {
        Some((address, zone)) => (address, format!("%{zone}")),
        None => (host, String::new()),
    };
    let address: IpAddr = address.parse().ok()?;
    Some(format!("{}{zone}", address.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(list: &[&str]) -> Vec<String> {
        list.iter().map(|u| (*u).to_owned()).collect()
    }

    #[test]
    fn the_order_of_urls_does_not_matter_and_addresses_are_compared() {
        let one = urls(&["http://127.0.0.1:1", "http://127.0.0.1:2"]);
        let other = urls(&["http://127.0.0.1:2", "http://127.0.0.1:1"]);
        let mut same = same_urls();
        assert!(same(&one, &other).is_ok());
        let wrong = same(&one, &urls(&["http://127.0.0.1:3"])).unwrap_err();
        assert_eq!(
            wrong,
            "len([\"http://127.0.0.1:1\" \"http://127.0.0.1:2\"]) != len([\"http://127.0.0.1:3\"])"
        );
        let wrong = same(&one, &urls(&["http://127.0.0.1:3", "http://127.0.0.1:4"])).unwrap_err();
        assert!(wrong.starts_with("resolved urls: "), "{wrong}");
    }

    #[test]
    fn addresses_are_compared_in_canonical_form() {
        let mut same = same_urls();
        for (one, other) in [
            ("http://[::1]:1", "http://[0:0:0:0:0:0:0:1]:1"),
            ("http://[fd00::a]:1", "http://[FD00:0::000A]:1"),
            ("http://10.0.0.1:1", "http://[::ffff:10.0.0.1]:1"),
            ("http://[fe80::1%25eth0]:1", "http://[fe80:0::1%25eth0]:1"),
        ] {
            assert_eq!(same(&urls(&[one]), &urls(&[other])), Ok(()));
        }
        for (one, other) in [
            ("http://[::1]:1", "http://[::1]:2"),
            ("http://[::1]:1", "https://[0::1]:1"),
            ("http://[::1]:1", "http://127.0.0.1:1"),
            ("http://[fe80::1%25eth0]:1", "http://[fe80::1%25eth1]:1"),
        ] {
            assert!(
                same(&urls(&[one]), &urls(&[other])).is_err(),
                "{one} {other}"
            );
        }
    }
}
