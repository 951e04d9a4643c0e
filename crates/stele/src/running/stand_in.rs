//! The ports of a process that runs no member: one that waits to join, or that was removed. Also the
//! client ports of a member that waits for `--initial-auth-file` or for its promotion.
//!
//! Client ports speak only HTTP/1 meanwhile. A gRPC client that could connect would send its share
//! of requests here, instead of to the running members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use auto_join::Announcement;
use http::{HeaderValue, StatusCode, header};
use net::{Listener, Security};
use peer_transport::routes::{self, RouteResponse};
use peer_transport::{Acceptor, PeerRuntime, PlainAcceptor};
use tls::{ServerOptions, ServerTls};

use super::peer_tls::TlsAcceptor;
use super::ports::Ports;
use super::reload::POLL_INTERVAL;

/// How long a name lookup in progress may delay the end of the stand-in.
const STOP_TIMEOUT: Duration = Duration::from_millis(100);

/// The bodies that say why a process is not ready: of `/health`, and of any other path.
#[derive(Clone, Copy)]
pub(super) struct Unready {
    health: &'static str,
    other: &'static str,
}

const NOT_A_MEMBER: Unready = Unready {
    health: r#"{"health":"false","reason":"NOT A MEMBER"}"#,
    other: "not a member of a cluster\n",
};
pub(super) const AWAITING_PROMOTION: Unready = Unready {
    health: r#"{"health":"false","reason":"LEARNER"}"#,
    other: "this learner has not been promoted yet\n",
};
pub(super) const AWAITING_AUTH: Unready = Unready {
    health: r#"{"health":"false","reason":"AUTH NOT SET UP"}"#,
    other: "authentication is not set up yet\n",
};

/// Serves duplicates of a server's listeners until it is dropped.
pub(super) struct StandIn {
    pub runtime: PeerRuntime,
}

impl StandIn {
    /// Starts serving the peer ports.
    pub fn start(ports: &Ports, announcement: &Announcement) -> io::Result<Self> {
        let runtime = PeerRuntime::start(1)?;
        for port in &ports.peers {
            let listener = port.listener.try_clone()?;
            let announcement = announcement.clone();
            let respond = move |path: &str, _: &str| announcement.respond(path);
            runtime.stand_in(listener, Arc::clone(&port.acceptor), respond)?;
        }
        let stand_in = Self { runtime };
        stand_in.reload(ports.watched.clone());
        Ok(stand_in)
    }

    /// Starts serving health checks on the client and metrics ports.
    pub fn serve_health(&self, ports: &Ports) -> io::Result<()> {
        let clients = ports.clients.iter().map(|client| &client.port);
        let all = clients.chain(ports.metrics.iter().map(|metrics| &metrics.port));
        self.serve(ports, all, NOT_A_MEMBER)
    }

    /// Starts serving only health checks, and only on the client ports.
    pub fn for_clients(ports: &Ports, unready: Unready) -> io::Result<Self> {
        let runtime = PeerRuntime::start(1)?;
        let stand_in = Self { runtime };
        let clients = ports.clients.iter().map(|client| &client.port);
        stand_in.serve(ports, clients, unready)?;
        Ok(stand_in)
    }

    fn serve<'a>(
        &self,
        ports: &Ports,
        served: impl Iterator<Item = &'a net::Port>,
        unready: Unready,
    ) -> io::Result<()> {
        for port in served {
            let acceptor: Arc<dyn Acceptor> = match port.security {
                Security::Plain | Security::Both(_) => Arc::new(PlainAcceptor),
                Security::Tls(_) => Arc::new(TlsAcceptor(self.http1_tls(ports)?)),
            };
            let listener = match &port.listener {
                Listener::Tcp(socket) => peer_transport::Listener::Tcp(socket.try_clone()?),
                Listener::Unix(socket) => {
                    peer_transport::Listener::Unix(socket.listener().try_clone()?)
                }
            };
            let respond = move |path: &str, query: &str| health(path, query, unready);
            self.runtime.stand_in(listener, acceptor, respond)?;
        }
        Ok(())
    }

    fn http1_tls(&self, ports: &Ports) -> io::Result<ServerTls> {
        let options = ServerOptions {
            http2: false,
            ..ServerOptions::client()
        };
        let tls = ServerTls::new(&ports.client_files, &ports.protocol, options);
        let tls = tls.map_err(io::Error::other)?;
        self.reload(vec![tls.clone()]);
        Ok(tls)
    }

    /// Polls certificate files, because an operator may have to correct them before the member can join.
    fn reload(&self, watched: Vec<ServerTls>) {
        self.runtime.handle().spawn(threads::task(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                for tls in &watched {
                    tls.refresh_async().await;
                }
            }
        }));
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.runtime.stop(STOP_TIMEOUT);
    }
}

/// Responds as a process that is alive, so that no probe restarts it, but not ready.
fn health(path: &str, query: &str, unready: Unready) -> RouteResponse {
    let is_liveness = query.split('&').any(|pair| pair == "serializable=true");
    let (status, body) = match path {
        "/health" if is_liveness => (StatusCode::OK, r#"{"health":"true","reason":""}"#),
        "/health" => (StatusCode::SERVICE_UNAVAILABLE, unready.health),
        _ if path == "/livez" || path.starts_with("/livez/") => (StatusCode::OK, "ok\n"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, unready.other),
    };
    let mut response = routes::respond(status, body);
    let headers = response.headers_mut();
    // Behind a TCP load balancer, the client's retry must be able to reach another member.
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    // `etcd gateway` repeats the request at another member if it sees this.
    headers.insert("x-stele-stand-in", HeaderValue::from_static("true"));
    response
}
