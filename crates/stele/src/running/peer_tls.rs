//! Peer TLS: the dialer and the acceptor for the transport.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use config::Config;
use membership::Member;
use peer_transport::{Accepted, Acceptor, BoxFuture, BoxIo, Dialer, PeerUrl, PlainDialer};
use tls::{ClientOptions, ClientTls, ConnAddrs, Protocol, ServerTls, TlsFiles};

use super::addresses::url_strings;

/// Returns the name that peers' certificates must have in place of their hosts. As in etcd, that is
/// the domain of the DNS discovery, unless a trusted CA is configured.
pub(super) fn expected_domain(config: &Config) -> Option<String> {
    let by_domain = !config.discovery_srv.is_empty() && config.peer_tls.trusted_ca_file.is_empty();
    by_domain.then(|| config.discovery_srv.clone())
}

/// Warns if another Stele member would reject this member's peer certificate. Old etcd members may
/// accept it, so the member can look healthy until the last of them is replaced. `own` is its entry
/// in the member list.
pub(super) fn warn_if_rejected(files: &TlsFiles, config: &Config, own: Option<Member>) {
    // Peers dial the URLs of the member list, which the flag need not match after the first start.
    let listed = own.map(|own| own.peer_urls);
    let urls = listed.unwrap_or_else(|| url_strings(&config.advertise_peer_urls));
    let hosts: Vec<String> = urls
        .iter()
        .filter_map(|url| PeerUrl::parse(url).ok().filter(PeerUrl::is_tls))
        .map(|url| expected_domain(config).unwrap_or_else(|| url.host().to_owned()))
        .collect();
    for (file, error) in tls::inspect::rejected_by_peers(files, &hosts) {
        tracing::warn!(
            "cert-file" = file,
            error,
            hint = "reissue the peer certificates before you replace another member with Stele; \
                    see docs/migrating/check.md#certificates",
            "other Stele members will reject this member's peer certificate"
        );
    }
}

/// Creates a dialer that uses TLS for peers with TLS URLs. Configured files are checked now.
/// Without any, peers are verified against the system's CAs, which are loaded when the first TLS
/// peer is dialled.
///
/// `from` is the source address of the connections; with `None` the system chooses one.
pub(super) fn tls_dialer(
    files: &TlsFiles,
    protocol: &Protocol,
    options: ClientOptions,
    from: Option<IpAddr>,
) -> Result<Arc<dyn Dialer>, tls::Error> {
    let eager = (*files != TlsFiles::default())
        .then(|| ClientTls::new(files, protocol, options.clone()))
        .transpose()?;
    Ok(Arc::new(TlsDialer {
        tls: eager.map_or_else(OnceLock::new, OnceLock::from),
        protocol: protocol.clone(),
        options,
        from,
    }))
}

struct TlsDialer {
    tls: OnceLock<ClientTls>,
    protocol: Protocol,
    options: ClientOptions,
    from: Option<IpAddr>,
}

impl TlsDialer {
    fn tls(&self) -> io::Result<&ClientTls> {
        if let Some(tls) = self.tls.get() {
            return Ok(tls);
        }
        let created = ClientTls::new(&TlsFiles::default(), &self.protocol, self.options.clone());
        let created = created.map_err(io::Error::other)?;
        Ok(self.tls.get_or_init(|| created))
    }
}

impl Dialer for TlsDialer {
    fn dial<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(PlainDialer::connect(url, self.from))
    }

    fn secure<'a>(&'a self, url: &'a PeerUrl, io: BoxIo) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async move {
            if !url.is_tls() {
                return Ok(io);
            }
            let stream = self.tls()?.connect(io, url.host()).await?;
            Ok(Box::new(stream) as BoxIo)
        })
    }
}

/// Accepts peer connections over TLS.
pub(super) struct TlsAcceptor(pub ServerTls);

impl Acceptor for TlsAcceptor {
    fn verifies_peers(&self) -> bool {
        self.0.verifies_clients()
    }

    fn accept(&self, io: Accepted) -> BoxFuture<'_, Option<BoxIo>> {
        Box::pin(async move {
            // A failed handshake has already been logged.
            match io {
                Accepted::Tcp(stream, remote) => {
                    let ends = ConnAddrs {
                        remote: Some(remote),
                        local: stream.local_addr().ok(),
                    };
                    let accepted = self.0.accept(stream, &ends).await.ok()?;
                    Some(Box::new(accepted.stream) as BoxIo)
                }
                Accepted::Unix(stream) => {
                    let accepted = self.0.accept(stream, &ConnAddrs::default()).await.ok()?;
                    Some(Box::new(accepted.stream) as BoxIo)
                }
            }
        })
    }
}
