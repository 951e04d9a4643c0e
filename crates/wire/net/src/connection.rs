//! Protocol detection and serving of one connection.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Request, Version};
use http2::{PREFACE, Trace};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use threads::InlineTask;
use tokio::io::AsyncReadExt as _;
use tokio_util::sync::CancellationToken;

use super::bypass::Bypass;
use super::half_close::Activity;
use super::listener::Raw;
use super::normalize::Normalized;
use super::paced::{Paced, Unflushed};
use super::security::{Secured, Security, Stream};
use super::threads::Slot;
use super::{
    Handler, Incoming, Prepared, ResponseFuture, VARYING_HEADER, header_dump, yield_policy,
};

/// Connection options of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum number of connections per listener. Further clients wait until one closes.
    pub max_connections: usize,
    /// `--max-concurrent-streams` per connection. Both 0 and `u32::MAX` mean no limit.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`: the minimum interval between client pings while a call is open.
    pub keepalive_min_time: Duration,
    /// Whether `keepalive_min_time` is also enforced over TLS. As in etcd, it is on ports that
    /// serve only gRPC. Their receive window also adapts to the link, as without TLS.
    pub limit_tls_pings: bool,
    /// `--grpc-keepalive-interval`: the idle time before the server pings. Zero disables pings.
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: the timeout for a ping's acknowledgement. Zero disables pings.
    pub keepalive_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_connections: 100,
            max_concurrent_streams: u32::MAX,
            keepalive_min_time: Duration::from_secs(5),
            limit_tls_pings: false,
            keepalive_interval: Duration::from_hours(2),
            keepalive_timeout: Duration::from_secs(20),
        }
    }
}

/// Maximum number of headers in an HTTP/1 request. Space for all of them is reserved per request.
const MAX_HEADERS: usize = 1000;
/// Timeout for the headers of an HTTP/1 request, and for the bytes that identify the protocol.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_mins(5);
/// The limit on streams that etcd's HTTP server announces by default. No connection can open this many.
const UNLIMITED_STREAMS: u32 = u32::MAX >> 1;
/// gRPC's minimum interval between pings if `--grpc-keepalive-min-time` is 0.
const DEFAULT_KEEPALIVE_MIN_TIME: Duration = Duration::from_mins(5);

impl Options {
    fn http1() -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            // Match Go's capitalization, because scripts search for `Content-Type`.
            .title_case_headers(true)
            .max_headers(MAX_HEADERS)
            // Disconnects are detected by a lower layer (`half_close`).
            .half_close(true)
            // hyper's timeout would also close idle connections, so `normalize` has its own.
            .header_read_timeout(None);
        builder
    }

    fn http2(&self, secure: bool) -> http2::Options {
        let streams = Some(self.max_concurrent_streams).filter(|it| !matches!(*it, 0 | u32::MAX));
        // If a port serves both gRPC and HTTP over TLS, etcd uses an HTTP server that does not
        // limit pings, and has a fixed window.
        let is_grpc_server = !secure || self.limit_tls_pings;
        let min_interval = if self.keepalive_min_time.is_zero() {
            DEFAULT_KEEPALIVE_MIN_TIME
        } else {
            self.keepalive_min_time
        };
        let probing = !self.keepalive_interval.is_zero() && !self.keepalive_timeout.is_zero();
        http2::Options {
            // Python's httpx runs one call at a time until the server announces a limit.
            max_concurrent_streams: streams.or((!is_grpc_server).then_some(UNLIMITED_STREAMS)),
            // Dumping headers requires parsing them for every call, so disable the cache.
            varying: (!header_dump::is_enabled()).then_some(VARYING_HEADER),
            adaptive_window: is_grpc_server,
            ping_interval: is_grpc_server.then_some(min_interval),
            keepalive: probing.then_some((self.keepalive_interval, self.keepalive_timeout)),
            ..http2::Options::default()
        }
    }
}

