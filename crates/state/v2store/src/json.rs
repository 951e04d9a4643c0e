//! Pull parser for JSON. It is not recursive, so deep nesting cannot overflow the stack.

use std::borrow::Cow;

/// A document that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("v2 store: {reason} at byte {offset}")]
pub struct DocumentError {
    /// A description of the problem.
    pub reason: &'static str,
    /// The byte offset of the problem.
    pub offset: usize,
}

/// A cursor over a JSON string.
pub(crate) struct Reader<'t> {
    text: &'t str,
    offset: usize,
}

impl<'t> Reader<'t> {
    pub fn new(text: &'t str) -> Self {
        Self { text, offset: 0 }
    }

    pub fn error(&self, reason: &'static str) -> DocumentError {
        DocumentError {
            reason,
            offset: self.offset,
        }
    }

    /// Skips whitespace and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(b' ' | b'\n' | b'\r' | b'\t') = bytes.get(self.offset) {
            self.offset += 1;
        }
        bytes.get(self.offset).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.offset += usize::from(found);
        found
    }

    /// Consumes the opening brace of an object.
    pub fn object(&mut self) -> Result<(), DocumentError> {
        if self.take(b'{') {
            Ok(())
        } else {
            Err(self.error("expected an object"))
        }
    }

    /// Returns the next key of the current object, or `None` at its end. The value must be consumed
    /// before the next call.
    pub fn key(&mut self, is_first: bool) -> Result<Option<Cow<'t, str>>, DocumentError> {
        if self.take(b'}') {
            return Ok(None);
        }
        if !is_first && !self.take(b',') {
            return Err(self.error("expected a comma"));
        }
        let key = self.string()?;
        if self.take(b':') {
            Ok(Some(key))
        } else {
            Err(self.error("expected a colon"))
        }
    }

    /// Consumes `null` if it is next. Returns whether it was.
    pub fn null(&mut self) -> bool {
        let found = self.peek() == Some(b'n') && self.text[self.offset..].starts_with("null");
        if found {
            self.offset += "null".len();
        }
        found
    }

    /// Parses a string.
    pub fn string(&mut self) -> Result<Cow<'t, str>, DocumentError> {
        if self.peek() != Some(b'"') {
            return Err(self.error("expected a string"));
        }
        let start = self.offset;
        let (length, is_plain) = go_compat::json_string_end(&self.text.as_bytes()[start + 1..])
            .ok_or_else(|| self.error("unterminated string"))?;
        let end = start + 1 + length;
        self.offset = end + 1;
        if is_plain {
            return Ok(Cow::Borrowed(&self.text[start + 1..end]));
        }
        match serde_json::from_str(&self.text[start..=end]) {
            Ok(text) => Ok(Cow::Owned(text)),
            Err(_) => Err(self.error("malformed string")),
        }
    }

    /// Parses an unsigned integer.
    pub fn number(&mut self) -> Result<u64, DocumentError> {
        self.peek();
        let rest = &self.text[self.offset..];
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        match rest[..digits].parse() {
            Ok(number) => {
                self.offset += digits;
                Ok(number)
            }
            Err(_) => Err(self.error("expected an unsigned integer")),
        }
    }

    /// Skips a value of any type, checking only its strings and nesting depth.
    pub fn skip(&mut self) -> Result<(), DocumentError> {
        let mut depth = 0_usize;
        loop {
            match self.peek() {
                Some(b'"') => drop(self.string()?),
                Some(b'{' | b'[') => {
                    depth += 1;
                    self.offset += 1;
                }
                Some(b'}' | b']') if depth > 0 => {
                    depth -= 1;
                    self.offset += 1;
                }
                Some(b',' | b':') if depth > 0 => {
                    self.offset += 1;
                    continue;
                }
                Some(b'a'..=b'z' | b'0'..=b'9' | b'-') => self.skip_word(),
                _ => return Err(self.error("expected a value")),
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Skips a number, `true`, `false` or `null`.
    fn skip_word(&mut self) {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '+' | '-');
        let rest = &self.text[self.offset..];
        self.offset += rest.len() - rest.trim_start_matches(is_part).len();
    }

    /// Fails unless only whitespace remains.
    pub fn end(&mut self) -> Result<(), DocumentError> {
        match self.peek() {
            None => Ok(()),
            Some(_) => Err(self.error("trailing data")),
        }
    }
}
