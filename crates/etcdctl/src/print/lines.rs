//! The `simple` output format: human-readable text.

use std::fmt::Display;
use std::io::Write as _;

use api::RawKv;

/// Output buffer for the `simple` format.
#[derive(Debug)]
pub struct Lines {
    pub(super) out: Vec<u8>,
    hex: bool,
}

impl Lines {
    /// Creates an empty buffer. `hex` applies to keys and values.
    pub const fn new(hex: bool) -> Self {
        Self {
            out: Vec::new(),
            hex,
        }
    }

    /// Returns whether keys and values are printed in hexadecimal.
    pub(super) const fn is_hex(&self) -> bool {
        self.hex
    }

    /// Adds a line.
    pub fn line(&mut self, text: impl Display) {
        // Writing to memory does not fail.
        let _ = writeln!(self.out, "{text}");
    }

    /// Adds raw bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Adds a key or value as a line.
    pub fn data(&mut self, data: &[u8]) {
        if self.hex {
            const DIGITS: &[u8; 16] = b"0123456789abcdef";
            self.out.reserve(4 * data.len());
            for byte in data {
                let digit = |half: u8| DIGITS[usize::from(half)];
                let escape = [b'\\', b'x', digit(byte >> 4), digit(byte & 15)];
                self.out.extend(escape);
            }
        } else {
            self.bytes(data);
        }
        self.out.push(b'\n');
    }

    /// Adds a line for the key and one for the value.
    pub fn pair(&mut self, kv: &RawKv) {
        self.data(kv.key_slice());
        self.data(kv.value_slice());
    }
}
