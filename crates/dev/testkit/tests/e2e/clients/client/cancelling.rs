//! Calls that are cancelled while their responses are in flight.

use client::{Client, Config};
use testkit::raw::frame;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::TIMEOUT;

const CALLS: usize = 2000;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

/// The gRPC proxy sends the calls of all its clients over one connection.
#[tokio::test]
async fn late_responses_to_cancelled_calls_do_not_close_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config::new([listener.local_addr().unwrap().to_string()]);
    let (opened, all_opened) = oneshot::channel();
    let cancel = async {
        let client = Client::new(config).await.unwrap();
        let mut streams = Vec::new();
        for _ in 0..CALLS {
            streams.push(client.watch_stream().await.unwrap());
        }
        all_opened.await.unwrap();
        client
    };
    let both = async { tokio::join!(cancel, respond_late(listener, opened)) };
    tokio::time::timeout(TIMEOUT, both).await.unwrap();
}

/// Responds to each call after its cancellation, and then checks that the connection is open.
async fn respond_late(listener: TcpListener, opened: oneshot::Sender<()>) {
    let (mut socket, _) = listener.accept().await.unwrap();
    socket.read_exact(&mut [0; 24]).await.unwrap();
    let settings = frame(SETTINGS, 0, 0, &[]);
    socket.write_all(&settings).await.unwrap();
    for _ in 0..CALLS {
        read_until(&mut socket, HEADERS).await;
    }
    opened.send(()).unwrap();
    let mut responses = Vec::new();
    for _ in 0..CALLS {
        let stream = read_until(&mut socket, RST_STREAM).await;
        responses.extend(frame(DATA, 0, stream, &[0; 5]));
    }
    responses.extend(frame(PING, 0, 0, &[0; 8]));
    socket.write_all(&responses).await.unwrap();
    read_until(&mut socket, PING).await;
}

/// Reads up to the next frame of this kind, and returns its stream ID.
async fn read_until(socket: &mut TcpStream, kind: u8) -> u32 {
    loop {
        let mut header = [0; 9];
        let read = socket.read_exact(&mut header).await;
        read.expect("the connection is open");
        let length = u16::from_be_bytes([header[1], header[2]]);
        let mut payload = vec![0; length.into()];
        socket.read_exact(&mut payload).await.unwrap();
        if header[3] == kind {
            return u32::from_be_bytes(*header.last_chunk().unwrap());
        }
    }
}
