//! Fuzz body for the headers of client requests. The input is a line `METHOD PATH`, followed by
//! lines `name: value`. An embedded server receives it over HTTP/1 and over HTTP/2.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::LazyLock;
use std::time::Duration;

use tokio::runtime::Runtime;

/// How long to wait for a response. Streams and profiles may legitimately take longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
const JSON_BODY: &[u8] = br#"{"key":"YQ=="}"#;
/// The same request as a gRPC message.
const GRPC_BODY: &[u8] = b"\0\0\0\0\x03\x0a\x01a";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

struct Target {
    runtime: Runtime,
    server: stele::Server,
}

static TARGET: LazyLock<Target> = LazyLock::new(Target::start);

impl Target {
    fn start() -> Self {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        let builder = stele::Builder::test()
            .set("enable-console", true)
            .set("legacy-gateway-prefixes", true)
            .set("cors", "http://allowed.test:80")
            .set("host-whitelist", "localhost");
        let server = runtime.block_on(builder.start()).unwrap();
        runtime.block_on(server.ready()).unwrap();
        Self { runtime, server }
    }

    fn connect(&self) -> TcpStream {
        let url = &self.server.addresses().endpoints[0];
        TcpStream::connect(url.trim_start_matches("http://")).expect("the server listens")
    }

    /// Sends `request`, and reads until the server closes the connection or pauses.
    fn send(&self, request: &[u8], is_complete: fn(&[u8]) -> bool) {
        let mut stream = self.connect();
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        // The server may reject the request before it has read all of it.
        let _ = stream.write_all(request);
        let mut response = Vec::new();
        let mut chunk = [0; 4096];
        while !is_complete(&response)
            && let Ok(length @ 1..) = stream.read(&mut chunk)
        {
            response.extend(&chunk[..length]);
        }
        let _ = stream.shutdown(Shutdown::Both);
    }

    /// A panic in any of the server's threads or tasks stops it.
    fn assert_running(&self) {
        let stopped = std::pin::pin!(self.server.stopped());
        let _entered = self.runtime.enter();
        let polled = stopped.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
        assert!(polled.is_pending(), "{polled:?}");
    }
}

/// Stops the server, which removes its directory.
#[allow(dead_code)] // A fuzzer runs until it is killed.
pub fn finish() {
    let reason = TARGET.runtime.block_on(TARGET.server.abort());
    assert!(matches!(reason, stele::StopReason::Shutdown), "{reason:?}");
}

/// Sends the request in both protocols. The server must keep running.
pub fn run(input: &[u8]) {
    let mut lines = input.split(|byte| *byte == b'\n');
    let (method, path) = split(lines.next().unwrap_or_default(), b' ');
    let lines: Vec<&[u8]> = lines.filter(|line| !line.is_empty()).collect();
    TARGET.send(&http1(method, path, &lines), |bytes| !bytes.is_empty());
    TARGET.send(&http2(method, path, &lines), has_response_frame);
    TARGET.assert_running();
}

fn split(line: &[u8], separator: u8) -> (&[u8], &[u8]) {
    // The name of a pseudo-header starts with a colon.
    match line.iter().skip(1).position(|byte| *byte == separator) {
        Some(at) => (&line[..=at], line[at + 2..].trim_ascii_start()),
        None => (line, b""),
    }
}

fn http1(method: &[u8], path: &[u8], lines: &[&[u8]]) -> Vec<u8> {
    let start = [method, b" ", path, b" HTTP/1.1"].concat();
    let length = format!("Content-Length: {}", JSON_BODY.len());
    let mut head = vec![&start[..]];
    head.extend(lines.iter().filter(|line| !line.starts_with(b":")));
    head.extend([length.as_bytes(), b"", JSON_BODY]);
    head.join(&b"\r\n"[..])
}

fn http2(method: &[u8], path: &[u8], lines: &[&[u8]]) -> Vec<u8> {
    let pseudo: [(&[u8], &[u8]); 3] = [
        (b":method", method),
        (b":scheme", b"http"),
        (b":path", path),
    ];
    let mut block = Vec::new();
    for (name, value) in pseudo
        .into_iter()
        .chain(lines.iter().map(|line| split(line, b':')))
    {
        // A literal field without indexing.
        block.push(0);
        push_string(&mut block, &name.to_ascii_lowercase());
        push_string(&mut block, value);
    }
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    for (kind, flags, stream, payload) in [
        (SETTINGS, 0, 0, &[][..]),
        (HEADERS, END_HEADERS, 1, &block),
        (DATA, END_STREAM, 1, GRPC_BODY),
    ] {
        bytes.extend(&(payload.len() as u32).to_be_bytes()[1..]);
        bytes.extend([kind, flags, 0, 0, 0, stream]);
        bytes.extend(payload);
    }
    bytes
}

/// Appends an HPACK string without Huffman coding.
fn push_string(block: &mut Vec<u8>, text: &[u8]) {
    block.push(text.len().min(127) as u8);
    if let Some(mut rest) = text.len().checked_sub(127) {
        while rest >= 128 {
            block.push(rest as u8 | 128);
            rest >>= 7;
        }
        block.push(rest as u8);
    }
    block.extend(text);
}

/// Returns whether the frames include one on the request's stream.
fn has_response_frame(mut bytes: &[u8]) -> bool {
    while let Some(([a, b, c, .., stream], rest)) = bytes.split_first_chunk::<9>() {
        if *stream == 1 {
            return true;
        }
        let length = u32::from_be_bytes([0, *a, *b, *c]) as usize;
        bytes = rest.get(length..).unwrap_or_default();
    }
    false
}
