//! Server side of TLS connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::StartHandshake;

use crate::go::Offer;
use crate::observer::{Material, NoObserver, Observer};
use crate::pair::WatchedPair;
use crate::portability::WarnedClients;
use crate::server::client_verifier::{ConnectionVerifier, Verification};
use crate::server::crl::Revoked;
use crate::server::hello::HelloError;
use crate::server::resolver::{Resolver, SystemResolver};
use crate::server::{hello, remote, server_name};
use crate::trust_file::{now, watch_trust};
use crate::verify::allowlist::Allowlist;
use crate::verify::trust::TrustStore;
use crate::watched::{Watched, latest_of};
use crate::{
    Error, HANDSHAKE_TIMEOUT, Identity, Protocol, Rejection, ServerStream, TlsFiles, formats::pem,
    go, pair,
};

/// Timeout for sending `close_notify` to a client whose certificate was rejected.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of listener, which selects etcd's log message for a rejected connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// Client and metrics listeners.
    Client,
    /// The peer listener.
    Peer,
}

impl Endpoint {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }
}

/// Options of a TLS listener.
#[derive(Clone)]
pub struct ServerOptions {
    /// Identifies the listener in log lines.
    pub endpoint: Endpoint,
    /// Offers HTTP/2 through ALPN. In either case, clients that offer only HTTP/1.1 or no protocol
    /// are served without ALPN.
    pub http2: bool,
    /// Checks client certificates against the remote address, unless
    /// [`TlsFiles::skip_client_san_verification`] is set.
    pub check_remote: bool,
    /// Resolves names for the remote address check.
    pub resolver: Arc<dyn Resolver>,
    /// Notified about file reloads and rejected connections.
    pub observer: Arc<dyn Observer>,
    /// Handshake timeout. Defaults to [`HANDSHAKE_TIMEOUT`].
    pub handshake_timeout: Duration,
}

impl ServerOptions {
    fn of(endpoint: Endpoint, http2: bool, check_remote: bool) -> Self {
        Self {
            endpoint,
            http2,
            check_remote,
            resolver: Arc::new(SystemResolver),
            observer: Arc::new(NoObserver),
            handshake_timeout: HANDSHAKE_TIMEOUT,
        }
    }

    /// Returns the options for a client listener.
    pub fn client() -> Self {
        Self::of(Endpoint::Client, true, false)
    }

    /// Returns the options for a peer listener, which does not serve HTTP/2 and so must not
    /// negotiate it.
    pub fn peer() -> Self {
        Self::of(Endpoint::Peer, false, true)
    }

    /// Returns the options for a metrics listener.
    pub fn metrics() -> Self {
        Self::of(Endpoint::Client, true, true)
    }

    /// Sets the observer.
    pub fn with_observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.observer = observer;
        self
    }
}

/// The addresses of a connection, for checks and log lines.
#[derive(Clone, Debug, Default)]
pub struct ConnAddrs {
    /// The remote address, or `None` for a Unix socket.
    pub remote: Option<SocketAddr>,
    /// The local address.
    pub local: Option<SocketAddr>,
}

impl ConnAddrs {
    /// Returns the addresses of a TCP connection.
    pub fn of(stream: &TcpStream) -> Self {
        Self {
            remote: stream.peer_addr().ok(),
            local: stream.local_addr().ok(),
        }
    }

    /// Returns the addresses of a TCP connection of which only the remote one is known.
    pub fn from_remote(remote: SocketAddr) -> Self {
        Self {
            remote: Some(remote),
            local: None,
        }
    }

    fn remote_ip(&self) -> Option<IpAddr> {
        self.remote.map(|address| address.ip())
    }

    fn remote_string(&self) -> String {
        format_addr(self.remote)
    }

    /// Formats a read error as Go does.
    fn read_error(&self, reason: &str) -> String {
        format!(
            "read tcp {}->{}: {reason}",
            format_addr(self.local),
            format_addr(self.remote)
        )
    }
}

/// Formats an address as Go does. An unnamed Unix socket is `@`.
fn format_addr(address: Option<SocketAddr>) -> String {
    address.map_or_else(
        || "@".to_owned(),
        |address| SocketAddr::new(address.ip().to_canonical(), address.port()).to_string(),
    )
}

/// A connection that has completed its handshake.
#[derive(Debug)]
pub struct Accepted<IO> {
    /// The connection.
    pub stream: ServerStream<IO>,
    /// The client's identity.
    pub identity: Identity,
    /// Whether HTTP/2 was negotiated. If not, the protocol is HTTP/1.1.
    pub http2: bool,
}

struct Inner {
    options: ServerOptions,
    protocol: Protocol,
    pair: WatchedPair,
    /// Loaded here only to report errors early. [`crate::ClientTls`] uses these files.
    client_pair: Option<WatchedPair>,
    trust: Option<TrustSource>,
    allowlist: Arc<Allowlist>,
    revoked: Option<Watched<Revoked>>,
    check_remote: bool,
    warned: WarnedClients,
}

enum TrustSource {
    File(Watched<TrustStore>),
    System(Arc<TrustStore>),
}

