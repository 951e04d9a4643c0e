//! Peer request headers and their validation.

use std::str::FromStr as _;

use go_compat::Hex;
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};
use membership::Version;

use crate::Config;

pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub(crate) const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
pub(crate) const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");
/// States that an early election fails no request of the sender's clients. A stream request has it,
/// and so has the response to such a request.
pub(crate) const EARLY_ELECTION: HeaderName = HeaderName::from_static("x-stele-early-election");

/// Returns whether a request has the user agent of Go's HTTP client. Stele sends none.
pub(crate) fn is_from_etcd(headers: &HeaderMap) -> bool {
    let agent = headers.get("user-agent");
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"))
}

/// Response body for a request from an incompatible release.
pub(crate) const INCOMPATIBLE_VERSION: &str = "incompatible version";
/// Response body for a request from another cluster.
pub(crate) const CLUSTER_MISMATCH: &str = "cluster ID mismatch";

/// The version assumed if the header is missing; etcd 2.0 sent none.
const NO_VERSION: Version = Version::new(2, 0, 0);

/// Converts a string of digits, letters and URL characters into a header value.
pub(crate) fn value(text: &(impl ToString + ?Sized)) -> HeaderValue {
    HeaderValue::try_from(text.to_string()).unwrap_or(HeaderValue::from_static(""))
}

/// Returns the headers that this member sends on all Raft paths.
pub(crate) fn for_requests(config: &Config) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(8);
    headers.insert(SERVER_FROM, value(&config.id_hex()));
    headers.insert(SERVER_VERSION, value(&config.version));
    headers.insert(MIN_CLUSTER_VERSION, value(&config.min_cluster_version));
    headers.insert(CLUSTER_ID, value(&config.cluster_id_hex()));
    headers.insert(PEER_URLS, value(&config.peer_urls.join(",")));
    headers
}

pub(crate) fn allow_early_election(headers: &mut HeaderMap) {
    headers.insert(EARLY_ELECTION, HeaderValue::from_static("1"));
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Parses the version in header `name`. An unparsable one, on which etcd crashes, counts as the
/// oldest.
pub(crate) fn version(headers: &HeaderMap, name: &HeaderName) -> Version {
    Version::from_str(text(headers, name)).unwrap_or(NO_VERSION)
}

/// Returns whether a request or a response has a cluster ID other than `own`.
pub(crate) fn names_other_cluster(headers: &HeaderMap, own: &HeaderValue) -> bool {
    headers
        .get(CLUSTER_ID)
        .is_some_and(|id| !id.is_empty() && id != own)
}

/// Returns the sender ID that the request claims.
pub(crate) fn sender(headers: &HeaderMap) -> Option<u64> {
    Hex::parse(text(headers, &SERVER_FROM))
}

/// Returns the peer URLs that the sender advertises.
pub(crate) fn sender_urls(headers: &HeaderMap) -> Vec<String> {
    text(headers, &PEER_URLS)
        .split(',')
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Rejects requests from another cluster or an incompatible release. The error is the response
/// body.
pub(crate) fn check(config: &Config, headers: &HeaderMap) -> Result<(), &'static str> {
    let remote_version = version(headers, &SERVER_VERSION);
    let remote_minimum = version(headers, &MIN_CLUSTER_VERSION);
    let name = text(headers, &SERVER_FROM);
    let id = config.id_hex();
    let cluster_id = config.cluster_id_hex();
    let error = if remote_version.cluster() < config.min_cluster_version.cluster() {
        "remote version is too low"
    } else if remote_minimum.cluster() > config.version.cluster() {
        "local version is too low"
    } else {
        ""
    };
    if !error.is_empty() {
        tracing::warn!(
            "local-member-id" = %id,
            "local-member-cluster-id" = %cluster_id,
            "local-member-server-version" = %config.version,
            "local-member-server-minimum-cluster-version" = %config.min_cluster_version,
            "remote-peer-server-name" = name,
            "remote-peer-server-version" = %remote_version,
            "remote-peer-server-minimum-cluster-version" = %remote_minimum,
            error = %format_args!("{error}: remote[{name}]={remote_version}, local={}", config.version),
            "failed version compatibility check"
        );
        return Err(INCOMPATIBLE_VERSION);
    }
    let remote_cluster = text(headers, &CLUSTER_ID);
    if remote_cluster != cluster_id.to_string() {
        tracing::warn!(
            "local-member-id" = %id,
            "local-member-cluster-id" = %cluster_id,
            "local-member-server-version" = %config.version,
            "local-member-server-minimum-cluster-version" = %config.min_cluster_version,
            "remote-peer-server-name" = name,
            "remote-peer-server-version" = %remote_version,
            "remote-peer-server-minimum-cluster-version" = %remote_minimum,
            "remote-peer-cluster-id" = remote_cluster,
            "request cluster ID mismatch"
        );
        return Err(CLUSTER_MISMATCH);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        Config::new(0xa, 0xc1, Version::new(3, 7, 3), vec!["http://h:1".into()])
    }

    fn headers(version: &str, minimum: &str, cluster: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(SERVER_VERSION, value(version));
        headers.insert(MIN_CLUSTER_VERSION, value(minimum));
        headers.insert(CLUSTER_ID, value(cluster));
        headers
    }

    #[test]
    fn accepts_own_headers() {
        let headers = for_requests(&config());
        assert_eq!(check(&config(), &headers), Ok(()));
        assert_eq!(sender(&headers), Some(0xa));
        assert_eq!(sender_urls(&headers), ["http://h:1"]);
    }

    #[test]
    fn versions_are_compared_without_patch() {
        let check = |version, minimum| check(&config(), &headers(version, minimum, "c1"));
        assert_eq!(check("3.5.35", "3.0.0"), Ok(()));
        assert_eq!(check("3.8.0", "3.7.9"), Ok(()));
        assert_eq!(check("3.7.0", "3.8.0"), Err(INCOMPATIBLE_VERSION));
        assert_eq!(check("2.3.8", "2.1.0"), Err(INCOMPATIBLE_VERSION));
        assert_eq!(check("no version", "3.0.0"), Err(INCOMPATIBLE_VERSION));
        assert_eq!(
            super::check(&config(), &HeaderMap::new()),
            Err(INCOMPATIBLE_VERSION)
        );
    }

    #[test]
    fn cluster_id_is_compared_as_text() {
        let check = |cluster| check(&config(), &headers("3.7.0", "3.0.0", cluster));
        assert_eq!(check("c1"), Ok(()));
        assert_eq!(check("0c1"), Err(CLUSTER_MISMATCH));
        assert_eq!(check("C1"), Err(CLUSTER_MISMATCH));
        assert_eq!(check(""), Err(CLUSTER_MISMATCH));
    }
}
