//! The `simple` output format: human-readable text.

use std::fmt::Display;

use api::RawKv;
use go_compat::push_hex_escapes;

use super::Buffer;

/// Writer of the `simple` format.
#[derive(Debug)]
pub struct Lines<'a> {
    out: &'a mut Buffer,
    hex: bool,
}

impl<'a> Lines<'a> {
    /// Creates a writer that adds to `out`. `hex` applies to keys and values.
    pub const fn new(out: &'a mut Buffer, hex: bool) -> Self {
        Self { out, hex }
    }

    /// Returns whether keys and values are printed in hexadecimal.
    pub(super) const fn is_hex(&self) -> bool {
        self.hex
    }

    /// Adds a line.
    pub fn line(&mut self, text: impl Display) {
        self.out.text(text);
        self.out.push("\n");
    }

    /// Adds raw bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.out.push(bytes);
    }

    /// Adds a key or value as a line.
    pub fn data(&mut self, data: &[u8]) {
        if self.hex {
            self.out.encode(data, push_hex_escapes);
        } else {
            self.out.push(data);
        }
        self.out.push("\n");
    }

    /// Adds a line for the key and one for the value.
    pub fn pair(&mut self, kv: &RawKv) {
        self.data(kv.key_slice());
        self.data(kv.value_slice());
    }
}
