//! Hooks for certificate metrics.

/// The kind of a TLS file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Material {
    /// The certificate and key presented to clients.
    Certificate,
    /// The certificate and key presented to servers.
    ClientCertificate,
    /// The CA bundle.
    TrustedCa,
    /// The certificate revocation list.
    Crl,
}

impl Material {
    /// Returns a short name for metric labels and log lines.
    pub fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::ClientCertificate => "client-certificate",
            Self::TrustedCa => "trusted-ca",
            Self::Crl => "crl",
        }
    }
}

/// Receives file and rejection events. The methods delay handshakes and must not block.
pub trait Observer: Send + Sync + 'static {
    /// Called when files are loaded, at startup or after a change. `expiry` is the Unix time at
    /// which the first certificate expires, or at which the next CRL is due.
    fn loaded(&self, material: Material, expiry: Option<i64>) {
        let _ = (material, expiry);
    }

    /// Called when changed files are invalid, or a check times out. The previous ones stay in use.
    fn failed(&self, material: Material) {
        let _ = material;
    }

    /// Called when a connection is rejected.
    fn rejected(&self) {}
}

/// An observer that ignores all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}
