//! Inspection of the certificates that the members present, by the rules of a Stele member.

use std::time::Duration;

use client::{Endpoint, Tls};
use futures_util::future::join_all;
use tls::inspect::{Authorities, Chain, NotPresented, Unverified};

use super::facts::{Acceptance, Certificate, Server};
use super::survey::MAX_URLS_PER_MEMBER;

/// Fetches certificates, and holds the CAs to verify them against.
pub struct Inspector {
    authorities: Authorities,
    /// The file that `authorities` come from; may be empty.
    ca_file: String,
    /// Whether `authorities` are the members' own, rather than those that this client trusts.
    has_peer_ca: bool,
    /// The client certificate of this command; may be empty.
    own_file: String,
    timeout: Duration,
}

impl Inspector {
    /// Loads `peer_ca`, or the CA file of `tls` if it is empty: most clusters have only one CA.
    pub fn new(tls: &Tls, peer_ca: &str, timeout: Duration) -> Result<Self, tls::Error> {
        let (authorities, ca_file) = match peer_ca {
            "" => (
                Authorities::from_file(&tls.ca_file).unwrap_or_default(),
                &*tls.ca_file,
            ),
            path => (Authorities::from_file(path)?, path),
        };
        Ok(Self {
            authorities,
            ca_file: ca_file.to_owned(),
            has_peer_ca: !peer_ca.is_empty(),
            own_file: tls.cert_file.clone(),
            timeout,
        })
    }

    /// Inspects the certificate at each of a member's peer URLs that uses TLS.
    pub async fn peer_urls(&self, urls: &[String], server: &Server) -> Vec<Certificate> {
        let is_new_as_client = server.has_optional_client_certificates();
        let judge = |chain: &Chain, host: &str| self.judge_peer(chain, host, is_new_as_client);
        self.inspect("peer URL", urls, judge).await
    }

    /// Inspects the certificates at those of a member's client URLs that use TLS. One is enough,
    /// because they share a file.
    pub async fn client_urls(&self, urls: &[String]) -> Option<Certificate> {
        let all = self.inspect("client URL", urls, judge_client_port).await;
        all.into_iter()
            .min_by_key(|one| matches!(one.acceptance, Acceptance::Unseen(_)))
    }

    /// Inspects the files of this command: the CAs, and its client certificate as a sample of those
    /// that clients use. Returns only those that deserve a warning.
    pub fn own_files(&self) -> impl Iterator<Item = Certificate> {
        let authorities = Certificate {
            kind: "CA file",
            location: self.ca_file.clone(),
            acceptance: Acceptance::Accepted,
            rejected_by_etcd: self.authorities.rejected_by_etcd(),
        };
        let own = Chain::from_file(&self.own_file).map(|own| Certificate {
            kind: "client certificate",
            location: self.own_file.clone(),
            acceptance: match own.verify_client(&self.authorities) {
                Err(Unverified::Rejected(reason)) => Acceptance::Doubtful(reason),
                _ => Acceptance::Accepted,
            },
            rejected_by_etcd: own.rejected_by_etcd(),
        });
        own.into_iter()
            .chain([authorities])
            .filter(|one| one.acceptance != Acceptance::Accepted || one.rejected_by_etcd.is_some())
    }

    async fn inspect(
        &self,
        kind: &'static str,
        urls: &[String],
        judge: impl Fn(&Chain, &str) -> Acceptance,
    ) -> Vec<Certificate> {
        let is_secure = |url: &&String| Endpoint::parse(url).wants_tls() == Some(true);
        let urls = urls.iter().filter(is_secure).take(MAX_URLS_PER_MEMBER);
        let inspect = async |url: &String| {
            let fetched = tokio::time::timeout(self.timeout, fetch(url)).await;
            let rejected_by_etcd = match &fetched {
                Ok(Ok((chain, _))) => chain.rejected_by_etcd(),
                _ => None,
            };
            let acceptance = match fetched {
                Ok(Ok((chain, host))) => judge(&chain, &host),
                Ok(Err(NotPresented::Incompatible(error))) => Acceptance::Rejected(format!(
                    "its key is too weak, such as RSA below 2048 bits, or it offers no cipher \
                     suite that Stele supports ({error})"
                )),
                Ok(Err(NotPresented::Failed(error))) => Acceptance::Unseen(error),
                Err(_) => Acceptance::Unseen("the connection timed out".to_owned()),
            };
            Certificate {
                kind,
                location: url.clone(),
                acceptance,
                rejected_by_etcd,
            }
        };
        join_all(urls.map(inspect)).await
    }

    /// With `is_new_as_client`, the certificate may never have been verified as that of a client.
    fn judge_peer(&self, chain: &Chain, host: &str, is_new_as_client: bool) -> Acceptance {
        if let Err(reason) = chain.check_key() {
            return Acceptance::Rejected(reason);
        }
        if chain.is_automatic() {
            return Acceptance::Accepted;
        }
        if let Err(reason) = chain.check_host(host) {
            return Acceptance::RejectedByPeers(reason);
        }
        let as_client = is_new_as_client.then(|| chain.verify_client(&self.authorities));
        match (chain.verify_server(&self.authorities), as_client) {
            (Err(Unverified::Rejected(reason)), _)
            | (_, Some(Err(Unverified::Rejected(reason)))) => Acceptance::RejectedByPeers(reason),
            (Err(error), _) if self.has_peer_ca => Acceptance::RejectedByPeers(error.to_string()),
            (Err(_), _) => Acceptance::UnknownCa,
            (Ok(()), _) => Acceptance::Accepted,
        }
    }
}

/// Returns the chain at a URL, and the URL's host.
pub async fn fetch(url: &str) -> Result<(Chain, String), NotPresented> {
    let endpoint = Endpoint::parse(url);
    let name = endpoint.server_name();
    let host = go_compat::split_host_port(&name).map_or(&*name, |(host, _)| host);
    let stream = endpoint.connect_by_proxy(None).await.map_err(|error| {
        let error = error.trim_start_matches("transport: Error while dialing: ");
        NotPresented::Failed(error.to_owned())
    })?;
    Ok((Chain::presented_by(stream, host).await?, host.to_owned()))
}

/// A member only has to load the certificate of its client port; the clients verify it. But its CA
/// has probably issued their certificates too.
fn judge_client_port(chain: &Chain, _host: &str) -> Acceptance {
    if let Err(reason) = chain.check_key() {
        return Acceptance::Rejected(reason);
    }
    match chain.verify_server(&Authorities::default()) {
        Err(Unverified::Rejected(reason)) if !chain.is_automatic() => Acceptance::Doubtful(reason),
        _ => Acceptance::Accepted,
    }
}
