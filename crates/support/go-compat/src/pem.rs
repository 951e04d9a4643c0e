//! PEM decoder that follows Go's `encoding/pem`.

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

/// One block of a PEM file.
#[derive(Debug, PartialEq, Eq)]
pub struct Block {
    /// The label after `BEGIN`, such as `CERTIFICATE`.
    pub name: String,
    /// The decoded content.
    pub der: Vec<u8>,
}

/// A part of a PEM file is not in the encoding of the file's start, and would be skipped.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file mixes text encodings, or has an unsupported one; save each part as UTF-8")]
pub struct MixedEncodings;

/// Returns the text of a PEM file in UTF-8, or in UTF-16 with a byte order mark.
pub fn text(file: &[u8]) -> Result<String, MixedEncodings> {
    let (text, _, _) = encoding_rs::UTF_8.decode(file);
    // In every Unicode encoding, the dashes of a block are ASCII bytes with only zeros between them.
    let visible: Vec<u8> = file.iter().copied().filter(|byte| *byte != 0).collect();
    let markers = |bytes: &[u8]| bytes.windows(5).filter(|it| it == b"-----").count();
    if markers(&visible) > markers(text.as_bytes()) {
        return Err(MixedEncodings);
    }
    // A bundle that was joined from several files has a mark at the start of each.
    Ok(text.replace('\u{feff}', "\n"))
}

/// Returns the blocks of a text in order. Malformed blocks and text between blocks are skipped.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut lines = text.split(['\r', '\n']).map(str::trim_ascii_end);
    let mut blocks = Vec::new();
    while let Some(line) = lines.next() {
        let name = line.strip_prefix("-----BEGIN ");
        let Some(name) = name.and_then(|name| name.strip_suffix("-----")) else {
            continue;
        };
        // After a malformed block, the search resumes below its `BEGIN` line.
        let mut rest = lines.clone();
        if let Some(der) = content(&mut rest, name) {
            lines = rest;
            let name = name.to_owned();
            blocks.push(Block { name, der });
        }
    }
    blocks
}

/// Decodes the lines up to the `END` line of the block labelled `name`.
fn content<'a>(lines: &mut impl Iterator<Item = &'a str>, name: &str) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for line in lines {
        if line.starts_with("-----") {
            if line != format!("-----END {name}-----") {
                return None;
            }
            return BASE64.decode(&encoded).ok();
        }
        // Headers may precede the content, for example the cipher of an encrypted key.
        if !(encoded.is_empty() && line.contains(':')) {
            encoded.extend(line.bytes().filter(|byte| !byte.is_ascii_whitespace()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_padding_and_trailing_text_are_malformed_as_in_go() {
        for file in [
            "-----BEGIN A-----\nAQ\n-----END A-----\n",
            "-----BEGIN A-----\nAQ==\n-----END A----------BEGIN B-----\n",
        ] {
            assert_eq!(blocks(file), []);
        }
    }

    #[test]
    fn joined_files_have_every_block_or_are_an_error() {
        let plain = "-----BEGIN A-----\r\nAQ==\r\n-----END A-----\r\n";
        let marked = format!("\u{feff}{plain}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        let parts: [(&str, Vec<u8>); 4] = [
            ("UTF-8", plain.into()),
            ("UTF-8", marked.clone().into()),
            ("UTF-16LE", utf16(u16::to_le_bytes)),
            ("UTF-16BE", utf16(u16::to_be_bytes)),
        ];
        for (one, first) in &parts {
            for (other, second) in &parts {
                let found = text(&[&first[..], second].concat()).map(|text| blocks(&text).len());
                let expected = (one == other).then_some(2).ok_or(MixedEncodings);
                assert_eq!(found, expected, "{one} and {other}");
            }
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
        assert_eq!(blocks(file), expected);
    }
}
