//! HTTP/2 written by hand for load that costs little: a few system calls for many requests, so that the servers get
//! nearly all of the machine.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::Error;

/// Flow control: what the server may send, on the connection and on each stream.
const WINDOW: u32 = (1 << 31) - 1;
/// Received bytes after which the connection's window is opened again.
const REFILL: u32 = 1 << 30;
/// What HTTP/2 lets a client send before the server says more.
const FIRST_WINDOW: i64 = 65_535;
/// A server that says nothing for so long is not measured.
const SILENCE: Duration = Duration::from_secs(20);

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

/// The connections that can be read.
pub fn ready(connections: &[Connection]) -> Result<Vec<usize>, Error> {
    let mut polled: Vec<PollFd<'_>> = connections
        .iter()
        .map(|connection| PollFd::new(&connection.stream, PollFlags::IN))
        .collect();
    let limit = Timespec::try_from(SILENCE).map_err(std::io::Error::other)?;
    let count = poll(&mut polled, Some(&limit)).map_err(std::io::Error::from)?;
    if count == 0 {
        return Err(std::io::Error::from(ErrorKind::TimedOut).into());
    }
    let ready = polled.iter().enumerate();
    Ok(ready
        .filter(|(_, polled)| !polled.revents().is_empty())
        .map(|(at, _)| at)
        .collect())
}

/// What came on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A whole message.
    Message,
    /// The end of the call, and whether there was a message before it; there is none in a refusal.
    End { answered: bool },
}

/// A call that goes on.
struct Stream {
    id: u32,
    /// When the latest message was sent.
    sent: Instant,
    /// Bytes of the length of the message that comes; each message begins with five.
    prefix: Vec<u8>,
    /// Bytes of it that are still to come.
    left: usize,
    answered: bool,
}

impl Stream {
    /// Takes a piece of what the server sends; returns how many messages end in it.
    fn take(&mut self, mut payload: &[u8]) -> usize {
        let mut messages = 0;
        while !payload.is_empty() {
            if self.prefix.len() < 5 {
                let (more, rest) = payload.split_at(payload.len().min(5 - self.prefix.len()));
                self.prefix.extend(more);
                payload = rest;
                if let [_, a, b, c, d] = self.prefix[..] {
                    self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                }
            }
            let body = payload.len().min(self.left);
            self.left -= body;
            payload = &payload[body..];
            if self.prefix.len() == 5 && self.left == 0 {
                self.prefix.clear();
                self.answered = true;
                messages += 1;
            }
        }
        messages
    }
}

/// A connection with its calls.
pub struct Connection {
    stream: TcpStream,
    authority: String,
    /// The method whose headers the server remembers; further calls of it refer to them.
    known: &'static str,
    next: u32,
    calls: Vec<Stream>,
    output: Vec<u8>,
    /// What came and is no whole frame yet.
    rest: Vec<u8>,
    /// Bytes that may be sent.
    window: i64,
    /// Bytes received since the window was opened.
    received: u32,
    /// Room for a message.
    message: Vec<u8>,
}

