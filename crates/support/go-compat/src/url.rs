//! URL and `host:port` parsing, as in Go's `net/url` and `net`.

use std::fmt;

use crate::quote;

/// A URL parse error. `Display` prints Go's message, which for syntax errors starts with
/// `parse "…": `.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The input is not a valid URL.
    #[error("parse {}: {cause}", quote(.text))]
    Syntax {
        /// The input, without its fragment unless the error is in the fragment.
        text: String,
        /// The message of Go's parser.
        cause: String,
    },
    /// The URL violates one of etcd's rules for URL lists.
    #[error("{0}")]
    Rule(String),
}

/// A URL, split into components as Go's `net/url` does.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Url {
    /// The scheme in lower case, without the colon.
    pub scheme: String,
    /// The part after `scheme:` if it does not start with a slash. In that case `userinfo`, `host`
    /// and `path` are empty.
    pub opaque: String,
    /// `user[:password]` as written, without the `@`.
    pub userinfo: Option<String>,
    /// The host and port, percent-decoded.
    pub host: String,
    /// The path as written, with its percent escapes.
    pub path: String,
    /// The query, without the `?`.
    pub query: Option<String>,
    /// The fragment, without the `#`. Empty if there is none.
    pub fragment: String,
}

impl Url {
    /// Parses `text` by Go's rules, which accept nearly everything that has no control characters.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (body, fragment) = text.split_once('#').unwrap_or((text, ""));
        let fail = |cause: String| UrlError::Syntax {
            text: body.to_owned(),
            cause,
        };
        let mut url = Self::parse_body(body).map_err(fail)?;
        if let Some(bad) = first_bad_escape(fragment) {
            return Err(UrlError::Syntax {
                text: text.to_owned(),
                cause: format!("invalid URL escape {}", quote(bad)),
            });
        }
        fragment.clone_into(&mut url.fragment);
        Ok(url)
    }

    fn parse_body(body: &str) -> Result<Self, String> {
        if body.bytes().any(|b| b < 0x20 || b == 0x7f) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let mut url = Self::default();
        let (scheme, rest) = split_scheme(body)?;
        url.scheme = scheme.to_ascii_lowercase();
        let mut rest = rest;
        if let Some((before, query)) = rest.split_once('?') {
            rest = before;
            url.query = Some(query.to_owned());
        }
        if !rest.starts_with('/') {
            if !url.scheme.is_empty() {
                rest.clone_into(&mut url.opaque);
                return Ok(url);
            }
            if rest
                .split('/')
                .next()
                .is_some_and(|segment| segment.contains(':'))
            {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        let has_authority = !url.scheme.is_empty() || !rest.starts_with("///");
        if has_authority && let Some(after) = rest.strip_prefix("//") {
            let end = after.find('/').unwrap_or(after.len());
            url.set_authority(&after[..end])?;
            rest = &after[end..];
        }
        if let Some(bad) = first_bad_escape(rest) {
            return Err(format!("invalid URL escape {}", quote(bad)));
        }
        rest.clone_into(&mut url.path);
        Ok(url)
    }

    fn set_authority(&mut self, authority: &str) -> Result<(), String> {
        let host = match authority.rsplit_once('@') {
            Some((user, host)) => {
                if !user.bytes().all(is_userinfo_byte) {
                    return Err("net/url: invalid userinfo".to_owned());
                }
                if let Some(bad) = first_bad_escape(user) {
                    return Err(format!("invalid URL escape {}", quote(bad)));
                }
                self.userinfo = Some(user.to_owned());
                host
            }
            None => authority,
        };
        self.host = parse_host(host)?;
        Ok(())
    }

    /// Returns the path without percent escapes.
    pub fn decoded_path(&self) -> String {
        unescape(&self.path)
    }

    /// Returns the names and values in the query, without percent escapes.
    pub fn query_pairs(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = self.query.iter().flat_map(|query| query.split('&'));
        pairs.filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (unescape(name), unescape(value))
        })
    }

    /// Returns the host without port and brackets.
    pub fn hostname(&self) -> &str {
        split_port(&self.host).0
    }

    /// Returns the port, or an empty string if there is none.
    pub fn port(&self) -> &str {
        split_port(&self.host).1
    }

    /// Returns whether this is a TCP URL with port 0, for which the kernel chooses a free port.
    pub fn has_port_zero(&self) -> bool {
        !self.is_unix() && self.port().parse() == Ok(0_u16)
    }

    /// Returns the percent-decoded user name and password of `userinfo`. A missing password is
    /// empty.
    pub fn credentials(&self) -> Option<(String, String)> {
        let user = self.userinfo.as_ref()?;
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        Some((unescape(name), unescape(password)))
    }

    /// Returns whether the URL names a Unix socket (`unix` or `unixs`).
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme.as_str(), "unix" | "unixs")
    }

    /// Returns whether the scheme uses TLS (`https` or `unixs`).
    pub fn is_tls(&self) -> bool {
        matches!(self.scheme.as_str(), "https" | "unixs")
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scheme.is_empty() {
            write!(f, "{}:", self.scheme)?;
        }
        if self.opaque.is_empty() {
            let has_authority = !self.host.is_empty() || self.userinfo.is_some();
            if has_authority || (!self.scheme.is_empty() && !self.path.is_empty()) {
                f.write_str("//")?;
            }
            if let Some(user) = &self.userinfo {
                write!(f, "{user}@")?;
            }
            f.write_str(&escape_bytes(&self.host, is_host_byte))?;
            f.write_str(&escape_bytes(&self.path, is_path_byte))?;
        } else {
            f.write_str(&self.opaque)?;
        }
        if let Some(query) = &self.query {
            write!(f, "?{query}")?;
        }
        if !self.fragment.is_empty() {
            write!(
                f,
                "#{}",
                escape_bytes(&self.fragment, |b| is_path_byte(b) || b == b'?')
            )?;
        }
        Ok(())
    }
}

