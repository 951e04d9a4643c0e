//! Peer port listeners, which run on the transport's threads.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{PeerServer, Reply};
use crate::config::DEFAULT_IO_TIMEOUT;
use crate::io::{Accepted, Acceptor, BoxIo, Deadlines, configure};

/// Delay after a failed accept, which most likely means that file descriptors have run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A bound socket for peer connections.
#[derive(Debug)]
pub enum Listener {
    /// A TCP listener.
    Tcp(std::net::TcpListener),
    /// A Unix domain socket listener.
    Unix(std::os::unix::net::UnixListener),
}

impl Listener {
    /// Returns another handle to the same socket.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(match self {
            Self::Tcp(listener) => Self::Tcp(listener.try_clone()?),
            Self::Unix(listener) => Self::Unix(listener.try_clone()?),
        })
    }
}

/// A handle to a running listener.
#[derive(Debug)]
pub struct ListenerHandle {
    stop: CancellationToken,
    connections: TaskTracker,
}

/// The handler of a listener's requests.
pub(crate) trait Handler: Clone + Send + Sync + 'static {
    fn respond(&self, request: Request<Incoming>) -> impl Future<Output = Reply> + Send;

    /// Returns how long a request's head, or the next part of its body, may take.
    fn read_timeout(&self) -> Duration {
        DEFAULT_IO_TIMEOUT
    }

    /// Returns how long a write may block.
    fn write_timeout(&self) -> Duration {
        DEFAULT_IO_TIMEOUT
    }
}

impl Handler for PeerServer {
    fn respond(&self, request: Request<Incoming>) -> impl Future<Output = Reply> + Send {
        self.handle(request)
    }

    fn read_timeout(&self) -> Duration {
        self.members.shared().config.read_timeout
    }

    fn write_timeout(&self) -> Duration {
        self.members.shared().config.write_timeout
    }
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Socket {
    /// Accepts a connection, which fails if sent data stays unacknowledged for `ack_timeout`.
    async fn accept(&self, ack_timeout: Duration) -> io::Result<Accepted> {
        match self {
            Self::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                configure(&stream);
                // Otherwise a dead stream swallows small messages until its send buffer is full.
                let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(ack_timeout));
                // A dual-stack listener reports IPv4 peers as IPv4-mapped IPv6 addresses.
                let address = (address.ip().to_canonical(), address.port()).into();
                Ok(Accepted::Tcp(stream, address))
            }
            Self::Unix(listener) => Ok(Accepted::Unix(listener.accept().await?.0)),
        }
    }
}

impl ListenerHandle {
    /// Starts serving a listener on the current runtime.
    pub(crate) fn start(
        listener: Listener,
        acceptor: Arc<dyn Acceptor>,
        server: impl Handler,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let socket = match listener {
            Listener::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                Socket::Tcp(TcpListener::from_std(listener)?)
            }
            Listener::Unix(listener) => {
                listener.set_nonblocking(true)?;
                Socket::Unix(UnixListener::from_std(listener)?)
            }
        };
        let connections = TaskTracker::new();
        let listening = Self {
            stop: stop.clone(),
            connections: connections.clone(),
        };
        tokio::spawn(threads::task(accept(
            socket,
            acceptor,
            server,
            stop,
            connections,
        )));
        Ok(listening)
    }

    /// Stops accepting connections. Requests in flight complete, and streams close.
    pub fn stop(&self) {
        self.stop.cancel();
        self.connections.close();
    }

    /// Waits until all connections have closed after [`ListenerHandle::stop`].
    pub async fn stopped(&self) {
        self.connections.wait().await;
    }
}

async fn accept(
    socket: Socket,
    acceptor: Arc<dyn Acceptor>,
    server: impl Handler,
    stop: CancellationToken,
    connections: TaskTracker,
) {
    // By then, a peer that has received nothing has long abandoned the stream.
    let ack_timeout = server
        .read_timeout()
        .max(server.write_timeout())
        .saturating_mul(2);
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept(ack_timeout) => accepted,
            () = stop.cancelled() => return,
        };
        match accepted {
            Ok(accepted) => {
                let acceptor = Arc::clone(&acceptor);
                let server = server.clone();
                let stop = stop.clone();
                connections.spawn(threads::task(async move {
                    let io = tokio::select! {
                        io = acceptor.accept(accepted) => io,
                        () = stop.cancelled() => None,
                    };
                    if let Some(io) = io {
                        // The thread that sends a small message writes it to the stream itself.
                        let serve = async move { serve_connection(&server, io, stop).await };
                        threads::InlineTask::new(serve).await;
                    }
                }));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of a peer");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

impl PeerServer {
    /// Serves one connection until it closes or, once `stop` is cancelled, until its current
    /// request completes.
    pub async fn serve_connection(&self, io: BoxIo, stop: CancellationToken) {
        serve_connection(self, io, stop).await;
    }
}

async fn serve_connection(server: &impl Handler, io: BoxIo, stop: CancellationToken) {
    let service = service_fn(|request| {
        let server = server.clone();
        async move { Ok::<_, Infallible>(server.respond(request).await) }
    });
    // No connection-level read timeout: a stream's request side is silent forever. Handlers
    // time their own reads.
    let io = TokioIo::new(Deadlines::new(io, None, Some(server.write_timeout())));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        // Title-case header names, as Go writes them.
        .title_case_headers(true)
        .header_read_timeout(server.read_timeout())
        .serve_connection(io, service);
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection of a peer ended");
    }
}
