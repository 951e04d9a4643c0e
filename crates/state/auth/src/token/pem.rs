//! Extraction of DER keys from the PEM files that sign and verify JWTs.

use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Returns the content of every well-formed block. Lines may be indented, as they often are in a
/// key that was pasted from a YAML file.
pub(crate) fn blocks(file: &[u8]) -> Vec<Vec<u8>> {
    let text = go_compat::pem::text(file).unwrap_or_default();
    let lines: Vec<&str> = text.lines().map(str::trim_ascii_start).collect();
    go_compat::pem::blocks(&lines.join("\n"))
        .into_iter()
        .map(|block| block.der)
        .collect()
}

/// Returns the `SubjectPublicKeyInfo` of a certificate, without validating the certificate.
pub(crate) fn certificate_key(der: &[u8]) -> Option<&[u8]> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some(certificate.tbs_certificate.subject_pki.raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_indented_blocks_and_skips_malformed_ones() {
        let text = b"note\n  -----BEGIN A-----\nAAEC\n Aw==\n-----END A-----\n-----BEGIN B-----\nk: v\n\n/w==\n\
            -----END B-----\n-----BEGIN C-----\n!!\n-----END C-----\n-----BEGIN D-----\nAA==\n-----END E-----\n\
            -----BEGIN F-----\nAA==\n";
        assert_eq!(blocks(text), [vec![0, 1, 2, 3], vec![255]]);
        assert!(blocks(b"junk").is_empty());
        assert!(blocks(&[0xFF; 10]).is_empty());
    }

    #[test]
    fn truncated_certificates_have_no_key() {
        let der: Vec<u8> = [0x30, 0x82, 0x01, 0x00]
            .into_iter()
            .chain([0x30; 256])
            .collect();
        for end in 0..der.len() {
            assert_eq!(certificate_key(&der[..end]), None);
        }
        assert_eq!(certificate_key(&[0x30, 0x84, 0xFF, 0xFF, 0xFF, 0xFF]), None);
        assert_eq!(
            certificate_key(&[0x30, 0x89, 1, 1, 1, 1, 1, 1, 1, 1, 1]),
            None
        );
    }

    proptest::proptest! {
        #[test]
        fn never_panics(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            blocks(&bytes);
            certificate_key(&bytes);
            certificate_key(&[&[0x30, 0x82, 0, 200][..], &bytes].concat());
        }
    }
}
