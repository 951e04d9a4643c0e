//! The blocking socket of the light load generator, with or without TLS.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection};

/// A connection that keeps no decrypted input, so that `poll` shows whether there is more to read.
pub struct Socket {
    tcp: TcpStream,
    tls: Option<ClientConnection>,
}

impl Socket {
    /// Connects, and completes the handshake if there is a `config`.
    pub fn connect(address: &str, config: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let mut tcp = TcpStream::connect(address)?;
        tcp.set_nodelay(true)?;
        let Some(config) = config else {
            return Ok(Self { tcp, tls: None });
        };
        let name = tcp.peer_addr()?.ip().into();
        let mut tls = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        tls.set_buffer_limit(None);
        tls.complete_io(&mut tcp)?;
        let tls = Some(tls);
        Ok(Self { tcp, tls })
    }

    /// Writes all of `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.tcp.write_all(bytes);
        };
        tls.writer().write_all(bytes)?;
        while tls.wants_write() {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }

    /// Reads once into `buffer`, and appends the plaintext to `input`. That may be nothing, if a TLS
    /// record is incomplete. Returns `false` at the end of the stream.
    pub fn receive(&mut self, buffer: &mut [u8], input: &mut Vec<u8>) -> io::Result<bool> {
        let count = self.tcp.read(buffer)?;
        let mut received = &buffer[..count];
        let Some(tls) = &mut self.tls else {
            input.extend_from_slice(received);
            return Ok(count > 0);
        };
        // rustls takes a few KiB at a time, which would each be a system call on the socket.
        while !received.is_empty() {
            tls.read_tls(&mut received)?;
            tls.process_new_packets().map_err(io::Error::other)?;
            match tls.reader().read_to_end(input) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result.map(|_| false),
            }
        }
        Ok(count > 0)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.as_fd()
    }
}
