//! Blocking HTTPS client for the API server. A request costs far less CPU time than `kubectl`.

use std::io;

use serde_json::Value;
use testkit::raw::http::{self, Response};
use tls::{ClientOptions, ClientStream, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::{self, Runtime};

/// A connection that is reopened after an error. It cannot be used inside a Tokio runtime.
pub struct Connection {
    port: u16,
    tls: ClientTls,
    stream: Option<ClientStream<TcpStream>>,
    runtime: Runtime,
}

impl Connection {
    pub(super) fn new(port: u16, user: &TlsFiles) -> Self {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        Self {
            port,
            tls: ClientTls::new(user, &Protocol::default(), ClientOptions::default()).unwrap(),
            stream: None,
            runtime: runtime.unwrap(),
        }
    }

    /// Sends one request. `Value::Null` stands for no body, and the body of `PATCH` is a merge
    /// patch. If no complete response arrives, the status is 0 and the body is the error.
    pub fn send(&mut self, method: &str, path: &str, body: &Value) -> Response {
        let kind = match method {
            "PATCH" => "merge-patch+json",
            _ => "json",
        };
        let body = match body {
            Value::Null => String::new(),
            _ => body.to_string(),
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/{kind}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let open = self.stream.take();
        let exchange = async {
            let mut stream = match open {
                Some(stream) => stream,
                None => self.connect().await?,
            };
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            let response = read_response(&mut stream).await?;
            io::Result::Ok((response, stream))
        };
        let limited = async { tokio::time::timeout(super::TIMEOUT, exchange).await? };
        match self.runtime.block_on(limited) {
            Ok((response, stream)) => {
                self.stream = (response.header("connection") != Some("close")).then_some(stream);
                response
            }
            Err(error) => Response {
                body: error.to_string().into_bytes(),
                ..Response::default()
            },
        }
    }

    async fn connect(&self) -> io::Result<ClientStream<TcpStream>> {
        let socket = TcpStream::connect(("127.0.0.1", self.port)).await?;
        socket.set_nodelay(true)?;
        Ok(self.tls.connect(socket, "127.0.0.1").await?)
    }
}

async fn read_response(stream: &mut ClientStream<TcpStream>) -> io::Result<Response> {
    let mut bytes = Vec::with_capacity(16 << 10);
    loop {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let response = http::parse(&bytes, false);
        if response.is_complete {
            return Ok(response);
        }
    }
}
