//! HTTP/2 connection to one member.

use std::error::Error as _;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Code;
use go_compat::MAX_DURATION;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use primitives::Mutex;
use tls::ClientTls;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::endpoint::Endpoint;
use crate::transport::body::RequestBody;
use crate::transport::dial::{Route, dial_route, first_success, routes};
use crate::transport::liveness::{self, Liveness};
use crate::transport::ping_timer::PingTimer;
use crate::transport::preface::Preface;
use crate::{Config, Peer, Status};

/// HTTP/2 receive window per stream.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// HTTP/2 receive window per connection.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Maximum HTTP/2 frame size. A message that fits in one frame is not copied.
const MAX_FRAME_BYTES: u32 = 64 << 10;
/// gRPC's minimum interval between keepalive pings.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(10);
/// gRPC's default timeout for a ping response.
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for establishing a connection, including the handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Settings for opening connections.
#[derive(Clone)]
pub(crate) struct Connector {
    pub tls: Option<ClientTls>,
    keepalive_time: Duration,
    keepalive_timeout: Duration,
    keepalive_without_calls: bool,
}

/// An established connection. Its endpoint's slot and the calls in flight share it. It is monitored,
/// and stays open, until the last of them drops it.
pub(crate) struct Connection {
    /// The only sender of hyper's request queue, until the connection takes no more requests. It
    /// must never be cloned; see [`drive`].
    sender: Mutex<Option<SendRequest<RequestBody>>>,
    scheme: Scheme,
    authority: Authority,
    /// The endpoint as configured.
    pub endpoint: Arc<str>,
    pub peer: Arc<Peer>,
    pub liveness: Arc<Liveness>,
    _stop_monitor: DropGuard,
}

/// A request that failed before the response headers arrived.
pub(crate) struct SendFailure {
    /// The server has not processed the request, so it is always safe to resend.
    pub unprocessed: bool,
    pub status: Status,
}

impl Connector {
    pub(crate) fn new(config: &Config, tls: Option<ClientTls>) -> Self {
        Self {
            tls,
            keepalive_time: config.keepalive_time,
            keepalive_timeout: match config.keepalive_timeout {
                Duration::ZERO => DEFAULT_PING_TIMEOUT,
                timeout => timeout,
            },
            keepalive_without_calls: config.keepalive_without_calls,
        }
    }

    /// Connects to an endpoint. The returned future drives the connection until it takes no more
    /// requests. After a GOAWAY, the calls in flight outlast it.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
    ) -> Result<(Arc<Connection>, impl Future<Output = ()> + Send + use<>), String> {
        // The race includes the handshakes: a frozen member's kernel still accepts connections.
        let connect = async {
            let routes = routes(endpoint, true).await?;
            first_success(routes, |route| self.connect_over(endpoint, route)).await
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, connect).await {
            Ok(result) => result,
            Err(_) => Err("transport: Error while dialing: i/o timeout".to_owned()),
        }
    }

    async fn connect_over(
        &self,
        endpoint: &Endpoint,
        route: Route,
    ) -> Result<(Arc<Connection>, impl Future<Output = ()> + Send + use<>), String> {
        let liveness = Arc::new(Liveness::new());
        let (io, peer) = dial_route(endpoint, route, self.tls.as_ref(), Some(&liveness)).await?;
        let (io, mut ready) = Preface::new(io, Arc::clone(&liveness));
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(MAX_FRAME_BYTES)
            // h2 counts a late response to a cancelled call as the server's error, and by default
            // closes the connection, with all its other calls, after 1,024 of them.
            .max_local_error_reset_streams(None);
        if !self.keepalive_time.is_zero() {
            let timer = PingTimer {
                liveness: Arc::clone(&liveness),
                interval: self.keepalive_time.clamp(MIN_PING_INTERVAL, MAX_DURATION),
                timeout: self.keepalive_timeout.min(MAX_DURATION),
            };
            builder
                .keep_alive_interval(timer.interval)
                .keep_alive_timeout(timer.timeout)
                .timer(timer)
                .keep_alive_while_idle(self.keepalive_without_calls);
        }
        let (sender, dispatcher) = builder
            .handshake(TokioIo::new(io))
            .await
            .map_err(|error| error.to_string())?;
        let mut dispatcher = Box::pin(async move {
            // In-flight calls receive the error themselves.
            let _ = dispatcher.await;
        });
        tokio::select! {
            biased;
            preface = &mut ready => match preface {
                Ok(preface) => preface?,
                Err(_) => return Err("error reading server preface: EOF".to_owned()),
            },
            () = &mut dispatcher => {
                return Err(match ready.try_recv() {
                    Ok(Err(message)) => message,
                    _ => "error reading server preface: EOF".to_owned(),
                });
            }
        }
        let dropped = CancellationToken::new();
        let connection = Arc::new(Connection {
            endpoint: endpoint.text.as_str().into(),
            sender: Mutex::new(Some(sender)),
            scheme: if self.tls.is_some() {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            },
            authority: Authority::try_from(endpoint.server_name())
                .unwrap_or_else(|_| Authority::from_static("localhost")),
            peer: Arc::new(peer),
            liveness: Arc::clone(&liveness),
            _stop_monitor: dropped.clone().drop_guard(),
        });
        let monitor = liveness::monitor(liveness, Arc::downgrade(&connection));
        tokio::spawn(async move { dropped.run_until_cancelled(monitor).await });
        let driver = drive(dispatcher, Arc::downgrade(&connection));
        Ok((connection, driver))
    }
}