fn split_scheme(body: &str) -> Result<(&str, &str), String> {
    for (at, byte) in body.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((&body[..at], &body[at + 1..])),
            _ => break,
        }
    }
    Ok(("", body))
}

fn parse_host(host: &str) -> Result<String, String> {
    let port = if host.starts_with('[') {
        let end = host.rfind(']').ok_or("missing ']' in host")?;
        &host[end + 1..]
    } else {
        host.rfind(':').map_or("", |at| &host[at..])
    };
    let port_ok = port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|p| p.bytes().all(|b| b.is_ascii_digit()));
    if !port_ok {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    if let Some(bad) = first_bad_escape(host) {
        return Err(format!("invalid URL escape {}", quote(bad)));
    }
    // In a host, only non-ASCII bytes and the percent sign itself may be percent-encoded.
    let is_zone = host.starts_with('[') && host.contains("%25");
    for (at, _) in host.match_indices('%') {
        let escape = &host[at..at + 3];
        if escape != "%25" && !is_zone && escape.as_bytes()[1] < b'8' {
            return Err(format!("invalid URL escape {}", quote(escape)));
        }
    }
    if let Some(c) = host
        .chars()
        .find(|c| c.is_ascii() && *c != '%' && !is_host_byte(*c as u8))
    {
        return Err(format!(
            "invalid character {} in host name",
            quote(&c.to_string())
        ));
    }
    Ok(unescape(host))
}

/// Returns the first percent sign that does not start a valid escape, with up to two characters
/// after it.
fn first_bad_escape(text: &str) -> Option<&str> {
    text.match_indices('%').find_map(|(at, _)| {
        let tail = &text[at..];
        let hex = tail
            .as_bytes()
            .get(1..3)
            .is_some_and(|h| h.iter().all(u8::is_ascii_hexdigit));
        let end = tail.char_indices().nth(3).map_or(tail.len(), |(i, _)| i);
        (!hex).then(|| &tail[..end])
    })
}

