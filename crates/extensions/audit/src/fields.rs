//! JSON encoding of a record's fields.

use std::fmt::{Display, Write as _};

/// Maximum number of bytes of a key or name that a record shows.
const MAX_TEXT_BYTES: usize = 512;

/// Members of a JSON object, each preceded by a comma.
#[derive(Debug)]
pub(crate) struct Fields(String);

impl Fields {
    /// Allocates enough for a typical record.
    pub fn new() -> Self {
        Self(String::with_capacity(512))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn append(&mut self, other: &Self) {
        self.0.push_str(&other.0);
    }

    /// Adds a value that is already JSON.
    fn raw(&mut self, name: &str, json: impl Display) -> &mut Self {
        self.0.extend([",\"", name, "\":"]);
        let _ = write!(self.0, "{json}");
        self
    }

    pub fn number(&mut self, name: &str, value: i64) -> &mut Self {
        self.raw(name, value)
    }

    pub fn flag(&mut self, name: &str, value: bool) -> &mut Self {
        self.raw(name, value)
    }

    /// Adds a string that the server has formatted, and that needs no escaping.
    pub fn formatted(&mut self, name: &str, value: impl Display) -> &mut Self {
        self.raw(name, format_args!("\"{value}\""))
    }

    /// Adds untrusted bytes as a string, unless they are empty.
    pub fn text(&mut self, name: &str, value: impl AsRef<[u8]>) -> &mut Self {
        let value = value.as_ref();
        let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        if value.len() > MAX_TEXT_BYTES || !value.iter().all(is_plain) {
            return self.raw(name, serde_json::Value::String(escape(value)));
        }
        if !value.is_empty() {
            let text = String::from_utf8_lossy(value);
            self.0.extend([",\"", name, "\":\"", &text, "\""]);
        }
        self
    }

    pub fn range(&mut self, key: &[u8], end: &[u8]) -> &mut Self {
        self.text("key", key).text("range_end", end)
    }

    /// Adds a lease ID as `etcdctl` prints it, unless it is 0.
    pub fn lease(&mut self, id: i64) -> &mut Self {
        if id == 0 {
            return self;
        }
        self.formatted("lease", format_args!("{id:016x}"))
    }

    pub fn target_member(&mut self, id: u64) -> &mut Self {
        self.formatted("target_member", format_args!("{id:x}"))
    }

    pub fn list(&mut self, name: &str, objects: &[Self]) {
        self.raw(name, '[');
        for (index, object) in objects.iter().enumerate() {
            let open = if index == 0 { "{" } else { ",{" };
            self.0.extend([open, object.0.trim_start_matches(','), "}"]);
        }
        self.0.push(']');
    }
}

/// Truncates and escapes bytes, so that they are unambiguous and safe to print after JSON decoding.
fn escape(bytes: &[u8]) -> String {
    let (shown, omitted) = bytes.split_at(bytes.len().min(MAX_TEXT_BYTES));
    let mut text = String::new();
    let hex = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            let _ = write!(text, "\\x{byte:02x}");
        }
    };
    for chunk in shown.utf8_chunks() {
        for c in chunk.valid().chars() {
            // Unicode's line separators, and its overrides of the text direction.
            let is_layout = matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            if c.is_control() || is_layout || c == '\\' {
                hex(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(c);
            }
        }
        hex(&mut text, chunk.invalid());
    }
    if !omitted.is_empty() {
        let _ = write!(text, "\\[{} more bytes]", omitted.len());
    }
    text
}
