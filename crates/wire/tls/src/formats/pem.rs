//! Certificates and keys from PEM files, with Go's error messages.

use go_compat::pem::{self, Block};
use rustls::pki_types::CertificateDer;

use crate::Error;
use crate::formats::certificate::Certificate;

/// This many base64 characters in a row are data. A line of PEM has 64, and a SHA-1 digest 40.
const MIN_ENCODED_CHARS: usize = 48;
const BEGIN: &str = "-----BEGIN ";

/// The certificates of a file, in order.
pub(crate) type Certificates = Vec<CertificateDer<'static>>;

/// Returns the text of the file at `path`, whose content is `file`.
pub(crate) fn text(path: &str, file: &[u8]) -> Result<String, Error> {
    pem::text(file).map_err(|error| Error::Malformed(format!("{path}: {error}")))
}

/// Reads a CA file as a member does. As in etcd, a certificate may have any label. Other blocks,
/// with which etcd does not start, are skipped.
pub(crate) fn ca_bundle(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    select(path, file, |block| {
        block.name == "CERTIFICATE" || Certificate::parse(&block.der).is_ok()
    })
}

/// Reads a CA file as etcd's tools do: every block must be a certificate, regardless of its type.
pub(crate) fn strict_ca_bundle(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    select(path, file, |_| true)
}

/// Returns the blocks that `is_wanted` accepts. Warns if the file has anything else but keys and
/// notes. That is no error, because etcd starts with the rest of a damaged file.
fn select(path: &str, file: &[u8], is_wanted: fn(&Block) -> bool) -> Result<Certificates, Error> {
    let (found, is_complete) = sort_out(&text(path, file)?, is_wanted);
    if !is_complete {
        tracing::warn!(path, "skipped data that is not a valid PEM certificate");
    }
    Ok(found)
}

/// Returns the wanted blocks, and whether the rest of the text is only keys and notes.
fn sort_out(text: &str, is_wanted: fn(&Block) -> bool) -> (Certificates, bool) {
    let mut found = Vec::new();
    let mut is_complete = true;
    let lines: Vec<_> = text.split(['\r', '\n']).collect();
    // Each part has at most one block, at its start.
    for part in lines.chunk_by(|_, next| !next.starts_with(BEGIN)) {
        let mut rest = part.iter();
        if let Some(block) = pem::blocks(&part.join("\n")).pop() {
            rest.find(|line| line.starts_with("-----END "));
            if is_wanted(&block) {
                found.push(block.der.into());
            } else {
                is_complete &= block.name.ends_with("KEY") || block.name.ends_with("PARAMETERS");
            }
        }
        is_complete &= rest.all(|line| is_note(line));
    }
    (found, is_complete)
}

/// Returns whether a line is a comment or readable text, such as OpenSSL writes above a block. A
/// certificate in any format is not: it is either binary or in base64.
fn is_note(line: &str) -> bool {
    let is_binary = line.bytes().any(|byte| (1..b'\t').contains(&byte));
    let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
    let is_encoded = line.contains(BEGIN) || words.any(|word| word.len() >= MIN_ENCODED_CHARS);
    !is_binary && (!is_encoded || line.trim_start().starts_with('#'))
}

/// Returns the chain in a certificate file. Fails if it contains no certificate.
pub(crate) fn chain(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    let chain = select(path, file, |block| block.name == "CERTIFICATE")?;
    if !chain.is_empty() {
        return Ok(chain);
    }
    Err(Error::Malformed(match &names(&text(path, file)?)[..] {
        [] => "tls: failed to find any PEM data in certificate input".to_owned(),
        [name] if name.ends_with("PRIVATE KEY") => {
            "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may \
             have been switched"
                .to_owned()
        }
        names => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the \
             following types: [{}]",
            names.join(" ")
        ),
    }))
}

/// Returns the types of the PEM blocks in a file.
fn names(text: &str) -> Vec<String> {
    let blocks = pem::blocks(text).into_iter();
    blocks.map(|block| block.name).collect()
}

