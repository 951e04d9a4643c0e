//! The dialed host: the name that a client sends as SNI and expects in the server's certificate.
//!
//! Real connections and the checks that predict them both use this type, so they cannot disagree.

use std::net::{IpAddr, Ipv4Addr};

use rustls::pki_types::ServerName;

use crate::formats::certificate::Certificate;
use crate::verify::verify_error::VerifyError;

/// Placeholder server name that suppresses SNI, which is never sent for IP addresses.
const NO_SNI_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// A host without a port, as it is written: a name or an IP address, optionally in brackets.
pub(crate) struct DialedHost(String);

impl DialedHost {
    pub(crate) fn new(host: &str) -> Self {
        Self(host.to_owned())
    }

    /// Returns whether the host names nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.bare().is_empty()
    }

    /// Returns the name for SNI. If rustls rejects the name, as it does `etcd.1`, none is sent.
    pub(crate) fn server_name(&self) -> ServerName<'static> {
        ServerName::try_from(self.bare()).map_or(NO_SNI_ADDRESS.into(), |name| name.to_owned())
    }

    /// Checks that a server's certificate is valid for this host.
    ///
    /// Go matches the host as it is written, so `a.example.` matches a SAN with or without the dot.
    pub(crate) fn check(&self, leaf: &Certificate<'_>) -> Result<(), VerifyError> {
        leaf.check_host(&self.0)
    }

    /// Returns the host without brackets and without a final dot.
    fn bare(&self) -> &str {
        let inside = self
            .0
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = inside.unwrap_or(&self.0);
        host.strip_suffix('.').unwrap_or(host)
    }
}
