//! HTTP/1.1 client with a connection pool, on top of a [`Dialer`].
//!
//! Stale DNS can lead a connection to the wrong process, and retries would keep it alive. The pool
//! therefore closes connections to another cluster, and regularly replaces all others.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use primitives::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::{ClientError, MAX_RESPONSE_BYTES};
use crate::PeerUrl;
use crate::headers::{self, CLUSTER_ID};
use crate::io::{BoxIo, Deadlines, Dialer, dial_error};

/// Idle connections are not reused after this time, because etcd's listener closes them after 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of idle connections per URL. A keep-alive stream forwards this many renewals to an
/// etcd leader at a time, and must not open new connections for each round.
const MAX_IDLE_CONNECTIONS: usize = 32;
/// Age at which a connection in use is dialled again. It stays in use until its replacement has
/// responded, so that an outage of DNS fails no request.
const REDIAL_INTERVAL: Duration = Duration::from_secs(5);

/// Marks a request on a path where etcd neither checks nor reports the cluster ID. The pool then asks
/// for the ID once per connection, and adds it to the response.
#[derive(Clone, Copy)]
pub(crate) struct IdentifyCluster;

/// A request body.
pub(crate) struct RequestBody(Kind);

enum Kind {
    /// A body that is entirely in memory.
    Full(Option<Bytes>),
    /// A streamed body. It completes successfully only if the sender ends it with an empty chunk.
    Chunks(mpsc::Receiver<io::Result<Bytes>>),
    Done,
}

/// Creates an in-memory body.
pub(crate) fn full(bytes: Bytes) -> RequestBody {
    RequestBody(Kind::Full(Some(bytes)))
}

impl RequestBody {
    /// Creates a streamed body. The last chunk must be empty, or the request is aborted.
    pub fn chunked(chunked: mpsc::Receiver<io::Result<Bytes>>) -> Self {
        Self(Kind::Chunks(chunked))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let chunk = match &mut self.0 {
            Kind::Full(bytes) => {
                return Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))));
            }
            Kind::Done => return Poll::Ready(None),
            Kind::Chunks(chunks) => match chunks.poll_recv(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(chunk) => chunk,
            },
        };
        match chunk {
            Some(Ok(bytes)) if !bytes.is_empty() => {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
            Some(Err(error)) => {
                self.0 = Kind::Done;
                return Poll::Ready(Some(Err(error)));
            }
            Some(Ok(_)) => {}
            None => {
                self.0 = Kind::Done;
                return Poll::Ready(Some(Err(io::ErrorKind::UnexpectedEof.into())));
            }
        }
        self.0 = Kind::Done;
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Full(bytes) => bytes.as_ref().is_none_or(Bytes::is_empty),
            Kind::Chunks(_) => false,
            Kind::Done => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Full(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Kind::Chunks(_) => SizeHint::default(),
            Kind::Done => SizeHint::with_exact(0),
        }
    }
}

/// A connection future, which its user must poll for I/O to make progress.
pub(crate) type Driver = Connection<TokioIo<Deadlines<BoxIo>>, RequestBody>;

/// Opens an unpooled connection. The `read` and `write` timeouts apply to each individual
/// operation.
pub(crate) async fn open(
    dialer: &dyn Dialer,
    url: &PeerUrl,
    dial_timeout: Duration,
    read: Option<Duration>,
    write: Option<Duration>,
) -> Result<(SendRequest<RequestBody>, Driver), ClientError> {
    let dialled = tokio::time::timeout(dial_timeout, dialer.dial(url))
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let io = dialled.map_err(|error| ClientError::Io(dial_error(url, &error)))?;
    let secured = dialer.secure(url, io).await;
    let io = secured.map_err(|error| ClientError::Io(go_compat::os_error(&error)))?;
    let io = TokioIo::new(Deadlines::new(io, read, write));
    // Title-case header names, as Go writes them.
    Builder::new()
        .title_case_headers(true)
        .handshake(io)
        .await
        .map_err(|error| ClientError::Io(error_text(&error)))
}

/// Sets the request's URI and `Host` header.
pub(crate) fn set_target(
    request: &mut Request<RequestBody>,
    url: &PeerUrl,
    path: &str,
) -> Result<(), ClientError> {
    *request.uri_mut() = path
        .parse::<Uri>()
        .map_err(|error| ClientError::Url(format!("{path}: {error}")))?;
    let host = HeaderValue::try_from(url.authority())
        .map_err(|error| ClientError::Url(format!("{url}: {error}")))?;
    request.headers_mut().insert(header::HOST, host);
    Ok(())
}

