//! Hexadecimal IDs and bytes.

use std::fmt;

/// Encodes each byte as two lower-case hex digits.
pub fn hex_bytes(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    push_hex(&mut text, bytes);
    String::from_utf8(text).expect("digits are ASCII")
}

/// Appends two lower-case hex digits for each byte.
pub fn push_hex(out: &mut Vec<u8>, bytes: &[u8]) {
    push_each(out, bytes, digits);
}

/// Appends an escape such as `\x0a` for each byte.
pub fn push_hex_escapes(out: &mut Vec<u8>, bytes: &[u8]) {
    // Whole words let the compiler vectorize the loop.
    push_each(out, bytes, |byte| hex_escape(byte).to_le_bytes());
}

fn push_each<const N: usize>(out: &mut Vec<u8>, bytes: &[u8], text_of: impl Fn(u8) -> [u8; N]) {
    let start = out.len();
    out.resize(start + N * bytes.len(), 0);
    let (places, _) = out[start..].as_chunks_mut();
    for (place, byte) in places.iter_mut().zip(bytes) {
        *place = text_of(*byte);
    }
}

/// Returns the four characters of an escape such as `\x0a`, as a little-endian word.
pub(crate) const fn hex_escape(byte: u8) -> u32 {
    let [high, low] = digits(byte);
    u32::from_le_bytes([b'\\', b'x', high, low])
}

pub(crate) const fn digits(byte: u8) -> [u8; 2] {
    const fn digit(half: u8) -> u8 {
        half + if half < 10 { b'0' } else { b'a' - 10 }
    }
    [digit(byte >> 4), digit(byte & 15)]
}

/// An ID in etcd's format: lower-case hex without leading zeros or `0x`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hex(pub u64);

impl Hex {
    /// Parses 1 to 16 hex digits of either case.
    pub fn parse(text: &str) -> Option<u64> {
        let hex = !text.is_empty() && text.len() <= 16;
        (hex && text.bytes().all(|b| b.is_ascii_hexdigit()))
            .then(|| u64::from_str_radix(text, 16).ok())
            .flatten()
    }
}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_has_two_digits() {
        let bytes = Vec::from_iter(0..=255);
        let each = |prefix| String::from_iter(bytes.iter().map(|it| format!("{prefix}{it:02x}")));
        assert_eq!(hex_bytes(&bytes), each(""));
        let mut out = b"=".to_vec();
        push_hex_escapes(&mut out, &bytes);
        assert_eq!(out, format!("={}", each("\\x")).as_bytes());
    }

    #[test]
    fn hex_ids_are_unpadded() {
        assert_eq!(Hex(0xa1f8_d054_6601).to_string(), "a1f8d0546601");
        assert_eq!(Hex::parse("a1f8d0546601"), Some(0xa1f8_d054_6601));
        assert_eq!(Hex::parse("FFFFFFFFFFFFFFFF"), Some(u64::MAX));
        for bad in ["", "+1", "x", "11111111111111111"] {
            assert_eq!(Hex::parse(bad), None);
        }
    }
}
