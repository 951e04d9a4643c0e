//! Peer TLS: the dialer and the acceptor for the transport.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use tls::{ClientOptions, ClientTls, ConnAddrs, Protocol, ServerTls, TlsFiles};
use transport::{Accepted, Acceptor, BoxFuture, BoxIo, Dialer, PeerUrl, PlainDialer};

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
