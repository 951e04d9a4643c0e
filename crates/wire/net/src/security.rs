//! Transport security of a port: plaintext, TLS or both.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use http::Request;
use http2::{LinkSpeed, SendProgress};
use tls::{Rejection, ServerStream, ServerTls};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::listener::{MAX_UNSENT_BYTES, Raw};
use super::threads::Slot;
use super::{Listener, tcp_info};

/// Timeout for the first byte of a connection. It equals etcd's timeout for request headers.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_mins(5);
/// Limit on the unsent TLS records of a connection. It equals the default of rustls.
const MAX_TLS_QUEUE_BYTES: usize = 64 << 10;
/// Limit on each send queue of a slow link.
const SHORT_QUEUE_BYTES: u32 = 16 << 10;

/// The transport security that a port accepts.
#[derive(Clone, Default)]
pub enum Security {
    /// Plaintext only.
    #[default]
    Plain,
    /// TLS only.
    Tls(Tls),
    /// Plaintext or TLS, selected by the first byte of each connection.
    Both(Tls),
}

/// A listener and its transport security. A bare TCP listener converts to a plaintext port.
#[derive(Debug)]
pub struct Port {
    /// The listening socket.
    pub listener: Listener,
    /// The transport security of its connections.
    pub security: Security,
}

impl From<std::net::TcpListener> for Port {
    fn from(listener: std::net::TcpListener) -> Self {
        Self {
            listener: listener.into(),
            security: Security::Plain,
        }
    }
}

/// The TLS configuration of a port.
#[derive(Clone)]
pub struct Tls {
    /// The server's certificates and its client verification.
    pub server: ServerTls,
    /// `--client-cert-auth`: whether a certificate's common name identifies a user.
    pub client_cert_auth: bool,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "Plain",
            Self::Tls(_) => "Tls",
            Self::Both(_) => "Both",
        })
    }
}

/// The client identity of a TLS connection. Requests over TLS carry it as an extension, and
/// plaintext requests do not; see [`secured`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Secured {
    /// The common name of the client's verified certificate, if `--client-cert-auth` is set. A
    /// request without a token runs as that user, except through the JSON gateway.
    pub common_name: Option<Arc<str>>,
    /// The same name regardless of that flag, for the audit log. It grants nothing.
    pub verified_name: Option<Arc<str>>,
}

/// Returns the TLS identity of a request's connection, or `None` for plaintext.
pub fn secured<B>(request: &Request<B>) -> Option<&Secured> {
    request.extensions().get::<Arc<Secured>>().map(Arc::as_ref)
}

impl Security {
    /// Detects plaintext or TLS and performs the handshake. Returns `None` if the connection was
    /// closed, was rejected (which is logged), or uses a transport that this port does not accept.
    pub(super) async fn establish(&self, raw: Raw) -> Option<Stream> {
        let tls = match self {
            // The handshake has its own timeout.
            Self::Tls(tls) => return tls.accept(raw).await.ok(),
            Self::Plain => None,
            Self::Both(tls) => Some(tls),
        };
        let first = tokio::time::timeout(FIRST_BYTE_TIMEOUT, raw.first_byte()).await;
        let first = first.ok()?.ok()??;
        match tls {
            _ if !tls::looks_like_tls(first) => Some(Stream {
                kind: Kind::Plain(raw),
                secured: None,
                slot: None,
                resets_on_drop: None,
            }),
            Some(tls) => tls.accept(raw).await.ok(),
            None => {
                reject_tls(raw).await;
                None
            }
        }
    }
}

/// Closes a TLS connection to a plaintext port. Pending input is read first, so that the kernel
/// sends FIN instead of RST.
async fn reject_tls(mut raw: Raw) {
    let mut discarded = [0; 4096];
    let _ = raw.read(&mut discarded).await;
    tracing::debug!("closed a connection that speaks TLS to a port that does not");
}