/// Describes an error by its root cause. A premature close uses Go's wording.
pub(crate) fn error_text(error: &hyper::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    if let Some(io) = cause.downcast_ref::<io::Error>() {
        if io.kind() == io::ErrorKind::UnexpectedEof {
            return "unexpected EOF".to_owned();
        }
        return go_compat::os_error(io);
    }
    if error.is_incomplete_message() {
        return "unexpected EOF".to_owned();
    }
    cause.to_string()
}

/// An HTTP client for short requests, with pooled connections.
pub(crate) struct HttpPool {
    pub dialer: Arc<dyn Dialer>,
    pub dial_timeout: Duration,
    idle: Mutex<HashMap<String, Vec<Idle>>>,
}

struct Idle {
    connection: Pooled,
    since: Instant,
}

impl Idle {
    fn new(connection: Pooled) -> Self {
        let since = Instant::now();
        Self { connection, since }
    }

    fn is_usable(&self) -> bool {
        self.since.elapsed() < IDLE_TIMEOUT && self.connection.sender.is_ready()
    }
}

/// A connection of the pool.
struct Pooled {
    sender: SendRequest<RequestBody>,
    /// When this connection or its latest replacement was dialled.
    dialled: Instant,
    replacement: Option<oneshot::Receiver<Idle>>,
    /// The cluster ID of the other end, if [`IdentifyCluster`] has required it.
    cluster: Option<HeaderValue>,
}

impl Pooled {
    async fn open(
        dialer: &dyn Dialer,
        url: &PeerUrl,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let (sender, driver) = open(dialer, url, timeout, None, None).await?;
        tokio::spawn(threads::task(async move {
            if let Err(error) = driver.await {
                tracing::debug!(%error, "a connection to a peer ended");
            }
        }));
        Ok(Self {
            sender,
            dialled: Instant::now(),
            replacement: None,
            cluster: None,
        })
    }

    /// Requests `path`, and returns the headers of the response, whatever its status.
    async fn headers_of(&mut self, url: &PeerUrl, path: &str) -> Option<HeaderMap> {
        let mut request = Request::new(full(Bytes::new()));
        set_target(&mut request, url, path).ok()?;
        self.sender.ready().await.ok()?;
        let (head, body) = self.sender.send_request(request).await.ok()?.into_parts();
        collect(body, MAX_RESPONSE_BYTES).await.ok()?;
        Some(head.headers)
    }

    /// Returns the cluster ID of the other end, if it reports one.
    async fn cluster(&mut self, url: &PeerUrl) -> Option<HeaderValue> {
        if self.cluster.is_none() {
            self.cluster = self.headers_of(url, "/members").await?.remove(CLUSTER_ID);
        }
        self.cluster.clone()
    }
}

impl HttpPool {
    pub fn new(dialer: Arc<dyn Dialer>, dial_timeout: Duration) -> Self {
        Self {
            dialer,
            dial_timeout,
            idle: Mutex::default(),
        }
    }

    /// Sends a request to `path` and reads the whole response, of at most `max` bytes. Must run on
    /// the runtime that owns the connections.
    pub async fn fetch(
        &self,
        url: &PeerUrl,
        path: &str,
        mut request: Request<RequestBody>,
        timeout: Duration,
        max: usize,
    ) -> Result<Response<Bytes>, ClientError> {
        set_target(&mut request, url, path)?;
        tokio::time::timeout(timeout, self.exchange(url, request, max))
            .await
            .unwrap_or_else(|_| Err(ClientError::Io("context deadline exceeded".to_owned())))
    }

    async fn exchange(
        &self,
        url: &PeerUrl,
        request: Request<RequestBody>,
        max: usize,
    ) -> Result<Response<Bytes>, ClientError> {
        let own_cluster = request.headers().get(CLUSTER_ID).cloned();
        let must_identify = request.extensions().get::<IdentifyCluster>().is_some();
        let (mut connection, response) = self.send(url, request).await?;
        let (mut head, body) = response.into_parts();
        let body = collect(body, max).await?;
        if must_identify
            && own_cluster.is_some()
            && !head.headers.contains_key(CLUSTER_ID)
            && let Some(cluster) = connection.cluster(url).await
        {
            head.headers.insert(CLUSTER_ID, cluster);
        }
        let is_foreign = body.starts_with(headers::CLUSTER_MISMATCH.as_bytes())
            || own_cluster.is_some_and(|own| headers::names_other_cluster(&head.headers, &own));
        if !is_foreign {
            self.put_idle(url, connection);
        }
        Ok(Response::from_parts(head, body))
    }

