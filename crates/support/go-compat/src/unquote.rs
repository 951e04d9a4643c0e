//! Parsing of Go string literals.

/// Parses a Go string literal, either double-quoted with escapes or back-quoted without. Returns
/// `None` if it is malformed.
///
/// The result is bytes, because escapes can produce invalid UTF-8.
pub fn unquote(literal: &str) -> Option<Vec<u8>> {
    let inside = |quote| literal.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(raw) = inside('`') {
        return (!raw.contains('`')).then(|| raw.replace('\r', "").into_bytes());
    }
    let mut rest = inside('"').filter(|_| literal.len() > 1)?;
    let mut out = Vec::with_capacity(rest.len());
    while let Some(at) = rest.find(['\\', '"', '\n']) {
        out.extend_from_slice(&rest.as_bytes()[..at]);
        let escape = rest[at..].strip_prefix('\\')?;
        rest = push_escaped(&mut out, escape)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Some(out)
}

/// Appends the value of the escape sequence after a backslash. Returns the remaining input.
fn push_escaped<'a>(out: &mut Vec<u8>, escape: &'a str) -> Option<&'a str> {
    let kind = escape.chars().next()?;
    let simple = match kind {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' | '"' => kind as u8,
        _ => {
            let (from, digits, radix) = match kind {
                'x' => (1, 2, 16),
                'u' => (1, 4, 16),
                'U' => (1, 8, 16),
                '0'..='7' => (0, 3, 8),
                _ => return None,
            };
            let number = escape.get(from..from + digits)?;
            if !number.chars().all(|c| c.is_digit(radix)) {
                return None;
            }
            let number = u32::from_str_radix(number, radix).ok()?;
            if matches!(kind, 'u' | 'U') {
                out.extend_from_slice(char::from_u32(number)?.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                out.push(u8::try_from(number).ok()?);
            }
            return Some(&escape[from + digits..]);
        }
    };
    out.push(simple);
    Some(&escape[1..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::unquote;
    use crate::quote_bytes;

    #[test]
    fn parses_literals() {
        for (literal, want) in [
            (r#""""#, Some(&b""[..])),
            (
                r#""a\n\"\x00\377é\u00e9""#,
                Some(b"a\n\"\0\xff\xc3\xa9\xc3\xa9"),
            ),
            (r"`a\n`", Some(br"a\n")),
            ("\"", None),
            ("`", None),
            ("abc", None),
            (r#""a"b""#, None),
            (r#""\z""#, None),
            (r#""\400""#, None),
            (r#""\ud800""#, None),
            (r#""\x1""#, None),
        ] {
            assert_eq!(unquote(literal).as_deref(), want, "{literal}");
        }
    }

    proptest! {
        #[test]
        fn quoting_round_trips(bytes: Vec<u8>) {
            prop_assert_eq!(unquote(&quote_bytes(&bytes)), Some(bytes));
        }

        #[test]
        fn arbitrary_input_never_panics(text in "[\"`]?.{0,12}[\"`]?") {
            let _ = unquote(&text);
        }
    }
}
