//! TCP and Unix socket listeners.

use std::fmt;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::listen::bind_error;
use super::tcp_info;

/// Maximum number of pending connections per listener.
const BACKLOG: i32 = 4096;
/// Limit on the bytes that the kernel has accepted but not yet transmitted. By default it takes
/// megabytes of bulk data, which a small response could not overtake. Bytes in flight do not count,
/// so this does not limit the throughput.
pub(super) const MAX_UNSENT_BYTES: u32 = 128 << 10;
/// TCP keep-alive, as in etcd. It keeps a quiet connection in the tables of NATs and firewalls, and
/// closes one whose client host is gone.
const TCP_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(15))
    .with_retries(9);

/// A bound socket.
#[derive(Debug)]
pub enum Listener {
    /// A TCP socket.
    Tcp(std::net::TcpListener),
    /// A Unix domain socket.
    Unix(UnixSocket),
}

impl Listener {
    /// Makes the kernel queue new connections instead of refusing them. Later calls change nothing.
    pub fn listen(&self) -> Result<(), String> {
        match self {
            Self::Tcp(listener) => {
                let socket = SockRef::from(listener);
                // Connections inherit the option, which lets the next process bind while they linger.
                let reusable = socket.set_reuse_address(true);
                let listening = reusable.and_then(|()| socket.listen(BACKLOG));
                listening.map_err(|error| bind_error(self, &error))
            }
            Self::Unix(socket) => SockRef::from(&socket.listener)
                .listen(BACKLOG)
                .map_err(|error| format!("listen unix {self}: {}", go_compat::os_error(&error))),
        }
    }

    /// Returns the number of connections that wait to be accepted. A Unix socket does not report it.
    pub(super) fn queued_connections(&self) -> u32 {
        match self {
            Self::Tcp(listener) => tcp_info::queued_connections(listener),
            Self::Unix(_) => 0,
        }
    }
}

/// A bound Unix domain socket. Dropping it removes its file.
#[derive(Debug)]
pub struct UnixSocket {
    listener: std::os::unix::net::UnixListener,
    file: SocketFile,
}

/// A guard that removes a socket's file on drop.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may have been removed already.
        let _ = fs::remove_file(&self.0);
    }
}

impl UnixSocket {
    /// Binds `path`. A stale socket at that path is removed first, but any other kind of file is
    /// not.
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_ok_and(|meta| meta.file_type().is_socket()) {
            fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        Ok(Self {
            listener: OwnedFd::from(socket).into(),
            file: SocketFile(path.to_owned()),
        })
    }

    /// Returns the socket.
    pub fn listener(&self) -> &std::os::unix::net::UnixListener {
        &self.listener
    }

    /// Splits off the file guard, so that closing the listener does not remove the file.
    pub fn into_parts(self) -> (std::os::unix::net::UnixListener, SocketFile) {
        (self.listener, self.file)
    }
}

impl From<std::net::TcpListener> for Listener {
    fn from(listener: std::net::TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl fmt::Display for Listener {
    /// Formats the address or the file name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(listener) => match listener.local_addr() {
                Ok(address) => address.fmt(f),
                Err(error) => error.fmt(f),
            },
            Self::Unix(socket) => socket.file.0.display().fmt(f),
        }
    }
}

/// A [`Listener`] that is registered with a runtime.
pub(super) enum AsyncListener {
    Tcp(TcpListener),
    Unix {
        listener: UnixListener,
        /// Removes the socket file on drop.
        _file: SocketFile,
    },
}

impl AsyncListener {
    /// Registers the listener. Must be called inside a runtime.
    pub fn start(listener: Listener) -> io::Result<Self> {
        Ok(match listener {
            Listener::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                Self::Tcp(TcpListener::from_std(listener)?)
            }
            Listener::Unix(socket) => {
                let (listener, file) = socket.into_parts();
                listener.set_nonblocking(true)?;
                Self::Unix {
                    listener: UnixListener::from_std(listener)?,
                    _file: file,
                }
            }
        })
    }

    /// Accepts the next connection and detaches it from the current runtime.
    pub async fn accept(&self) -> io::Result<DetachedStream> {
        match self {
            Self::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // If the client has already disconnected, serving the connection will detect it.
                let _ = stream.set_nodelay(true);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&TCP_KEEPALIVE);
                // The connection also works on a kernel without this option.
                let _ = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
                Ok(DetachedStream::Tcp(stream.into_std()?))
            }
            Self::Unix { listener, .. } => {
                Ok(DetachedStream::Unix(listener.accept().await?.0.into_std()?))
            }
        }
    }
}

/// An accepted connection that is not registered with any runtime.
pub(super) enum DetachedStream {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl DetachedStream {
    /// Returns the client's address, or `None` for a Unix socket.
    pub fn remote(&self) -> Option<std::net::SocketAddr> {
        match self {
            Self::Tcp(stream) => {
                let address = stream.peer_addr().ok()?;
                // A dual-stack listener reports IPv4 clients as IPv4-mapped IPv6 addresses.
                Some((address.ip().to_canonical(), address.port()).into())
            }
            Self::Unix(_) => None,
        }
    }

    /// Returns whether a TCP client has closed its side of the connection.
    pub fn is_closed_by_client(&self) -> bool {
        matches!(self, Self::Tcp(stream) if tcp_info::is_closed_by_peer(stream))
    }

    /// Registers the connection with the current runtime.
    pub fn attach(self) -> io::Result<Raw> {
        Ok(match self {
            Self::Tcp(stream) => Raw::Tcp(TcpStream::from_std(stream)?),
            Self::Unix(stream) => Raw::Unix(UnixStream::from_std(stream)?),
        })
    }
}

/// A connection whose protocol is not known yet.
#[derive(Debug)]
pub(super) enum Raw {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Raw {
    /// Returns the connection's addresses, for certificate checks and log lines.
    pub fn ends(&self) -> tls::ConnAddrs {
        match self {
            Self::Tcp(stream) => tls::ConnAddrs::of(stream),
            Self::Unix(_) => tls::ConnAddrs::default(),
        }
    }

    /// Peeks at the first byte. Returns `None` if the client closed without sending any.
    pub async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let count = match self {
            Self::Tcp(stream) => stream.peek(&mut byte).await?,
            Self::Unix(stream) => {
                let peek = || {
                    let (count, _) = recv(stream, &mut byte, RecvFlags::PEEK)?;
                    Ok(count)
                };
                stream.async_io(Interest::READABLE, peek).await?
            }
        };
        Ok((count > 0).then_some(byte[0]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Data in the kernel's queue cannot be overtaken by a lease renewal.
    #[tokio::test]
    async fn kernel_queues_little_for_an_accepted_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let listener = AsyncListener::start(Listener::Tcp(listener)).unwrap();
        let DetachedStream::Tcp(stream) = listener.accept().await.unwrap() else {
            panic!("not a TCP connection");
        };
        let limit = SockRef::from(&stream).tcp_notsent_lowat();
        assert_eq!(limit.unwrap(), MAX_UNSENT_BYTES);
    }
}
