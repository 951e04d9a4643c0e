//! One connection.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http2::{PREFACE, Trace};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::listener::Raw;
use super::parting::Activity;
use super::repair::Repaired;
use super::security::{Secured, Security, Stream};
use super::{Answer, Handler, Incoming, Prepared, VARYING, fields, manners};

/// How connections are treated.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Connections of a listener; more have to wait until one ends.
    pub max_connections: usize,
    /// `--max-concurrent-streams` of a connection; the largest number means no limit, and so does zero.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`: clients may ping so often while a call is open.
    pub keepalive_min_time: Duration,
    /// Whether that holds over TLS, too. As in etcd it does where a port serves nothing but gRPC.
    pub secure_pings_count: bool,
    /// `--grpc-keepalive-interval`: a silent connection is probed; zero switches that off.
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: how long the answer may take; zero switches probing off.
    pub keepalive_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_connections: 100,
            max_concurrent_streams: u32::MAX,
            keepalive_min_time: Duration::from_secs(5),
            secure_pings_count: false,
            keepalive_interval: Duration::from_hours(2),
            keepalive_timeout: Duration::from_secs(20),
        }
    }
}

/// Headers of a request over HTTP/1; room for them is made for each.
const MAX_HEADERS: usize = 1000;
/// Time to send a request's headers over HTTP/1, and to say what a client speaks.
const HEADER_TIMEOUT: Duration = Duration::from_mins(5);
/// The least time between pings that gRPC asks for where `--grpc-keepalive-min-time` is 0.
const DEFAULT_MIN_TIME: Duration = Duration::from_mins(5);

impl Options {
    fn http1() -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            // As Go writes them: scripts look for `Content-Type`.
            .title_case_headers(true)
            .max_headers(MAX_HEADERS)
            // Clients that are gone are noticed below ([`super::parting`]).
            .half_close(true)
            .header_read_timeout(HEADER_TIMEOUT);
        builder
    }

    fn http2(&self, secure: bool) -> http2::Options {
        let streams = self.max_concurrent_streams;
        // Where etcd serves both gRPC and HTTP over TLS, it does so through an HTTP server that counts no pings.
        let counted = !secure || self.secure_pings_count;
        let least = if self.keepalive_min_time.is_zero() {
            DEFAULT_MIN_TIME
        } else {
            self.keepalive_min_time
        };
        let probing = !self.keepalive_interval.is_zero() && !self.keepalive_timeout.is_zero();
        http2::Options {
            max_concurrent_streams: Some(streams).filter(|limit| !matches!(*limit, 0 | u32::MAX)),
            // What is to be shown has to be read.
            varying: (!fields::are_wanted()).then_some(VARYING),
            ping_interval: counted.then_some(least),
            keepalive: probing.then_some((self.keepalive_interval, self.keepalive_timeout)),
            ..http2::Options::default()
        }
    }
}

/// Serves a connection until it ends; when `stop` is cancelled, until its requests are answered. Its place among the
/// connections of its port is taken for as long as the socket is open, which may be longer: a WebSocket goes on by itself.
pub(super) async fn serve(
    raw: Raw,
    security: Security,
    options: Options,
    handler: impl Handler,
    stop: CancellationToken,
    place: OwnedSemaphorePermit,
) {
    let trace = Trace::new(raw.ends().remote);
    let settled = tokio::select! {
        // Only a handshake is big.
        settled = Box::pin(settle(raw, security)) => settled,
        () = stop.cancelled() => None,
    };
    let Some((mut io, first)) = settled else {
        return;
    };
    io.place = Some(place);
    let requests = Requests {
        handler,
        secured: io.secured.clone(),
    };
    trace.debug("a client has connected");
    let result = if first.starts_with(b"PRI ") {
        let options = options.http2(requests.secured.is_some());
        let connection = http2::serve(io, &first, requests, &options, trace.clone(), stop);
        connection.await.map_err(Into::into)
    } else {
        Box::pin(serve_http1(io, &first, requests, stop)).await
    };
    match result {
        Ok(()) => trace.debug("a connection ended"),
        // Clients come and go as they like.
        Err(error) => tracing::debug!(remote = %trace, error, "a connection ended"),
    }
}

/// Finds out what a connection speaks, and returns what was read for that.
async fn settle(raw: Raw, security: Security) -> Option<(Stream, Vec<u8>)> {
    let mut io = security.settle(raw).await?;
    let first = tokio::time::timeout(HEADER_TIMEOUT, first_bytes(&mut io)).await;
    Some((io, first.ok()?.ok()?))
}

/// Reads until it is clear whether a client speaks HTTP/2.
async fn first_bytes(io: &mut Stream) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(PREFACE.len());
    while bytes.len() < PREFACE.len() && PREFACE.starts_with(&bytes) {
        if io.read_buf(&mut bytes).await? == 0 {
            break;
        }
    }
    Ok(bytes)
}

async fn serve_http1(
    io: Stream,
    first: &[u8],
    requests: Requests<impl Handler>,
    stop: CancellationToken,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let activity = Arc::new(Activity::default());
    let io = Repaired::new(io, first, Arc::clone(&activity));
    let service = service_fn(move |request: Request<hyper::body::Incoming>| {
        let call = activity.call();
        let mut request = request.map(|body| Incoming::Http1(body, Arc::clone(&activity)));
        if let Some(secured) = &requests.secured {
            request.extensions_mut().insert(Arc::clone(secured));
        }
        let answer = requests.handler.handle(request);
        async move { Ok::<_, Infallible>(answer.await.map(|body| call.body(body))) }
    });
    let connection = Options::http1().serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        result = connection.as_mut() => return Ok(result?),
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    Ok(connection.await?)
}

/// The requests of a connection, on their way to who answers them.
struct Requests<H> {
    handler: H,
    secured: Option<Arc<Secured>>,
}

impl<H: Handler> http2::Service for Requests<H> {
    type Body = H::Body;
    type Answer = Answer<H::Body>;
    type Head = Head<H::Body>;

    fn read(&mut self, mut headers: Request<()>) -> Head<H::Body> {
        fields::show(&headers);
        if let Some(secured) = &self.secured {
            headers.extensions_mut().insert(Arc::clone(secured));
        }
        match self.handler.prepare(headers) {
            Ok(prepared) => Head::Prepared(prepared),
            Err(headers) => Head::Request(Arc::from(headers)),
        }
    }

    fn answered(&mut self, frames: usize) {
        manners::answered(frames);
    }

    fn call(&mut self, call: http2::Call<Head<H::Body>>) -> Answer<H::Body> {
        let body = Incoming::Http2(call.body);
        let headers = match call.head {
            Head::Prepared(prepared) => return prepared.call(call.varying, body),
            Head::Request(headers) => headers,
        };
        let mut request = Request::clone(&headers).map(|()| body);
        if let Some(value) = call.varying {
            request.headers_mut().insert(VARYING, value);
        }
        self.handler.handle(request)
    }
}

/// What is made of the headers of a request over HTTP/2.
enum Head<B> {
    Prepared(Arc<dyn Prepared<B>>),
    Request(Arc<Request<()>>),
}

impl<B> Clone for Head<B> {
    fn clone(&self) -> Self {
        match self {
            Self::Prepared(prepared) => Self::Prepared(Arc::clone(prepared)),
            Self::Request(request) => Self::Request(Arc::clone(request)),
        }
    }
}
