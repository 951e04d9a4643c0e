//! Sending side of a connection: control frames, and responses subject to flow control and the
//! output limit.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Response, StatusCode};
use http_body::Body as _;

use crate::bandwidth_probe::{self, BandwidthProbe};
use crate::encoder::Encoder;
use crate::frame::{MAX_PAYLOAD_BYTES, Reason, flag, kind};
use crate::link_speed::{LinkSpeed, Meter};
use crate::output::Output;
use crate::request::CONNECTION_HEADERS;
use crate::schedule::{Class, Schedule};
use crate::stream::{AfterData, DelayedHeaders, Phase, Sending, Stream};
use crate::trace::Trace;
use crate::unsent::Unsent;
use crate::{Content, ReceivedData, Service, StaticHeaders};

/// The protocol's initial window size.
const DEFAULT_WINDOW: i64 = 65_535;
/// Response data is queued only while less than this is waiting to be written.
const SEND_PAUSE_BYTES: usize = 128 * 1024;
/// Like [`SEND_PAUSE_BYTES`], while the server's pool for responses is full or the link is slow.
const THROTTLED_SEND_PAUSE_BYTES: usize = 16 * 1024;
/// Reading pauses while more than this is waiting to be written, so that a client that does not
/// read cannot create more work.
const READ_PAUSE_BYTES: usize = 2 * SEND_PAUSE_BYTES;
/// Bytes that one stream sends before the next stream is served.
const STREAM_QUANTUM_BYTES: usize = 64 * 1024;
/// Maximum payload of a sent frame, even if the client accepts more.
const MAX_SEND_PAYLOAD_BYTES: usize = 64 * 1024;

/// The reason why a stream is advanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It was woken.
    Woken,
    /// It may send data of this class ahead of other waiting streams.
    Send(Class),
    /// It may produce a frame ahead of parked streams.
    Produce,
}

/// The sending side of a connection.
#[derive(Debug)]
pub(crate) struct Sender {
    trace: Trace,
    pub output: Output,
    pub encoder: Encoder,
    /// The connection's send window.
    pub window: i64,
    /// The initial send window of a stream.
    pub initial_window: i64,
    /// Whether response headers or data were sent since the last ping, for the ping policy.
    pub responded: bool,
    /// Whether data was sent since the last check for stalls.
    pub has_sent_data: bool,
    /// The response bytes so far.
    pub sent_bytes: u64,
    pub probe: BandwidthProbe,
    pub link: Meter,
    pub unsent: Unsent,
    max_payload: usize,
    schedule: Schedule,
    /// Buffer for an encoded header block, which may span several frames.
    scratch: Vec<u8>,
    /// Buffer for an inline response.
    inline: Vec<u8>,
}

impl Sender {
    pub fn new(trace: Trace) -> Self {
        Self {
            trace,
            output: Output::default(),
            encoder: Encoder::default(),
            window: DEFAULT_WINDOW,
            initial_window: DEFAULT_WINDOW,
            responded: false,
            has_sent_data: false,
            sent_bytes: 0,
            probe: BandwidthProbe::default(),
            link: Meter::new(Instant::now()),
            unsent: Unsent::new(),
            max_payload: MAX_PAYLOAD_BYTES,
            schedule: Schedule::default(),
            scratch: Vec::new(),
            inline: Vec::new(),
        }
    }

    /// Applies the client's `SETTINGS_MAX_FRAME_SIZE`.
    pub fn limit_payload(&mut self, limit: usize) {
        self.max_payload = limit.min(MAX_SEND_PAYLOAD_BYTES);
    }

    /// Returns whether reading must pause until the client has read some output.
    pub const fn is_full(&self) -> bool {
        self.output.len() > READ_PAUSE_BYTES
    }

    /// Returns whether the output buffer and the connection window have room for data.
    fn has_room(&self) -> bool {
        let queued = self.output.len();
        self.window > 0
            && (queued < THROTTLED_SEND_PAUSE_BYTES
                || (queued < SEND_PAUSE_BYTES
                    && self.link.speed != LinkSpeed::Slow
                    && !self.unsent.pool().is_full()))
    }

    /// Returns whether there is memory for another frame.
    fn has_memory(&self) -> bool {
        (self.unsent.is_within_allowance() && self.schedule.is_empty())
            || !self.unsent.pool().is_full()
    }