    async fn send(
        &self,
        url: &PeerUrl,
        mut request: Request<RequestBody>,
    ) -> Result<(Pooled, Response<Incoming>), ClientError> {
        while let Some(mut connection) = self.take_idle(url) {
            self.refresh(url, &mut connection);
            match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok((connection, response)),
                Err(mut failed) => match failed.take_message() {
                    // The connection closed before anything was sent; try the next one.
                    Some(unsent) => request = unsent,
                    None => return Err(ClientError::Io(error_text(failed.error()))),
                },
            }
        }
        let mut connection = Pooled::open(self.dialer.as_ref(), url, self.dial_timeout).await?;
        match connection.sender.send_request(request).await {
            Ok(response) => Ok((connection, response)),
            Err(error) => Err(ClientError::Io(error_text(&error))),
        }
    }

    /// Switches to a connection's replacement if that is ready, and dials one if that is due.
    fn refresh(&self, url: &PeerUrl, connection: &mut Pooled) {
        let replacement = connection
            .replacement
            .as_mut()
            .and_then(|it| it.try_recv().ok());
        if let Some(replacement) = replacement.filter(Idle::is_usable) {
            *connection = replacement.connection;
        }
        if connection.dialled.elapsed() < REDIAL_INTERVAL.max(self.dial_timeout) {
            return;
        }
        let (mut ready, replacement) = oneshot::channel();
        connection.dialled = Instant::now();
        connection.replacement = Some(replacement);
        let dialer = Arc::clone(&self.dialer);
        let url = url.clone();
        let timeout = self.dial_timeout;
        let dial = async move {
            let mut new = Pooled::open(dialer.as_ref(), &url, timeout).await.ok()?;
            // A peer can still reject a certificate after the handshake.
            new.headers_of(&url, "/raft/probing").await?;
            Some(Idle::new(new))
        };
        tokio::spawn(threads::task(async move {
            let new = tokio::select! {
                new = dial => new,
                () = ready.closed() => None,
            };
            if let Some(new) = new {
                // The old connection may have closed meanwhile.
                let _ = ready.send(new);
            }
        }));
    }

    fn take_idle(&self, url: &PeerUrl) -> Option<Pooled> {
        let mut idle = self.idle.lock();
        let connections = idle.get_mut(url.as_str())?;
        connections.retain(Idle::is_usable);
        connections.pop().map(|idle| idle.connection)
    }

    fn put_idle(&self, url: &PeerUrl, connection: Pooled) {
        if connection.sender.is_closed() {
            return;
        }
        let mut idle = self.idle.lock();
        // Also evict connections to URLs that are no longer used.
        idle.retain(|_, connections| {
            connections.retain(|idle| {
                idle.since.elapsed() < IDLE_TIMEOUT && !idle.connection.sender.is_closed()
            });
            !connections.is_empty()
        });
        let connections = idle.entry(url.as_str().to_owned()).or_default();
        if connections.len() < MAX_IDLE_CONNECTIONS {
            connections.push(Idle::new(connection));
        }
    }
}

/// Reads a body of at most `max` bytes.
pub(crate) async fn collect(mut body: Incoming, max: usize) -> Result<Bytes, ClientError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ClientError::Io(error_text(&error)))?;
        if let Ok(data) = frame.into_data() {
            if bytes.len() + data.len() > max {
                return Err(ClientError::TooLong);
            }
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BoxFuture;

    /// Connects to nothing, and keeps the other ends open.
    #[derive(Default)]
    struct Pipes(Mutex<Vec<tokio::io::DuplexStream>>);

    impl Dialer for Pipes {
        fn dial<'a>(&'a self, _: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
            let (near, far) = tokio::io::duplex(1024);
            self.0.lock().push(far);
            Box::pin(async { Ok(Box::new(near) as BoxIo) })
        }
    }

    /// A keep-alive stream forwards 32 renewals at a time to an etcd leader.
    #[tokio::test]
    async fn pool_keeps_the_connections_of_a_round_of_renewals() {
        let pool = HttpPool::new(Arc::new(Pipes::default()), Duration::from_mins(1));
        let url = PeerUrl::parse("http://127.0.0.1:2380").unwrap();
        for _ in 0..40 {
            let connection = Pooled::open(pool.dialer.as_ref(), &url, pool.dial_timeout);
            pool.put_idle(&url, connection.await.unwrap());
        }
        assert_eq!(pool.idle.lock()[url.as_str()].len(), 32);
    }
}
