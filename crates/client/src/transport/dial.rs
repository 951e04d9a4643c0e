//! Dialer: name resolution, HTTP proxy, socket and TLS. Error messages match Go's.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::Peer;
use crate::endpoint::{Address, Endpoint};
use crate::transport::drain::DrainTracker;
use crate::transport::http_proxy::HttpProxy;
use crate::transport::liveness::Liveness;
use crate::transport::lookup;

/// Head start of one address of a name before the next one is tried as well (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Idle time before a TCP keep-alive probe, and between probes, as in Go's dialer.
const TCP_KEEPALIVE_PERIOD: Duration = Duration::from_secs(15);
/// Limit on the bytes that the kernel has accepted but not yet transmitted. By default it takes a whole
/// upload, which hides the upload's progress and delays pings and renewals. Bytes in flight do not count.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 16 << 10;
/// Prefix of errors that occur before a socket is connected.
const DIAL_ERROR: &str = "transport: Error while dialing: ";

pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A connection of any kind.
pub(crate) type BoxIo = Box<dyn Io>;

/// One way to reach an endpoint.
pub(crate) enum Route {
    Tcp(SocketAddr),
    /// An HTTP proxy and the `host:port` to reach through it.
    Proxy(HttpProxy, String),
    Unix(PathBuf),
}

/// Connects, with TLS if configured, and through the environment's HTTP proxy if `by_proxy`.
pub(crate) async fn dial(
    endpoint: &Endpoint,
    tls: Option<&ClientTls>,
    by_proxy: bool,
) -> Result<(BoxIo, Peer), String> {
    let routes = routes(endpoint, by_proxy).await?;
    first_success(routes, |route| dial_route(endpoint, route, tls, None)).await
}

/// Returns all routes to an endpoint, in order of preference.
pub(crate) async fn routes(endpoint: &Endpoint, by_proxy: bool) -> Result<Vec<Route>, String> {
    let address = match &endpoint.address {
        Address::Unix(path) => return Ok(vec![Route::Unix(path.clone())]),
        Address::Tcp(address) => address,
    };
    if by_proxy && let Some(proxy) = HttpProxy::for_address(address) {
        return Ok(vec![Route::Proxy(proxy, address.clone())]);
    }
    match resolve(address).await {
        Ok(addresses) => Ok(addresses.into_iter().map(Route::Tcp).collect()),
        Err(error) => Err(format!("{DIAL_ERROR}{error}")),
    }
}

/// Connects over one route, with TLS if configured. The socket reports uploads to `liveness`.
pub(crate) async fn dial_route(
    endpoint: &Endpoint,
    route: Route,
    tls: Option<&ClientTls>,
    liveness: Option<&Arc<Liveness>>,
) -> Result<(BoxIo, Peer), String> {
    let (mut io, mut peer) = connect(route)
        .await
        .map_err(|error| format!("{DIAL_ERROR}{error}"))?;
    if let Some(liveness) = liveness {
        io = Box::new(DrainTracker::new(io, Arc::clone(liveness)));
    }
    let Some(tls) = tls else {
        peer.security = Some("insecure");
        return Ok((io, peer));
    };
    peer.security = Some("tls");
    let stream = tls
        .connect(io, &endpoint.host())
        .await
        .map_err(|error| format!("transport: authentication handshake failed: {error}"))?;
    Ok((Box::new(stream), peer))
}

/// Returns the first attempt that succeeds. Each target starts when an earlier one fails or after
/// [`ATTEMPT_DELAY`], so a silent address cannot use up the time of the others.
///
/// If all fail, the error is that of the first target that got as far as a handshake, or else that
/// of the first target.
pub(crate) async fn first_success<A, T, F: Future<Output = Result<T, String>>>(
    targets: Vec<A>,
    attempt: impl Fn(A) -> F,
) -> Result<T, String> {
    let mut targets = targets.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        if let Some((index, target)) = targets.next() {
            let attempt = attempt(target);
            running.push(async move { (index, attempt.await) });
        }
        tokio::select! {
            finished = running.next() => match finished {
                Some((_, Ok(connected))) => return Ok(connected),
                Some((index, Err(error))) => errors.push((error.starts_with(DIAL_ERROR), index, error)),
                None => break,
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if targets.len() > 0 => {}
        }
    }
    let error = errors.into_iter().min().map(|(_, _, error)| error);
    Err(error.unwrap_or_else(|| "dial tcp: missing address".to_owned()))
}

