//! The sockets through which `hickory-resolver` reaches one name server.
//!
//! The library's own UDP sockets are not connected, so it waits out the timeout at a closed port,
//! where etcd asks the next server at once. It also drops the zone of a link-local address.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::net::runtime::{
    DnsUdpSocket, RuntimeProvider, TokioHandle, TokioRuntimeProvider, TokioTime,
};
use tokio::net::UdpSocket;

type Opening<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// Connects every socket to one server.
#[derive(Clone)]
pub(crate) struct Sockets {
    server: SocketAddr,
    runtime: TokioRuntimeProvider,
}

impl Sockets {
    pub(crate) fn to(server: SocketAddr) -> Self {
        let runtime = TokioRuntimeProvider::default();
        Self { server, runtime }
    }
}

impl RuntimeProvider for Sockets {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = Connected;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> TokioHandle {
        self.runtime.create_handle()
    }

    fn connect_tcp(
        &self,
        _: SocketAddr,
        local: Option<SocketAddr>,
        timeout: Option<Duration>,
    ) -> Opening<Self::Tcp> {
        self.runtime.connect_tcp(self.server, local, timeout)
    }

    fn bind_udp(&self, local: SocketAddr, _: SocketAddr) -> Opening<Connected> {
        let server = self.server;
        Box::pin(async move {
            let socket = UdpSocket::bind(local).await?;
            socket.connect(server).await?;
            Ok(Connected(socket))
        })
    }
}

/// A UDP socket that fails if the server's port is closed.
pub(crate) struct Connected(UdpSocket);

#[async_trait]
impl DnsUdpSocket for Connected {
    type Time = TokioTime;

    /// Unlike polling, this also wakes up for an error.
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        DnsUdpSocket::poll_recv_from(&self.0, context, buffer)
    }

    fn poll_send_to(
        &self,
        context: &mut Context<'_>,
        message: &[u8],
        _: SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.0.poll_send(context, message)
    }
}
