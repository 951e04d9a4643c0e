//! A scripted member: the server's side of HTTP/2 connections, frame by frame.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// `:status: 200` and `content-type: application/grpc`, in HPACK.
const RESPONSE_HEADERS: &[u8] = b"\x88\x0f\x10\x10application/grpc";
/// `grpc-status: 0`, in HPACK.
const TRAILERS: &[u8] = b"\x00\x0bgrpc-status\x010";

/// Returns a listener on a free port, and its address.
pub async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Starts a member that responds to every call with one empty message, and returns its address.
pub async fn healthy() -> String {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(respond_to_all(socket));
        }
    });
    address
}

async fn respond_to_all(socket: TcpStream) -> io::Result<()> {
    let mut connection = Connection::open(socket).await?;
    loop {
        let stream = connection.next_call().await?;
        connection.respond(stream).await?;
    }
}

/// One connection of a member. It is silent except for what its owner sends.
pub struct Connection(TcpStream);

impl Connection {
    pub async fn accept(listener: &TcpListener) -> Self {
        let (socket, _) = listener.accept().await.unwrap();
        Self::open(socket).await.unwrap()
    }

    async fn open(mut socket: TcpStream) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        socket.read_exact(&mut [0; 24]).await?;
        let window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        let preface = [frame(SETTINGS, 0, 0, &[]), window].concat();
        socket.write_all(&preface).await?;
        Ok(Self(socket))
    }

    /// Returns the stream ID of the next call. Fails when the client closes the connection.
    pub async fn next_call(&mut self) -> io::Result<u32> {
        self.read_until(HEADERS).await
    }

    /// Completes a call with one empty message.
    pub async fn respond(&mut self, stream: u32) -> io::Result<()> {
        let frames = [
            frame(HEADERS, END_HEADERS, stream, RESPONSE_HEADERS),
            frame(DATA, 0, stream, &[0; 5]),
            frame(HEADERS, END_HEADERS | END_STREAM, stream, TRAILERS),
        ];
        self.0.write_all(&frames.concat()).await
    }

    /// Refuses the calls after `last_stream`, and waits until the client has read the GOAWAY.
    pub async fn go_away(&mut self, last_stream: u32) {
        let payload = [last_stream.to_be_bytes(), [0; 4]].concat();
        let frames = [frame(GOAWAY, 0, 0, &payload), frame(PING, 0, 0, &[0; 8])];
        self.0.write_all(&frames.concat()).await.unwrap();
        self.read_until(PING).await.unwrap();
    }

    /// Reads up to the next frame of this kind, and returns its stream ID.
    async fn read_until(&mut self, kind: u8) -> io::Result<u32> {
        loop {
            let mut header = [0; 9];
            self.0.read_exact(&mut header).await?;
            let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
            self.0.read_exact(&mut payload).await?;
            if header[3] == kind {
                return Ok(u32::from_be_bytes(*header.last_chunk().unwrap()));
            }
        }
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
