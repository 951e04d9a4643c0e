//! Minimal HTTP/2 client for low-overhead load. It batches many requests into few system calls,
//! which leaves almost all CPU to the servers.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::Error;
use crate::socket::Socket;

/// The receive window of the connection and of each stream.
const RECEIVE_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// A `WINDOW_UPDATE` is sent after the connection or a stream has received this many bytes.
const WINDOW_UPDATE_BYTES: u32 = 1 << 30;
/// The most memory that is reserved for the part of a message that has yet to arrive.
const MAX_RESERVED_BYTES: usize = 4 << 20;
/// HTTP/2's initial flow control window.
const INITIAL_WINDOW_BYTES: i64 = 65_535;
/// The run fails if the server sends nothing for this long.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Waits until some connections are readable, and returns their indexes.
pub fn ready(connections: &[Connection]) -> Result<Vec<usize>, Error> {
    let ready = ready_within(connections, READ_TIMEOUT)?;
    if ready.is_empty() {
        return Err(std::io::Error::from(ErrorKind::TimedOut).into());
    }
    Ok(ready)
}

/// Like [`ready`], but returns no index after `timeout`.
pub fn ready_within(connections: &[Connection], timeout: Duration) -> Result<Vec<usize>, Error> {
    let mut polled: Vec<PollFd<'_>> = connections
        .iter()
        .map(|connection| PollFd::new(&connection.socket, PollFlags::IN))
        .collect();
    let limit = Timespec::try_from(timeout).map_err(std::io::Error::other)?;
    poll(&mut polled, Some(&limit)).map_err(std::io::Error::from)?;
    let ready = polled.iter().enumerate();
    Ok(ready
        .filter(|(_, polled)| !polled.revents().is_empty())
        .map(|(at, _)| at)
        .collect())
}

/// An event on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A complete message arrived.
    Message,
    /// The call finished. It has no response message if the server rejected it.
    End { has_response: bool },
}

/// An open call.
struct Stream {
    id: u32,
    /// When the latest message was sent.
    sent: Instant,
    /// The received part of the current message's five-byte prefix.
    prefix: Vec<u8>,
    /// Bytes of the current message that have yet to arrive.
    remaining: usize,
    /// The received part of the current message, if messages are kept.
    body: Vec<u8>,
    /// Bytes received since the stream's last `WINDOW_UPDATE`.
    received: u32,
    has_response: bool,
}

impl Stream {
    /// Consumes a DATA payload and returns the number of messages that it completes. They are
    /// appended to `kept`, if that is given.
    fn consume(&mut self, mut payload: &[u8], mut kept: Option<&mut VecDeque<Bytes>>) -> usize {
        let mut messages = 0;
        while !payload.is_empty() {
            if self.prefix.len() < 5 {
                let (more, rest) = payload.split_at(payload.len().min(5 - self.prefix.len()));
                self.prefix.extend(more);
                payload = rest;
                if let [_, a, b, c, d] = self.prefix[..] {
                    self.remaining = u32::from_be_bytes([a, b, c, d]) as usize;
                }
            }
            let body = payload.len().min(self.remaining);
            if kept.is_some() {
                self.body.reserve(self.remaining.min(MAX_RESERVED_BYTES));
                self.body.extend_from_slice(&payload[..body]);
            }
            self.remaining -= body;
            payload = &payload[body..];
            if self.prefix.len() == 5 && self.remaining == 0 {
                self.prefix.clear();
                self.has_response = true;
                messages += 1;
                if let Some(kept) = &mut kept {
                    kept.push_back(std::mem::take(&mut self.body).into());
                }
            }
        }
        messages
    }
}

/// A connection and its open calls.
pub struct Connection {
    socket: Socket,
    authority: String,
    /// The method whose headers are in the server's HPACK table. Further calls of it refer to those
    /// entries.
    indexed_method: &'static str,
    next_stream_id: u32,
    calls: Vec<Stream>,
    output: Vec<u8>,
    /// Received bytes that do not form a complete frame yet.
    partial_frame: Vec<u8>,
    /// The remaining connection-level send window.
    window: i64,
    /// Bytes received since the last `WINDOW_UPDATE`.
    received: u32,
    /// Bytes received in all DATA frames.
    total_received: u64,
    /// The messages that [`Connection::take_message`] has yet to return, if messages are kept.
    kept: Option<VecDeque<Bytes>>,
    /// Reusable buffer for encoding a message.
    message: Vec<u8>,
}

