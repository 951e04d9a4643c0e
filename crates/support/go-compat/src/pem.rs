//! PEM decoder that follows Go's `encoding/pem`, and also accepts byte order marks and UTF-16.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Accepts the same input as Go's standard base64 decoder.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

/// Also accepts missing padding.
const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// One block of a PEM file.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    /// The label after `BEGIN`, such as `CERTIFICATE`.
    pub name: String,
    /// The decoded content.
    pub der: Vec<u8>,
}

/// Converts a PEM file to ASCII and replaces each byte order mark with a line break. A bundle that
/// was concatenated from several files has a mark at the start of each part, and the parts may
/// differ in their encoding.
pub fn to_ascii(file: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(file.len());
    let mut has_utf16 = false;
    let mut rest = file;
    loop {
        let (byte, after) = match rest {
            [] => return text,
            [0xEF, 0xBB, 0xBF, after @ ..] => (b'\n', after),
            [0xFF, 0xFE, after @ ..] | [0xFE, 0xFF, after @ ..] => {
                has_utf16 = true;
                (b'\n', after)
            }
            [byte, after @ ..] => (*byte, after),
        };
        // PEM is ASCII, so dropping the zero bytes decodes UTF-16 of either byte order.
        if byte != 0 || !has_utf16 {
            text.push(byte);
        }
        rest = after;
    }
}

/// Returns the blocks of a file in order. Malformed blocks and text between blocks are skipped.
pub fn blocks(file: &[u8]) -> Vec<Block> {
    decode(file, false)
}

/// Like [`blocks`], but tolerates missing base64 padding and text after an `END` marker. Go rejects
/// both; Stele's released servers start with such certificates, so they must keep working.
pub fn lenient_blocks(file: &[u8]) -> Vec<Block> {
    decode(file, true)
}

fn decode(file: &[u8], is_lenient: bool) -> Vec<Block> {
    let text = to_ascii(file);
    let mut lines = text
        .split(|byte| matches!(byte, b'\r' | b'\n'))
        .map(<[u8]>::trim_ascii_end);
    let mut blocks = Vec::new();
    while let Some(line) = lines.next() {
        let name = line.strip_prefix(b"-----BEGIN ");
        let Some(name) = name.and_then(|name| name.strip_suffix(b"-----")) else {
            continue;
        };
        // After a malformed block, the search resumes below its `BEGIN` line.
        let mut rest = lines.clone();
        if let Some(der) = content(&mut rest, name, is_lenient) {
            lines = rest;
            let name = String::from_utf8_lossy(name).into_owned();
            blocks.push(Block { name, der });
        }
    }
    blocks
}

/// Decodes the lines up to the `END` line of the block labelled `name`.
fn content<'a>(
    lines: &mut impl Iterator<Item = &'a [u8]>,
    name: &[u8],
    is_lenient: bool,
) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for line in lines {
        if let Some(end) = line.strip_prefix(b"-----") {
            let end = end.strip_prefix(b"END ")?.strip_prefix(name)?;
            return match (end.strip_prefix(b"-----")?, is_lenient) {
                (_, true) => LENIENT_BASE64.decode(&encoded).ok(),
                ([], false) => BASE64.decode(&encoded).ok(),
                (_, false) => None,
            };
        }
        // Headers may precede the content, for example the cipher of an encrypted key.
        if !(encoded.is_empty() && line.contains(&b':')) {
            encoded.extend(line.iter().filter(|byte| !byte.is_ascii_whitespace()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lenient_reader_accepts_missing_padding_and_trailing_text() {
        for file in [
            "-----BEGIN A-----\nAQ\n-----END A-----\n",
            "-----BEGIN A-----\nAQ==\n-----END A----------BEGIN B-----\n",
        ] {
            assert_eq!(blocks(file.as_bytes()), []);
            assert_eq!(lenient_blocks(file.as_bytes())[0].der, [1]);
        }
    }

    #[test]
    fn accepts_any_label_and_skips_malformed_blocks() {
        let file = "text\n-----BEGIN A B-----\r\nAA AA\r\n-----END A B-----\r\nmore: text\n\
            -----BEGIN DAMAGED-----\nAAAA\n-----BEGIN LOCKED-----\nProc-Type: 4,ENCRYPTED\n\nAQ==\n-----END LOCKED-----\n\
            -----BEGIN X-----\n!!!!\n-----END X-----\n-----BEGIN X-----\nAAAA\n-----END Y-----\n\
            -----BEGIN EMPTY-----\n-----END EMPTY-----\n-----BEGIN OPEN-----\nAAAA\n";
        let block = |name: &str, der: &[u8]| Block {
            name: name.to_owned(),
            der: der.to_vec(),
        };
        let expected = [
            block("A B", &[0; 3]),
            block("LOCKED", &[1]),
            block("EMPTY", &[]),
        ];
        assert_eq!(blocks(file.as_bytes()), expected);
        assert_eq!(blocks(b"\xFF\x30\x82"), []);
    }
}
