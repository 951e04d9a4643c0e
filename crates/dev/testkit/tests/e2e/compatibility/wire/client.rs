//! A client that makes one call on its own connection, and records what arrives.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::time::Duration;

use testkit::raw::{self, END_HEADERS, END_STREAM, kind};
use testkit::wait;
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::parser::{Http1, Http2};
use super::transcript::{Event, Transcript, Transport};

/// The address of a server.
#[derive(Clone, Debug)]
pub struct Address {
    pub endpoint: String,
    /// The file of the CA, if the server uses TLS.
    pub ca: Option<String>,
}

/// The head of a request.
#[derive(Clone, Debug)]
pub struct Head {
    pub method: &'static str,
    pub path: String,
    /// Headers in addition to those of the transport, or in their place.
    pub headers: Vec<(&'static str, String)>,
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub struct Client {
    io: Box<dyn Io>,
    is_secure: bool,
    input: Vec<u8>,
    http1: Http1,
    http2: Http2,
    pub transcript: Transcript,
}

impl Client {
    pub async fn connect(address: &Address, transport: Transport) -> Self {
        let socket = TcpStream::connect(&address.endpoint).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let io: Box<dyn Io> = match &address.ca {
            None => Box::new(socket),
            Some(ca) => {
                let files = TlsFiles {
                    trusted_ca: ca.clone(),
                    ..TlsFiles::default()
                };
                let options = ClientOptions {
                    http2: transport.is_http2(),
                    ..ClientOptions::default()
                };
                let tls = ClientTls::new(&files, &Protocol::default(), options).unwrap();
                Box::new(tls.connect(socket, "127.0.0.1").await.unwrap())
            }
        };
        Self {
            io,
            is_secure: address.ca.is_some(),
            input: Vec::new(),
            http1: Http1::Head { has_body: true },
            http2: Http2::new(),
            transcript: Transcript::new(transport),
        }
    }

    fn transport(&self) -> Transport {
        self.transcript.transport
    }

    /// Sends a request. Without a `body`, it stays open.
    pub async fn request(&mut self, head: &Head, body: Option<&[u8]>) {
        match self.transport() {
            Transport::Grpc | Transport::Json2 => self.request_http2(head, body).await,
            Transport::Json10 | Transport::Json11 => {
                let framing = match body {
                    Some(body) => ("Content-Length", body.len().to_string()),
                    None => ("Transfer-Encoding", "chunked".to_owned()),
                };
                let text = self.http1_head(head.method, head, &[(framing.0, &framing.1)]);
                let has_body = head.method != "HEAD";
                self.http1 = Http1::Head { has_body };
                self.write(&[text.as_bytes(), body.unwrap_or_default()].concat())
                    .await;
            }
            Transport::WebSocket => {
                let handshake = [
                    ("Connection", "Upgrade"),
                    ("Upgrade", "websocket"),
                    ("Sec-WebSocket-Version", "13"),
                    ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="),
                ];
                self.write(self.http1_head("GET", head, &handshake).as_bytes())
                    .await;
                self.read_until(wait::TIMEOUT, Transcript::has_headers)
                    .await;
                if let Some(body) = body.filter(|body| !body.is_empty()) {
                    self.send(body, false).await;
                }
            }
        }
    }

    fn http1_head(&self, method: &str, head: &Head, defaults: &[(&str, &str)]) -> String {
        let minor = u8::from(self.transport() != Transport::Json10);
        let mut text = format!(
            "{method} {} HTTP/1.{minor}\r\nHost: localhost\r\n",
            head.path
        );
        for (name, value) in merge(defaults, head) {
            write!(text, "{name}: {value}\r\n").unwrap();
        }
        text + "\r\n"
    }

    async fn request_http2(&mut self, head: &Head, body: Option<&[u8]>) {
        const LARGE_WINDOW: [u8; 4] = (1_u32 << 28).to_be_bytes();
        let mut fields = vec![
            (":method", head.method),
            (":scheme", if self.is_secure { "https" } else { "http" }),
            (":path", &head.path),
            (":authority", "localhost"),
        ];
        if self.transport() == Transport::Grpc {
            fields.extend([("content-type", "application/grpc"), ("te", "trailers")]);
        }
        let end = if body == Some(&[]) { END_STREAM } else { 0 };
        let block = raw::header_block(merge(&fields, head));
        let start = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            raw::frame(kind::SETTINGS, 0, 0, &[&[0, 4], &LARGE_WINDOW[..]].concat()),
            raw::frame(kind::WINDOW_UPDATE, 0, 0, &LARGE_WINDOW),
            raw::frame(kind::HEADERS, END_HEADERS | end, 1, &block),
        ];
        self.write(&start.concat()).await;
        if let Some(body) = body.filter(|body| !body.is_empty()) {
            self.send(body, true).await;
        }
    }

    /// Sends more of an open request. With `is_last`, an HTTP/2 request ends in the same frame.
    pub async fn send(&mut self, mut data: &[u8], is_last: bool) {
        match self.transport() {
            Transport::Json10 | Transport::Json11 => {
                let size = format!("{:x}\r\n", data.len());
                self.write(&[size.as_bytes(), data, b"\r\n"].concat()).await;
            }
            Transport::WebSocket => self.send_web_socket(0x81, data).await,
            Transport::Grpc | Transport::Json2 => {
                let deadline = Instant::now() + wait::TIMEOUT;
                while !data.is_empty() && !self.transcript.has_ended() {
                    let window = self.http2.windows.into_iter().min().unwrap();
                    if window <= 0 {
                        assert!(self.read_event(deadline).await, "no window");
                        continue;
                    }
                    let part;
                    (part, data) = data.split_at(data.len().min(window.min(16_384) as usize));
                    self.http2.windows = self.http2.windows.map(|it| it - part.len() as i64);
                    let flags = if is_last && data.is_empty() {
                        END_STREAM
                    } else {
                        0
                    };
                    self.write(&raw::frame(kind::DATA, flags, 1, part)).await;
                }
            }
        }
    }

    /// Ends an open request.
    pub async fn half_close(&mut self) {
        match self.transport() {
            Transport::Json10 | Transport::Json11 => self.send(&[], true).await,
            Transport::WebSocket => self.send_web_socket(0x88, &1000_u16.to_be_bytes()).await,
            _ => {
                self.write(&raw::frame(kind::DATA, END_STREAM, 1, &[]))
                    .await;
            }
        }
    }

    pub async fn ping(&mut self) {
        match self.transport() {
            Transport::WebSocket => self.send_web_socket(0x89, b"ping").await,
            _ => self.write(&raw::frame(kind::PING, 0, 0, &[1; 8])).await,
        }
    }

    /// Sends a frame with a mask of zeros, which leaves the payload unchanged.
    async fn send_web_socket(&mut self, first: u8, payload: &[u8]) {
        let length = match u16::try_from(payload.len()).unwrap() {
            length @ ..126 => vec![0x80 | length as u8],
            length => [&[0x80 | 0x7e], &length.to_be_bytes()[..]].concat(),
        };
        self.write(&[&[first], &length[..], &[0; 4], payload].concat())
            .await;
    }

    async fn write(&mut self, bytes: &[u8]) {
        // The next read reports a closed connection.
        let _ = self.io.write_all(bytes).await;
        let _ = self.io.flush().await;
    }

    /// Records events until `is_done`, the end of the connection, or the timeout.
    pub async fn read_until(&mut self, timeout: Duration, is_done: impl Fn(&Transcript) -> bool) {
        let deadline = Instant::now() + timeout;
        while !is_done(&self.transcript)
            && !self.transcript.is_closed()
            && self.read_event(deadline).await
        {}
    }

    /// Processes one frame, chunk or head, or the end of the connection. Returns `false` at the deadline.
    async fn read_event(&mut self, deadline: Instant) -> bool {
        loop {
            let used = if self.transport().is_http2() {
                self.http2.parse(&self.input, &mut self.transcript)
            } else {
                self.http1.parse(&self.input, &mut self.transcript)
            };
            if let Some(used) = used {
                self.input.drain(..used);
                let replies = std::mem::take(&mut self.http2.replies);
                self.write(&replies).await;
                return true;
            }
            self.input.reserve(16 << 10);
            let end = match timeout_at(deadline, self.io.read_buf(&mut self.input)).await {
                Err(_) => return false,
                Ok(Ok(1..)) => continue,
                Ok(Ok(0)) => "closed",
                Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => {
                    "closed without close_notify"
                }
                Ok(Err(_)) => "connection reset",
            };
            self.transcript.push(Event::Closed(end));
            return true;
        }
    }

    /// Records whether an HTTP/1 connection serves another request after its response.
    pub async fn probe_reuse(&mut self) {
        let probe = Transcript::new(self.transport());
        let first = std::mem::replace(&mut self.transcript, probe);
        let head = Head {
            method: "GET",
            path: "/version".to_owned(),
            headers: Vec::new(),
        };
        self.request(&head, Some(&[])).await;
        self.read_until(wait::TIMEOUT, Transcript::has_headers)
            .await;
        let is_reused = std::mem::replace(&mut self.transcript, first).has_headers();
        self.transcript
            .note(if is_reused { "reused" } else { "not reused" });
    }
}

/// Returns the `defaults` that `head` does not replace, and then its headers.
fn merge<'a>(defaults: &[(&'a str, &'a str)], head: &'a Head) -> Vec<(&'a str, &'a str)> {
    let own = head
        .headers
        .iter()
        .map(|(name, value)| (*name, value.as_str()));
    let is_kept = |field: &(&str, &str)| !own.clone().any(|it| it.0.eq_ignore_ascii_case(field.0));
    defaults
        .iter()
        .copied()
        .filter(is_kept)
        .chain(own.clone())
        .collect()
}
