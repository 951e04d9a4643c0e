//! What goes to the client: answers as far as its windows and the queue allow, and words about the connection.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http::header::{self, HeaderMap, HeaderValue};
use http_body::Body as _;

use crate::encoder::Encoder;
use crate::frame::{MAX_PAYLOAD, Reason, flag, kind};
use crate::output::Output;
use crate::request::OF_CONNECTIONS;
use crate::stream::{Phase, Sending, Stream, Then};
use crate::trace::Trace;
use crate::{Came, Content, Service};

/// The window of a stream that nothing was said of.
const DEFAULT_WINDOW: i64 = 65_535;
/// Bodies are asked for more only while less than this waits to be written.
const ENOUGH: usize = 128 * 1024;
/// While more than this waits, nothing is read: whoever asks without listening makes no more work.
const TOO_MUCH: usize = 2 * ENOUGH;
/// A stream sends so much before it is another one's turn.
const TURN: usize = 64 * 1024;
/// The longest frame that is sent, whatever the client would take.
const LONGEST: usize = 64 * 1024;

/// The sending side of a connection.
#[derive(Debug)]
pub(crate) struct Sender {
    trace: Trace,
    pub output: Output,
    pub encoder: Encoder,
    /// Bytes the client takes on all streams.
    pub window: i64,
    /// What a new stream may send.
    pub initial_window: i64,
    /// Something of an answer was sent; for who counts pings.
    pub answered: bool,
    max_payload: usize,
    /// Streams that wait for room in the queue.
    crowded: VecDeque<usize>,
    /// Streams that wait for the connection's window.
    starved: VecDeque<usize>,
    /// For headers, which are as long as they are.
    scratch: Vec<u8>,
}

impl Sender {
    pub fn new(trace: Trace) -> Self {
        Self {
            trace,
            output: Output::default(),
            encoder: Encoder::default(),
            window: DEFAULT_WINDOW,
            initial_window: DEFAULT_WINDOW,
            answered: false,
            max_payload: MAX_PAYLOAD,
            crowded: VecDeque::new(),
            starved: VecDeque::new(),
            scratch: Vec::new(),
        }
    }

    /// The client takes frames of this length.
    pub fn limit_payload(&mut self, limit: usize) {
        self.max_payload = limit.min(LONGEST);
    }

    /// Whether the client has to listen before it is listened to again.
    pub const fn is_full(&self) -> bool {
        self.output.len() > TOO_MUCH
    }

    /// Bytes that may be sent now on a stream with this balance.
    fn window_for(&self, balance: i64) -> usize {
        self.window.min(self.initial_window + balance).max(0) as usize
    }

    pub fn window_update(&mut self, stream: u32, more: u32) {
        self.output.frame(kind::WINDOW_UPDATE, 0, stream, |out| {
            out.extend(more.to_be_bytes());
        });
    }

    pub fn reset(&mut self, stream: u32, reason: Reason) {
        self.trace.sent(kind::RST_STREAM, 0, stream);
        self.output.frame(kind::RST_STREAM, 0, stream, |out| {
            out.extend((reason as u32).to_be_bytes());
        });
    }

    pub fn ping(&mut self, flags: u8, payload: [u8; 8]) {
        self.output
            .frame(kind::PING, flags, 0, |out| out.extend(payload));
    }

    pub fn goaway(&mut self, last: u32, reason: Reason, text: &str) {
        self.trace.sent(kind::GOAWAY, 0, 0);
        self.output.frame(kind::GOAWAY, 0, 0, |out| {
            out.extend(last.to_be_bytes());
            out.extend((reason as u32).to_be_bytes());
            out.extend(text.as_bytes());
        });
    }

    /// Lets an answer's body answer what came, if nothing else of it waits to be sent. Returns how much that took.
    pub fn answer_at_once<S: Service>(&mut self, stream: &mut Stream<S>, came: Came<'_>) -> usize {
        let Phase::Sending(sending) = &mut stream.phase else {
            return 0;
        };
        let window = self.window_for(stream.send_balance);
        let waits = !sending.rest.is_empty() || !matches!(sending.then, Then::More);
        if waits || window == 0 || self.output.len() >= ENOUGH {
            return 0;
        }
        let room = window.min(self.max_payload);
        let mut answered = 0;
        let length = self.output.frame_if_any(kind::DATA, stream.id, |out| {
            answered = sending.body.answer_at_once(came, room, out);
        });
        if length > 0 {
            self.window -= length as i64;
            stream.send_balance -= length as i64;
            self.answered = true;
            self.trace.sent(kind::DATA, 0, stream.id);
        }
        answered
    }

    /// The next stream that waits for room or for the connection's window, if there is some.
    pub fn next_waiting<S: Service>(&mut self, streams: &mut [Stream<S>]) -> Option<usize> {
        if self.output.len() >= ENOUGH {
            return None;
        }
        if let Some(place) = self.crowded.pop_front() {
            streams[place].crowded = false;
            return Some(place);
        }
        if self.window <= 0 {
            return None;
        }
        let place = self.starved.pop_front()?;
        streams[place].starved = false;
        Some(place)
    }

    /// No stream waits for anything.
    pub fn forget_places(&mut self) {
        self.crowded = VecDeque::new();
        self.starved = VecDeque::new();
    }

    fn crowd<S: Service>(&mut self, stream: &mut Stream<S>, place: usize) {
        if !std::mem::replace(&mut stream.crowded, true) {
            self.crowded.push_back(place);
        }
    }

