//! Careless clients of the JSON API, over HTTP/1 and WebSockets.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::loads::STALL_TIME;
use super::{Ending, Target};
use crate::raw::http;
use crate::wait;

/// The announced size of an incomplete message: about the largest valid put, in base64.
const MESSAGE_BYTES: usize = 2_000_000;
/// Base64 digits that fill an incomplete message.
static FILLER: [u8; MESSAGE_BYTES] = [b'A'; MESSAGE_BYTES];

/// Sends a put without its last byte, and stalls.
pub(super) async fn unfinished_put(target: Target) -> Result<Ending, Ending> {
    let mut socket = TcpStream::connect(&target.endpoint).await?;
    let head = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n{}Content-Length: {MESSAGE_BYTES}\r\n\r\n",
        target.authorization()
    );
    socket.write_all(head.as_bytes()).await?;
    stall_in_message(socket, br#"{"key":"YQ==","value":""#).await
}

/// Sends a WebSocket message without its last byte, and stalls.
pub(super) async fn incomplete_message(target: Target) -> Result<Ending, Ending> {
    let mut socket = open_web_socket(&target, "/v3/watch").await?;
    socket.write_all(&frame_header(MESSAGE_BYTES)).await?;
    stall_in_message(socket, br#"{"create_request":{"key":""#).await
}

/// Creates a watcher over a WebSocket, and stays idle.
pub(super) async fn idle_watch(target: Target) -> Result<Ending, Ending> {
    const CREATE: &[u8] = br#"{"create_request":{"key":"aWRsZQ=="}}"#;
    let mut socket = open_web_socket(&target, "/v3/watch").await?;
    let frame = [frame_header(CREATE.len()).as_slice(), CREATE].concat();
    socket.write_all(&frame).await?;
    // A rejected watcher is also reported as created, but more fields follow.
    read_until(&mut socket, br#""created":true}"#).await?;
    // Nothing more arrives, unless the member closes the WebSocket.
    let closed = timeout(STALL_TIME, socket.read_u8()).await;
    Ok(closed.map_or(Ending::Served, |_| Ending::Rejected))
}

/// Sends `start` and filler up to one byte before the end of the message, as far as the member
/// accepts them, and leaves after [`STALL_TIME`].
async fn stall_in_message(mut socket: TcpStream, start: &[u8]) -> Result<Ending, Ending> {
    let upload = async {
        socket.write_all(start).await?;
        socket.write_all(&FILLER[start.len() + 1..]).await?;
        // Any response to an incomplete request is a rejection.
        socket.read_u8().await
    };
    let ended = timeout(STALL_TIME, upload).await;
    Ok(ended.map_or(Ending::Abandoned, |_| Ending::Rejected))
}

pub(super) async fn open_web_socket(target: &Target, path: &str) -> Result<TcpStream, Ending> {
    let mut socket = TcpStream::connect(&target.endpoint).await?;
    // Like etcd, the member ignores the `Authorization` header of a WebSocket.
    let cookie = target
        .token
        .as_ref()
        .map(|token| format!("Cookie: token={token}\r\n"));
    let handshake = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{}\r\n",
        cookie.unwrap_or_default()
    );
    socket.write_all(handshake.as_bytes()).await?;
    let head = read_until(&mut socket, b"\r\n\r\n").await?;
    match http::parse(&head, false).status {
        101 => Ok(socket),
        429 | 503 => Err(Ending::Rejected),
        status => Err(Ending::Unexpected(format!("HTTP status {status}"))),
    }
}

/// Encodes the header of a text frame (RFC 6455, section 5.2). Its mask of zeros leaves the payload
/// unchanged. Lengths from 126 to 65,535 need another encoding, which no load uses.
pub(super) fn frame_header(length: usize) -> Vec<u8> {
    const FINAL_TEXT: u8 = 0x81;
    const MASKED: u8 = 0x80;
    let mut header = vec![FINAL_TEXT];
    if length < 126 {
        header.push(MASKED | length as u8);
    } else {
        header.push(MASKED | 0x7f);
        header.extend((length as u64).to_be_bytes());
    }
    header.extend([0; 4]);
    header
}

/// Reads until the received bytes contain `needle`, and returns them.
pub(super) async fn read_until(socket: &mut TcpStream, needle: &[u8]) -> Result<Vec<u8>, Ending> {
    let mut received = Vec::with_capacity(1024);
    while !received.windows(needle.len()).any(|part| part == needle) {
        let Ok(count) = timeout(wait::TIMEOUT, socket.read_buf(&mut received)).await else {
            return Err(Ending::Unexpected("a missing response".to_owned()));
        };
        if count? == 0 {
            return Err(Ending::Rejected);
        }
    }
    Ok(received)
}
