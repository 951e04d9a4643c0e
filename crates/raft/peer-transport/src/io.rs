//! Connection I/O: dialling, accepting, and read and write deadlines.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, Sleep};

use crate::PeerUrl;
use crate::url::PeerAddress;

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A connection of any kind.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A boxed connection.
pub type BoxIo = Box<dyn Io>;

/// Opens connections to peers. [`PlainDialer`] has no TLS support; a TLS dialer can wrap it.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to the URL's address. The caller applies the timeout.
    fn dial<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>>;

    /// Performs the TLS handshake if the URL requires one. It applies its own timeout, because a
    /// handshake may take longer than a connect.
    ///
    /// ALPN must offer only HTTP/1.1: etcd's peer port negotiates HTTP/2 but cannot speak it.
    fn secure<'a>(&'a self, _: &'a PeerUrl, io: BoxIo) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(std::future::ready(Ok(io)))
    }
}

/// Prepares connections accepted by a peer listener, including any TLS handshake.
pub trait Acceptor: Send + Sync + 'static {
    /// Prepares an accepted connection. Logs the reason and returns `None` if it rejects the
    /// connection.
    fn accept(&self, io: Accepted) -> BoxFuture<'_, Option<BoxIo>>;

    /// Returns whether it accepts only connections with a verified certificate.
    fn verifies_peers(&self) -> bool {
        false
    }
}

/// An incoming connection.
#[derive(Debug)]
pub enum Accepted {
    /// A TCP connection and its remote address.
    Tcp(TcpStream, SocketAddr),
    /// A Unix domain socket connection.
    Unix(UnixStream),
}

/// A dialer without TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainDialer;

impl PlainDialer {
    /// Opens the underlying connection, regardless of whether the scheme requires TLS. Binds to the
    /// local address `from` if one is given.
    pub async fn connect(url: &PeerUrl, from: Option<IpAddr>) -> io::Result<BoxIo> {
        match url.address() {
            PeerAddress::Tcp { host, port } => {
                let stream = resolve::connect(host, *port, from).await?;
                configure(&stream);
                Ok(Box::new(stream))
            }
            PeerAddress::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
        }
    }
}

impl Dialer for PlainDialer {
    fn dial<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async move {
            if url.is_tls() {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "TLS is not configured",
                ));
            }
            Self::connect(url, None).await
        })
    }
}

/// An acceptor without TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainAcceptor;

impl Acceptor for PlainAcceptor {
    fn accept(&self, io: Accepted) -> BoxFuture<'_, Option<BoxIo>> {
        let io: BoxIo = match io {
            Accepted::Tcp(stream, _) => Box::new(stream),
            Accepted::Unix(stream) => Box::new(stream),
        };
        Box::pin(std::future::ready(Some(io)))
    }
}

/// Enables `TCP_NODELAY` and keepalive. Errors are ignored, because the connection works without
/// either.
pub(crate) fn configure(stream: &TcpStream) {
    const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
    let _ = stream.set_nodelay(true);
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_INTERVAL)
        .with_interval(KEEPALIVE_INTERVAL);
    let _ = socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

/// Formats a dial error as Go does.
pub(crate) fn dial_error(url: &PeerUrl, error: &io::Error) -> String {
    let cause = if error.kind() == io::ErrorKind::TimedOut {
        "i/o timeout".to_owned()
    } else {
        go_compat::os_error(error)
    };
    match url.address() {
        PeerAddress::Tcp { .. } if error.raw_os_error().is_some() => {
            format!("dial tcp {}: connect: {cause}", url.authority())
        }
        PeerAddress::Tcp { .. } => format!("dial tcp {}: {cause}", url.authority()),
        PeerAddress::Unix(path) => format!("dial unix {}: connect: {cause}", path.display()),
    }
}

/// Delay between a deadline and its timeout error. After a pause of the process, timers fire before the
/// runtime has polled the sockets, and an immediate error would discard what arrived in time.
const TIMEOUT_GRACE: Duration = Duration::from_millis(1);

/// A connection with a timeout on each individual read and write.
pub(crate) struct Deadlines<T> {
    io: T,
    read: Deadline,
    write: Deadline,
}

