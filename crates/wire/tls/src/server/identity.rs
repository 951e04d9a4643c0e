//! Identity of a TLS client.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

/// A client's identity, from its verified certificate. All fields are empty if no certificate is
/// required.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The presented certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The subject's common name, which may be empty. It is the user name in certificate-based
    /// authentication.
    pub common_name: String,
    /// The certificate's DNS SANs.
    pub dns_names: Vec<String>,
    /// The certificate's IP SANs.
    pub ip_addresses: Vec<IpAddr>,
}

impl Identity {
    /// Returns whether the client presented a verified certificate.
    pub fn is_verified(&self) -> bool {
        !self.chain.is_empty()
    }
}