    /// Returns whether a call may run until it has produced a frame. Otherwise parks it.
    pub fn run_or_park<S: Service>(&mut self, stream: &mut Stream<S>, slot: usize) -> bool {
        // A call with a large request holds memory that others may wait for, until it has responded.
        let is_uploading =
            stream.received >= MAX_PAYLOAD_BYTES && matches!(stream.phase, Phase::Handling(_));
        if stream.is_urgent || is_uploading || (self.unsent.parked.is_empty() && self.has_memory())
        {
            return true;
        }
        if !std::mem::replace(&mut stream.is_parked, true) {
            self.unsent.parked.push_back(slot);
        }
        false
    }

    /// Charges the pool for what the connection holds now.
    pub fn account(&mut self) {
        self.unsent.account(self.output.len());
    }

    /// Returns how many bytes a stream with this window balance may send now.
    fn window_for(&self, balance: i64) -> usize {
        self.window.min(self.initial_window + balance).max(0) as usize
    }

    pub fn window_update(&mut self, stream: u32, increment: u32) {
        self.output.frame(kind::WINDOW_UPDATE, 0, stream, |out| {
            out.extend(increment.to_be_bytes());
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

    /// Acknowledges the waiting bandwidth probe, if there is one.
    pub fn acknowledge_probe(&mut self) {
        if self.probe.take() {
            self.ping(flag::ACK, bandwidth_probe::PAYLOAD);
        }
    }

    /// Accounts for a DATA frame that was just queued.
    fn data_sent(&mut self, length: usize) {
        self.window -= length as i64;
        self.sent_bytes += length as u64;
        self.responded = true;
        self.has_sent_data = true;
        if self.probe.sent(length, self.initial_window) {
            self.ping(flag::ACK, bandwidth_probe::PAYLOAD);
        }
    }

    pub fn goaway(&mut self, last: u32, reason: Reason, text: &str) {
        self.trace.sent(kind::GOAWAY, 0, 0);
        self.output.frame(kind::GOAWAY, 0, 0, |out| {
            out.extend(last.to_be_bytes());
            out.extend((reason as u32).to_be_bytes());
            out.extend(text.as_bytes());
        });
    }

    /// Lets a response body respond to request data inline, unless it has unsent output. Returns
    /// the number of request bytes consumed.
    pub fn respond_inline<S: Service>(
        &mut self,
        stream: &mut Stream<S>,
        received: ReceivedData<'_>,
    ) -> usize {
        let Phase::Sending(sending) = &mut stream.phase else {
            return 0;
        };
        if !sending.rest.is_empty() || !matches!(sending.after_data, AfterData::More) {
            return 0;
        }
        let mut data = received.data;
        while !data.is_empty() && self.output.len() < SEND_PAUSE_BYTES {
            let room = self.window_for(stream.send_balance).min(self.max_payload);
            self.inline.clear();
            let rest = ReceivedData { data, ..received };
            match sending.body.respond_inline(rest, room, &mut self.inline) {
                0 => break,
                consumed => data = &data[consumed..],
            }
            self.send_delayed_headers(stream.id, sending);
            let payload = &self.inline;
            self.output
                .frame(kind::DATA, 0, stream.id, |out| out.extend(payload));
            stream.send_balance -= self.inline.len() as i64;
            self.data_sent(self.inline.len());
            self.trace.sent(kind::DATA, 0, stream.id);
        }
        received.data.len() - data.len()
    }

    /// Returns the next waiting stream and its turn, if there is room for its data.
    pub fn next_waiting<S: Service>(&mut self, streams: &mut [Stream<S>]) -> Option<(usize, Turn)> {
        if self.has_room()
            && let Some((slot, class)) = self.schedule.pop()
        {
            streams[slot].is_scheduled[class as usize] = false;
            return Some((slot, Turn::Send(class)));
        }
        if self.unsent.parked.is_empty() || !self.has_memory() {
            return None;
        }
        let slot = self.unsent.parked.pop_front()?;
        streams[slot].is_parked = false;
        Some((slot, Turn::Produce))
    }

    /// Frees the wait queues. Call this only when no stream is open.
    pub fn release_slots(&mut self) {
        self.schedule = Schedule::default();
        self.unsent.parked = VecDeque::new();
    }

    /// Advances a call as far as possible. Returns whether its response is complete.
    ///
    /// The body is polled even without room, because the size of its next frame decides the class.
    /// A stream therefore holds at most one frame that is not in the output buffer.
    pub fn advance<S: Service>(&mut self, stream: &mut Stream<S>, slot: usize, turn: Turn) -> bool {
        let mut quantum = STREAM_QUANTUM_BYTES;
        let mut idle = false;
        let mut is_admitted = turn == Turn::Produce;
        loop {
            if stream.has_unsent() {
                match self.send_data(stream, slot, turn, &mut quantum) {
                    Poll::Ready(false) => continue,
                    result => return result.is_ready(),
                }
            }
            if let Phase::Sending(sending) = &mut stream.phase {
                if self.send_end(stream.id, sending) {
                    return true;
                }
                if idle {
                    sending.burst = 0;
                    return false;
                }
                is_admitted |= sending.body.has_backlog();
            }
            if !is_admitted && !self.run_or_park(stream, slot) {
                return false;
            }
            let cx = &mut Context::from_waker(&stream.waker);
            match &mut stream.phase {
                Phase::Free | Phase::New(..) => return false,
                Phase::Handling(future) => {
                    let Poll::Ready(response) = Pin::new(future).poll(cx) else {
                        return false;
                    };
                    match self.send_head(stream.id, stream.head_only, response) {
                        Some(sending) => stream.phase = Phase::Sending(sending),
                        None => return true,
                    }
                    is_admitted = true;
                }
                Phase::Sending(sending) => {
                    let Poll::Ready(frame) = Pin::new(&mut sending.body).poll_frame(cx) else {
                        sending.burst = 0;
                        return false;
                    };
                    idle = sending.body.is_idle();
                    is_admitted = false;
                    store_frame(sending, frame);
                    if !matches!(sending.after_data, AfterData::Trailers(_)) {
                        self.send_delayed_headers(stream.id, sending);
                    }
                    if !sending.rest.is_empty() {
                        stream.held = self.unsent.hold(sending.rest.len());
                    }
                }
            }
        }
    }

    /// Queues one DATA frame of a stream that has unsent data, and returns whether it has ended the
    /// stream. While other streams wait, that needs a `turn` for the data's class.
    fn send_data<S: Service>(
        &mut self,
        stream: &mut Stream<S>,
        slot: usize,
        turn: Turn,
        quantum: &mut usize,
    ) -> Poll<bool> {
        let Phase::Sending(sending) = &mut stream.phase else {
            return Poll::Pending;
        };
        let class = sending.body.class().unwrap_or(Class::of(sending.burst));
        let window = self.window_for(stream.send_balance);
        let is_next = self.schedule.is_empty() || turn == Turn::Send(class);
        if window == 0 || *quantum == 0 || !is_next || !self.has_room() {
            // Without stream window, the next window update wakes the stream.
            if self.initial_window + stream.send_balance > 0
                && !std::mem::replace(&mut stream.is_scheduled[class as usize], true)
            {
                self.schedule.push(class, slot);
            }
            let cx = &mut Context::from_waker(&stream.waker);
            sending.body.poll_ahead(cx);
            self.account();
            return Poll::Pending;
        }
        let length = sending.rest.len().min(window).min(self.max_payload);
        let chunk = sending.rest.split_to(length);
        if sending.rest.is_empty() {
            self.unsent.release(&mut stream.held);
        }
        let end = sending.rest.is_empty() && matches!(sending.after_data, AfterData::End);
        stream.send_balance -= length as i64;
        stream.idle_checks = 0;
        *quantum = quantum.saturating_sub(length);
        let flags = if end { flag::END_STREAM } else { 0 };
        self.trace.sent(kind::DATA, flags, stream.id);
        self.output
            .frame_with_payload(kind::DATA, flags, stream.id, chunk);
        self.data_sent(length);
        self.schedule.sent(class, length);
        Poll::Ready(end)
    }

    /// Ends a response whose data has been sent. Returns false if its body may have more.
    fn send_end<B: Content>(&mut self, stream: u32, sending: &mut Sending<B>) -> bool {
        match &sending.after_data {
            AfterData::More => match sending.body.take_static_trailers() {
                Some(trailers) => {
                    self.begin_block(sending.delayed_headers.as_ref());
                    self.static_trailers(stream, trailers);
                }
                None => return false,
            },
            AfterData::Trailers(_) if sending.body.is_refused() => {
                self.reset(stream, Reason::RefusedStream);
            }
            AfterData::Trailers(trailers) => {
                self.begin_block(sending.delayed_headers.as_ref());
                self.encoder.trailers(trailers, &mut self.scratch);
                self.header_frames(stream, true);
            }
            AfterData::Abort => self.reset(stream, Reason::Internal),
            AfterData::End => self
                .output
                .frame(kind::DATA, flag::END_STREAM, stream, |_| ()),
        }
        true
    }

    /// Ends a response with its [`Content::stall_trailers`]. Returns false if it has none.
    pub fn send_stall_trailers<S: Service>(&mut self, stream: &Stream<S>) -> bool {
        let Phase::Sending(sending) = &stream.phase else {
            return false;
        };
        self.begin_block(sending.delayed_headers.as_ref());
        let trailers = sending.body.stall_trailers();
        trailers
            .map(|trailers| self.static_trailers(stream.id, trailers))
            .is_some()
    }

    /// Starts a header block in `scratch`, with a response's delayed headers if it has any.
    fn begin_block(&mut self, delayed_headers: Option<&DelayedHeaders>) {
        let encoder = &mut self.encoder;
        let block = &mut self.scratch;
        block.clear();
        match delayed_headers {
            None => {}
            Some(DelayedHeaders::Own(headers)) => encoder.headers(StatusCode::OK, headers, block),
            Some(DelayedHeaders::Constant(headers)) => {
                encoder.headers(StatusCode::OK, &HeaderMap::new(), block);
                encoder.static_fields(headers, block);
            }
        }
    }

    fn send_delayed_headers<B>(&mut self, stream: u32, sending: &mut Sending<B>) {
        if let Some(headers) = sending.delayed_headers.take() {
            self.begin_block(Some(&headers));
            self.header_frames(stream, false);
        }
    }

    /// Completes the header block in `scratch`, and ends the stream with it.
    fn static_trailers(&mut self, stream: u32, trailers: StaticHeaders) {
        self.encoder.static_fields(trailers, &mut self.scratch);
        self.header_frames(stream, true);
    }

    /// Sends or delays the headers of a response. Returns the state for sending its body, if it has one.
    fn send_head<B: Content>(
        &mut self,
        stream: u32,
        head_only: bool,
        response: Response<B>,
    ) -> Option<Sending<B>> {
        let (mut parts, body) = response.into_parts();
        if body.is_end_stream() && body.is_refused() {
            self.reset(stream, Reason::RefusedStream);
            return None;
        }
        let end = head_only || body.is_end_stream();
        let constant = parts.headers.is_empty().then(|| body.static_headers());
        let length = body.size_hint().exact().filter(|_| !body.is_end_stream());
        fix_headers(&mut parts.headers, length);
        if !end && body.delays_headers() && parts.status == StatusCode::OK {
            let own = || DelayedHeaders::Own(Box::new(parts.headers));
            let headers = constant.map_or_else(own, DelayedHeaders::Constant);
            return Some(Sending::new(body, Some(headers)));
        }
        self.scratch.clear();
        self.encoder
            .headers(parts.status, &parts.headers, &mut self.scratch);
        self.encoder
            .static_fields(constant.unwrap_or_default(), &mut self.scratch);
        self.header_frames(stream, end);
        (!end).then(|| Sending::new(body, None))
    }

    /// Sends the header block in `scratch`, split into as many frames as needed.
    fn header_frames(&mut self, stream: u32, end: bool) {
        self.responded = true;
        let end = if end { flag::END_STREAM } else { 0 };
        self.trace.sent(kind::HEADERS, end, stream);
        let mut rest = self.scratch.as_slice();
        let mut first = true;
        while first || !rest.is_empty() {
            let (chunk, more) = rest.split_at(rest.len().min(self.max_payload));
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
                .frame(kind, flags, stream, |out| out.extend_from_slice(chunk));
            first = false;
        }
    }
}

/// Stores the next frame of a body in `sending`.
fn store_frame<B: Content>(
    sending: &mut Sending<B>,
    frame: Option<Result<http_body::Frame<Bytes>, B::Error>>,
) {
    let frame = match frame {
        Some(Ok(frame)) => frame,
        Some(Err(_)) => return sending.after_data = AfterData::Abort,
        None => return sending.after_data = AfterData::End,
    };
    match frame.into_data() {
        Ok(data) => {
            sending.burst = sending.burst.saturating_add(data.len());
            sending.rest = data;
            if sending.body.is_end_stream() {
                sending.after_data = AfterData::End;
            }
        }
        Err(frame) => {
            let trailers = frame.into_trailers().unwrap_or_default();
            sending.after_data = AfterData::Trailers(trailers);
        }
    }
}

/// Adds `content-length` if it is known, and removes the headers that HTTP/2 forbids.
fn fix_headers(headers: &mut HeaderMap, length: Option<u64>) {
    if headers.keys().any(|name| CONNECTION_HEADERS.contains(name)) {
        for name in CONNECTION_HEADERS {
            headers.remove(name);
        }
    }
    if let Some(length) = length
        && !headers.contains_key(header::CONTENT_LENGTH)
    {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
}
