//! A single HTTP/1 GET request, for the tools and the proxy.
//!
//! The caller connects and sets the timeout, so this crate is independent of TLS and name
//! resolution.

use std::error::Error;
use std::io;
use std::time::SystemTime;

use http::{Request, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// The response to a GET request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The status code; 0 if the server does not respond in HTTP/1, like a port that serves only
    /// gRPC.
    pub status: u16,
    /// The body, with invalid UTF-8 replaced.
    pub body: String,
    /// Whether the body was cut off at the size limit.
    pub is_truncated: bool,
    /// The server's time in whole seconds, from the header `Date`.
    pub date: Option<SystemTime>,
}

/// Requests `path` over `stream`, and reads at most `max_bytes` of the body.
pub async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
    max_bytes: usize,
) -> Result<Response, String> {
    send(stream, host, Request::get(path), String::new(), max_bytes).await
}

/// Like [`get`], for a request with further headers or a body.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    request: http::request::Builder,
    body: String,
    max_bytes: usize,
) -> Result<Response, String> {
    let request = request
        .header(header::HOST, host)
        .header(header::CONNECTION, "close")
        .body(body)
        .map_err(|error| error.to_string())?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| error.to_string())?;
    // The request is queued before the connection runs, so that it receives the connection's errors.
    let response = sender.send_request(request);
    let exchange = async {
        match response.await {
            Ok(response) => read(response, max_bytes).await,
            Err(error) => io_cause(&error).map_or_else(|| Ok(Response::default()), Err),
        }
    };
    let mut exchange = std::pin::pin!(exchange);
    tokio::select! {
        response = &mut exchange => return response,
        _ = connection => {}
    }
    exchange.await
}

async fn read(response: http::Response<Incoming>, max_bytes: usize) -> Result<Response, String> {
    let (head, mut incoming) = response.into_parts();
    let mut body = Vec::new();
    while body.len() <= max_bytes
        && let Some(frame) = incoming.frame().await
    {
        let frame = frame.map_err(|error| io_cause(&error).unwrap_or_else(|| error.to_string()))?;
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    let is_truncated = body.len() > max_bytes;
    body.truncate(max_bytes);
    let date = head.headers.get(header::DATE);
    Ok(Response {
        status: head.status.as_u16(),
        body: String::from_utf8_lossy(&body).into_owned(),
        is_truncated,
        date: date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok()),
    })
}

/// Describes the I/O error behind `error`, if there is one.
fn io_cause(error: &hyper::Error) -> Option<String> {
    std::iter::successors(error.source(), |&cause| cause.source())
        .find_map(|cause| cause.downcast_ref::<io::Error>())
        .map(go_compat::os_error)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Sends a request to a server that writes `reply` and closes the connection.
    async fn get_from(reply: &[u8], max_bytes: usize) -> Result<Response, String> {
        let (client, mut server) = tokio::io::duplex(1024);
        let serve = async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(server.read_u8().await.unwrap());
            }
            assert!(request.starts_with(b"GET /a?b HTTP/1.1\r\nhost: h:1\r\n"));
            server.write_all(reply).await.unwrap();
        };
        tokio::join!(get(client, "h:1", "/a?b", max_bytes), serve).0
    }

    #[tokio::test]
    async fn reads_the_body_up_to_the_limit() {
        let reply = b"HTTP/1.1 404 Not Found\r\ntransfer-encoding: chunked\r\n\r\n\
                      2\r\nab\r\n1\r\nc\r\n0\r\n\r\n";
        for (max_bytes, body, is_truncated) in [(3, "abc", false), (2, "ab", true)] {
            let expected = Response {
                status: 404,
                body: body.to_owned(),
                is_truncated,
                date: None,
            };
            assert_eq!(get_from(reply, max_bytes).await, Ok(expected));
        }
    }

    #[tokio::test]
    async fn another_protocol_has_status_zero() {
        let http2_settings = b"\0\0\0\x04\0\0\0\0\0";
        for reply in [&http2_settings[..], b""] {
            assert_eq!(get_from(reply, 10).await, Ok(Response::default()));
        }
    }

    #[tokio::test]
    async fn an_incomplete_body_is_an_error() {
        let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nab";
        assert!(get_from(reply, 10).await.is_err());
    }
}
