//! Connections to S3 and its credential services: TCP, an optional proxy, and TLS.

use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tower_service::Service;

use super::stream::{INACTIVITY_TIMEOUT, Stream, Watched};

/// The kernel queues at most this many unsent bytes. With its default of several megabytes, an
/// upload on a slow link would seem inactive until they have drained.
const MAX_UNSENT_BYTES: u32 = 64 << 10;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Opens connections for the HTTP client.
#[derive(Clone)]
pub(super) struct Connector {
    /// The path of `AWS_CA_BUNDLE`, which is trusted in addition to the system's CAs.
    ca_bundle: Option<String>,
    /// Loaded on first use, because a minimal image has no CA certificates.
    system: Arc<OnceLock<ClientTls>>,
    pub proxies: Arc<Matcher>,
    pub timeout: Duration,
    /// Whether requests without TLS are allowed even where the library forbids them, as for STS.
    pub allows_http: bool,
    /// The number of bytes sent and received.
    transferred: Arc<AtomicU64>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

/// Returns a TLS client that trusts this file or, if the path is empty, the system's CAs.
fn trusting(path: &str) -> Result<ClientTls, tls::Error> {
    let files = TlsFiles {
        trusted_ca: path.to_owned(),
        ..TlsFiles::default()
    };
    ClientTls::new(&files, &Protocol::default(), ClientOptions::default())
}

impl Connector {
    pub fn new(ca_bundle: Option<&str>, timeout: Duration, transferred: Arc<AtomicU64>) -> Self {
        Self {
            ca_bundle: ca_bundle.map(str::to_owned),
            system: Arc::default(),
            proxies: Arc::new(Matcher::from_env()),
            timeout,
            allows_http: false,
            transferred,
        }
    }

    async fn open(self, uri: Uri) -> Result<Stream, BoxError> {
        if uri.scheme_str() == Some("https") {
            return self.with_tls(&uri, || self.tunnel(&uri)).await;
        }
        match self.proxies.intercept(&uri) {
            Some(proxy) => Ok(self.connect_to_proxy(proxy.uri()).await?.proxied()),
            None => self.tcp(&uri).await,
        }
    }

    /// Opens a byte stream to the host of `uri`, through a proxy if one is configured.
    async fn tunnel(&self, uri: &Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxies.intercept(uri) else {
            return self.tcp(uri).await;
        };
        let stream = Opened(Some(self.connect_to_proxy(proxy.uri()).await?));
        let mut tunnel = Tunnel::new(proxy.uri().clone(), stream);
        if let Some(auth) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(auth.clone());
        }
        Ok(tunnel.call(uri.clone()).await?.into_inner())
    }

    async fn connect_to_proxy(&self, proxy: &Uri) -> Result<Stream, BoxError> {
        match proxy.scheme_str() {
            Some("https") => self.with_tls(proxy, || self.tcp(proxy)).await,
            Some("http") => self.tcp(proxy).await,
            _ => Err("only http:// and https:// proxies are supported".into()),
        }
    }

    async fn tcp(&self, uri: &Uri) -> Result<Stream, BoxError> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(self.timeout));
        let stream = connector.call(uri.clone()).await?.into_inner();
        // Without the option, progress is only noticed in larger steps.
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
        let transferred = Arc::clone(&self.transferred);
        Ok(Stream::new(Watched::new(
            stream,
            INACTIVITY_TIMEOUT,
            transferred,
        )))
    }

    /// Runs a handshake on the stream that `open` returns. A TLS client has one source of trust, so
    /// a server that the bundle does not vouch for needs a second connection.
    async fn with_tls<F>(&self, uri: &Uri, open: impl Fn() -> F) -> Result<Stream, BoxError>
    where
        F: Future<Output = Result<Stream, BoxError>>,
    {
        let host = uri.host().unwrap_or_default();
        let mut first_error = None;
        if let Some(path) = &self.ca_bundle {
            let client = trusting(path)?;
            let stream = open().await?;
            match client.connect(stream, host).await {
                Ok(stream) => return Ok(Stream::new(stream)),
                Err(error) => first_error = Some(error),
            }
        }
        let client = if let Some(client) = self.system.get() {
            client
        } else {
            let loaded = trusting("")?;
            self.system.get_or_init(|| loaded)
        };
        let stream = open().await?;
        let stream = client.connect(stream, host).await;
        let stream = stream.map_err(|error| first_error.unwrap_or(error))?;
        Ok(Stream::new(stream))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.clone().open(uri);
        Box::pin(async { connecting.await.map(TokioIo::new) })
    }
}

/// Hands an open connection to [`Tunnel`], which takes only a connector.
struct Opened(Option<Stream>);

impl Service<Uri> for Opened {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = std::future::Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let stream = self.0.take().map(TokioIo::new);
        std::future::ready(stream.ok_or(io::ErrorKind::NotConnected.into()))
    }
}
