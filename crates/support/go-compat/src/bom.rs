//! Decoding of text files that start with a byte-order mark (BOM).

use std::borrow::Cow;

/// Returns a file's contents as UTF-8 without a BOM, transcoding if the BOM indicates UTF-16. A
/// file without a BOM is returned unchanged. Windows editors write both forms, and certificates and
/// configuration files pass through them.
///
/// Invalid UTF-16 becomes an invalid UTF-8 byte, so that the caller's validation detects it.
pub fn decode_bom(bytes: &[u8]) -> Cow<'_, [u8]> {
    match bytes {
        [0xEF, 0xBB, 0xBF, text @ ..] => Cow::Borrowed(text),
        [0xFF, 0xFE, text @ ..] => Cow::Owned(from_utf16(text, u16::from_le_bytes)),
        [0xFE, 0xFF, text @ ..] => Cow::Owned(from_utf16(text, u16::from_be_bytes)),
        _ => Cow::Borrowed(bytes),
    }
}

const INVALID_UTF8_BYTE: u8 = 0xFF;

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Vec<u8> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = Vec::with_capacity(bytes.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match decoded {
            Ok(character) => text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            Err(_) => text.push(INVALID_UTF8_BYTE),
        }
    }
    text.extend(rest.first().map(|_| INVALID_UTF8_BYTE));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bom_selects_the_encoding() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}naïve 𝄞\n".encode_utf16().flat_map(unit).collect()
        };
        for file in [
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
            "\u{feff}naïve 𝄞\n".into(),
            "naïve 𝄞\n".into(),
        ] {
            assert_eq!(decode_bom(&file), "naïve 𝄞\n".as_bytes());
        }
        assert_eq!(decode_bom(b""), &b""[..]);
    }

    #[test]
    fn invalid_utf16_becomes_invalid_utf8() {
        assert_eq!(decode_bom(b"\xFF\xFEa\0\0\xD8b\0c"), &b"a\xFFb\xFF"[..]);
    }
}
