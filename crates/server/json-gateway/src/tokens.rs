//! Tokenizer for a JSON value that is known to be well-formed. Its errors match those of Go's
//! `protojson`.

use std::borrow::Cow;

use crate::decode::DecodeError;

/// The type and value of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    ObjectOpen,
    ObjectClose,
    ArrayOpen,
    ArrayClose,
    Null,
    Bool(bool),
    Number,
    Text(Cow<'a, str>),
}

/// A token with its source bytes and position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    pub kind: Kind<'a>,
    pub raw: &'a [u8],
    start: usize,
}

impl Token<'_> {
    /// Returns a different token at the same position.
    pub fn with<'b>(&self, kind: Kind<'b>, raw: &'b [u8]) -> Token<'b> {
        Token {
            kind,
            raw,
            start: self.start,
        }
    }
}

/// The tokenizer. The input is well-formed, so commas and colons are skipped like whitespace.
#[derive(Debug)]
pub struct Tokens<'a> {
    text: &'a [u8],
    at: usize,
    peeked: Option<Token<'a>>,
}

impl<'a> Tokens<'a> {
    pub const fn new(text: &'a [u8]) -> Self {
        Self {
            text,
            at: 0,
            peeked: None,
        }
    }

    /// Returns the next token without consuming it.
    pub fn peek(&mut self) -> Result<&Token<'a>, DecodeError> {
        let token = match self.peeked.take() {
            Some(token) => token,
            None => self.read()?,
        };
        Ok(self.peeked.insert(token))
    }

    /// Consumes and returns the next token.
    pub fn next(&mut self) -> Result<Token<'a>, DecodeError> {
        match self.peeked.take() {
            Some(token) => Ok(token),
            None => self.read(),
        }
    }

    /// Returns an error that includes the position of `token`.
    pub fn error(&self, token: &Token<'_>, text: &str) -> DecodeError {
        DecodeError::new(format!("({}): {text}", self.position(token.start)))
    }

    /// Returns the error for an unexpected token.
    pub fn unexpected(&self, token: &Token<'_>) -> DecodeError {
        let text = format!("unexpected token {}", String::from_utf8_lossy(token.raw));
        self.syntax_error(token.start, &text)
    }

    fn syntax_error(&self, at: usize, text: &str) -> DecodeError {
        DecodeError::new(format!("syntax error ({}): {text}", self.position(at)))
    }

    fn position(&self, at: usize) -> String {
        let before = &self.text[..at];
        let lines = before.split(|byte| *byte == b'\n');
        let (line, last) = lines.enumerate().last().unwrap_or_default();
        let column = String::from_utf8_lossy(last).chars().count();
        format!("line {}:{}", line + 1, column + 1)
    }

    fn read(&mut self) -> Result<Token<'a>, DecodeError> {
        let rest = &self.text[self.at..];
        let blanks = rest
            .iter()
            .take_while(|byte| b" \t\r\n,:".contains(byte))
            .count();
        let start = self.at + blanks;
        let Some(first) = self.text.get(start) else {
            return Err(DecodeError::unexpected_end());
        };
        let (kind, length) = match first {
            b'{' => (Kind::ObjectOpen, 1),
            b'}' => (Kind::ObjectClose, 1),
            b'[' => (Kind::ArrayOpen, 1),
            b']' => (Kind::ArrayClose, 1),
            b't' => (Kind::Bool(true), 4),
            b'f' => (Kind::Bool(false), 5),
            b'n' => (Kind::Null, 4),
            b'"' => {
                let (text, length) = self.text_at(start)?;
                (Kind::Text(text), length)
            }
            _ => (Kind::Number, number_length(&self.text[start..])),
        };
        let end = self.text.len().min(start + length);
        self.at = end;
        Ok(Token {
            kind,
            raw: &self.text[start..end],
            start,
        })
    }

    /// Returns the contents of the string at `start`, and the length of the whole token.
    fn text_at(&self, start: usize) -> Result<(Cow<'a, str>, usize), DecodeError> {
        let inner = &self.text[start + 1..];
        let skipped = plain_length(inner);
        let (rest, plain) = go_compat::json_string_end(&inner[skipped..])
            .ok_or_else(DecodeError::unexpected_end)?;
        let end = skipped + rest;
        let text = std::str::from_utf8(&inner[..end])
            .map_err(|_| self.syntax_error(start, "invalid UTF-8 in string"))?;
        let text = if plain {
            Cow::Borrowed(text)
        } else {
            Cow::Owned(self.unescape(start, inner, end)?)
        };
        Ok((text, end + 2))
    }

    /// Unescapes the first `end` bytes of `inner`, which are valid UTF-8.
    fn unescape(&self, start: usize, inner: &[u8], end: usize) -> Result<String, DecodeError> {
        let mut out = Vec::with_capacity(end);
        let mut at = 0;
        while at < end {
            if inner[at] != b'\\' {
                out.push(inner[at]);
                at += 1;
                continue;
            }
            at += 2;
            out.push(match inner[at - 1] {
                b'b' => 8,
                b'f' => 12,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'u' => {
                    let (char, length) = self.escaped(start, &inner[at..])?;
                    out.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
                    at += length;
                    continue;
                }
                other => other,
            });
        }
        String::from_utf8(out).map_err(|_| DecodeError::unexpected_end())
    }

    /// Decodes the hex digits of a `\u` escape. Returns the character and the number of bytes
    /// consumed.
    fn escaped(&self, start: usize, rest: &[u8]) -> Result<(char, usize), DecodeError> {
        let first = rest
            .get(..4)
            .and_then(hex)
            .ok_or_else(DecodeError::unexpected_end)?;
        if let Some(char) = char::from_u32(u32::from(first)) {
            return Ok((char, 4));
        }
        // A surrogate must be followed by the other half of its pair.
        let second = rest.get(4..10).ok_or_else(DecodeError::unexpected_end)?;
        let low = second.strip_prefix(b"\\u").and_then(hex);
        let pair = low.and_then(|low| char::decode_utf16([first, low]).next()?.ok());
        pair.map(|char| (char, 10)).ok_or_else(|| {
            let escape = go_compat::quote(&String::from_utf8_lossy(second));
            self.syntax_error(start, &format!("invalid escape code {escape} in string"))
        })
    }
}