/// A TLS acceptor for one listener. It is cheap to clone and can be shared between threads.
#[derive(Clone)]
pub struct ServerTls(Arc<Inner>);

impl ServerTls {
    /// Validates and loads the files, with etcd's error messages (`docs/reference/tls.md`).
    ///
    /// An invalid revocation list is not an error. As in etcd, connections with client certificates
    /// are rejected until it is valid.
    pub fn new(
        files: &TlsFiles,
        protocol: &Protocol,
        options: ServerOptions,
    ) -> Result<Self, Error> {
        files.check_server()?;
        let watch_pair = |material, cert: &str, key: &str| {
            pair::watch(material, cert, key, protocol.provider(), &options.observer)
        };
        let pair = watch_pair(Material::Certificate, &files.cert, &files.key)?;
        let client_pair = (!files.client_cert.is_empty())
            .then(|| {
                let (cert, key) = files.client_pair();
                watch_pair(Material::ClientCertificate, cert, key)
            })
            .transpose()?;
        let trust = trust_source(files, &options.observer)?;
        let allowlist = Allowlist::new(files);
        if allowlist.is_restricted() && trust.is_none() {
            tracing::warn!(
                "allowed common names or host names have no effect: neither a trusted CA nor client-cert-auth is set"
            );
        }
        let revoked = (!files.crl.is_empty()).then(|| {
            Watched::new(Material::Crl, &[&files.crl], &options.observer, |bytes| {
                Revoked::parse(&bytes[0])
            })
        });
        let tls = Self(Arc::new(Inner {
            check_remote: options.check_remote && !files.skip_client_san_verification,
            options,
            protocol: protocol.clone(),
            pair,
            client_pair,
            trust,
            allowlist: Arc::new(allowlist),
            revoked,
            warned: WarnedClients::default(),
        }));
        if let Some(Err(error)) = tls.0.revoked.as_ref().map(Watched::get) {
            tracing::error!(
                file = files.crl,
                error = %error,
                "the revocation list cannot be used; clients with certificates are refused"
            );
        }
        Ok(tls)
    }

    /// Fails if the revocation list cannot be used, so that clients with certificates are refused.
    pub fn check_revocation_list(&self) -> Result<(), Error> {
        let list = self.0.revoked.as_ref().map(Watched::get);
        list.transpose().map(drop)
    }

    /// Checks all files for changes now instead of at the next handshake, so that an idle listener
    /// also reports invalid files and keeps its metrics current. Costs one `stat` per file if
    /// nothing has changed. Blocks.
    pub fn refresh(&self) {
        let inner = &self.0;
        let _ = inner.pair.get();
        let _ = inner.client_pair.as_ref().map(Watched::get);
        if let Some(TrustSource::File(trust)) = &inner.trust {
            let _ = trust.get();
        }
        let _ = inner.revoked.as_ref().map(Watched::get);
    }

    /// Like [`Self::refresh`], but does not block the thread.
    pub async fn refresh_async(&self) {
        let inner = &self.0;
        let _ = inner.pair.latest().await;
        let _ = latest_of(inner.client_pair.as_ref()).await;
        let _ = self.verifier().await;
        let _ = latest_of(inner.revoked.as_ref()).await;
    }

    /// Returns whether client certificates are required and verified.
    pub fn verifies_clients(&self) -> bool {
        self.0.trust.is_some()
    }