impl Connection {
    /// Connects without TLS.
    pub fn open(endpoint: &str) -> Result<Self, Error> {
        Self::over(Socket::connect(endpoint, None)?, endpoint)
    }

    /// Sends the HTTP/2 preface.
    pub fn over(socket: Socket, endpoint: &str) -> Result<Self, Error> {
        let mut connection = Self {
            socket,
            authority: endpoint.to_owned(),
            indexed_method: "",
            next_stream_id: 1,
            calls: Vec::new(),
            output: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            partial_frame: Vec::new(),
            window: INITIAL_WINDOW_BYTES,
            received: 0,
            total_received: 0,
            kept: None,
            message: Vec::new(),
        };
        let mut settings = vec![0, 4];
        settings.extend(RECEIVE_WINDOW_BYTES.to_be_bytes());
        connection.frame(SETTINGS, 0, 0, &settings);
        connection.open_window(RECEIVE_WINDOW_BYTES - INITIAL_WINDOW_BYTES as u32);
        connection.flush()?;
        Ok(connection)
    }

    /// Keeps the received messages instead of only counting them.
    pub fn keep_messages(&mut self) {
        self.kept = Some(VecDeque::new());
    }

    /// Returns the message of the oldest [`Event::Message`] for which this has not been called.
    pub fn take_message(&mut self) -> Bytes {
        let message = self.kept.as_mut().and_then(VecDeque::pop_front);
        message.unwrap_or_default()
    }

    /// Returns the size of all messages received, with their prefixes.
    pub fn received_bytes(&self) -> u64 {
        self.total_received
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.output
            .extend(&(payload.len() as u32).to_be_bytes()[1..]);
        self.output.extend([kind, flags]);
        self.output.extend(stream.to_be_bytes());
        self.output.extend(payload);
    }

    fn open_window(&mut self, bytes: u32) {
        self.frame(WINDOW_UPDATE, 0, 0, &bytes.to_be_bytes());
    }

    /// Queues the headers of a new call and returns its stream ID.
    pub fn begin(&mut self, method: &'static str) -> u32 {
        let stream = self.next_stream_id;
        self.next_stream_id += 2;
        if self.indexed_method == method {
            self.frame(HEADERS, END_HEADERS, stream, INDEXED_HEADERS);
        } else {
            let headers = first_headers(method, &self.authority);
            self.frame(HEADERS, END_HEADERS, stream, &headers);
            self.indexed_method = method;
        }
        self.calls.push(Stream {
            id: stream,
            sent: Instant::now(),
            prefix: Vec::with_capacity(5),
            remaining: 0,
            body: Vec::new(),
            received: 0,
            has_response: false,
        });
        stream
    }

    /// Queues a request message; `last` half-closes the stream.
    pub fn send(&mut self, stream: u32, last: bool, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let mut message = std::mem::take(&mut self.message);
        message.clear();
        message.extend([0; 5]);
        write(&mut message);
        let length = (message.len() - 5) as u32;
        message[1..5].copy_from_slice(&length.to_be_bytes());
        self.frame(DATA, u8::from(last) * END_STREAM, stream, &message);
        self.window -= message.len() as i64;
        self.message = message;
        if let Some(call) = self.calls.iter_mut().find(|call| call.id == stream) {
            call.sent = Instant::now();
        }
    }

    /// Like [`Connection::send`], for a message that is not encoded yet.
    pub fn send_message(&mut self, stream: u32, last: bool, message: &impl prost::Message) {
        self.send(stream, last, &mut |out| {
            message.encode(out).expect("a vector has room");
        });
    }

    /// Writes the queued frames for which the server's window has room.
    pub fn flush(&mut self) -> Result<(), Error> {
        let mut end = self.output.len();
        if self.window < 0 {
            let mut excess = -self.window;
            for (start, length) in self.queued_data_frames().into_iter().rev() {
                end = start;
                excess -= i64::from(length);
                if excess <= 0 {
                    break;
                }
            }
        }
        self.socket.send(&self.output[..end])?;
        self.output.drain(..end);
        Ok(())
    }

    /// Returns the offset and the payload length of each queued DATA frame.
    fn queued_data_frames(&self) -> Vec<(usize, u32)> {
        let mut frames = Vec::new();
        let mut at = 0;
        while let Some(head) = self.output.get(at..at + 9) {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            if head[3] == DATA {
                frames.push((at, length));
            }
            at += 9 + length as usize;
        }
        frames
    }