impl Tls {
    async fn accept(&self, raw: Raw) -> Result<Stream, Rejection> {
        let ends = raw.ends();
        let accepted = self.server.accept(raw, &ends).await?;
        let identity = accepted.identity;
        let verified_name = identity
            .is_verified()
            .then(|| Arc::from(identity.common_name.as_str()));
        let common_name = verified_name.clone().filter(|_| self.client_cert_auth);
        Ok(Stream {
            kind: Kind::Tls(Box::new(accepted.stream)),
            secured: Some(Arc::new(Secured {
                common_name,
                verified_name,
            })),
            slot: None,
            resets_on_drop: None,
        })
    }
}

/// An established connection, plaintext or TLS.
pub(super) struct Stream {
    kind: Kind,
    /// The client identity, if the connection uses TLS.
    pub secured: Option<Arc<Secured>>,
    pub slot: Option<Slot>,
    /// Whether the connection is reset if it is dropped without a shutdown. An HTTP/1.0 client takes a
    /// normal close for the end of its response.
    pub resets_on_drop: Option<Arc<AtomicBool>>,
}

enum Kind {
    Plain(Raw),
    Tls(Box<ServerStream<Raw>>),
}

impl Stream {
    fn raw(&self) -> &Raw {
        match &self.kind {
            Kind::Plain(raw) => raw,
            Kind::Tls(io) => io.get_ref().0,
        }
    }

    /// Returns the progress of the kernel's send queue.
    pub fn send_progress(&self) -> SendProgress {
        match self.raw() {
            Raw::Tcp(socket) => tcp_info::send_progress(socket),
            Raw::Unix(_) => SendProgress::default(),
        }
    }

    /// Fits the send queues of TLS and of the kernel to the link. The kernel's starts short, because
    /// only a blocked write reveals a slow link.
    pub fn resize_queues(&mut self, speed: LinkSpeed) {
        let (records, unsent) = match speed {
            LinkSpeed::Slow => (SHORT_QUEUE_BYTES as usize, SHORT_QUEUE_BYTES),
            LinkSpeed::Unknown => (MAX_TLS_QUEUE_BYTES, SHORT_QUEUE_BYTES),
            LinkSpeed::Fast => (MAX_TLS_QUEUE_BYTES, MAX_UNSENT_BYTES),
        };
        let raw = match &mut self.kind {
            Kind::Plain(raw) => raw,
            Kind::Tls(io) => {
                let (raw, session) = io.get_mut();
                session.set_buffer_limit(Some(records));
                raw
            }
        };
        if let Raw::Tcp(socket) = &*raw {
            // The connection also works on a kernel without this option.
            let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(unsent);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let must_reset = |flag: &Arc<AtomicBool>| flag.load(Ordering::Relaxed);
        if let Raw::Tcp(socket) = self.raw()
            && self.resets_on_drop.as_ref().is_some_and(must_reset)
        {
            // If this fails, the socket is closed already.
            let _ = socket2::SockRef::from(socket).set_linger(Some(Duration::ZERO));
        }
    }
}

/// Delegates a call to the underlying plaintext or TLS stream.
macro_rules! each {
    ($kind:expr, $io:ident => $call:expr) => {
        match $kind {
            Kind::Plain(Raw::Tcp($io)) => $call,
            Kind::Plain(Raw::Unix($io)) => $call,
            Kind::Tls($io) => $call,
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        each!(&mut self.kind, io => Pin::new(io).poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        each!(&mut self.kind, io => Pin::new(io).poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(&mut self.kind, io => Pin::new(io).poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        each!(&self.kind, io => io.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(&mut self.kind, io => Pin::new(io).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.resets_on_drop = None;
        each!(&mut self.kind, io => Pin::new(io).poll_shutdown(cx))
    }
}

/// Delegates a call to the underlying TCP or Unix stream.
macro_rules! raw {
    ($raw:expr, $io:ident => $call:expr) => {
        match $raw.get_mut() {
            Raw::Tcp($io) => $call,
            Raw::Unix($io) => $call,
        }
    };
}

impl AsyncRead for Raw {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        raw!(self, io => Pin::new(io).poll_read(cx, buf))
    }
}

impl AsyncWrite for Raw {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        raw!(self, io => Pin::new(io).poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        raw!(self, io => Pin::new(io).poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(io) => io.is_write_vectored(),
            Self::Unix(io) => io.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        raw!(self, io => Pin::new(io).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        raw!(self, io => Pin::new(io).poll_shutdown(cx))
    }
}
