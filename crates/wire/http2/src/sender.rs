//! Sending side of a connection: control frames, and responses subject to flow control and the
//! output limit.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http::header::{self, HeaderMap, HeaderValue};
use http_body::Body as _;

use crate::bandwidth_probe::{self, BandwidthProbe};
use crate::encoder::Encoder;
use crate::frame::{MAX_PAYLOAD_BYTES, Reason, flag, kind};
use crate::output::Output;
use crate::request::CONNECTION_HEADERS;
use crate::schedule::{Class, Schedule};
use crate::stream::{AfterData, Phase, Sending, Stream};
use crate::trace::Trace;
use crate::{Content, ReceivedData, Service};

/// The protocol's initial window size.
const DEFAULT_WINDOW: i64 = 65_535;
/// Response data is queued only while less than this is waiting to be written.
const SEND_PAUSE_BYTES: usize = 128 * 1024;
/// Reading pauses while more than this is waiting to be written, so that a client that does not
/// read cannot create more work.
const READ_PAUSE_BYTES: usize = 2 * SEND_PAUSE_BYTES;
/// Bytes that one stream sends before the next stream is served.
const STREAM_QUANTUM_BYTES: usize = 64 * 1024;
/// Maximum payload of a sent frame, even if the client accepts more.
const MAX_SEND_PAYLOAD_BYTES: usize = 64 * 1024;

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
    pub probe: BandwidthProbe,
    max_payload: usize,
    schedule: Schedule,
    /// Buffer for an encoded header block, which may span several frames.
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
            responded: false,
            probe: BandwidthProbe::default(),
            max_payload: MAX_PAYLOAD_BYTES,
            schedule: Schedule::default(),
            scratch: Vec::new(),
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

    /// Returns whether a stream is waiting for space in the output buffer.
    pub fn is_blocked_on_output(&self) -> bool {
        !self.schedule.is_empty() && self.window > 0
    }

    /// Returns whether the output buffer and the connection window have room for data.
    const fn has_room(&self) -> bool {
        self.output.len() < SEND_PAUSE_BYTES && self.window > 0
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
        self.responded = true;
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
        let window = self.window_for(stream.send_balance);
        let has_unsent = !sending.rest.is_empty() || !matches!(sending.after_data, AfterData::More);
        if has_unsent || window == 0 || self.output.len() >= SEND_PAUSE_BYTES {
            return 0;
        }
        let room = window.min(self.max_payload);
        let mut consumed = 0;
        let length = self.output.frame_if_any(kind::DATA, stream.id, |out| {
            consumed = sending.body.respond_inline(received, room, out);
        });
        if length > 0 {
            self.data_sent(length);
            stream.send_balance -= length as i64;
            self.trace.sent(kind::DATA, 0, stream.id);
        }
        consumed
    }

    /// Returns the next waiting stream and the class of its turn, if there is room for its data.
    pub fn next_waiting<S: Service>(
        &mut self,
        streams: &mut [Stream<S>],
    ) -> Option<(usize, Class)> {
        if !self.has_room() {
            return None;
        }
        let (slot, class) = self.schedule.pop()?;
        streams[slot].is_scheduled[class as usize] = false;
        Some((slot, class))
    }

    /// Frees the wait queues. Call this only when no stream is open.
    pub fn release_slots(&mut self) {
        self.schedule = Schedule::default();
    }

    /// Advances a call as far as possible. Returns whether its response is complete. While other
    /// streams wait, it sends data only if it has a `turn` for that data's class.
    ///
    /// The body is polled even without room, because the size of its next frame decides the class.
    /// A stream therefore holds at most one frame that is not in the output buffer.
    pub fn advance<S: Service>(
        &mut self,
        stream: &mut Stream<S>,
        slot: usize,
        turn: Option<Class>,
    ) -> bool {
        let mut quantum = STREAM_QUANTUM_BYTES;
        let mut idle = false;
        loop {
            match &mut stream.phase {
                Phase::Free | Phase::New(..) => return false,
                Phase::Handling(future) => {
                    let cx = &mut Context::from_waker(&stream.waker);
                    let Poll::Ready(response) = Pin::new(future).poll(cx) else {
                        return false;
                    };
                    let Some(sending) = self.send_head(stream.id, stream.head_only, response)
                    else {
                        return true;
                    };
                    stream.phase = Phase::Sending(sending);
                }
                Phase::Sending(sending) if !sending.rest.is_empty() => {
                    let class = sending.body.class().unwrap_or(Class::of(sending.burst));
                    let window = self.window_for(stream.send_balance);
                    let is_next = self.schedule.is_empty() || turn == Some(class);
                    if window == 0 || quantum == 0 || !is_next || !self.has_room() {
                        // Without stream window, the next window update wakes the stream.
                        if self.initial_window + stream.send_balance > 0
                            && !std::mem::replace(&mut stream.is_scheduled[class as usize], true)
                        {
                            self.schedule.push(class, slot);
                        }
                        let cx = &mut Context::from_waker(&stream.waker);
                        sending.body.poll_ahead(cx);
                        return false;
                    }
                    let length = sending.rest.len().min(window).min(self.max_payload);
                    let chunk = sending.rest.split_to(length);
                    let end =
                        sending.rest.is_empty() && matches!(sending.after_data, AfterData::End);
                    stream.send_balance -= length as i64;
                    quantum = quantum.saturating_sub(length);
                    let flags = if end { flag::END_STREAM } else { 0 };
                    self.trace.sent(kind::DATA, flags, stream.id);
                    self.output
                        .frame_with_payload(kind::DATA, flags, stream.id, chunk);
                    self.data_sent(length);
                    self.schedule.sent(class, length);
                    if end {
                        return true;
                    }
                }
                Phase::Sending(sending) => match &sending.after_data {
                    AfterData::More if idle => {
                        sending.burst = 0;
                        return false;
                    }
                    AfterData::More => {
                        if let Some(trailers) = sending.body.take_static_trailers() {
                            self.scratch.clear();
                            self.encoder.static_fields(trailers, &mut self.scratch);
                            self.header_frames(stream.id, true);
                            return true;
                        }
                        let cx = &mut Context::from_waker(&stream.waker);
                        let Poll::Ready(frame) = Pin::new(&mut sending.body).poll_frame(cx) else {
                            sending.burst = 0;
                            return false;
                        };
                        idle = sending.body.is_idle();
                        store_frame(sending, frame);
                    }
                    AfterData::Trailers(trailers) => {
                        self.scratch.clear();
                        self.encoder.trailers(trailers, &mut self.scratch);
                        self.header_frames(stream.id, true);
                        return true;
                    }
                    AfterData::End => {
                        self.output
                            .frame(kind::DATA, flag::END_STREAM, stream.id, |_| ());
                        return true;
                    }
                },
            }
        }
    }

    /// Sends the headers of a response. Returns the state for sending its body, if it has one.
    fn send_head<B: Content>(
        &mut self,
        stream: u32,
        head_only: bool,
        response: Response<B>,
    ) -> Option<Sending<B>> {
        let (mut parts, body) = response.into_parts();
        let end = head_only || body.is_end_stream();
        fix_headers(&mut parts.headers, body.size_hint().exact(), end);
        self.scratch.clear();
        self.encoder
            .headers(parts.status, &parts.headers, &mut self.scratch);
        self.encoder
            .static_fields(body.static_headers(), &mut self.scratch);
        self.header_frames(stream, end);
        (!end).then(|| Sending {
            body,
            rest: Bytes::new(),
            burst: 0,
            after_data: AfterData::More,
        })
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
fn store_frame<B>(
    sending: &mut Sending<B>,
    frame: Option<Result<http_body::Frame<Bytes>, std::convert::Infallible>>,
) where
    B: http_body::Body<Data = Bytes, Error = std::convert::Infallible>,
{
    let Some(Ok(frame)) = frame else {
        sending.after_data = AfterData::End;
        return;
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
fn fix_headers(headers: &mut HeaderMap, length: Option<u64>, end: bool) {
    if headers.keys().any(|name| CONNECTION_HEADERS.contains(name)) {
        for name in CONNECTION_HEADERS {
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