impl Connection {
    /// Connects and says what HTTP/2 wants to hear first.
    pub fn open(endpoint: &str) -> Result<Self, Error> {
        let stream = TcpStream::connect(endpoint)?;
        stream.set_nodelay(true)?;
        let mut connection = Self {
            stream,
            authority: endpoint.to_owned(),
            known: "",
            next: 1,
            calls: Vec::new(),
            output: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            rest: Vec::new(),
            window: FIRST_WINDOW,
            received: 0,
            message: Vec::new(),
        };
        let mut settings = vec![0, 4];
        settings.extend(WINDOW.to_be_bytes());
        connection.frame(SETTINGS, 0, 0, &settings);
        connection.open_window(WINDOW - FIRST_WINDOW as u32);
        connection.flush()?;
        Ok(connection)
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

    /// Puts the beginning of a call into the output; returns its number.
    pub fn begin(&mut self, method: &'static str) -> u32 {
        let stream = self.next;
        self.next += 2;
        if self.known == method {
            self.frame(HEADERS, END_HEADERS, stream, LATER_HEADERS);
        } else {
            let headers = first_headers(method, &self.authority);
            self.frame(HEADERS, END_HEADERS, stream, &headers);
            self.known = method;
        }
        self.calls.push(Stream {
            id: stream,
            sent: Instant::now(),
            prefix: Vec::with_capacity(5),
            left: 0,
            answered: false,
        });
        stream
    }

    /// Puts a message of a call into the output; `last` ends the request.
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

    /// Sends what is in the output, as soon as the server's window has room for it.
    pub fn flush(&mut self) -> Result<(), Error> {
        if self.window >= 0 && !self.output.is_empty() {
            self.stream.write_all(&self.output)?;
            self.output.clear();
        }
        Ok(())
    }

    /// Reads once and tells what came, by the number of the call, with the time since its latest message was sent.
    pub fn receive(
        &mut self,
        buffer: &mut [u8],
        events: &mut Vec<(u32, Event, Duration)>,
    ) -> Result<(), Error> {
        let count = self.stream.read(buffer)?;
        if count == 0 {
            return Err(Error::Ended);
        }
        let mut bytes = std::mem::take(&mut self.rest);
        bytes.extend_from_slice(&buffer[..count]);
        let mut at = 0;
        while let Some(head) = bytes.get(at..at + 9) {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let (kind, flags) = (head[3], head[4]);
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            let Some(payload) = bytes.get(at + 9..at + 9 + length) else {
                break;
            };
            self.take(kind, flags, stream, payload, events)?;
            at += 9 + length;
        }
        bytes.drain(..at);
        self.rest = bytes;
        Ok(())
    }

    fn take(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
        events: &mut Vec<(u32, Event, Duration)>,
    ) -> Result<(), Error> {
        match kind {
            DATA => {
                self.received += payload.len() as u32;
                if self.received > REFILL {
                    self.open_window(self.received);
                    self.received = 0;
                }
                if let Some(call) = self.calls.iter_mut().find(|call| call.id == stream) {
                    let waited = call.sent.elapsed();
                    let whole = call.take(payload);
                    events.extend((0..whole).map(|_| (stream, Event::Message, waited)));
                }
            }
            SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.frame(PING, ACK, 0, payload),
            WINDOW_UPDATE if stream == 0 => {
                let more = payload
                    .first_chunk()
                    .map_or(0, |more| u32::from_be_bytes(*more));
                self.window += i64::from(more);
            }
            // etcd resets a call that it has answered before it looked at the end of the request.
            RST_STREAM if self.calls.iter().all(|call| call.id != stream) => {}
            RST_STREAM | GOAWAY => return Err(refused(&format!("{kind}: {payload:?}"))),
            _ => {}
        }
        let ends = flags & END_STREAM != 0 && matches!(kind, DATA | HEADERS);
        let ended = self.calls.iter().position(|call| ends && call.id == stream);
        if let Some(at) = ended {
            let call = self.calls.swap_remove(at);
            let answered = call.answered;
            events.push((stream, Event::End { answered }, call.sent.elapsed()));
        }
        Ok(())
    }
}

/// An answer that is no success.
pub fn refused(problem: &str) -> Error {
    Error::Tool {
        args: "calls by hand".to_owned(),
        problem: problem.to_owned(),
    }
}

/// `POST`, `http`, and the four entries that [`first_headers`] has put into the server's table.
const LATER_HEADERS: &[u8] = &[0x83, 0x86, 0xc1, 0xc0, 0xbf, 0xbe];

/// The headers of a call, each to be remembered by the server.
fn first_headers(method: &str, authority: &str) -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    let mut text = |name: &[u8], value: &str| {
        block.extend(name);
        // Below 127 the length is one byte.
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
    fn a_reset_is_a_failure_only_before_the_end_of_the_answer() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection = Connection::open(&server.local_addr().unwrap().to_string()).unwrap();
        let (answered, waiting) = (connection.begin("/a"), connection.begin("/a"));
        let mut events = Vec::new();
        let mut take = |kind, flags, stream, payload: &[u8]| {
            connection.take(kind, flags, stream, payload, &mut events)
        };
        take(DATA, 0, answered, &[0; 5]).unwrap();
        take(HEADERS, END_STREAM, answered, &[]).unwrap();
        assert!(take(RST_STREAM, 0, answered, &[0; 4]).is_ok());
        assert!(take(RST_STREAM, 0, waiting, &[0; 4]).is_err());
        let told: Vec<Event> = events.iter().map(|(_, event, _)| *event).collect();
        assert_eq!(told, [Event::Message, Event::End { answered: true }]);
    }
}
