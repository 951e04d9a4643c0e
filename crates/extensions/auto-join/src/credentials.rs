//! The credentials that a joiner needs. Joining gives it all data, so it must be no easier than
//! `member add`, and the only credential of a peer connection is its certificate.

use config::Config;
use member::extension::{Inspector, MemberView};

/// Returns whether a client port of the member demands a certificate.
pub fn clients_need_certificate(config: &Config) -> bool {
    let tls = &config.client_tls;
    let mut urls = config.listen_client_urls.iter();
    (tls.client_cert_auth || !tls.trusted_ca_file.is_empty()) && urls.any(go_compat::Url::is_tls)
}

/// What `member add` demands on this member.
pub struct Credentials {
    /// The result of [`clients_need_certificate`].
    pub needs_certificate: bool,
    /// Tells whether authentication is enabled.
    pub inspector: Inspector,
}

impl Credentials {
    /// Fails unless a joiner without a verified certificate may be admitted. The member must have
    /// caught up, or it may not know that authentication is enabled.
    pub(crate) fn check_open(&self, view: &MemberView) -> Result<(), String> {
        if self.needs_certificate || self.inspector.is_auth_enabled() {
            return Err("the cluster demands credentials, and this peer connection has no verified \
                certificate; use https peer URLs with --peer-trusted-ca-file on all members, or add \
                this member with 'etcdctl member add', after 'etcdctl member remove' if it has lost its data"
                .to_owned());
        }
        // It may be about to enable authentication.
        if !view.is_published() {
            return Err("the member serves no clients yet".to_owned());
        }
        Ok(())
    }
}
