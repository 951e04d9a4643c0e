//! Word splitting for the input lines of `txn` and `watch -i`.

use cli::{Failure, exit};

/// Why a line cannot be split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitError {
    /// A quoted word has no closing quote.
    OpenQuote,
    /// A word in double quotes has an invalid escape sequence.
    BadEscape,
}

impl SplitError {
    /// The cause, for error messages.
    pub fn message(self) -> &'static str {
        match self {
            Self::OpenQuote => "missing closing quote",
            Self::BadEscape => "invalid syntax",
        }
    }
}

impl From<SplitError> for Failure {
    fn from(error: SplitError) -> Self {
        Self::new(exit::INVALID_INPUT, error.message())
    }
}

/// Splits a line into words. Double-quoted words support Go's escapes, single-quoted words have
/// none, and a quote inside a word is an ordinary character.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, SplitError> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.first() {
        let length = match first {
            b'"' => quoted_len(rest),
            b'\'' => position(&rest[1..], |byte| byte == b'\'').map(|at| at + 2),
            _ => Some(position(rest, |byte| byte.is_ascii_whitespace()).unwrap_or(rest.len())),
        };
        let length = length.ok_or(SplitError::OpenQuote)?;
        let (word, after) = rest.split_at(length);
        words.push(match first {
            b'"' => unquote(word).ok_or(SplitError::BadEscape)?,
            b'\'' => word[1..length - 1].into(),
            _ => word.into(),
        });
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Returns the index of the first byte that matches `predicate`.
pub fn position(bytes: &[u8], predicate: impl Fn(u8) -> bool) -> Option<usize> {
    bytes.iter().position(|byte| predicate(*byte))
}

/// Returns the length of the leading double-quoted string, including both quotes.
pub fn quoted_len(text: &[u8]) -> Option<usize> {
    let mut escaped = false;
    let end = text[1..].iter().position(|byte| {
        let is_closing = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        is_closing
    });
    end.map(|at| at + 2)
}

/// Unquotes a string literal, given with both quotes. Invalid UTF-8 is preserved.
pub fn unquote(quoted: &[u8]) -> Option<Vec<u8>> {
    let quote = char::from(quoted[0]);
    let inner = &quoted[1..quoted.len() - 1];
    let mut unquoted = Vec::new();
    for chunk in inner.utf8_chunks() {
        unquoted.extend(go_compat::unquote(&format!(
            "{quote}{}{quote}",
            chunk.valid()
        ))?);
        unquoted.extend_from_slice(chunk.invalid());
    }
    Some(unquoted)
}

#[cfg(test)]
mod tests {
    use super::{SplitError, split};

    #[test]
    fn splits_quoted_words() {
        for (line, want) in [
            ("", vec![]),
            ("  put a  b ", vec!["put", "a", "b"]),
            (r#"put "a \"b\"\n" 'c d'"#, vec!["put", "a \"b\"\n", "c d"]),
            (r#"a"b" "" ''x"#, vec!["a\"b\"", "", "", "x"]),
        ] {
            let words = split(line.as_bytes()).unwrap();
            let want: Vec<&[u8]> = want.iter().map(|word| word.as_bytes()).collect();
            assert_eq!(words, want, "{line}");
        }
        assert_eq!(split(br#""\z""#), Err(SplitError::BadEscape));
        assert_eq!(split(b"put 'a b"), Err(SplitError::OpenQuote));
        let latin = split(b"put \xe4 \"\xe4\\t\"").unwrap();
        assert_eq!(latin, [&b"put"[..], b"\xe4", b"\xe4\t"]);
    }
}
