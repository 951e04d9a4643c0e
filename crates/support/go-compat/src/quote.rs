//! String quoting, as in Go's `%q`.

use crate::hex::{digits, hex_escape};

/// Number of bytes that are examined together, and copied at once if none needs an escape.
const BLOCK_BYTES: usize = 32;
/// Maximum length of a block's text in bytes. Its last character may reach three bytes beyond it.
const MAX_BLOCK_TEXT_BYTES: usize = 4 * (BLOCK_BYTES + 3);

/// The text of each byte outside a multi-byte character, padded to four bytes, and its length.
static BYTE_TEXTS: [([u8; 4], u8); 256] = {
    let mut texts = [([0; 4], 0); 256];
    let mut byte = 0;
    while byte < texts.len() {
        texts[byte] = byte_text(byte as u8);
        byte += 1;
    }
    texts
};

/// Returns `text` in double quotes as Go's `%q` prints it: `"a\tb"`.
///
/// Printable characters are kept, and all others are escaped.
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Like [`quote`], but for arbitrary bytes. A byte that is not valid UTF-8 becomes an escape such
/// as `\xff`.
pub fn quote_bytes(bytes: &[u8]) -> String {
    let mut out = Vec::new();
    push_quoted(&mut out, bytes);
    String::from_utf8(out).expect("invalid bytes are escaped")
}

/// Appends what [`quote_bytes`] returns.
pub fn push_quoted(out: &mut Vec<u8>, mut bytes: &[u8]) {
    out.reserve(bytes.len() + 2);
    out.push(b'"');
    while !bytes.is_empty() {
        bytes = match bytes.split_first_chunk::<BLOCK_BYTES>() {
            Some((block, rest)) if all(block, is_plain) => {
                out.extend_from_slice(block);
                rest
            }
            _ => push_block(out, bytes),
        };
    }
    out.push(b'"');
}

/// Appends the text of the first block of `bytes`, and returns the rest.
fn push_block<'a>(out: &mut Vec<u8>, bytes: &'a [u8]) -> &'a [u8] {
    let mut text = [0; MAX_BLOCK_TEXT_BYTES];
    let (mut read, mut written) = (0, 0);
    while read < bytes.len().min(BLOCK_BYTES) {
        if let Some((c, length)) = multi_byte_char(&bytes[read..]) {
            written += write_char(c, &mut text[written..]);
            read += length;
        } else {
            let (padded, length) = BYTE_TEXTS[usize::from(bytes[read])];
            text[written..written + 4].copy_from_slice(&padded);
            written += usize::from(length);
            read += 1;
        }
    }
    out.extend_from_slice(&text[..written]);
    &bytes[read..]
}

#[allow(
    clippy::needless_bitwise_bool,
    reason = "branches would prevent vectorization"
)]
const fn is_plain(byte: u8) -> bool {
    is_printable_ascii(byte) & (byte != b'"') & (byte != b'\\')
}

const fn byte_text(byte: u8) -> ([u8; 4], u8) {
    let letter = match byte {
        b'"' | b'\\' => byte,
        0x07 => b'a',
        0x08 => b'b',
        0x0c => b'f',
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        0x0b => b'v',
        _ if is_plain(byte) => return ([byte, 0, 0, 0], 1),
        _ => return (hex_escape(byte).to_le_bytes(), 4),
    };
    ([b'\\', letter, 0, 0], 2)
}

/// Returns the first character and its length, unless it is ASCII or invalid. With `utf8_chunks`,
/// binary data would cause a mispredicted branch for every other byte.
fn multi_byte_char(bytes: &[u8]) -> Option<(char, usize)> {
    let start = u16::from_be_bytes(*bytes.first_chunk()?);
    // A leading byte, and then a continuation byte.
    if start & 0xc0c0 != 0xc080 {
        return None;
    }
    let append = |code: u32, byte: u8| (code << 6) | u32::from(byte & 0x3f);
    let code = append(u32::from(bytes[0] & 0x1f), bytes[1]);
    let (code, length) = match *bytes {
        [..0xe0, ..] => (code, 2),
        [..0xf0, _, third @ 0x80..0xc0, ..] => (append(code, third), 3),
        [0xf0..0xf8, _, third @ 0x80..0xc0, fourth @ 0x80..0xc0, ..] => {
            (append(append(code & 0x1ff, third), fourth), 4)
        }
        _ => return None,
    };
    // Only the shortest encoding is valid.
    let c = char::from_u32(code).filter(|c| c.len_utf8() == length)?;
    Some((c, length))
}

