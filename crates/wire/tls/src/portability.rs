//! Warnings about certificates that Stele accepts and etcd 3.7 rejects.
//!
//! Such a certificate works until an etcd member, a Go client or a rollback meets it.

use std::collections::HashSet;

use primitives::Mutex;
use rustls::pki_types::CertificateDer;

use crate::formats::certificate::Certificate;

const WARNING: &str = "etcd rejects a certificate that Stele accepts";
/// The number of clients about which one listener warns.
const MAX_WARNED_CLIENTS: usize = 100;

/// Returns why etcd rejects one of the certificates, if it is of a kind that only Stele accepts.
pub(crate) fn rejected_by_etcd(certificates: &[CertificateDer<'_>]) -> Option<&'static str> {
    certificates
        .iter()
        .find_map(|der| Certificate::parse(der).ok()?.rejected_by_etcd())
}

/// Warns if etcd rejects one of the certificates of the file at `path`.
pub(crate) fn warn_about_file(path: &str, certificates: &[CertificateDer<'_>]) {
    if let Some(reason) = rejected_by_etcd(certificates) {
        tracing::warn!(path, reason, "{WARNING}");
    }
}

/// The common names of the clients about which a listener has warned.
#[derive(Default)]
pub(crate) struct WarnedClients(Mutex<HashSet<String>>);

impl WarnedClients {
    /// Warns about a client's certificate, once per common name.
    pub(crate) fn warn(&self, common_name: &str, reason: &str) {
        let is_new = {
            let mut warned = self.0.lock();
            warned.len() < MAX_WARNED_CLIENTS && warned.insert(common_name.to_owned())
        };
        if is_new {
            tracing::warn!("common-name" = common_name, reason, "{WARNING}");
        }
    }
}