/// The timeout of one direction. The timer is re-armed only when it fires, not for every operation.
struct Deadline {
    limit: Option<Duration>,
    sleep: Pin<Box<Sleep>>,
    /// When the current operation first returned `Pending`.
    since: Option<Instant>,
    /// Whether the operation has passed its deadline, and [`TIMEOUT_GRACE`] is running.
    is_overdue: bool,
}

impl Deadline {
    fn new(limit: Option<Duration>) -> Self {
        Self {
            limit,
            sleep: Box::pin(tokio::time::sleep(Duration::ZERO)),
            since: None,
            is_overdue: false,
        }
    }

    /// Passes `result` through, or returns a timeout error if the operation has been pending for
    /// too long.
    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Some(limit) = self.limit else {
            return result;
        };
        if result.is_ready() {
            self.since = None;
            self.is_overdue = false;
            return result;
        }
        let deadline = *self.since.get_or_insert_with(Instant::now) + limit;
        loop {
            ready!(self.sleep.as_mut().poll(cx));
            if self.is_overdue {
                self.since = None;
                self.is_overdue = false;
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")));
            }
            let now = Instant::now();
            self.is_overdue = now >= deadline;
            self.sleep.as_mut().reset(deadline.max(now + TIMEOUT_GRACE));
        }
    }
}

impl<T> Deadlines<T> {
    /// Wraps a connection. Must be called inside a tokio runtime.
    pub fn new(io: T, read: Option<Duration>, write: Option<Duration>) -> Self {
        Self {
            io,
            read: Deadline::new(read),
            write: Deadline::new(write),
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Deadlines<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_read(cx, buf);
        self.read.watch(cx, result)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Deadlines<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(cx, buf);
        self.write.watch(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.write.watch(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(cx);
        self.write.watch(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS writes a closing alert, which can block.
        let result = Pin::new(&mut self.io).poll_shutdown(cx);
        self.write.watch(cx, result)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn reads_and_writes_time_out() {
        let (near, mut far) = tokio::io::duplex(16);
        let limit = Some(Duration::from_millis(30));
        let mut near = Deadlines::new(near, limit, limit);
        far.write_all(b"hello").await.unwrap();
        let mut buf = [0; 5];
        near.read_exact(&mut buf).await.unwrap();
        let error = near.read(&mut buf).await.unwrap_err();
        assert_eq!(error.to_string(), "i/o timeout");
        let error = near.write_all(&[0; 64]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        // The connection is still usable after a timeout.
        far.write_all(b"again").await.unwrap();
        near.read_exact(&mut buf).await.unwrap();
        assert_eq!(&buf, b"again");
    }

    #[tokio::test]
    async fn data_that_the_runtime_has_not_noticed_yet_prevents_a_timeout() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let limit = Duration::from_millis(100);
        let mut near = Deadlines::new(near, Some(limit), None);
        let mut read = std::pin::pin!(near.read_u8());
        let first = std::future::poll_fn(|cx| Poll::Ready(read.as_mut().poll(cx)));
        assert!(first.await.is_pending());
        tokio::time::sleep(2 * limit).await;
        far.write_u8(7).await.unwrap();
        assert_eq!(read.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn binds_to_requested_source_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let url = PeerUrl::parse(&url).unwrap();
        let from: IpAddr = "127.0.0.9".parse().unwrap();
        let _dialled = PlainDialer::connect(&url, Some(from)).await.unwrap();
        let (_accepted, remote) = listener.accept().await.unwrap();
        assert_eq!(remote.ip(), from);
        // A source address of the other family cannot connect.
        let other = PlainDialer::connect(&url, Some("::1".parse().unwrap())).await;
        assert!(other.is_err());
    }

    #[tokio::test]
    async fn dial_errors_match_go() {
        let url = PeerUrl::parse("http://127.0.0.1:1").unwrap();
        let error = PlainDialer.dial(&url).await.err().unwrap();
        assert_eq!(
            dial_error(&url, &error),
            "dial tcp 127.0.0.1:1: connect: connection refused"
        );
        let url = PeerUrl::parse("https://127.0.0.1:1").unwrap();
        assert!(PlainDialer.dial(&url).await.is_err());
    }
}