async fn connect(route: Route) -> Result<(BoxIo, Peer), String> {
    match route {
        Route::Tcp(address) => {
            let stream = connect_address(address).await?;
            let peer = peer(&stream);
            Ok((Box::new(stream), peer))
        }
        Route::Proxy(proxy, address) => {
            let stream = proxy.connect(&address).await?;
            let peer = peer(stream.get_ref());
            Ok((Box::new(stream), peer))
        }
        Route::Unix(path) => connect_unix(&path).await,
    }
}

async fn connect_unix(path: &Path) -> Result<(BoxIo, Peer), String> {
    if path.as_os_str().is_empty() {
        return Err("dial unix: missing address".to_owned());
    }
    let stream = UnixStream::connect(path).await.map_err(|error| {
        let error = go_compat::os_error(&error);
        format!("dial unix {}: connect: {error}", path.display())
    })?;
    let peer = Peer {
        address: Some(path.display().to_string()),
        local_address: Some("@".to_owned()),
        security: None,
    };
    Ok((Box::new(stream), peer))
}

fn peer(stream: &TcpStream) -> Peer {
    let text = |address: io::Result<SocketAddr>| address.ok().map(|a| a.to_string());
    Peer {
        address: text(stream.peer_addr()),
        local_address: text(stream.local_addr()),
        security: None,
    }
}

/// Connects to any address of `host:port`.
pub(crate) async fn connect_tcp(address: &str) -> Result<TcpStream, String> {
    first_success(resolve(address).await?, connect_address).await
}

async fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    if address.is_empty() {
        return Err("dial tcp: missing address".to_owned());
    }
    let (host, port) =
        go_compat::parse_host_port(address).map_err(|error| format!("dial tcp: {error}"))?;
    // An empty host means this machine.
    let name = if host.is_empty() { "localhost" } else { host };
    let addresses = lookup::addresses(name, port).await;
    if addresses.is_empty() {
        return Err(format!("dial tcp: lookup {host}: no such host"));
    }
    Ok(addresses)
}

async fn connect_address(address: SocketAddr) -> Result<TcpStream, String> {
    let stream = TcpStream::connect(address).await.map_err(|error| {
        let error = go_compat::os_error(&error);
        format!("dial tcp {address}: connect: {error}")
    })?;
    // A failure only costs latency.
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    // A stream that only receives would never notice that its member's machine was reset.
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(TCP_KEEPALIVE_PERIOD)
        .with_interval(TCP_KEEPALIVE_PERIOD);
    let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive);
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn idle_connections_are_probed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect_address(listener.local_addr().unwrap())
            .await
            .unwrap();
        assert!(socket2::SockRef::from(&stream).keepalive().unwrap());
    }

    async fn attempt(target: &'static str) -> Result<&'static str, String> {
        match target {
            "silent" => std::future::pending().await,
            "refuses" => Err(format!("{DIAL_ERROR}refused")),
            "bad certificate" => Err(target.to_owned()),
            _ => Ok(target),
        }
    }

    #[tokio::test]
    async fn every_address_is_tried_even_if_an_earlier_one_is_silent() {
        let targets = vec!["silent", "refuses", "bad certificate", "member"];
        assert_eq!(first_success(targets, attempt).await, Ok("member"));
    }

    #[tokio::test]
    async fn a_handshake_error_is_reported_in_preference_to_a_refused_address() {
        let failed = first_success(vec!["refuses", "bad certificate"], attempt).await;
        assert_eq!(failed, Err("bad certificate".to_owned()));
    }
}