fn hex(digits: &[u8]) -> Option<u16> {
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// Returns how many bytes of a string precede its next quote, backslash or control character.
#[allow(clippy::needless_bitwise_bool)] // `&&` would add branches
pub fn plain_length(text: &[u8]) -> usize {
    const BLOCK_BYTES: usize = 64;
    let is_plain = |byte: u8| (byte >= b' ') & (byte != b'"') & (byte != b'\\');
    let mut length = 0;
    for block in text.as_chunks::<BLOCK_BYTES>().0 {
        // Without branches, this loop compiles to vector instructions.
        let mut is_all_plain = true;
        for &byte in block {
            is_all_plain &= is_plain(byte);
        }
        if !is_all_plain {
            break;
        }
        length += BLOCK_BYTES;
    }
    let rest = text[length..].iter();
    length + rest.take_while(|byte| is_plain(**byte)).count()
}

/// Returns the length of the number token at the start of `text`.
pub fn number_length(text: &[u8]) -> usize {
    let of_number = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-._".contains(byte);
    text.iter().take_while(of_number).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_ends_at_a_special_byte_in_any_position() {
        for byte in 0..=u8::MAX {
            let is_special = byte < b' ' || b"\"\\".contains(&byte);
            for position in 0..150 {
                let mut text = [b'a'; 150];
                text[position] = byte;
                let expected = if is_special { position } else { text.len() };
                assert_eq!(plain_length(&text), expected, "{byte} at {position}");
            }
        }
    }
}