/// Serves a connection until it closes or, once `stop` is canceled, until its requests have
/// finished.
pub(super) async fn serve(
    raw: Raw,
    security: Security,
    options: Options,
    handler: impl Handler,
    stop: CancellationToken,
    slot: Slot,
) {
    let trace = Trace::new(raw.ends().remote);
    let detected = tokio::select! {
        // Only the handshake needs a large future, so box it.
        detected = Box::pin(detect_protocol(raw, security)) => detected,
        () = stop.cancelled() => None,
    };
    let Some((mut io, first)) = detected else {
        return;
    };
    io.slot = Some(slot);
    let connection_service = ConnectionService {
        handler,
        secured: io.secured.clone(),
    };
    trace.debug("a client has connected");
    let result = if first.starts_with(b"PRI ") {
        let options = options.http2(connection_service.secured.is_some());
        let trace = trace.clone();
        let connection = async move {
            let queues = http2::SendQueues {
                resize: Stream::resize_queues,
                progress: Stream::send_progress,
            };
            http2::serve_with_queues(
                io,
                queues,
                &first,
                connection_service,
                &options,
                trace,
                stop,
            )
            .await
        };
        InlineTask::new(connection).await.map_err(Into::into)
    } else {
        Box::pin(serve_http1(io, &first, connection_service, stop)).await
    };
    match result {
        Ok(()) => trace.debug("a connection ended"),
        // Clients may disconnect at any time, so this is not a warning.
        Err(error) => tracing::debug!(remote = %trace, error, "a connection ended"),
    }
}

/// Performs the TLS handshake, if any, and reads the bytes that identify the HTTP version.
async fn detect_protocol(raw: Raw, security: Security) -> Option<(Stream, Vec<u8>)> {
    let mut io = security.establish(raw).await?;
    let first = tokio::time::timeout(HEADER_TIMEOUT, first_bytes(&mut io)).await;
    Some((io, first.ok()?.ok()?))
}

/// Reads until it is known whether the client uses HTTP/2.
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
    mut io: Stream,
    first: &[u8],
    connection_service: ConnectionService<impl Handler>,
    stop: CancellationToken,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let activity = Arc::new(Activity::default());
    let is_http10 = Arc::clone(io.resets_on_drop.insert(Arc::default()));
    let unflushed = Unflushed::default();
    let io = Paced::new(io, unflushed.clone());
    let io = Normalized::new(io, first, Arc::clone(&activity));
    let bypass = Bypass::default();
    let io = bypass.connection(io);
    let service = service_fn(move |request: Request<hyper::body::Incoming>| {
        let version = request.version();
        is_http10.store(version == Version::HTTP_10, Ordering::Relaxed);
        let call = activity.call();
        let unflushed = unflushed.clone();
        let bypass = bypass.clone();
        let mut request = request.map(|body| Incoming::Http1(body, Arc::clone(&activity)));
        if let Some(secured) = &connection_service.secured {
            request.extensions_mut().insert(Arc::clone(secured));
        }
        let response = connection_service.handler.handle(request);
        let wrap = move |body| call.body(unflushed.body(body));
        async move { Ok::<_, Infallible>(bypass.response(response.await, version).map(wrap)) }
    });
    let connection = Options::http1().serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        result = connection.as_mut() => return Ok(result?),
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    Ok(connection.await?)
}

/// Adapts a [`Handler`] to the requests of one connection.
struct ConnectionService<H> {
    handler: H,
    secured: Option<Arc<Secured>>,
}

impl<H: Handler> http2::Service for ConnectionService<H> {
    type Body = H::Body;
    type ResponseFuture = ResponseFuture<H::Body>;
    type Head = Head<H::Body>;

    fn read(&mut self, mut headers: Request<()>) -> Head<H::Body> {
        header_dump::dump(&headers);
        if let Some(secured) = &self.secured {
            headers.extensions_mut().insert(Arc::clone(secured));
        }
        match self.handler.prepare(headers) {
            Ok(prepared) => Head::Prepared(prepared),
            Err(headers) => Head::Request(Arc::from(headers)),
        }
    }

    fn may_run_inline(head: &Head<H::Body>) -> bool {
        matches!(head, Head::Prepared(prepared) if prepared.may_run_inline())
    }

    fn is_urgent(head: &Head<H::Body>) -> bool {
        match head {
            Head::Prepared(prepared) => prepared.is_urgent(),
            Head::Request(headers) => H::is_urgent(headers),
        }
    }

    fn on_responded(&mut self, frames: usize) {
        yield_policy::record_responses(frames);
    }

    fn call(&mut self, call: http2::Call<Head<H::Body>>) -> ResponseFuture<H::Body> {
        yield_policy::record_call();
        let body = Incoming::Http2(call.body);
        let headers = match call.head {
            Head::Prepared(prepared) => return prepared.call(call.varying, body),
            Head::Request(headers) => headers,
        };
        let mut request = Request::clone(&headers).map(|()| body);
        if let Some(value) = call.varying {
            request.headers_mut().insert(VARYING_HEADER, value);
        }
        self.handler.handle(request)
    }
}

/// The cached form of an HTTP/2 request's headers.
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
