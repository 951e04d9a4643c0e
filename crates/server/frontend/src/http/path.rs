//! Path handling that matches Go's `ServeMux`, which redirects non-canonical paths to their
//! canonical form.

use std::borrow::Cow;
use std::fmt::Write;

use http::{HeaderValue, Method, Request, StatusCode, header};

use super::reply::{self, Reply};

/// Returns the undecoded path of a request.
pub fn raw<B>(request: &Request<B>) -> &str {
    request.uri().path()
}

/// Percent-decodes a path. Returns `None` for a malformed escape. Invalid UTF-8 is replaced, which
/// is harmless because no route contains any.
pub fn decode(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains('%') {
        return Some(Cow::Borrowed(path));
    }
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(if byte == b'%' {
            let high = char::from(rest.next()?).to_digit(16)?;
            let low = char::from(rest.next()?).to_digit(16)?;
            (high * 16 + low) as u8
        } else {
            byte
        });
    }
    Some(Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Returns a redirect if the path is not canonical (`//health`), or is one of `trees` without its
/// trailing slash.
pub fn redirect<B>(request: &Request<B>, path: &str, trees: &[&str]) -> Option<Reply> {
    let clean = clean(path);
    let target = match trees
        .iter()
        .find(|tree| tree.strip_suffix('/') == Some(&*clean))
    {
        Some(tree) => *tree,
        None if clean == path => return None,
        None => &*clean,
    };
    let mut location = escaped(target);
    if let Some(query) = request.uri().query() {
        location.push('?');
        location.push_str(query);
    }
    let body = match *request.method() {
        Method::GET => format!(
            "<a href=\"{}\">Temporary Redirect</a>.\n\n",
            escape_html(&location)
        ),
        _ => String::new(),
    };
    let is_page = matches!(*request.method(), Method::GET | Method::HEAD);
    let mut reply = if is_page {
        reply::with_type(body, HeaderValue::from_static("text/html; charset=utf-8"))
    } else {
        reply::empty()
    };
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let location = HeaderValue::try_from(location).ok()?;
    reply.headers_mut().insert(header::LOCATION, location);
    Some(reply)
}

/// Removes empty, `.` and `..` segments from a path, keeping a trailing slash.
fn clean(path: &str) -> Cow<'_, str> {
    let is_redundant = |part: &str| matches!(part, "" | "." | "..");
    let inner = path.strip_prefix('/').unwrap_or(path);
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    if path == "/" || (path.starts_with('/') && !inner.split('/').any(is_redundant)) {
        return Cow::Borrowed(path);
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut clean = format!("/{}", parts.join("/"));
    if path.ends_with('/') && !parts.is_empty() {
        clean.push('/');
    }
    Cow::Owned(clean)
}

/// Escapes a path as Go does in a URL.
fn escaped(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte) {
            out.push(char::from(byte));
        } else {
            // Writing to a string does not fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(path: &str) -> Option<String> {
        let request = Request::get(path).body(()).unwrap();
        let reply = redirect(&request, raw(&request), &["/v3/"])?;
        assert_eq!(reply.status(), 307);
        let location = &reply.headers()["location"];
        Some(location.to_str().unwrap().to_owned())
    }

    /// The expected redirects are those of etcd 3.7.3.
    #[test]
    fn paths_are_cleaned_as_go_cleans_them() {
        let redirected = [
            ("//health", "/health"),
            ("//", "/"),
            ("///", "/"),
            ("//nope?x=1", "/nope?x=1"),
            ("/health//", "/health/"),
            ("/./health?serializable=true", "/health?serializable=true"),
            ("/v3", "/v3/"),
            ("//v3?a", "/v3/?a"),
            ("/v3/..", "/"),
            ("/v3/kv/../kv/range", "/v3/kv/range"),
            ("/a/../b", "/b"),
            ("/..", "/"),
            ("/.", "/"),
        ];
        for (path, target) in redirected {
            assert_eq!(location(path).as_deref(), Some(target), "{path}");
        }
        for path in [
            "/",
            "/health",
            "/health/",
            "/v3/",
            "/v3/kv/range",
            "/a..b/.c",
        ] {
            assert_eq!(location(path), None, "{path}");
        }
    }

    #[test]
    fn escapes_are_decoded() {
        assert_eq!(decode("/v3/kv%2Frange").as_deref(), Some("/v3/kv/range"));
        assert_eq!(decode("/v3/kv/r%61nge").as_deref(), Some("/v3/kv/range"));
        for bad in ["/%zz", "/%4", "/%"] {
            assert_eq!(decode(bad), None);
        }
    }
}