fn unescape(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let hex = (bytes[at] == b'%')
            .then(|| {
                text.get(at + 1..at + 3)
                    .and_then(|h| u8::from_str_radix(h, 16).ok())
            })
            .flatten();
        match hex {
            Some(byte) => {
                out.push(byte);
                at += 3;
            }
            None => {
                out.push(bytes[at]);
                at += 1;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

fn escape_bytes(text: &str, keep: impl Fn(u8) -> bool) -> String {
    use fmt::Write as _;
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if keep(byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte)
}

fn is_host_byte(byte: u8) -> bool {
    is_unreserved(byte) || b"!$&'()*+,;=:[]<>\"".contains(&byte)
}

/// A path keeps its original escapes, so the percent sign is not escaped again.
fn is_path_byte(byte: u8) -> bool {
    is_unreserved(byte) || b"!$&'()*+,;=:@/%[]".contains(&byte)
}

fn is_userinfo_byte(byte: u8) -> bool {
    is_unreserved(byte) || b":!$&'()*+,;=%@".contains(&byte)
}

fn split_port(host: &str) -> (&str, &str) {
    let (name, port) = match (host.rfind(':'), host.rfind(']')) {
        (Some(colon), Some(bracket)) if colon < bracket => (host, ""),
        (Some(colon), _) => (&host[..colon], &host[colon + 1..]),
        (None, _) => (host, ""),
    };
    (
        name.strip_prefix('[')
            .and_then(|n| n.strip_suffix(']'))
            .unwrap_or(name),
        port,
    )
}

/// Splits `host:port` as Go's `net.SplitHostPort` does. The colon is required, and an IPv6 address
/// must be in brackets, which are removed.
pub fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let colon = text.rfind(':')?;
    let host = &text[..colon];
    let port = &text[colon + 1..];
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let bracket = |c| c == '[' || c == ']';
    (!host.contains(bracket) && !port.contains(bracket)).then_some((host, port))
}

/// Parses a listen or dial address in the form that [`split_host_port`] accepts. An empty port
/// is 0. The error is the message that Go's `net` prints after `listen tcp: ` or `dial tcp: `.
pub fn parse_host_port(text: &str) -> Result<(&str, u16), String> {
    let split = split_host_port(text);
    let (host, port) = split.ok_or_else(|| format!("address {text}: {}", host_port_error(text)))?;
    match port.parse::<i64>() {
        _ if port.is_empty() => Ok((host, 0)),
        Ok(number) => match u16::try_from(number) {
            Ok(number) => Ok((host, number)),
            Err(_) => Err(format!("address {port}: invalid port")),
        },
        Err(_) => Err(format!("lookup tcp/{port}: unknown port")),
    }
}

/// Returns Go's message for an address that [`split_host_port`] rejects.
fn host_port_error(text: &str) -> &'static str {
    const MISSING: &str = "missing port in address";
    let Some(colon) = text.rfind(':') else {
        return MISSING;
    };
    let mut from = 0;
    let mut after = 0;
    if text.starts_with('[') {
        let Some(end) = text.find(']') else {
            return "missing ']' in address";
        };
        if end + 1 != colon {
            let has_more = text[end + 1..].starts_with(':');
            return if has_more {
                "too many colons in address"
            } else {
                MISSING
            };
        }
        from = 1;
        after = end + 1;
    } else if text[..colon].contains(':') {
        return "too many colons in address";
    }
    if text[from..].contains('[') {
        return "unexpected '[' in address";
    }
    if text[after..].contains(']') {
        return "unexpected ']' in address";
    }
    MISSING
}

/// Returns `host:port`, with the host in brackets if it contains a colon.
pub fn join_host_port(host: &str, port: &str) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Parses the items of one of etcd's URL lists. Whitespace around items is ignored. The scheme must
/// be `http`, `https`, `unix` or `unixs`, and the first two need `host:port` and no path. The
/// result is sorted as strings and keeps duplicates.
pub fn parse_url_list<'a>(items: impl IntoIterator<Item = &'a str>) -> Result<Vec<Url>, UrlError> {
    let mut urls = Vec::new();
    for item in items {
        let text = item.trim();
        let url = Url::parse(text)?;
        match url.scheme.as_str() {
            "http" | "https" => {
                if split_host_port(&url.host).is_none() {
                    return Err(UrlError::Rule(format!(
                        "URL address does not have the form \"host:port\": {text}"
                    )));
                }
                if !url.path.is_empty() {
                    return Err(UrlError::Rule(format!(
                        "URL must not contain a path: {text}"
                    )));
                }
            }
            "unix" | "unixs" => {}
            _ => {
                return Err(UrlError::Rule(format!(
                    "URL scheme must be http, https, unix, or unixs: {text}"
                )));
            }
        }
        urls.push(url);
    }
    if urls.is_empty() {
        return Err(UrlError::Rule("no valid URLs given".to_owned()));
    }
    urls.sort_by_cached_key(ToString::to_string);
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list_error(text: &str) -> String {
        parse_url_list(text.split(',')).unwrap_err().to_string()
    }

    #[test]
    fn invalid_addresses_are_rejected_with_go_messages() {
        assert_eq!(parse_host_port("h:1"), Ok(("h", 1)));
        assert_eq!(parse_host_port(":"), Ok(("", 0)));
        assert_eq!(parse_host_port("[::1]:80"), Ok(("::1", 80)));
        for (text, error) in [
            ("", "address : missing port in address"),
            ("h", "address h: missing port in address"),
            ("::1:2", "address ::1:2: too many colons in address"),
            ("[::1", "address [::1: missing ']' in address"),
            ("[::1]", "address [::1]: missing port in address"),
            ("[::1]x:1", "address [::1]x:1: missing port in address"),
            ("[::1]:1:2", "address [::1]:1:2: too many colons in address"),
            ("a[b:1", "address a[b:1: unexpected '[' in address"),
            ("a]b:1", "address a]b:1: unexpected ']' in address"),
            ("h:99999", "address 99999: invalid port"),
            ("h:-1", "address -1: invalid port"),
            ("h:x", "lookup tcp/x: unknown port"),
        ] {
            assert_eq!(parse_host_port(text), Err(error.to_owned()), "{text}");
        }
    }

    #[test]
    fn lists_are_trimmed_and_sorted() {
        let urls = parse_url_list(" http://b:2 ,http://a:1,unix://x/y".split(',')).unwrap();
        let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["http://a:1", "http://b:2", "unix://x/y"]);
    }

    #[test]
    fn list_errors_match_etcd() {
        for (text, want) in [
            (
                "http://a",
                "URL address does not have the form \"host:port\": http://a",
            ),
            ("http://[::1", "parse \"http://[::1\": missing ']' in host"),
            (
                "http://::1:2",
                "URL address does not have the form \"host:port\": http://::1:2",
            ),
            (
                "ftp://a:1",
                "URL scheme must be http, https, unix, or unixs: ftp://a:1",
            ),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
            (
                "http://a:x",
                "parse \"http://a:x\": invalid port \":x\" after host",
            ),
            ("://a", "parse \"://a\": missing protocol scheme"),
            (
                "127.0.0.1:1",
                "parse \"127.0.0.1:1\": first path segment in URL cannot contain colon",
            ),
            (
                "localhost:1",
                "URL scheme must be http, https, unix, or unixs: localhost:1",
            ),
            (
                "http://a b:1",
                "parse \"http://a b:1\": invalid character \" \" in host name",
            ),
            (
                "http://a%zz:1",
                "parse \"http://a%zz:1\": invalid URL escape \"%zz\"",
            ),
            (
                "http://a\n:1",
                "parse \"http://a\\n:1\": net/url: invalid control character in URL",
            ),
        ] {
            assert_eq!(list_error(text), want);
        }
    }

    #[test]
    fn parses_components() {
        let url = Url::parse("HTTPS://u:p@[::1]:2379?x#f").unwrap();
        assert_eq!(
            (url.scheme.as_str(), url.hostname(), url.port()),
            ("https", "::1", "2379")
        );
        assert_eq!(url.to_string(), "https://u:p@[::1]:2379?x#f");
        assert_eq!(Url::parse("unix:/path/to").unwrap().path, "/path/to");
        assert_eq!(Url::parse("unix:rel:1").unwrap().opaque, "rel:1");
        assert_eq!(Url::parse("http://h").unwrap().port(), "");
    }

    #[test]
    fn splits_and_joins_host_and_port() {
        assert_eq!(split_host_port("a:1"), Some(("a", "1")));
        assert_eq!(split_host_port(":1"), Some(("", "1")));
        assert_eq!(split_host_port("[::1]:1"), Some(("::1", "1")));
        for bad in ["a", "", "::1", "[::1]", "[::1]1:2", "a]:1", "[[a]:1"] {
            assert_eq!(split_host_port(bad), None, "{bad}");
        }
        assert_eq!(join_host_port("::1", "2"), "[::1]:2");
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(text in "(http://|unix:)?.{0,24}") {
            let _ = Url::parse(&text).map(|u| u.to_string());
            let _ = split_host_port(&text);
        }

        #[test]
        fn display_round_trips(
            text in "(http|unix)s?://[a-z.]{1,8}:[0-9]{1,5}(/[a-z/]{0,4})?",
        ) {
            let url = Url::parse(&text).unwrap();
            prop_assert_eq!(url.to_string(), text);
        }
    }
}