/// Runs hyper's dispatcher, which takes requests from the queue, and then drops the queue's sender.
///
/// A request that enters the queue just as the dispatcher ends stays there until the last sender is
/// dropped (hyperium/hyper#4122). hyper then returns it as unsent.
async fn drive(dispatcher: impl Future<Output = ()>, connection: Weak<Connection>) {
    dispatcher.await;
    if let Some(connection) = connection.upgrade() {
        *connection.sender.lock() = None;
    }
}

impl Connection {
    pub(crate) fn is_closed(&self) -> bool {
        let sender = self.sender.lock();
        sender.as_ref().is_none_or(SendRequest::is_closed)
    }

    /// Sends a request and waits for the response headers.
    pub(crate) fn send(
        &self,
        path: &'static str,
        headers: HeaderMap,
        body: RequestBody,
    ) -> impl Future<Output = Result<Response<Incoming>, SendFailure>> + Send + use<> {
        let mut uri = http::uri::Parts::default();
        uri.scheme = Some(self.scheme.clone());
        uri.authority = Some(self.authority.clone());
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let mut request = Request::new(body);
        *request.method_mut() = http::Method::POST;
        // This fails only if a part is missing, and all three are set.
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        *request.headers_mut() = headers;
        let sent = self
            .sender
            .lock()
            .as_mut()
            .map(|sender| sender.try_send_request(request));
        async {
            let Some(sent) = sent else {
                return Err(SendFailure {
                    unprocessed: true,
                    status: connection_closed(),
                });
            };
            sent.await.map_err(|mut error| {
                let unsent = error.take_message().is_some();
                let error = error.into_error();
                SendFailure {
                    unprocessed: unsent || was_not_processed(&error),
                    status: transport_status(&error),
                }
            })
        }
    }
}

fn http2_error(error: &hyper::Error) -> Option<&h2::Error> {
    let mut source = error.source();
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref() {
            return Some(error);
        }
        source = error.source();
    }
    None
}

/// Whether the server signalled that it has not started to process the request.
pub(super) fn was_not_processed(error: &hyper::Error) -> bool {
    http2_error(error).is_some_and(|error| {
        error.is_remote()
            && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// Returns the status that grpc-go reports for a connection that has closed.
pub(crate) fn connection_closed() -> Status {
    Status::new(Code::Unavailable, "error reading from server: EOF")
}

/// Returns the status that grpc-go reports for a broken connection or stream.
pub(crate) fn transport_status(error: &hyper::Error) -> Status {
    let Some(error) = http2_error(error) else {
        return connection_closed();
    };
    if let Some(error) = error.get_io() {
        let message = match error.kind() {
            std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::BrokenPipe => "EOF".to_owned(),
            _ => go_compat::os_error(error),
        };
        return Status::new(
            Code::Unavailable,
            format!("error reading from server: {message}"),
        );
    }
    match error.reason() {
        Some(reason) if error.is_reset() => {
            use h2::Reason as R;
            let code = match reason {
                R::REFUSED_STREAM => Code::Unavailable,
                R::CANCEL => Code::Cancelled,
                R::FLOW_CONTROL_ERROR | R::ENHANCE_YOUR_CALM => Code::ResourceExhausted,
                R::INADEQUATE_SECURITY => Code::PermissionDenied,
                _ => Code::Internal,
            };
            let name = format!("{reason:?}");
            let message = format!("stream terminated by RST_STREAM with error code: {name}");
            Status::new(code, message)
        }
        _ => Status::new(Code::Unavailable, format!("connection error: {error}")),
    }
}
