//! Byte-level HTTP/1.1 client, for malformed requests and unprocessed responses.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::wait;

/// When to stop reading a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// At the end of the response.
    End,
    /// When the body has this many lines, or at the end of the response.
    Lines(usize),
    /// When nothing has arrived for this long, or at the end of the response.
    Quiet(Duration),
}

/// An HTTP response, possibly incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The status code; 0 if no response arrived.
    pub status: u16,
    /// The headers in order of arrival, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// The body, with chunked encoding removed.
    pub body: Vec<u8>,
    /// Whether the whole response was read.
    pub is_complete: bool,
}

impl Response {
    /// Returns the first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| &**value)
    }

    /// Returns the body as a string, replacing invalid UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Encodes a request with `Host`, `Connection: close` and `Content-Length`. `headers` must consist
/// of complete lines.
pub fn request(method: &str, path: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let mut bytes = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n",
        body.len()
    )
    .into_bytes();
    bytes.extend_from_slice(body);
    bytes
}

/// A TCP connection with explicit sends and reads.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
    closed: bool,
}

impl Connection {
    /// Connects to `endpoint`.
    ///
    /// # Panics
    /// If the connection is refused.
    pub fn open(endpoint: &str) -> Self {
        let stream = TcpStream::connect(endpoint).expect("the server listens");
        Self {
            stream,
            received: Vec::new(),
            closed: false,
        }
    }

    /// Shuts down the write half of the connection.
    pub fn close_sending(&mut self) {
        // The next read reports a closed connection.
        let _ = self.stream.shutdown(std::net::Shutdown::Write);
    }

    /// Sends bytes. Errors are ignored, because the server may respond and close before it has read
    /// everything.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Waits up to `timeout` for more bytes, and returns whether any arrived.
    pub fn receive(&mut self, timeout: Duration) -> bool {
        let mut buffer = vec![0; 64 * 1024];
        let _ = self
            .stream
            .set_read_timeout(Some(timeout.max(Duration::from_millis(1))));
        match self.stream.read(&mut buffer) {
            Ok(0) => self.closed = true,
            Ok(count) => {
                self.received.extend_from_slice(&buffer[..count]);
                return true;
            }
            Err(error) => {
                use std::io::ErrorKind::{TimedOut, WouldBlock};
                self.closed = !matches!(error.kind(), TimedOut | WouldBlock);
            }
        }
        false
    }

    /// Returns the bytes received and not yet taken.
    pub fn received(&self) -> &[u8] {
        &self.received
    }

    /// Removes and returns the first `count` received bytes.
    pub fn take(&mut self, count: usize) -> Vec<u8> {
        self.received.drain(..count).collect()
    }

    /// Returns whether the server has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Reads a response.
    ///
    /// # Panics
    /// If the `until` condition is not reached in time.
    pub fn read_response(&mut self, until: Until) -> Response {
        let start = Instant::now();
        loop {
            let response = parse(&self.received, self.closed);
            let lines = response.body.split(|byte| *byte == b'\n').count() - 1;
            if response.is_complete || self.closed || until == Until::Lines(lines) {
                return response;
            }
            assert!(
                start.elapsed() < wait::TIMEOUT,
                "incomplete response: {response:?}"
            );
            let timeout = match until {
                Until::Quiet(timeout) => timeout,
                _ => Duration::from_secs(1),
            };
            if !self.receive(timeout) && matches!(until, Until::Quiet(_)) {
                return parse(&self.received, self.closed);
            }
        }
    }
}

/// Sends a request on a new connection and reads the response.
///
/// # Panics
/// If the connection is refused, or the response times out.
pub fn exchange(endpoint: &str, request: &[u8], until: Until) -> Response {
    let mut connection = Connection::open(endpoint);
    connection.send(request);
    connection.read_response(until)
}

/// Parses a possibly incomplete response. `closed` means that no more bytes will arrive.
pub fn parse(bytes: &[u8], closed: bool) -> Response {
    let mut response = Response::default();
    let Some(end) = find(bytes, b"\r\n\r\n") else {
        return response;
    };
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    let rest = &bytes[end + 4..];
    if head.starts_with("HTTP/1.1 100") {
        return parse(rest, closed);
    }
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1));
    response.status = status.and_then(|status| status.parse().ok()).unwrap_or(0);
    response.headers = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    if response.header("transfer-encoding") == Some("chunked") {
        (response.body, response.is_complete) = dechunk(rest);
    } else if let Some(length) = response.header("content-length") {
        let length: usize = length.parse().unwrap_or(0);
        response.is_complete = rest.len() >= length || closed;
        response.body = rest[..length.min(rest.len())].to_vec();
    } else {
        response.is_complete = closed || response.status == 101;
        response.body = rest.to_vec();
    }
    response
}

/// Decodes as much of a chunked body as is available, and returns whether it is complete.
fn dechunk(mut bytes: &[u8]) -> (Vec<u8>, bool) {
    let mut body = Vec::new();
    loop {
        let Some(end) = find(bytes, b"\r\n") else {
            return (body, false);
        };
        let size = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let Ok(size) = usize::from_str_radix(&size, 16) else {
            return (body, false);
        };
        let rest = &bytes[end + 2..];
        if size == 0 {
            return (body, rest.starts_with(b"\r\n"));
        }
        body.extend_from_slice(&rest[..size.min(rest.len())]);
        match rest.get(size + 2..) {
            Some(rest) => bytes = rest,
            None => return (body, false),
        }
    }
}

fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    memchr::memmem::find(bytes, needle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_complete_and_partial_responses() {
        let plain = b"HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\nX-A: b\r\n\r\nabcd";
        let response = parse(plain, false);
        assert_eq!(
            (response.status, response.text(), response.is_complete),
            (404, "abc".into(), true)
        );
        assert_eq!(response.header("x-a"), Some("b"));
        let chunked =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n";
        assert_eq!(parse(chunked, false).text(), "abcd");
        assert!(parse(chunked, false).is_complete);
        let cut = parse(&chunked[..chunked.len() - 7], false);
        assert_eq!((cut.text(), cut.is_complete), ("abcd".into(), false));
        assert_eq!(parse(b"HTTP/1.1 200 OK\r\n", true).status, 0);
    }
}