/// Writes a multi-byte character or its escape to the start of `text`, and returns the length.
fn write_char(c: char, text: &mut [u8]) -> usize {
    if is_printable_char(c) {
        return c.encode_utf8(text).len();
    }
    let code = u32::from(c).to_be_bytes();
    let (prefix, code) = match code {
        [0, 0, ..] => (b"\\u", &code[2..]),
        _ => (b"\\U", &code[..]),
    };
    let (pairs, _) = text.as_chunks_mut();
    pairs[0] = *prefix;
    for (pair, byte) in pairs[1..].iter_mut().zip(code) {
        *pair = digits(*byte);
    }
    2 + 2 * code.len()
}

/// Returns whether `bytes` are UTF-8 in which [`quote_bytes`] escapes only quotes and backslashes.
pub fn is_printable(bytes: &[u8]) -> bool {
    all(bytes, is_printable_ascii)
        || str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_printable_char))
}

/// Unlike [`Iterator::all`], this has no early exit, and so is vectorized.
fn all(bytes: &[u8], test: impl Fn(u8) -> bool) -> bool {
    bytes
        .iter()
        .fold(0, |failed, byte| failed | u8::from(!test(*byte)))
        == 0
}

const fn is_printable_ascii(byte: u8) -> bool {
    byte.wrapping_sub(b' ') <= b'~' - b' '
}

/// Approximates Go's `IsPrint`: true except for control, format and private-use characters, and
/// whitespace other than the ASCII space.
const fn is_printable_char(c: char) -> bool {
    // The two ranges at the start have most scripts.
    matches!(c as u32, 0xae..0x1680 | 0x3001..0xe000)
        || !matches!(c as u32, 0..0x20 | 0x7f..=0xa0 | 0xad | 0x1680 | 0x2000..=0x200f
            | 0x2028..=0x202f | 0x205f..=0x206f | 0x3000 | 0xe000..=0xf8ff | 0xfeff
            | 0xfff9..=0xfffb | 0xe0000..)
}

/// Returns `text` as one word of a POSIX shell, for commands that an operator copies. Control
/// characters are replaced, because a terminal would interpret them.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%+,-./:=@_".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    let text = text.replace(char::is_control, "\u{fffd}");
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns a character, or a stray byte, or some text without escapes.
    fn any_piece() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            any::<char>().prop_map(|c| c.to_string().into_bytes()),
            any::<u8>().prop_map(|byte| vec![byte]),
            (0x80..0xc0_u8).prop_map(|byte| vec![byte]),
            (0..40_usize).prop_map(|length| vec![b'a'; length]),
        ]
    }

    proptest! {
        #[test]
        fn each_character_and_stray_byte_is_quoted_as_it_is_alone(
            pieces in proptest::collection::vec(any_piece(), 0..80),
        ) {
            let bytes = pieces.concat();
            let mut expected = String::new();
            for chunk in bytes.utf8_chunks() {
                for alone in chunk.valid().chars().map(|c| quote(&c.to_string())) {
                    expected.push_str(&alone[1..alone.len() - 1]);
                }
                expected.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
            }
            prop_assert_eq!(quote_bytes(&bytes), format!("\"{expected}\""));
        }
    }

    #[test]
    fn printable_text_has_no_escapes_but_those_of_quotes() {
        assert!(
            is_printable(b"") && is_printable(br#"a "b" \"#) && is_printable("µs €".as_bytes())
        );
        for bytes in [&b"a\n"[..], b"\x7f", b"\xc3", "a\u{a0}".as_bytes()] {
            assert!(!is_printable(bytes));
        }
    }

    #[test]
    fn the_longest_text_of_a_block_fits() {
        let bytes = [&[0; BLOCK_BYTES - 1], "\u{10ffff}".as_bytes()].concat();
        let zeros = r"\x00".repeat(BLOCK_BYTES - 1);
        assert_eq!(quote_bytes(&bytes), format!(r#""{zeros}\U0010ffff""#));
    }

    #[test]
    fn overlong_forms_and_surrogates_are_invalid() {
        let bytes = b"\xc0\x80\xe0\x9f\xbf\xed\xa0\x80\xf4\x90\x80\x80\xf8\x88\x80\x80\x80";
        assert_eq!(quote_bytes(bytes), format!("\"{}\"", bytes.escape_ascii()));
    }

    #[test]
    fn quotes_as_go_does() {
        for (text, want) in [
            ("", r#""""#),
            ("abc", r#""abc""#),
            ("a\"b\\c", r#""a\"b\\c""#),
            ("a\tb\nc\x01\x7f", r#""a\tb\nc\x01\x7f""#),
            ("µs €", r#""µs €""#),
            ("\u{2028}\u{10ffff}", r#""\u2028\U0010ffff""#),
        ] {
            assert_eq!(quote(text), want);
        }
        assert_eq!(quote_bytes(b"a\xff\xc3\xa9\xe2\x82"), r#""a\xffé\xe2\x82""#);
    }
}