    /// Reads once and appends the resulting events, each with its stream ID and the time since that
    /// call's latest request.
    pub fn receive(
        &mut self,
        buffer: &mut [u8],
        events: &mut Vec<(u32, Event, Duration)>,
    ) -> Result<(), Error> {
        let mut bytes = std::mem::take(&mut self.partial_frame);
        if !self.socket.receive(buffer, &mut bytes)? {
            return Err(Error::ServerExited);
        }
        let mut at = 0;
        while let Some(head) = bytes.get(at..at + 9) {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let kind = head[3];
            let flags = head[4];
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            let Some(payload) = bytes.get(at + 9..at + 9 + length) else {
                break;
            };
            self.handle_frame(kind, flags, stream, payload, events)?;
            at += 9 + length;
        }
        bytes.drain(..at);
        self.partial_frame = bytes;
        Ok(())
    }

    fn handle_data(
        &mut self,
        stream: u32,
        payload: &[u8],
        events: &mut Vec<(u32, Event, Duration)>,
    ) {
        self.total_received += payload.len() as u64;
        self.received += payload.len() as u32;
        if self.received > WINDOW_UPDATE_BYTES {
            self.open_window(self.received);
            self.received = 0;
        }
        let Some(call) = self.calls.iter_mut().find(|call| call.id == stream) else {
            return;
        };
        let waited = call.sent.elapsed();
        let whole = call.consume(payload, self.kept.as_mut());
        events.extend((0..whole).map(|_| (stream, Event::Message, waited)));
        call.received += payload.len() as u32;
        if call.received > WINDOW_UPDATE_BYTES {
            let bytes = std::mem::take(&mut call.received);
            self.frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
        }
    }

    fn handle_frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
        events: &mut Vec<(u32, Event, Duration)>,
    ) -> Result<(), Error> {
        match kind {
            DATA => self.handle_data(stream, payload, events),
            SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.frame(PING, ACK, 0, payload),
            WINDOW_UPDATE if stream == 0 => {
                let more = payload
                    .first_chunk()
                    .map_or(0, |more| u32::from_be_bytes(*more));
                self.window += i64::from(more);
            }
            // etcd resets a stream that it has responded to before reading the end of the request.
            RST_STREAM if self.calls.iter().all(|call| call.id != stream) => {}
            RST_STREAM | GOAWAY => return Err(call_error(&format!("{kind}: {payload:?}"))),
            _ => {}
        }
        let is_end = flags & END_STREAM != 0 && matches!(kind, DATA | HEADERS);
        let finished = self
            .calls
            .iter()
            .position(|call| is_end && call.id == stream);
        if let Some(at) = finished {
            let call = self.calls.swap_remove(at);
            let has_response = call.has_response;
            events.push((stream, Event::End { has_response }, call.sent.elapsed()));
        }
        Ok(())
    }
}

/// Builds the error for a failed call.
pub fn call_error(problem: &str) -> Error {
    Error::Tool {
        args: "light load generator".to_owned(),
        problem: problem.to_owned(),
    }
}

/// `POST`, `http`, and the four entries that [`first_headers`] has added to the server's HPACK
/// table.
const INDEXED_HEADERS: &[u8] = &[0x83, 0x86, 0xc1, 0xc0, 0xbf, 0xbe];

/// Encodes a call's headers as literals with incremental indexing.
fn first_headers(method: &str, authority: &str) -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    let mut text = |name: &[u8], value: &str| {
        block.extend(name);
        // Lengths below 127 fit into one byte.
        block.push(value.len() as u8);
        block.extend(value.as_bytes());
    };
    text(&[0x44], method);
    text(&[0x41], authority);
    text(&[0x5f], "application/grpc");
    text(&[0x40, 2, b't', b'e'], "trailers");
    block
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn reset_fails_only_unfinished_calls() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection = Connection::open(&server.local_addr().unwrap().to_string()).unwrap();
        let completed = connection.begin("/a");
        let waiting = connection.begin("/a");
        let mut events = Vec::new();
        let mut handle = |kind, flags, stream, payload: &[u8]| {
            connection.handle_frame(kind, flags, stream, payload, &mut events)
        };
        handle(DATA, 0, completed, &[0; 5]).unwrap();
        handle(HEADERS, END_STREAM, completed, &[]).unwrap();
        assert!(handle(RST_STREAM, 0, completed, &[0; 4]).is_ok());
        assert!(handle(RST_STREAM, 0, waiting, &[0; 4]).is_err());
        let received: Vec<Event> = events.iter().map(|(_, event, _)| *event).collect();
        assert_eq!(
            received,
            [Event::Message, Event::End { has_response: true }]
        );
    }
}
