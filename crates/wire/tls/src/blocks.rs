//! Every block of a PEM file, with the name it has there. Complaints repeat these names, and the tools take authorities
//! from blocks of any name, as Go's do.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// What Go's decoder takes.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireCanonical),
);

/// What stands between `-----BEGIN name-----` and `-----END name-----`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) name: String,
    pub(crate) der: Vec<u8>,
}

/// The file with a line break in place of each byte order mark. A bundle that was concatenated from
/// several files has a mark at the start of each part, and the parts may differ in their encoding.
pub(crate) fn without_marks(file: &[u8]) -> Vec<u8> {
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

/// The blocks of a file in its order, without damaged ones. Text between them does not count.
pub(crate) fn blocks(file: &[u8]) -> Vec<Block> {
    let text = without_marks(file);
    let mut lines = text
        .split(|byte| matches!(byte, b'\r' | b'\n'))
        .map(<[u8]>::trim_ascii_end);
    let mut blocks = Vec::new();
    while let Some(line) = lines.next() {
        let name = line.strip_prefix(b"-----BEGIN ");
        let Some(name) = name.and_then(|name| name.strip_suffix(b"-----")) else {
            continue;
        };
        // After a damaged block the search goes on behind its first line.
        let mut rest = lines.clone();
        if let Some(der) = content(&mut rest, name) {
            lines = rest;
            let name = String::from_utf8_lossy(name).into_owned();
            blocks.push(Block { name, der });
        }
    }
    blocks
}

/// Reads to the end of a block.
fn content<'a>(lines: &mut impl Iterator<Item = &'a [u8]>, name: &[u8]) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for line in lines {
        if let Some(end) = line.strip_prefix(b"-----") {
            let end = end.strip_prefix(b"END ")?.strip_suffix(b"-----")?;
            return (end == name)
                .then(|| BASE64.decode(&encoded).ok())
                .flatten();
        }
        // Blocks may begin with headers: those of locked keys say how they are locked.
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
    fn blocks_have_any_name_and_damaged_ones_are_passed_over() {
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
