//! Certificates and keys from PEM files, with Go's error messages.

use go_compat::pem::{self, Block};
use rustls::pki_types::CertificateDer;

use crate::Error;

/// The certificates of a file, in order.
pub(crate) type Certificates = Vec<CertificateDer<'static>>;

/// Returns the text of the file at `path`, whose content is `file`.
pub(crate) fn text(path: &str, file: &[u8]) -> Result<String, Error> {
    pem::text(file).map_err(|error| Error::Malformed(format!("{path}: {error}")))
}

/// Returns the certificates of a file, and ignores blocks of other types.
pub(crate) fn certificates(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    select(path, file, |block| block.name == "CERTIFICATE")
}

/// Reads a CA file as etcd's tools do: every block must be a certificate, regardless of its type.
pub(crate) fn strict_ca_bundle(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    select(path, file, |_| true)
}

/// Returns the blocks that `is_wanted` accepts. A certificate that is damaged or has an unusual
/// label only causes a warning, because etcd starts with the rest of the file.
fn select(path: &str, file: &[u8], is_wanted: fn(&Block) -> bool) -> Result<Certificates, Error> {
    let text = text(path, file)?;
    let wanted = pem::blocks(&text).into_iter().filter(is_wanted);
    let found: Certificates = wanted.map(|block| block.der.into()).collect();
    // A certificate has its label twice, and either remains if the other is damaged.
    if text.matches("CERTIFICATE-").count() > 2 * found.len() {
        tracing::warn!(path, "skipped a certificate that is not a valid PEM block");
    }
    Ok(found)
}

/// Returns the chain in a certificate file. Fails if it contains no certificate.
pub(crate) fn chain(path: &str, file: &[u8]) -> Result<Certificates, Error> {
    let chain = certificates(path, file)?;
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
    fn skips_unrelated_sections() {
        let both = format!("{KEY}{CERTIFICATE}{CERTIFICATE}");
        assert_eq!(chain(both.as_bytes()).unwrap().len(), 2);
        assert!(keys(format!("{CERTIFICATE}{KEY}").as_bytes()).is_ok());
    }
}
