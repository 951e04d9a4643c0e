//! Client side of TLS connections.

use std::io;
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::go::Offer;
use crate::observer::{Material, NoObserver, Observer};
use crate::pair::{self, WatchedPair};
use crate::trust_file::{now, watch_trust};
use crate::verify::allowlist::Allowlist;
use crate::verify::dialed_host::DialedHost;
use crate::verify::server_verifier::ConnectionVerifier;
use crate::verify::trust::TrustStore;
use crate::watched::{Watched, latest_of};
use crate::{ClientStream, Error, HANDSHAKE_TIMEOUT, Protocol, TlsFiles, formats::pem, go};

/// Options of a TLS client.
#[derive(Clone)]
pub struct ClientOptions {
    /// Server name to send as SNI and to verify the certificate against, instead of the dialed
    /// host.
    pub server_name: Option<String>,
    /// Offers HTTP/2 through ALPN. Never set this for peer connections: etcd's peer listener
    /// negotiates HTTP/2 but does not serve it.
    pub http2: bool,
    /// Requires the CA file to contain only certificates, and to be valid even if verification is
    /// disabled. etcd's clients are this strict, whereas members skip other content.
    pub strict: bool,
    /// Notified when files are loaded or fail to load.
    pub observer: Arc<dyn Observer>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            server_name: None,
            http2: false,
            strict: false,
            observer: Arc::new(NoObserver),
        }
    }
}

/// A handshake failure, with Go's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HandshakeError(String);

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        Self::other(error)
    }
}

struct Inner {
    options: ClientOptions,
    protocol: Protocol,
    pair: Option<WatchedPair>,
    trust: TrustSource,
    allowlist: Arc<Allowlist>,
}

enum TrustSource {
    /// Any certificate is accepted.
    SkipVerify,
    File(Watched<TrustStore>),
    System(Arc<TrustStore>),
}

impl TrustSource {
    async fn latest(&self) -> Result<Option<Arc<TrustStore>>, Error> {
        Ok(match self {
            Self::SkipVerify => None,
            Self::File(watched) => Some(watched.latest().await?),
            Self::System(trust) => Some(Arc::clone(trust)),
        })
    }
}

fn trust(files: &TlsFiles, options: &ClientOptions) -> Result<TrustSource, Error> {
    let skip_verify = files.insecure_skip_verify;
    let file = if files.trusted_ca.is_empty() || (skip_verify && !options.strict) {
        None
    } else {
        let read = if options.strict {
            pem::strict_ca_bundle
        } else {
            pem::ca_bundle
        };
        Some(watch_trust(&files.trusted_ca, read, &options.observer)?)
    };
    Ok(match file {
        _ if skip_verify => TrustSource::SkipVerify,
        Some(file) => TrustSource::File(file),
        None => TrustSource::System(Arc::new(TrustStore::system(now()))),
    })
}

/// A TLS connector. It is cheap to clone and can be shared between threads.
#[derive(Clone)]
pub struct ClientTls(Arc<Inner>);

impl ClientTls {
    /// Validates and loads the files.
    ///
    /// The client presents the client certificate if one is configured, otherwise the main
    /// certificate, otherwise none. Without `trusted_ca`, it trusts the system's CAs. The allowed
    /// names for clients also apply to servers, because members act as both.
    pub fn new(
        files: &TlsFiles,
        protocol: &Protocol,
        options: ClientOptions,
    ) -> Result<Self, Error> {
        files.check_client()?;
        let (cert, key) = files.client_pair();
        let pair = (!cert.is_empty())
            .then(|| {
                let material = Material::ClientCertificate;
                pair::watch(material, cert, key, protocol.provider(), &options.observer)
            })
            .transpose()?;
        let trust = trust(files, &options)?;
        Ok(Self(Arc::new(Inner {
            options,
            protocol: protocol.clone(),
            pair,
            trust,
            allowlist: Arc::new(Allowlist::new(files)),
        })))
    }

    /// Performs the handshake within [`HANDSHAKE_TIMEOUT`]. `host` is the dialed host without a
    /// port: a name or an IP address, optionally in brackets. It may be empty if the server's
    /// certificate is not verified.
    pub async fn connect<IO>(&self, io: IO, host: &str) -> Result<ClientStream<IO>, HandshakeError>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let host = self.0.options.server_name.as_deref().unwrap_or(host);
        let dialed = DialedHost::new(host);
        if dialed.is_empty() && !matches!(self.0.trust, TrustSource::SkipVerify) {
            let text =
                "tls: either ServerName or InsecureSkipVerify must be specified in the tls.Config";
            return Err(HandshakeError(text.to_owned()));
        }
        let name = dialed.server_name();
        let (config, verifier) = self
            .connection_config(dialed)
            .await
            .map_err(|error| HandshakeError(error.to_string()))?;
        let handshake = TlsConnector::from(config).connect(name, io);
        match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(to_handshake_error(&error, verifier.take_error())),
            Err(_) => Err(HandshakeError("net/http: TLS handshake timeout".to_owned())),
        }
    }

    /// Builds the configuration of one connection from the latest files.
    async fn connection_config(
        &self,
        host: DialedHost,
    ) -> Result<(Arc<ClientConfig>, Arc<ConnectionVerifier>), Error> {
        let inner = &self.0;
        let (trust, pair) = tokio::try_join!(inner.trust.latest(), latest_of(inner.pair.as_ref()))?;
        let provider = inner.protocol.provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Arc::new(ConnectionVerifier::new(
            host,
            trust,
            Arc::clone(&inner.allowlist),
            algorithms,
        ));
        let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(inner.protocol.versions())
            .map_err(|error| Error::Malformed(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _);
        let mut config = match pair {
            Some(pair) => {
                builder.with_client_cert_resolver(Arc::new(FixedCertResolver(Arc::clone(&*pair))))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        if inner.options.http2 {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Ok((Arc::new(config), verifier))
    }
}

/// Always presents the same certificate, regardless of the CAs that the server lists, as etcd's
/// clients do.
#[derive(Debug)]
struct FixedCertResolver(Arc<CertifiedKey>);

impl ResolvesClientCert for FixedCertResolver {
    fn resolve(
        &self,
        _root_hint_subjects: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

pub(crate) fn to_handshake_error(
    error: &io::Error,
    verify_error: Option<String>,
) -> HandshakeError {
    let tls = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    HandshakeError(match (verify_error, tls) {
        (Some(text), _) => text,
        (None, Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType))) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        (None, Some(error)) => go::handshake_error(error, &Offer::default()),
        (None, None) if error.kind() == io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
        (None, None) => go_compat::os_error(error),
    })
}