    /// Performs the handshake and all checks. The handshake and the DNS lookups each get the
    /// handshake timeout. A rejection is logged here with etcd's message and fields, so the caller
    /// need not handle it.
    pub async fn accept<IO>(&self, io: IO, addrs: &ConnAddrs) -> Result<Accepted<IO>, Rejection>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let result = self.try_accept(io, addrs).await;
        if let Err(rejection) = &result {
            self.0.options.observer.rejected();
            rejection.log(self.0.options.endpoint, &addrs.remote_string());
        }
        result
    }

    async fn try_accept<IO>(&self, io: IO, addrs: &ConnAddrs) -> Result<Accepted<IO>, Rejection>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let timed_out = || Rejection::new(addrs.read_error("i/o timeout"));
        let handshake = self.handshake(io, addrs);
        let (mut stream, verification, server_name) =
            timeout(self.0.options.handshake_timeout, handshake)
                .await
                .map_err(|_| timed_out())??;
        let checks = self.check_certificate(&verification, addrs);
        let verdict = timeout(self.0.options.handshake_timeout, checks)
            .await
            .unwrap_or_else(|_| Err(addrs.read_error("i/o timeout")));
        if let Err(text) = verdict {
            let _ = timeout(SHUTDOWN_TIMEOUT, stream.shutdown()).await;
            return Err(Rejection::new(text)
                .with_server_name(&server_name)
                .with_names(verification.names));
        }
        if let Some(reason) = verification.rejected_by_etcd {
            self.0
                .warned
                .warn(&verification.identity.common_name, reason);
        }
        let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok(Accepted {
            stream,
            identity: verification.identity,
            http2,
        })
    }

    async fn handshake<IO>(
        &self,
        mut io: IO,
        addrs: &ConnAddrs,
    ) -> Result<(ServerStream<IO>, Verification, String), Rejection>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let (accepted, offer) = hello::read(&mut io)
            .await
            .map_err(|reason| hello_rejection(reason, addrs))?;
        let name = offer.server_name.clone();
        let (config, verifier) = self
            .connection_config(&offer)
            .await
            .map_err(|text| Rejection::new(text).with_server_name(&name))?;
        let verification = || verifier.as_ref().map_or_default(|v| v.take_verification());
        match StartHandshake::from_parts(accepted, io)
            .into_stream(config)
            .await
        {
            Ok(stream) => Ok((stream, verification(), name)),
            Err(error) => Err(handshake_rejection(&error, verification(), &offer, addrs)),
        }
    }

    /// Builds the configuration of one connection from the latest files. Session resumption is
    /// disabled, so that every connection has its certificate verified.
    async fn connection_config(
        &self,
        offer: &Offer,
    ) -> Result<(Arc<ServerConfig>, Option<Arc<ConnectionVerifier>>), String> {
        let inner = &self.0;
        let (pair, verifier) = tokio::try_join!(inner.pair.latest(), self.verifier())
            .map_err(|error| error.to_string())?;
        let mut provider = Arc::clone(inner.protocol.provider());
        if offer.name_hidden {
            provider = Arc::new(server_name::provider(&provider));
        }
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(inner.protocol.versions())
            .map_err(|error| error.to_string())?;
        let builder = match &verifier {
            Some(verifier) => builder.with_client_cert_verifier(Arc::clone(verifier) as _),
            None => builder.with_no_client_auth(),
        };
        let resolver = SingleCertAndKey::from(Arc::clone(&*pair));
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        // A client that offers HTTP/1.1 without h2 is served without ALPN. One that offers only
        // other protocols gets an alert.
        let only_http1 = offer.protocols.iter().any(|name| name == b"http/1.1")
            && !offer.protocols.iter().any(|name| name == b"h2");
        if inner.options.http2 && !only_http1 {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Ok((Arc::new(config), verifier))
    }

    async fn verifier(&self) -> Result<Option<Arc<ConnectionVerifier>>, Error> {
        let trust = match &self.0.trust {
            None => return Ok(None),
            Some(TrustSource::File(watched)) => watched.latest().await?,
            Some(TrustSource::System(trust)) => Arc::clone(trust),
        };
        let algorithms = self.0.protocol.provider().signature_verification_algorithms;
        let allowlist = Arc::clone(&self.0.allowlist);
        Ok(Some(Arc::new(ConnectionVerifier::new(
            trust, allowlist, algorithms,
        ))))
    }

    /// Runs the checks that follow the handshake: revocation and the remote address.
    async fn check_certificate(
        &self,
        verification: &Verification,
        addrs: &ConnAddrs,
    ) -> Result<(), String> {
        if !verification.identity.is_verified() {
            return Ok(());
        }
        if let Some(revoked) = &self.0.revoked {
            let revoked = revoked.current().await.map_err(|error| error.to_string())?;
            revoked.check(&verification.identity.chain)?;
        }
        if let Some(names) = &verification.names
            && self.0.check_remote
        {
            remote::check(names, addrs.remote_ip(), &*self.0.options.resolver).await?;
        }
        Ok(())
    }
}

fn trust_source(
    files: &TlsFiles,
    observer: &Arc<dyn Observer>,
) -> Result<Option<TrustSource>, Error> {
    if files.trusted_ca.is_empty() {
        return Ok(files
            .client_cert_auth
            .then(|| TrustSource::System(Arc::new(TrustStore::system(now())))));
    }
    let watched = watch_trust(&files.trusted_ca, pem::ca_bundle, observer)?;
    Ok(Some(TrustSource::File(watched)))
}

fn hello_rejection(reason: HelloError, addrs: &ConnAddrs) -> Rejection {
    match reason {
        HelloError::Closed => Rejection::disconnected(),
        HelloError::Truncated => Rejection::new("unexpected EOF"),
        HelloError::Plaintext => {
            Rejection::new("tls: first record does not look like a TLS handshake")
        }
        HelloError::Invalid(error) => {
            Rejection::new(go::handshake_error(&error, &Offer::default()))
        }
        HelloError::Io(error) => Rejection::new(io_error_message(&error, addrs)),
    }
}

/// Converts a failed handshake into a rejection. An error from our own verifier takes precedence.
fn handshake_rejection(
    error: &io::Error,
    verification: Verification,
    offer: &Offer,
    addrs: &ConnAddrs,
) -> Rejection {
    let tls = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let rejection = match (verification.error, tls) {
        (Some(text), _) => Rejection::new(text),
        (None, Some(error)) => Rejection::new(go::handshake_error(error, offer)),
        (None, None) if error.kind() == io::ErrorKind::UnexpectedEof => Rejection::disconnected(),
        (None, None) => Rejection::new(io_error_message(error, addrs)),
    };
    rejection
        .with_server_name(&offer.server_name)
        .with_names(verification.names)
}

fn io_error_message(error: &io::Error, addrs: &ConnAddrs) -> String {
    addrs.read_error(&format!("read: {}", go_compat::os_error(error)))
}
