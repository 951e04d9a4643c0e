//! Redaction of the userinfo (`user:password@`) of URLs.
//!
//! URLs reach the log from flags, from peers and inside the errors of other libraries, so the logger
//! looks for them in every text that it writes. The user name is hidden too, because it may be a token.
//!
//! A password is often written without the escapes that a URL needs, and is then logged as part of an
//! error. The search therefore accepts more than a URL parser does, and may hide the start of a path
//! that has an `@`.

use std::borrow::Cow;

use crate::REDACTED;

const SCHEME_END: &str = "://";

/// Replaces the userinfo of every URL in `text` with a placeholder.
pub fn redact_userinfo(text: &str) -> Cow<'_, str> {
    replace(text, &[REDACTED, "@"], |rest| rest)
}

/// Like [`redact_userinfo`] for serialized JSON, which stays valid.
pub(crate) fn redact_userinfo_in_json(json: &str) -> Cow<'_, str> {
    replace(json, &[REDACTED, "@"], rest_of_json_string)
}

/// Parses a text with URLs, and returns an error that quotes no part of their userinfo.
///
/// A parser splits a URL at a `/`, `#` or `,` in its password, and reports the first piece as an
/// invalid port, which the logger cannot recognize. `invalid` turns a message into an error.
pub fn parse_hiding_userinfo<T, E>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, E>,
    invalid: impl FnOnce(String) -> E,
) -> Result<T, E> {
    parse(text).map_err(|error| {
        let Cow::Owned(bare) = replace(text, &[], |rest| rest) else {
            return error;
        };
        parse(&bare).err().unwrap_or_else(|| {
            let shown = go_compat::quote(&redact_userinfo(text));
            invalid(format!("parse {shown}: net/url: invalid userinfo"))
        })
    })
}

/// Replaces each userinfo, including its `@`. `limit` shortens a text to the part that a URL at its
/// start can occupy.
fn replace<'a>(text: &'a str, replacement: &[&str], limit: fn(&str) -> &str) -> Cow<'a, str> {
    if !text.contains('@') {
        return Cow::Borrowed(text);
    }
    let mut out = String::new();
    let mut copied = 0;
    let mut start = 0;
    for (index, piece) in text.split(SCHEME_END).enumerate() {
        if index > 0
            && let Some(length) = userinfo_length(limit(piece))
        {
            out.push_str(&text[copied..start]);
            out.extend(replacement.iter().copied());
            copied = start + length + 1;
        }
        start += piece.len() + SCHEME_END.len();
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    out.push_str(&text[copied..]);
    Cow::Owned(out)
}

/// Returns the position of the `@` that ends the userinfo, in the text that follows a scheme.
fn userinfo_length(rest: &str) -> Option<usize> {
    let word_end = |from: usize| {
        let length = rest[from..].find(|c: char| c.is_whitespace() || c == '"');
        length.map_or(rest.len(), |length| from + length)
    };
    let word = &rest[..word_end(0)];
    let authority = word.split(['/', '?', '#']).next()?;
    if !authority.contains([':', '@']) {
        return None;
    }
    word.rfind('@').or_else(|| {
        // What cannot be a port may be the start of a password with a space or a quote.
        let (host, port) = authority.split_once(':')?;
        if host.starts_with('[') || port.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let at = rest.lines().next()?.find('@')?;
        rest[..word_end(at)].rfind('@')
    })
}

/// Returns the part of `json` before the end of the string in which it starts.
fn rest_of_json_string(json: &str) -> &str {
    let mut is_escaped = false;
    let end = json.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    &json[..end.unwrap_or(json.len())]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn userinfo_is_hidden_wherever_a_url_stands() {
        for (text, expected) in [
            ("http://u:p@h:1", "http://[redacted]@h:1"),
            ("https://token@h/a", "https://[redacted]@h/a"),
            (
                "a=http://h:1,b=http://u:p@i:2,c=unix://u:p@[::1]:3",
                "a=http://h:1,b=http://[redacted]@i:2,c=unix://[redacted]@[::1]:3",
            ),
            (
                r#"Get "http://u:p@h:1/raft": ask a@b"#,
                r#"Get "http://[redacted]@h:1/raft": ask a@b"#,
            ),
            ("http://u:p@s/s#w,o?rd@h:1", "http://[redacted]@h:1"),
            ("http://u:12/34@h:1", "http://[redacted]@h:1"),
            ("http://u:two \"wörds@h:1 x", "http://[redacted]@h:1 x"),
        ] {
            assert_eq!(redact_userinfo(text), expected);
        }
    }

    #[test]
    fn other_at_signs_are_kept() {
        for text in [
            "ann@example.org",
            "file:///var/lib/etcd@1",
            "s3://bucket/a@b",
            "http://h:1 rejected ann@example.org",
            "http://[::1]:1 rejected ann@example.org",
        ] {
            assert_eq!(redact_userinfo(text), text);
        }
    }

    #[test]
    fn parse_errors_quote_no_piece_of_a_password() {
        let parse = |text: &str| go_compat::parse_url_list(text.split(','));
        let error = |text: &str| {
            let parsed = parse_hiding_userinfo(text, parse, go_compat::UrlError::Rule);
            parsed.unwrap_err().to_string()
        };
        for separator in ["/", "#", "?", ",", " ", "%"] {
            assert_eq!(
                error(&format!("http://u:sword{separator}xfish@h:1")),
                r#"parse "http://[redacted]@h:1": net/url: invalid userinfo"#
            );
        }
        assert_eq!(error("http://u:p@h:1/a"), error("http://h:1/a"));
    }

    proptest! {
        #[test]
        fn json_stays_valid(texts in prop::collection::vec(r#"(://|[a1:@/ "\\é])*"#, 0..4)) {
            let json = serde_json::to_string(&texts).unwrap();
            let redacted: Vec<String> = serde_json::from_str(&redact_userinfo_in_json(&json)).unwrap();
            prop_assert_eq!(redacted.len(), texts.len());
        }
    }
}
