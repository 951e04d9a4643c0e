//! Browser request filtering: `--cors` and `--host-whitelist`.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version, header};

use super::reply::{self, Reply};

/// The CORS and host rules of one listener.
#[derive(Clone, Debug)]
pub struct Filter {
    origins: BTreeSet<String>,
    /// The allowed hosts. An empty set allows any host.
    hosts: BTreeSet<String>,
    secure: bool,
}

const ANY: &str = "*";

impl Filter {
    /// Creates a filter from `--cors` (`origins`) and `--host-whitelist` (`hosts`). The host check
    /// is skipped for requests over TLS, and for all requests if `secure` is set.
    pub fn new(
        origins: impl IntoIterator<Item = String>,
        hosts: impl IntoIterator<Item = String>,
        secure: bool,
    ) -> Self {
        Self {
            origins: origins.into_iter().collect(),
            hosts: hosts.into_iter().collect(),
            secure,
        }
    }

    /// Returns the error response if the request must be rejected.
    pub(crate) fn reject<B>(&self, request: &Request<B>) -> Option<Reply> {
        if let Some(text) = bad_host(request) {
            return Some(reply::malformed(text));
        }
        if !self.secure && net::secured(request).is_none() {
            let host = host(request);
            if !self.hosts.is_empty() && !self.hosts.contains(ANY) && !self.hosts.contains(host) {
                tracing::warn!(
                    host,
                    "rejecting HTTP request to prevent DNS rebinding attacks"
                );
                return Some(reply::error(
                    StatusCode::MISDIRECTED_REQUEST,
                    &unknown_host(host),
                ));
            }
        }
        None
    }

    /// Adds the CORS headers if `origin` is allowed.
    pub(super) fn add_cors_headers(&self, origin: Option<HeaderValue>, headers: &mut HeaderMap) {
        let origin = if self.origins.contains(ANY) {
            HeaderValue::from_static(ANY)
        } else {
            match origin {
                Some(origin)
                    if origin
                        .to_str()
                        .is_ok_and(|text| self.origins.contains(text)) =>
                {
                    origin
                }
                _ => return,
            }
        };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let allowed = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
}

/// Validates the `Host` header, which HTTP/1.1 requires exactly once and with legal characters
/// only. Returns the error message of Go's `net/http`.
fn bad_host<B>(request: &Request<B>) -> Option<&'static str> {
    const ALLOWED: &[u8] = b"!$%&'()*+,-.:;=[]_~";
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let Some(host) = hosts.next() else {
        let needed = request.version() == Version::HTTP_11 && request.method() != Method::CONNECT;
        return needed.then_some("400 Bad Request: missing required Host header");
    };
    if hosts.next().is_some() {
        return Some("400 Bad Request");
    }
    let valid = |byte: &u8| byte.is_ascii_alphanumeric() || ALLOWED.contains(byte);
    let valid = host.as_bytes().iter().all(valid);
    (!valid).then_some("400 Bad Request: malformed Host header")
}

fn host<B>(request: &Request<B>) -> &str {
    let host = match request.headers().get(header::HOST) {
        Some(value) => value.to_str().unwrap_or_default(),
        None => request.uri().host().unwrap_or_default(),
    };
    go_compat::split_host_port(host).map_or(host, |(host, _)| host)
}

fn unknown_host(host: &str) -> String {
    format!(
        "\n\
        etcd received your request, but the Host header was unrecognized.\n\n\
        To fix this, choose one of the following options:\n\
        - Enable TLS, then any HTTPS request will be allowed.\n\
        - Add the hostname you want to use to the whitelist in settings.\n\
        \u{20}\u{20}- e.g. etcd --host-whitelist {}\n\n\
        This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n",
        go_compat::quote(host)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(host: &str) -> Request<()> {
        Request::get("/version")
            .header("host", host)
            .body(())
            .unwrap()
    }

    #[test]
    fn hosts_are_compared_without_port_and_only_without_tls() {
        let hosts = || vec!["good.com".to_owned()];
        let filter = Filter::new([], hosts(), false);
        assert!(filter.reject(&request("good.com:2379")).is_none());
        assert_eq!(filter.reject(&request("evil.com")).unwrap().status(), 421);
        assert!(
            Filter::new([], hosts(), true)
                .reject(&request("evil.com"))
                .is_none()
        );
        assert!(
            Filter::new([], [], false)
                .reject(&request("evil.com"))
                .is_none()
        );
        assert!(
            Filter::new([], ["*".to_owned()], false)
                .reject(&request("evil.com"))
                .is_none()
        );
    }

    /// The expected statuses are those of etcd 3.7.3.
    #[test]
    fn requires_exactly_one_valid_host() {
        let filter = Filter::new([], [], false);
        let rejected = |hosts: &[&str]| {
            let request = hosts
                .iter()
                .fold(Request::get("/version"), |request, host| {
                    request.header("host", *host)
                });
            let rejected = filter.reject(&request.body(()).unwrap());
            rejected.map(|reply| reply.status().as_u16())
        };
        assert_eq!(rejected(&["a:2379"]), None);
        assert_eq!(rejected(&["[::1]:2379"]), None);
        assert_eq!(rejected(&[""]), None);
        assert_eq!(rejected(&[]), Some(400));
        assert_eq!(rejected(&["a", "a"]), Some(400));
        assert_eq!(rejected(&["a b"]), Some(400));
    }

    #[test]
    fn only_listed_origins_are_allowed() {
        let filter = Filter::new(["http://a:1".to_owned()], [], false);
        let mut headers = HeaderMap::new();
        filter.add_cors_headers(Some(HeaderValue::from_static("http://b:1")), &mut headers);
        assert!(headers.is_empty());
        filter.add_cors_headers(Some(HeaderValue::from_static("http://a:1")), &mut headers);
        assert_eq!(headers["access-control-allow-origin"], "http://a:1");
        let mut headers = HeaderMap::new();
        Filter::new(["*".to_owned()], [], false).add_cors_headers(None, &mut headers);
        assert_eq!(headers["access-control-allow-origin"], "*");
    }
}
