//! Certificates and keys from PEM files, with Go's error messages.

use go_compat::pem::{blocks, lenient_blocks};
use rustls::pki_types::CertificateDer;

use crate::Error;
use crate::formats::loadable::Loadable;
use crate::formats::public_key::UNSUPPORTED_CURVE;

/// Returns the certificates of a file, in order.
pub(crate) fn certificates(text: &[u8]) -> Vec<CertificateDer<'static>> {
    lenient_blocks(text)
        .into_iter()
        .filter(|block| block.name == "CERTIFICATE")
        .map(|block| CertificateDer::from(block.der))
        .collect()
}

/// Returns the chain in a certificate file. Fails if it contains no certificate.
pub(crate) fn chain(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let chain = certificates(text);
    if !chain.is_empty() {
        return Ok(chain);
    }
    Err(Error::Malformed(match &names(text)[..] {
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
fn names(text: &[u8]) -> Vec<String> {
    blocks(text).into_iter().map(|block| block.name).collect()
}

/// Parses a CA file strictly, as etcd's tools do: every block must be a certificate, regardless of
/// its type.
pub(crate) fn strict_ca_bundle(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let check = |der: Vec<u8>| {
        let fault = Loadable::parse(&der)?.fault;
        if let Some(fault) = fault.filter(|fault| fault == UNSUPPORTED_CURVE) {
            return Err(Error::Malformed(fault));
        }
        Ok(CertificateDer::from(der))
    };
    blocks(text)
        .into_iter()
        .map(|block| check(block.der))
        .collect()
}

/// Returns the content of each private key in a key file, and fails if there is none. As in Go, the
/// label says only that a block is a private key, and nothing about its encoding.
pub(crate) fn keys(text: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let keys: Vec<_> = lenient_blocks(text)
        .into_iter()
        .filter(|block| block.name == "PRIVATE KEY" || block.name.ends_with(" PRIVATE KEY"))
        .map(|block| block.der)
        .collect();
    if !keys.is_empty() {
        return Ok(keys);
    }
    let text = match &names(text)[..] {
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
    Err(Error::Malformed(text))
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn a_bundle_joined_from_files_with_byte_order_marks_has_every_certificate() {
        let marked = format!("\u{feff}{CERTIFICATE}");
        let parts: [Vec<u8>; 4] = [
            marked.clone().into(),
            marked.trim_end().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for first in parts
            .iter()
            .map(Vec::as_slice)
            .chain([CERTIFICATE.as_bytes()])
        {
            for second in &parts {
                let bundle = [first, second].concat();
                assert_eq!(certificates(&bundle).len(), 2);
                assert_eq!(blocks(&bundle).len(), 2);
            }
        }
    }
}