    /// Goes on with a call as far as possible. Whether its answer is complete.
    pub fn advance<S: Service>(&mut self, stream: &mut Stream<S>, place: usize) -> bool {
        let mut turn = TURN;
        let mut quiet = false;
        loop {
            match &mut stream.phase {
                Phase::Free | Phase::New(..) => return false,
                Phase::Answering(answer) => {
                    let cx = &mut Context::from_waker(&stream.waker);
                    let Poll::Ready(response) = Pin::new(answer).poll(cx) else {
                        return false;
                    };
                    let Some(sending) = self.begin(stream.id, stream.head_only, response) else {
                        return true;
                    };
                    stream.phase = Phase::Sending(sending);
                }
                Phase::Sending(sending) if !sending.rest.is_empty() => {
                    if self.output.len() >= ENOUGH || turn == 0 {
                        self.crowd(stream, place);
                        return false;
                    }
                    let window = self.window_for(stream.send_balance);
                    if window == 0 {
                        let alone = self.initial_window + stream.send_balance > 0;
                        if alone && !std::mem::replace(&mut stream.starved, true) {
                            self.starved.push_back(place);
                        }
                        return false;
                    }
                    let length = sending.rest.len().min(window).min(self.max_payload);
                    let piece = sending.rest.split_to(length);
                    let end = sending.rest.is_empty() && matches!(sending.then, Then::End);
                    self.window -= length as i64;
                    stream.send_balance -= length as i64;
                    turn = turn.saturating_sub(length);
                    self.answered = true;
                    let flags = if end { flag::END_STREAM } else { 0 };
                    self.trace.sent(kind::DATA, flags, stream.id);
                    self.output
                        .frame_around(kind::DATA, flags, stream.id, piece);
                    if end {
                        return true;
                    }
                }
                Phase::Sending(sending) => match &sending.then {
                    Then::More if quiet => return false,
                    Then::More => {
                        if self.output.len() >= ENOUGH {
                            self.crowd(stream, place);
                            return false;
                        }
                        if let Some(trailers) = sending.body.usual_trailers() {
                            self.scratch.clear();
                            self.encoder.usual(trailers, &mut self.scratch);
                            self.header_frames(stream.id, true);
                            return true;
                        }
                        let cx = &mut Context::from_waker(&stream.waker);
                        let Poll::Ready(frame) = Pin::new(&mut sending.body).poll_frame(cx) else {
                            return false;
                        };
                        quiet = sending.body.is_quiet();
                        take(sending, frame);
                    }
                    Then::Trailers(trailers) => {
                        self.scratch.clear();
                        self.encoder.trailers(trailers, &mut self.scratch);
                        self.header_frames(stream.id, true);
                        return true;
                    }
                    Then::End => {
                        self.output
                            .frame(kind::DATA, flag::END_STREAM, stream.id, |_| ());
                        return true;
                    }
                },
            }
        }
    }

    /// Sends the headers of an answer; the rest of it, if there is some.
    fn begin<B: Content>(
        &mut self,
        stream: u32,
        head_only: bool,
        response: Response<B>,
    ) -> Option<Sending<B>> {
        let (mut parts, body) = response.into_parts();
        let end = head_only || body.is_end_stream();
        complete(&mut parts.headers, body.size_hint().exact(), end);
        self.scratch.clear();
        self.encoder
            .headers(parts.status, &parts.headers, &mut self.scratch);
        self.encoder.usual(body.usual_headers(), &mut self.scratch);
        self.header_frames(stream, end);
        (!end).then(|| Sending {
            body,
            rest: Bytes::new(),
            then: Then::More,
        })
    }

    /// Sends the headers in `scratch`, in as many frames as they need.
    fn header_frames(&mut self, stream: u32, end: bool) {
        self.answered = true;
        let end = if end { flag::END_STREAM } else { 0 };
        self.trace.sent(kind::HEADERS, end, stream);
        let mut rest = self.scratch.as_slice();
        let mut first = true;
        while first || !rest.is_empty() {
            let (piece, more) = rest.split_at(rest.len().min(self.max_payload));
            rest = more;
            let last = if rest.is_empty() {
                flag::END_HEADERS
            } else {
                0
            };
            let (kind, flags) = if first {
                (kind::HEADERS, end | last)
            } else {
                (kind::CONTINUATION, last)
            };
            self.output
                .frame(kind, flags, stream, |out| out.extend_from_slice(piece));
            first = false;
        }
    }
}

/// Takes what a body gives next.
fn take<B>(
    sending: &mut Sending<B>,
    frame: Option<Result<http_body::Frame<Bytes>, std::convert::Infallible>>,
) where
    B: http_body::Body<Data = Bytes, Error = std::convert::Infallible>,
{
    let Some(Ok(frame)) = frame else {
        sending.then = Then::End;
        return;
    };
    match frame.into_data() {
        Ok(data) => {
            sending.rest = data;
            if sending.body.is_end_stream() {
                sending.then = Then::End;
            }
        }
        Err(frame) => {
            let trailers = frame.into_trailers().unwrap_or_default();
            sending.then = Then::Trailers(trailers);
        }
    }
}

/// Says how long the body is where that is known, and leaves out what HTTP/2 has no place for.
fn complete(headers: &mut HeaderMap, length: Option<u64>, end: bool) {
    if headers.keys().any(|name| OF_CONNECTIONS.contains(name)) {
        for name in OF_CONNECTIONS {
            headers.remove(name);
        }
    }
    if let Some(length) = length
        && !end
        && !headers.contains_key(header::CONTENT_LENGTH)
    {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
}
