//! Checks that keep other web sites from using the console through an operator's browser.

use std::net::IpAddr;

use http::uri::Authority;
use http::{Method, Request, StatusCode, header};

use crate::wire::Failure;

/// Returns the host and port that the client addressed.
fn authority<B>(request: &Request<B>) -> Option<Authority> {
    let from_header = || {
        request
            .headers()
            .get(header::HOST)?
            .to_str()
            .ok()?
            .parse()
            .ok()
    };
    request.uri().authority().cloned().or_else(from_header)
}

/// Returns whether `host` is an address or a name that no other site controls.
fn is_known(host: &str, hosts: &[String]) -> bool {
    let names = hosts.iter().map(String::as_str);
    let mut names = names.filter(|name| *name != "*").chain(["localhost"]);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
}

/// Returns whether `origin` is that of a page at `ours`. A reverse proxy or a tunnel may have
/// removed or added TLS, so either scheme can be right.
fn is_own_origin(origin: &str, ours: &Authority, is_same_origin: bool, hosts: &[String]) -> bool {
    let (theirs, default_port) = match origin.split_once("://") {
        Some(("https", theirs)) => (theirs, 443),
        // The browser has seen no certificate, so the name must be safe from DNS rebinding.
        Some(("http", theirs)) if is_known(ours.host(), hosts) => (theirs, 80),
        _ => return false,
    };
    let Ok(theirs) = theirs.parse::<Authority>() else {
        return false;
    };
    let port = |authority: &Authority| authority.port_u16().unwrap_or(default_port);
    // A proxy may drop the port from the Host header. The browser's own verdict then decides.
    let is_same_port = port(&theirs) == port(ours) || ours.port().is_none() && is_same_origin;
    is_same_port && theirs.host().eq_ignore_ascii_case(ours.host())
}

/// Rejects a plaintext request for an unknown host name. Any site can point a name of its own at
/// this member, and would then be of the same origin. Over TLS, the certificate prevents that.
pub(crate) fn check_host<B>(request: &Request<B>, hosts: &[String]) -> Result<(), Failure> {
    let Some(authority) = authority(request) else {
        return Err(Failure::new(
            StatusCode::BAD_REQUEST,
            "the request has no valid Host header",
        ));
    };
    let host = authority.host();
    if net::secured(request).is_some() || is_known(host, hosts) {
        return Ok(());
    }
    let message = format!(
        "to use the console as {host} without TLS, add that name to --host-whitelist, as in '*,{host}'"
    );
    Err(Failure::new(StatusCode::MISDIRECTED_REQUEST, message))
}

/// Accepts only requests that a page of another origin cannot make. Browsers send client
/// certificates by themselves, so these checks matter with authentication too.
pub(crate) fn check_api_request<B>(request: &Request<B>, hosts: &[String]) -> Result<(), Failure> {
    let header = |name| {
        request
            .headers()
            .get(name)
            .map(|value| value.to_str().unwrap_or("?"))
    };
    let is_same_origin = header("sec-fetch-site").map(|site| site == "same-origin");
    let is_own = |origin| {
        authority(request)
            .is_some_and(|ours| is_own_origin(origin, &ours, is_same_origin == Some(true), hosts))
    };
    if !header("origin").is_none_or(is_own) || is_same_origin == Some(false) {
        let message = "the console accepts requests only from its own origin";
        return Err(Failure::new(StatusCode::FORBIDDEN, message));
    }
    if request.method() != Method::POST {
        return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "use POST"));
    }
    // Another origin needs a preflight request for this type, and none succeeds.
    let media_type = header("content-type").and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
        let message = "the content type must be application/json";
        return Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn request(is_tls: bool, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::post("/console/api/session");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if is_tls {
            request = request.extension(Arc::new(net::Secured::default()));
        }
        request.body(()).unwrap()
    }

    #[test]
    fn plaintext_requests_need_an_address_or_a_known_name() {
        let hosts = ["*".to_owned(), "db.test".to_owned()];
        let passes = |is_tls, host| check_host(&request(is_tls, &[("host", host)]), &hosts).is_ok();
        for host in ["127.0.0.1:2379", "[::1]:2379", "localhost", "DB.test:80"] {
            assert!(passes(false, host), "{host}");
        }
        for host in [
            "other.test",
            "localhost.other.test",
            "127.0.0.1.other.test",
            "*",
            "",
        ] {
            assert!(!passes(false, host), "{host}");
        }
        assert!(passes(true, "other.test"));
    }

    #[test]
    fn api_requests_need_the_same_origin_and_json() {
        let passes = |is_tls: bool, media_type, extra| {
            let headers = [
                ("host", "db.test:2379"),
                ("content-type", media_type),
                extra,
            ];
            // Without TLS, `check_host` has admitted only a known name.
            let hosts = Vec::from_iter((!is_tls).then(|| "db.test".to_owned()));
            check_api_request(&request(is_tls, &headers), &hosts).is_ok()
        };
        let json = "application/json; charset=utf-8";
        let own = ("origin", "http://db.test:2379");
        assert!(passes(false, json, own));
        assert!(passes(false, json, ("user-agent", "curl")));
        assert!(passes(true, json, ("origin", "https://db.test:2379")));
        assert!(!passes(true, json, own));
        assert!(!passes(false, "text/plain; application/json", own));
        assert!(!passes(false, json, ("sec-fetch-site", "same-site")));
        for origin in [
            "null",
            "http://db.test",
            "http://db.test:2380",
            "http://a.db.test:2379",
        ] {
            assert!(!passes(false, json, ("origin", origin)), "{origin}");
        }
    }
}
