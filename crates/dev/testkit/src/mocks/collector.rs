//! Test collector that receives spans over OTLP/gRPC.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use otlp::message::{Attribute, ExportRequest, Span, Value};
use primitives::Mutex;
use prost::Message as _;
use tokio_util::sync::CancellationToken;

/// Export requests and their metadata, in order of arrival.
type Received = Arc<Mutex<Vec<(ExportRequest, HeaderMap)>>>;

/// Size of the gRPC message prefix: compression flag and length.
const GRPC_PREFIX_BYTES: usize = 5;

/// A running collector, which stops when dropped.
#[derive(Debug)]
pub struct Collector {
    address: SocketAddr,
    received: Received,
    stop: CancellationToken,
}

impl Collector {
    /// Starts a collector on a free port.
    ///
    /// # Panics
    /// If no port is available.
    pub fn start() -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        listener
            .set_nonblocking(true)
            .expect("the socket can be made non-blocking");
        let address = listener.local_addr().expect("a listener has an address");
        let received = Received::default();
        let stop = CancellationToken::new();
        let all = Arc::clone(&received);
        let stopped = stop.clone();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("the runtime starts");
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::from_std(listener)
                    .expect("the listener registers with tokio");
                tokio::select! {
                    () = serve(listener, all) => {}
                    () = stopped.cancelled() => {}
                }
            });
        });
        Self {
            address,
            received,
            stop,
        }
    }

    /// Returns the address as `host:port`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    fn received(&self) -> Vec<ExportRequest> {
        let received = self.received.lock();
        received
            .iter()
            .map(|(request, _)| request.clone())
            .collect()
    }

    /// Returns the value of a header in the latest request.
    pub fn header(&self, name: &str) -> Option<HeaderValue> {
        self.received.lock().last()?.1.get(name).cloned()
    }

    /// Returns all spans received so far.
    pub fn spans(&self) -> Vec<Span> {
        let resources = self
            .received()
            .into_iter()
            .flat_map(|received| received.resources);
        let scopes = resources.flat_map(|resource| resource.scopes);
        scopes.flat_map(|scope| scope.spans).collect()
    }

    /// Returns the distinct resource attributes received so far, as sorted `name=value` strings.
    pub fn resource(&self) -> Vec<String> {
        let received = self.received();
        let resources = received.iter().flat_map(|received| &received.resources);
        let mut attributes: Vec<String> = resources
            .filter_map(|resource| resource.resource.as_ref())
            .flat_map(|resource| &resource.attributes)
            .map(format_attribute)
            .collect();
        attributes.sort();
        attributes.dedup();
        attributes
    }
}

fn format_attribute(attribute: &Attribute) -> String {
    let value = attribute.value.as_ref().and_then(|any| any.value.as_ref());
    match value {
        Some(Value::Text(text)) => format!("{}={text}", attribute.key),
        other => format!("{}={other:?}", attribute.key),
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn serve(listener: tokio::net::TcpListener, received: Received) {
    while let Ok((stream, _)) = listener.accept().await {
        let received = Arc::clone(&received);
        let service = service_fn(move |request| export(request, Arc::clone(&received)));
        let serving = http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service);
        // Connection errors are expected when the exporter exits.
        tokio::spawn(async { drop(serving.await) });
    }
}

/// Stores one export request and sends an empty response.
async fn export(
    request: Request<Incoming>,
    received: Received,
) -> Result<Response<impl Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    assert_eq!(request.uri().path(), path);
    let headers = request.headers().clone();
    // Ignore a request that was aborted midway: the exporter retries it.
    if let Ok(body) = request.into_body().collect().await {
        let message = body.to_bytes().slice(GRPC_PREFIX_BYTES..);
        let message = ExportRequest::decode(message).expect("a valid export request");
        let mut received = received.lock();
        received.push((message, headers));
    }
    let status = HeaderName::from_static("grpc-status");
    let trailers = HeaderMap::from_iter([(status, HeaderValue::from_static("0"))]);
    let body = Full::new(Bytes::from_static(&[0; GRPC_PREFIX_BYTES]));
    let mut response = Response::new(body.with_trailers(async { Some(Ok(trailers)) }));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}
