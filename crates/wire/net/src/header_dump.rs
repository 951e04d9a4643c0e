//! Header dump for `GODEBUG=http2debug=2`: prints request headers to stderr in Go's format. It
//! shows which authority a client uses and which headers proxies add.

use std::fmt::Write as _;
use std::sync::LazyLock;
use std::time::SystemTime;

use http::{HeaderName, Request, header};

static ENABLED: LazyLock<bool> = LazyLock::new(|| {
    let debug = std::env::var("GODEBUG").unwrap_or_default();
    debug.split(',').any(|option| option == "http2debug=2")
});

/// Headers that carry credentials, whose values are redacted.
const REDACTED_HEADERS: [HeaderName; 2] = [header::AUTHORIZATION, HeaderName::from_static("token")];

/// Returns whether the header dump is enabled. An embedded server never prints it.
pub(super) fn is_enabled() -> bool {
    logging::is_installed() && *ENABLED
}

/// Prints a request's headers if the dump is enabled.
pub(super) fn dump<B>(request: &Request<B>) {
    if is_enabled() {
        let time = logging::timestamp(SystemTime::now());
        logging::print(&lines(request, &time));
    }
}

fn lines<B>(request: &Request<B>, time: &str) -> String {
    // Take the date and time from `2026-11-20T14:03:05.931794Z`.
    let time = time.get(..19).unwrap_or(time);
    let time = time.replace('-', "/").replace('T', " ");
    let mut out = String::new();
    let mut line = |name: &str, value: &str| {
        let name = go_compat::quote(name);
        let value = go_compat::quote(value);
        // Writing to a string does not fail.
        let _ = writeln!(
            out,
            "{time} http2: decoded hpack field header field {name} = {value}"
        );
    };
    let uri = request.uri();
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    line(":method", request.method().as_str());
    line(":scheme", uri.scheme_str().unwrap_or_default());
    line(":path", path);
    line(
        ":authority",
        uri.authority().map_or("", |name| name.as_str()),
    );
    for (name, value) in request.headers() {
        let text = String::from_utf8_lossy(value.as_bytes());
        let text = if REDACTED_HEADERS.contains(name) {
            "…"
        } else {
            &text
        };
        line(name.as_str(), text);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dumps_headers_in_go_format_without_secrets() {
        let request = Request::post("http://localhost:2379/etcdserverpb.KV/Put")
            .header("te", "trailers")
            .header("token", "abc.1")
            .body(())
            .unwrap();
        let shown = lines(&request, "2026-11-20T14:03:05.931794+0100");
        let start = "2026/11/20 14:03:05 http2: decoded hpack field header field";
        for field in [
            r#"":authority" = "localhost:2379""#,
            r#"":path" = "/etcdserverpb.KV/Put""#,
            r#""te" = "trailers""#,
            r#""token" = "…""#,
        ] {
            assert!(shown.contains(&format!("{start} {field}\n")), "{shown}");
        }
    }
}
