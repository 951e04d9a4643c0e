//! Raw gRPC calls with arbitrary headers and body, valid or not.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request};
use tokio::net::TcpStream;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A gRPC call to be sent.
#[derive(Clone, Debug)]
pub struct RawCall {
    /// The HTTP method.
    pub method: Method,
    /// The path.
    pub path: String,
    /// Additional headers, which override the default ones.
    pub headers: Vec<(&'static str, String)>,
    /// The body, including the gRPC message prefixes.
    pub body: Vec<u8>,
}

/// Prepends the gRPC message prefix, with `flag` as the compression flag.
pub fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
    let mut body = vec![flag];
    body.extend((bytes.len() as u32).to_be_bytes());
    body.extend(bytes);
    body
}

/// Compresses `bytes` with gzip.
///
/// # Panics
/// Never: writing to memory cannot fail.
pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write as _;
    let level = flate2::Compression::best();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes).expect("memory can be written to");
    encoder.finish().expect("memory can be written to")
}

impl RawCall {
    /// Creates a POST call to `path` with the given body.
    pub fn new(path: &str, body: Vec<u8>) -> Self {
        Self {
            method: Method::POST,
            path: path.to_owned(),
            headers: Vec::new(),
            body,
        }
    }

    /// Adds or replaces a header.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sends the call on a new connection. Returns a summary with the HTTP status, the body length,
    /// and the gRPC status and message.
    ///
    /// # Panics
    /// If the connection is refused.
    pub async fn send(&self, endpoint: &str) -> String {
        self.send_within(endpoint, RESPONSE_TIMEOUT).await
    }

    /// Like [`Self::send`], but waits for the response for up to `timeout`.
    ///
    /// # Panics
    /// If the connection is refused.
    pub async fn send_within(&self, endpoint: &str, timeout: Duration) -> String {
        self.collect(endpoint, timeout, &mut Vec::new()).await
    }

    /// Like [`Self::send`], but also returns as much of the response's body as has arrived.
    ///
    /// # Panics
    /// If the connection is refused.
    pub async fn send_for_body(&self, endpoint: &str) -> (String, Vec<u8>) {
        let mut body = Vec::new();
        let summary = self.collect(endpoint, RESPONSE_TIMEOUT, &mut body).await;
        (summary, body)
    }

    async fn collect(&self, endpoint: &str, timeout: Duration, received: &mut Vec<u8>) -> String {
        let io = TcpStream::connect(endpoint)
            .await
            .expect("a server listens");
        match tokio::time::timeout(timeout, self.exchange(io, endpoint, received)).await {
            Err(_) => "no answer".to_owned(),
            Ok(Ok(summary)) => summary,
            Ok(Err(error)) => match error.reason() {
                Some(reason) => format!("broken off: {reason:?}"),
                None => "broken off".to_owned(),
            },
        }
    }

    async fn exchange(
        &self,
        io: TcpStream,
        endpoint: &str,
        received: &mut Vec<u8>,
    ) -> Result<String, h2::Error> {
        let (client, connection) = h2::client::handshake(io).await?;
        let driver = tokio::spawn(connection);
        let mut client = client.ready().await?;
        let uri = format!("http://{endpoint}{}", self.path);
        let mut request = Request::builder()
            .method(self.method.clone())
            .uri(uri)
            .body(())
            .expect("a path");
        let headers = request.headers_mut();
        headers.insert("content-type", "application/grpc".parse().expect("a value"));
        headers.insert("te", "trailers".parse().expect("a value"));
        for (name, value) in &self.headers {
            headers.insert(*name, value.parse().expect("a valid header value"));
        }
        let (response, mut stream) = client.send_request(request, self.body.is_empty())?;
        if !self.body.is_empty() {
            // This fails if the server has already responded, which is fine.
            let _ = stream.send_data(Bytes::from(self.body.clone()), true);
        }
        let response = response.await?;
        let code = response.status();
        let header_status = grpc_status(response.headers());
        let mut body = response.into_body();
        while let Some(data) = body.data().await {
            let data = data?;
            received.extend_from_slice(&data);
            // A closed stream needs no window update.
            let _ = body.flow_control().release_capacity(data.len());
        }
        let trailers = body.trailers().await?;
        driver.abort();
        let status = header_status.or(trailers.as_ref().and_then(grpc_status));
        Ok(format!(
            "{code}, {} bytes, {}",
            received.len(),
            status.unwrap_or_else(|| "no status".to_owned())
        ))
    }
}

fn grpc_status(headers: &HeaderMap) -> Option<String> {
    let text = |name: &str| {
        let value = headers.get(name).map(http::HeaderValue::as_bytes);
        value.map(|value| String::from_utf8_lossy(value).into_owned())
    };
    let status = text("grpc-status")?;
    Some(format!(
        "status {status}: {}",
        text("grpc-message").unwrap_or_default()
    ))
}

/// Calls on one connection whose request messages are never completed.
#[derive(Debug)]
pub struct UnfinishedCalls {
    /// Kept because dropping a stream would cancel its call.
    streams: Vec<h2::SendStream<Bytes>>,
    responses: Vec<h2::client::ResponseFuture>,
    driver: tokio::task::JoinHandle<()>,
}

impl UnfinishedCalls {
    /// Starts `calls` calls. Each announces a message of `bytes + 1` bytes and sends only `bytes`
    /// of it.
    ///
    /// # Panics
    /// If the connection is refused.
    pub async fn begin(endpoint: &str, path: &str, calls: usize, bytes: usize) -> Self {
        let io = TcpStream::connect(endpoint)
            .await
            .expect("a server listens");
        let (client, connection) = h2::client::handshake(io).await.expect("HTTP/2");
        let driver = tokio::spawn(async move {
            // Connection errors are expected.
            let _ = connection.await;
        });
        let mut this = Self {
            streams: Vec::new(),
            responses: Vec::new(),
            driver,
        };
        let mut message = vec![0];
        message.extend((bytes as u32 + 1).to_be_bytes());
        message.resize(5 + bytes, 0);
        let message = Bytes::from(message);
        let mut client = client;
        for _ in 0..calls {
            let Ok(mut ready) = client.clone().ready().await else {
                break;
            };
            let request = Request::post(format!("http://{endpoint}{path}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(())
                .expect("a request");
            let Ok((response, mut stream)) = ready.send_request(request, false) else {
                break;
            };
            // This fails if the server has already responded.
            let _ = stream.send_data(message.clone(), false);
            this.streams.push(stream);
            this.responses.push(response);
            client = ready;
        }
        this
    }

    /// Waits until a call on any of `connections` receives a response. Any response to an incomplete
    /// request is a rejection.
    pub async fn first_rejection(connections: &mut [Self]) {
        poll_fn(|cx| {
            let mut rejection = Poll::Pending;
            for connection in &mut *connections {
                connection.responses.retain_mut(|response| {
                    let result = Pin::new(response).poll(cx);
                    if matches!(result, Poll::Ready(Ok(_))) {
                        rejection = Poll::Ready(());
                    }
                    result.is_pending()
                });
            }
            rejection
        })
        .await;
    }
}

impl Drop for UnfinishedCalls {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
