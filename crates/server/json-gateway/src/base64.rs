//! Lenient Base64: standard or URL-safe alphabet, optional padding, line breaks anywhere.

use base64::Engine as _;
use base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use go_compat::BASE64;

const fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    // Trailing bits after the last byte are ignored.
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    GeneralPurpose::new(alphabet, config)
}

const PADDED: [GeneralPurpose; 2] = [
    engine(&STANDARD, DecodePaddingMode::RequireCanonical),
    engine(&URL_SAFE, DecodePaddingMode::RequireCanonical),
];
const UNPADDED: [GeneralPurpose; 2] = [
    engine(&STANDARD, DecodePaddingMode::RequireNone),
    engine(&URL_SAFE, DecodePaddingMode::RequireNone),
];

/// Decodes Base64. Returns `None` if `text` is invalid.
///
/// Any `-` or `_` selects the URL-safe alphabet. Canonical padding is required if the length of
/// `text`, including line breaks, is a multiple of four, and padding is forbidden otherwise.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    // Nearly all text is canonical, and needs none of the scans below.
    if let Ok(bytes) = BASE64.decode(text) {
        return Some(bytes);
    }
    let alphabet = usize::from(text.contains(['-', '_']));
    let engines = if text.len().is_multiple_of(4) {
        &PADDED
    } else {
        &UNPADDED
    };
    let engine = &engines[alphabet];
    if text.contains(['\r', '\n']) {
        let joined: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        return engine.decode(joined).ok();
    }
    engine.decode(text).ok()
}

/// Appends the padded standard encoding of `bytes`.
pub fn encode(bytes: &[u8], out: &mut String) {
    BASE64.encode_string(bytes, out);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected results are those of etcd 3.7.3.
    #[test]
    fn decodes_like_etcd() {
        let good: [(&str, &[u8]); 12] = [
            ("", b""),
            ("Zm9v", b"foo"),
            ("Zg==", b"f"),
            ("Zg", b"f"),
            ("Zm9", b"fo"),
            ("_-8=", b"\xff\xef"),
            ("_-8", b"\xff\xef"),
            ("/+8=", b"\xff\xef"),
            ("AB==", b"\0"),
            ("Zm9v\n", b"foo"),
            ("Z\nm9v", b"foo"),
            ("\n\n\n\n", b""),
        ];
        for (text, bytes) in good {
            assert_eq!(decode(text).as_deref(), Some(bytes), "{text:?}");
        }
        let bad = [
            "!!!", "Zg=", "_+8=", "Z m9v", "A", "====", "A===", "QUI=QUI=", "QQ===", "QQ==\n",
            "QQ=\n=", "Q=Q=", "é",
        ];
        for text in bad {
            assert_eq!(decode(text), None, "{text:?}");
        }
    }
}
