//! Revocation lists in a text file.
//!
//! A PEM reader skips whatever it does not recognize, but a skipped list would admit the
//! certificates that it revokes. This module therefore also searches the rest of the file for the
//! remains of a list. Notes, other PEM blocks and lists that are commented out may stay.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use go_compat::pem::{self, Block};

use crate::formats::der::{INTEGER, OID, Reader, SEQUENCE};
use crate::formats::revocation_list::RevocationList;

const BEGIN: &str = "-----BEGIN ";
const LABEL: &str = "X509 CRL";
/// The start of a PEM list that was encoded again, as in a Kubernetes secret.
const ENCODED_BEGIN: &str = "LS0tLS1CRUdJTiBYNTA5IENS";
/// What starts a comment line.
const COMMENTS: [&str; 4] = ["#", ";", "//", "REM "];
/// The number of consecutive zero or erased bytes that no text has, even in UTF-16 or UTF-32.
const MIN_ZEROED_BYTES: usize = 8;
/// The number of base64 characters that distinguish a list from a certificate or a key.
const HEAD_CHARS: usize = 24;

const ZEROED: &str = "x509: malformed crl: the file has zeroed or erased bytes";
const BINARY: &str = "x509: malformed crl: the file has binary data that is not a list";
const MIXED: &str = "x509: malformed crl: the file mixes text encodings";
const UNRECOGNIZED: &str = "x509: malformed crl: the file has a damaged or unrecognized list";

/// Returns the lists of a file in DER format. Fails if that might leave one out.
pub(crate) fn lists(file: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let is_zeroed =
        |bytes: &[u8]| bytes == [0; MIN_ZEROED_BYTES] || bytes == [0xff; MIN_ZEROED_BYTES];
    if file.windows(MIN_ZEROED_BYTES).any(is_zeroed) {
        return Err(ZEROED);
    }
    // Every list in DER format has tags in this range.
    if file.iter().any(|byte| (1..b'\t').contains(byte)) {
        return Err(BINARY);
    }
    let text = pem::text(file).map_err(|_| MIXED)?;
    let (blocks, rest) = split(&text);
    let (lists, others): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|one| one.name == LABEL);
    if others.iter().any(hides_list) || has_remains(&rest) {
        return Err(UNRECOGNIZED);
    }
    Ok(lists.into_iter().map(|list| list.der).collect())
}

/// Returns the readable blocks, and the text with an empty comment in place of each. Unlike Go,
/// this finds a block that is indented or follows other text on its line, as in templates.
fn split(text: &str) -> (Vec<Block>, String) {
    let mut parts = text.split(BEGIN);
    let mut blocks = Vec::new();
    let mut rest = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some((block, after)) = first_block(part) {
            blocks.push(block);
            rest.extend(["\n#\n", after]);
        } else {
            rest.extend([BEGIN, part]);
        }
    }
    (blocks, rest)
}

/// Reads the block whose label starts `part`. Also returns the text after the block.
fn first_block(part: &str) -> Option<(Block, &str)> {
    let lines: Vec<_> = part.lines().map(str::trim_start).collect();
    let block = pem::blocks(&format!("{BEGIN}{}", lines.join("\n"))).pop()?;
    let (_, after) = part.split_once(&format!("-----END {}-----", block.name))?;
    Some((block, after))
}

/// Returns whether a block with another label is a list, or contains one as PKCS #7 can.
fn hides_list(block: &Block) -> bool {
    let starts_list = |at: usize| {
        let mut input = Reader(&block.der[at..]);
        input.is_at(SEQUENCE) && RevocationList::read(&mut input).is_ok()
    };
    letters(&block.name).to_ascii_uppercase().contains("CRL")
        || (0..block.der.len()).any(starts_list)
}

/// Returns whether the text outside the readable blocks has a marker or the content of a list.
fn has_remains(text: &str) -> bool {
    let visible = text.replace(
        |c: char| !c.is_ascii_graphic() && !c.is_ascii_whitespace(),
        "",
    );
    let lines = visible.split(['\r', '\n']).map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty()).peekable();
    while let Some(line) = lines.next() {
        let is_remnant = if COMMENTS.iter().any(|start| line.starts_with(start)) {
            // A list may begin on the line of a comment that lacked its newline, or lie in that line.
            let is_content = |next: &&str| !next.starts_with("//") && next.chars().all(is_base64);
            (letters(line).ends_with("BEGINX509CRL") && lines.peek().is_none_or(is_content))
                || (has_marker(line) && has_content(line))
        } else {
            has_marker(line) || has_content(line)
        };
        if is_remnant {
            return true;
        }
    }
    false
}

/// Returns whether a line has a marker of a list, whatever its dashes and spaces have become, or is
/// a first line that was cut short.
fn has_marker(line: &str) -> bool {
    let letters = letters(line);
    letters.contains("BEGINX509CRL")
        || letters.starts_with("ENDX509CRL")
        || (!letters.is_empty() && format!("{BEGIN}{LABEL}").starts_with(line))
}

/// Returns whether a line has the start of a list in base64. Other base64, such as a checksum or a
/// signature, is a note.
fn has_content(line: &str) -> bool {
    // Every sequence of more than 127 bytes begins with these characters.
    let mut heads = line
        .match_indices("MI")
        .filter_map(|(at, _)| line.get(at..at + HEAD_CHARS));
    line.contains(ENCODED_BEGIN)
        || heads.any(|head| {
            BASE64_STANDARD
                .decode(head)
                .is_ok_and(|der| is_head_of_list(&der))
        })
}

/// Returns whether `der` begins as a list does: two sequences, an optional version, and an algorithm.
fn is_head_of_list(der: &[u8]) -> bool {
    let mut input = Reader(der);
    let enter = |input: &mut Reader<'_>| input.header().is_some_and(|(tag, _)| tag == SEQUENCE);
    enter(&mut input)
        && enter(&mut input)
        && (!input.is_at(INTEGER) || input.int64(INTEGER) == Some(1))
        && enter(&mut input)
        && input.is_at(OID)
}

fn is_base64(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=')
}

/// Returns only the letters and digits of `text`.
fn letters(text: &str) -> String {
    text.chars().filter(char::is_ascii_alphanumeric).collect()
}
