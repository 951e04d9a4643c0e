//! The certificates that the other side of a handshake has sent.

use rustls::pki_types::CertificateDer;

use crate::formats::certificate::{Certificate, Usage};
use crate::formats::public_key::{KeyKind, MAX_RSA_BITS};
use crate::verify::verify_error::VerifyError;

/// A parsed chain, and the role in which it was presented.
pub(crate) struct Presented<'a> {
    pub(crate) leaf: Certificate<'a>,
    /// The other certificates, each only once.
    pub(crate) intermediates: Vec<Certificate<'a>>,
    pub(crate) usage: Usage,
}

impl<'a> Presented<'a> {
    /// Parses a chain that starts with its leaf. As in Go, one invalid certificate fails the whole
    /// chain, even if no path needs it.
    pub(crate) fn parse(
        chain: &'a [CertificateDer<'_>],
        usage: Usage,
    ) -> Result<Self, VerifyError> {
        let (leaf, rest) = chain.split_first().ok_or_else(VerifyError::malformed)?;
        let leaf = parse_one(leaf, usage)?;
        let mut intermediates = Vec::new();
        for (index, der) in rest.iter().enumerate() {
            if !rest[..index].contains(der) {
                intermediates.push(parse_one(der, usage)?);
            }
        }
        Ok(Self {
            leaf,
            intermediates,
            usage,
        })
    }

    pub(crate) fn certificates(&self) -> impl Iterator<Item = &Certificate<'a>> {
        std::iter::once(&self.leaf).chain(&self.intermediates)
    }
}

fn parse_one(der: &[u8], usage: Usage) -> Result<Certificate<'_>, VerifyError> {
    let (sender, what) = match usage {
        Usage::Server => ("server", "certificate from server"),
        Usage::Client => ("client", "client certificate"),
    };
    let certificate = Certificate::parse(der)
        .map_err(|error| VerifyError::Other(format!("tls: failed to parse {what}: {error}")))?;
    if matches!(certificate.key.kind, KeyKind::Rsa { bits } if bits > MAX_RSA_BITS) {
        return Err(VerifyError::Other(format!(
            "tls: {sender} sent certificate containing RSA key larger than {MAX_RSA_BITS} bits"
        )));
    }
    Ok(certificate)
}
