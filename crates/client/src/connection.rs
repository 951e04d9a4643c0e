//! One connection to one member, and the calls over it.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use api::Code;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tls::ClientTls;

use crate::body::RequestBody;
use crate::dial::{Route, dial_route, first_success, routes};
use crate::endpoint::Endpoint;
use crate::liveness::Liveness;
use crate::preface::Preface;
use crate::{Config, Peer, Status};

/// Bytes a server may send ahead for one call, and for all of them.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 64 << 20;
/// The longest piece of an answer. A message that comes in one piece is not copied.
const FRAME: u32 = 64 << 10;
/// gRPC's shortest pause between pings, and its patience.
const SHORTEST_PING: Duration = Duration::from_secs(10);
const PING_PATIENCE: Duration = Duration::from_secs(20);
/// Longest time for a connection to be made.
const CONNECT_LIMIT: Duration = Duration::from_secs(20);

/// How connections are made.
#[derive(Clone)]
pub(crate) struct Connector {
    pub tls: Option<ClientTls>,
    keepalive_time: Duration,
    keepalive_timeout: Duration,
    keepalive_without_calls: bool,
}

/// A connection over which calls can be made.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<RequestBody>,
    scheme: Scheme,
    authority: Authority,
    pub peer: Arc<Peer>,
    pub liveness: Arc<Liveness>,
}

/// Why a request got no answer.
pub(crate) struct Lost {
    /// The server has not looked at the request: it can be sent again, whatever it is.
    pub unprocessed: bool,
    pub status: Status,
}

impl Connector {
    pub(crate) fn new(config: &Config, tls: Option<ClientTls>) -> Self {
        Self {
            tls,
            keepalive_time: config.keepalive_time,
            keepalive_timeout: match config.keepalive_timeout {
                Duration::ZERO => PING_PATIENCE,
                timeout => timeout,
            },
            keepalive_without_calls: config.keepalive_without_calls,
        }
    }

    /// Connects. The future in the answer drives the connection until it ends.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
    ) -> Result<(Connection, impl Future<Output = ()> + Send + use<>), String> {
        // The race includes the handshakes: a frozen member's kernel still accepts connections.
        let connect = async {
            let routes = routes(endpoint, true).await?;
            first_success(routes, |route| self.connect_over(endpoint, route)).await
        };
        match tokio::time::timeout(CONNECT_LIMIT, connect).await {
            Ok(result) => result,
            Err(_) => Err("transport: Error while dialing: i/o timeout".to_owned()),
        }
    }

    async fn connect_over(
        &self,
        endpoint: &Endpoint,
        route: Route,
    ) -> Result<(Connection, impl Future<Output = ()> + Send + use<>), String> {
        let (io, peer) = dial_route(endpoint, route, self.tls.as_ref()).await?;
        let liveness = Arc::new(Liveness::new());
        let (io, mut ready) = Preface::new(io, Arc::clone(&liveness));
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME);
        if !self.keepalive_time.is_zero() {
            builder
                .keep_alive_interval(self.keepalive_time.max(SHORTEST_PING))
                .keep_alive_timeout(self.keepalive_timeout)
                .keep_alive_while_idle(self.keepalive_without_calls);
        }
        let (sender, connection) = builder
            .handshake(TokioIo::new(io))
            .await
            .map_err(|error| error.to_string())?;
        let mut connection = Box::pin(async move {
            // How it ended is told to those who had a call.
            let _ = connection.await;
        });
        tokio::select! {
            biased;
            verdict = &mut ready => match verdict {
                Ok(verdict) => verdict?,
                Err(_) => return Err("error reading server preface: EOF".to_owned()),
            },
            () = &mut connection => {
                return Err(match ready.try_recv() {
                    Ok(Err(text)) => text,
                    _ => "error reading server preface: EOF".to_owned(),
                });
            }
        }
        let connection_to = Connection {
            sender,
            scheme: if self.tls.is_some() {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            },
            authority: Authority::try_from(endpoint.server_name())
                .unwrap_or_else(|_| Authority::from_static("localhost")),
            peer: Arc::new(peer),
            liveness,
        };
        Ok((connection_to, connection))
    }
}

impl Connection {
    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and waits for the head of the answer.
    pub(crate) fn send(
        &mut self,
        path: &'static str,
        headers: HeaderMap,
        body: RequestBody,
    ) -> impl Future<Output = Result<Response<Incoming>, Lost>> + Send + use<> {
        let mut uri = http::uri::Parts::default();
        uri.scheme = Some(self.scheme.clone());
        uri.authority = Some(self.authority.clone());
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let mut request = Request::new(body);
        *request.method_mut() = http::Method::POST;
        // All three parts are there, which is all that can be wrong.
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
        *request.headers_mut() = headers;
        let sent = self.sender.try_send_request(request);
        async {
            sent.await.map_err(|mut error| {
                let unsent = error.take_message().is_some();
                let error = error.into_error();
                Lost {
                    unprocessed: unsent || was_not_processed(&error),
                    status: broken(&error),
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

/// The server said that it had not begun with this request.
fn was_not_processed(error: &hyper::Error) -> bool {
    http2_error(error).is_some_and(|error| {
        error.is_remote()
            && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// The status Go's gRPC gives a call whose connection or stream broke.
pub(crate) fn broken(error: &hyper::Error) -> Status {
    let Some(error) = http2_error(error) else {
        return Status::new(Code::Unavailable, "error reading from server: EOF");
    };
    if let Some(error) = error.get_io() {
        let text = match error.kind() {
            std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::BrokenPipe => "EOF".to_owned(),
            _ => gotext::os_error(error),
        };
        return Status::new(
            Code::Unavailable,
            format!("error reading from server: {text}"),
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
            let text = format!("stream terminated by RST_STREAM with error code: {name}");
            Status::new(code, text)
        }
        _ => Status::new(Code::Unavailable, format!("connection error: {error}")),
    }
}
