//! The peer and metrics ports of a process that runs no member: one that waits to join, was removed,
//! or is in maintenance mode. Its client ports refuse connections, so that clients and proxies move on.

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
use super::ports::{MetricsPort, Ports};
use super::reload::POLL_INTERVAL;

/// How long a name lookup in progress may delay the end of the stand-in.
const STOP_TIMEOUT: Duration = Duration::from_millis(100);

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

    /// Starts serving health checks on the metrics ports.
    pub fn serve_health(&self, ports: &Ports) -> io::Result<()> {
        for MetricsPort { port, .. } in &ports.metrics {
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
            self.runtime.stand_in(listener, acceptor, health)?;
        }
        Ok(())
    }

    fn http1_tls(&self, ports: &Ports) -> io::Result<ServerTls> {
        let options = ServerOptions {
            http2: false,
            ..ServerOptions::metrics()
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
fn health(path: &str, query: &str) -> RouteResponse {
    const NOT_A_MEMBER: &str = r#"{"health":"false","reason":"NOT A MEMBER"}"#;
    let is_liveness = query.split('&').any(|pair| pair == "serializable=true");
    let (status, body) = match path {
        "/health" if is_liveness => (StatusCode::OK, r#"{"health":"true","reason":""}"#),
        "/health" => (StatusCode::SERVICE_UNAVAILABLE, NOT_A_MEMBER),
        _ if path == "/livez" || path.starts_with("/livez/") => (StatusCode::OK, "ok\n"),
        _ => (
            StatusCode::SERVICE_UNAVAILABLE,
            "not a member of a cluster\n",
        ),
    };
    let mut response = routes::respond(status, body);
    // The next probe must reach the member, if that has started by then.
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}