/// Returns the content of each private key in a key file, and fails if there is none. As in Go, the
/// label says only that a block is a private key, and nothing about its encoding.
pub(crate) fn keys(path: &str, file: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let text = text(path, file)?;
    let keys: Vec<_> = pem::blocks(&text)
        .into_iter()
        .filter(|block| block.name == "PRIVATE KEY" || block.name.ends_with(" PRIVATE KEY"))
        .map(|block| block.der)
        .collect();
    if !keys.is_empty() {
        return Ok(keys);
    }
    let message = match &names(&text)[..] {
        [] => "tls: failed to find any PEM data in key input".to_owned(),
        [name] if name == "CERTIFICATE" => {
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        names => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks of \
             the following types: [{}]",
            names.join(" ")
        ),
    };
    Err(Error::Malformed(message))
}

#[cfg(test)]
mod tests {
    use super::{Certificates, Error};

    fn chain(file: &[u8]) -> Result<Certificates, Error> {
        super::chain("file", file)
    }

    fn keys(file: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
        super::keys("file", file)
    }

    /// Windows editors save files with a byte order mark.
    #[test]
    fn files_with_a_byte_order_mark_are_read() {
        let marked = |text: &str| {
            let utf16 = format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect();
            [format!("\u{feff}{text}").into_bytes(), utf16]
        };
        for file in marked(CERTIFICATE) {
            assert_eq!(chain(&file).unwrap().len(), 1);
        }
        for file in marked(KEY) {
            assert!(keys(&file).is_ok());
        }
    }

    fn error_message<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
        result.unwrap_err().to_string()
    }

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

    #[test]
    fn missing_section_errors_match_go() {
        assert_eq!(
            error_message(chain(b"junk")),
            "tls: failed to find any PEM data in certificate input"
        );
        assert!(error_message(chain(KEY.as_bytes())).contains("may have been switched"));
        assert_eq!(
            error_message(keys(b"junk")),
            "tls: failed to find any PEM data in key input"
        );
        assert!(
            error_message(keys(CERTIFICATE.as_bytes())).contains("certificate rather than a key")
        );
        let others = CERTIFICATE.replace("CERTIFICATE", "A B") + CERTIFICATE;
        assert!(
            error_message(keys(others.as_bytes()))
                .ends_with("of the following types: [A B CERTIFICATE]")
        );
        let other = CERTIFICATE.replace("CERTIFICATE", "A B");
        assert!(error_message(chain(other.as_bytes())).ends_with("of the following types: [A B]"));
    }

    #[test]
    fn only_keys_and_notes_are_skipped_silently() {
        let is_silent = |rest: &str| {
            let file = format!("{CERTIFICATE}{rest}\n{CERTIFICATE}");
            let (found, is_complete) = super::sort_out(&file, |block| block.name == "CERTIFICATE");
            assert_eq!(found.len(), 2, "{rest}");
            is_complete
        };
        let long = CERTIFICATE.replace("AAAA", &"A".repeat(64));
        for rest in [
            KEY,
            &KEY.replace("PRIVATE KEY", "EC PARAMETERS"),
            &format!("#{}", long.replace('\n', "\n# ")),
            "Bag Attributes\n    localKeyID: 01 00\nsubject=CN=J\u{fc}rgen\n--------",
        ] {
            assert!(is_silent(rest), "{rest}");
        }
        for rest in [
            "0\u{fffd}\u{1}\u{2}",
            &long.replace("-----", "\u{2014}\u{2013}"),
            &long.replace("CERTIFICATE", "PKCS7"),
            &long.replace('\n', " "),
            &long.replace("BEGIN", "BEGN"),
            &CERTIFICATE.replace("AAAA", "!"),
        ] {
            assert!(!is_silent(rest), "{rest}");
        }
    }

    #[test]
    fn skips_unrelated_sections() {
        let both = format!("{KEY}{CERTIFICATE}{CERTIFICATE}");
        assert_eq!(chain(both.as_bytes()).unwrap().len(), 2);
        assert!(keys(format!("{CERTIFICATE}{KEY}").as_bytes()).is_ok());
    }
}
