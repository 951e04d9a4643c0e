//! Raw HTTP clients, for requests that no client library would send.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};

/// Sends a request over HTTP/1.1 and returns the head and body of the response.
pub fn http1(to: SocketAddr, request: &str) -> (String, String) {
    let mut stream = TcpStream::connect(to).unwrap();
    let request = request.replacen(" HTTP/1.1\n", " HTTP/1.1\nConnection: close\n", 1);
    stream
        .write_all(request.replace('\n', "\r\n").as_bytes())
        .unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let response = String::from_utf8_lossy(&response).into_owned();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// Sends a GET over HTTP/1.1 and returns the status and body.
pub fn get(to: SocketAddr, path: &str) -> (u16, String) {
    let (head, body) = http1(to, &format!("GET {path} HTTP/1.1\nHost: localhost\n\n"));
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body)
}

/// Returns the value of a header in a response head.
pub fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| {
        let (found, value) = line.split_once(':')?;
        found.eq_ignore_ascii_case(name).then(|| value.trim())
    })
}

/// A raw HTTP/2 response.
pub struct RawResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub trailers: http::HeaderMap,
}

impl RawResponse {
    /// Returns a header, or the trailer of that name if there is no such header.
    pub fn field(&self, name: &str) -> &str {
        let value = self.headers.get(name).or_else(|| self.trailers.get(name));
        value.map_or("", |value| value.to_str().unwrap())
    }
}

/// Connects over HTTP/2 with prior knowledge.
async fn connect<B>(to: SocketAddr) -> SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let stream = TokioIo::new(tokio::net::TcpStream::connect(to).await.unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Sends a request over HTTP/2.
pub async fn http2(to: SocketAddr, request: http::Request<Full<Bytes>>) -> RawResponse {
    let mut sender = connect(to).await;
    let (parts, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap();
    let trailers = body.trailers().cloned().unwrap_or_default();
    RawResponse {
        status: parts.status.as_u16(),
        headers: parts.headers,
        trailers,
    }
}

/// Sends each chunk of the request body in its own frame, and returns the whole response body.
pub async fn http2_body(
    to: SocketAddr,
    request: http::Request<Full<Bytes>>,
    chunks: impl Stream<Item = Bytes> + Send + Unpin + 'static,
) -> Bytes {
    let mut sender = connect(to).await;
    let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
    let request = request.map(|_| StreamBody::new(frames));
    let response = sender.send_request(request).await.unwrap().into_body();
    response.collect().await.unwrap().to_bytes()
}

/// Builds a request for a gRPC method with additional headers.
pub fn call(
    to: SocketAddr,
    path: &str,
    body: impl Into<Bytes>,
    headers: &[(&str, &str)],
) -> http::Request<Full<Bytes>> {
    let mut request = http::Request::post(format!("http://{to}{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Full::new(body.into())).unwrap()
}

/// Prefixes a message with its frame header.
pub fn framed(compressed: bool, message: &[u8]) -> Vec<u8> {
    let mut frame = vec![u8::from(compressed)];
    frame.extend((message.len() as u32).to_be_bytes());
    frame.extend(message);
    frame
}
