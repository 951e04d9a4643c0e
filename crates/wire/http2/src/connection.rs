//! Connection state machine: parses frames, runs calls and queues frames to send. It performs no
//! I/O.

mod calls;
mod control;
mod credit;
mod stalls;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use http::Method;

use crate::backlog::Backlog;
use crate::field::Value;
use crate::frame::{
    self, FrameHeader, HEADER_BYTES, MAX_PAYLOAD_BYTES, Reason, flag, kind, setting,
};
use crate::head_cache::HeadCache;
use crate::header_memory::PartialBlock;
use crate::hpack::Decoder;
use crate::intake::Counters;
use crate::options::Options;
use crate::pings::Strikes;
use crate::receive_window::ReceiveWindow;
use crate::request::{Rejection, RequestBuilder};
use crate::sender::Sender;
use crate::stream::{Opening, Phase, Stream};
use crate::trace::Trace;
use crate::wake::ReadyQueue;
use crate::{ReceivedData, Service};
pub(crate) use stalls::STALL_CHECK_INTERVAL;
use stalls::Stalls;

/// The protocol's initial window of a connection and of a stream.
const DEFAULT_WINDOW: u32 = 65_535;
/// The protocol's maximum window size.
const MAX_WINDOW: i64 = (1 << 31) - 1;
/// Maximum number of consecutive frames that neither open a stream nor carry data.
const MAX_IDLE_FRAMES: u32 = 10_000;
/// Maximum number of remembered streams that were closed while the client was still sending.
const MAX_ABANDONED_STREAMS: usize = 1024;
/// Number of calls that a connection polls before it yields to other tasks on the thread.
pub(crate) const POLL_BUDGET: usize = 128;
/// Number of response bytes that count as one poll toward [`POLL_BUDGET`].
const BYTES_PER_POLL: usize = 4096;
/// Number of frames read plus streams scanned after which a connection yields.
const READ_BUDGET: usize = 2048;
/// Maximum number of stream slots that an idle connection retains.
const MAX_IDLE_SLOTS: usize = 64;
/// Payload of the ping whose acknowledgement shows that the client has seen the first GOAWAY.
const DRAIN_PING: [u8; 8] = *b"draining";
/// Payload of keep-alive pings.
const KEEPALIVE_PING: [u8; 8] = *b"alive?\0\0";

/// A connection error, with the debug data for its GOAWAY frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionError {
    pub reason: Reason,
    pub text: &'static str,
}

const fn connection_error(reason: Reason, text: &'static str) -> ConnectionError {
    ConnectionError { reason, text }
}

const fn protocol_error(text: &'static str) -> ConnectionError {
    connection_error(Reason::Protocol, text)
}

/// The shutdown state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// The first GOAWAY was sent. Calls that the client sent before seeing it are still accepted.
    Draining,
    /// The final GOAWAY was sent. New calls are not accepted.
    Closing,
    /// A connection error occurred. Only its GOAWAY remains to be sent.
    Failed,
}

/// The state of one client connection.
pub(crate) struct Connection<S: Service> {
    service: S,
    options: Options,
    trace: Trace,
    decoder: Decoder,
    head_cache: HeadCache<S::Head>,
    pub sender: Sender,
    /// When the data being processed was read from the socket.
    pub read_at: Instant,
    /// The received prefix of an incomplete frame.
    partial: Vec<u8>,
    block: Option<PartialBlock>,
    streams: Vec<Stream<S>>,
    slots: HashMap<u32, usize>,
    free_slots: Vec<usize>,
    /// The slots and stream IDs of calls that have not been started.
    unstarted: VecDeque<(usize, u32)>,
    /// Streams that were closed before their request was complete.
    abandoned: VecDeque<u32>,
    last_id: u32,
    settings_received: bool,
    state: State,
    ready: Arc<ReadyQueue>,
    woken: Vec<usize>,
    backlog: Backlog,
    receive_window: ReceiveWindow,
    idle_frames: u32,
    /// DATA frames received since the last write attempt.
    data_frames: usize,
    /// Frames read plus streams scanned since the connection last yielded.
    read_cost: usize,
    /// Whether a call has started or finished since the connection last yielded.
    calls_changed: bool,
    /// Whether SETTINGS has enlarged all stream windows and the blocked streams have yet to be
    /// woken.
    windows_grew: bool,
    strikes: Strikes,
    intake: Arc<Counters>,
    stalls: Stalls,
}

impl<S: Service> Connection<S> {
    pub fn new(service: S, mut options: Options, trace: Trace) -> Self {
        let backlog = Backlog::new();
        options.stream_window = options.stream_window.min(backlog.max_stream_window());
        let mut connection = Self {
            service,
            options,
            decoder: Decoder::default(),
            head_cache: HeadCache::default(),
            sender: Sender::new(trace.clone()),
            trace,
            read_at: Instant::now(),
            partial: Vec::new(),
            block: None,
            streams: Vec::new(),
            slots: HashMap::new(),
            free_slots: Vec::new(),
            unstarted: VecDeque::new(),
            abandoned: VecDeque::new(),
            last_id: 0,
            settings_received: false,
            state: State::Open,
            ready: Arc::default(),
            woken: Vec::new(),
            backlog,
            receive_window: ReceiveWindow::new(options.adaptive_window, Instant::now()),
            idle_frames: 0,
            data_frames: 0,
            read_cost: 0,
            calls_changed: false,
            windows_grew: false,
            strikes: Strikes::default(),
            intake: Arc::default(),
            stalls: Stalls::default(),
        };
        connection.send_preface();
        connection
    }

    fn send_preface(&mut self) {
        let mut settings = vec![
            (setting::INITIAL_WINDOW_SIZE, self.options.stream_window),
            (
                setting::MAX_HEADER_LIST_SIZE,
                self.options.max_header_list as u32,
            ),
        ];
        if let Some(limit) = self.options.max_concurrent_streams {
            settings.push((setting::MAX_CONCURRENT_STREAMS, limit));
        }
        self.sender.output.frame(kind::SETTINGS, 0, 0, |out| {
            for (name, value) in settings {
                out.extend(name.to_be_bytes());
                out.extend(value.to_be_bytes());
            }
        });
        self.send_credit();
    }

    /// Returns the queue of woken streams.
    pub const fn ready(&self) -> &Arc<ReadyQueue> {
        &self.ready
    }

    /// Returns whether only queued output remains to be written.
    pub fn is_finished(&self) -> bool {
        self.state == State::Failed || (self.state == State::Closing && self.slots.is_empty())
    }

    /// Returns whether the client caused a connection error.
    pub fn has_failed(&self) -> bool {
        self.state == State::Failed
    }

    /// Processes received bytes. New calls start only in the next [`Self::run`], so a call that is
    /// reset immediately costs nothing.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.intake.record_read();
        if let Err(error) = self
            .frames(bytes)
            .and_then(|()| self.wake_unblocked_streams())
        {
            self.fail(error);
        }
    }

    /// Resets the fairness counters after the connection has yielded.
    pub const fn reset_budget(&mut self) {
        self.read_cost = 0;
        self.calls_changed = false;
    }

    /// Returns whether the read budget is used up until the connection yields.
    pub const fn is_read_budget_spent(&self) -> bool {
        self.read_cost > READ_BUDGET
    }

    /// Returns whether only ongoing responses have run since the last yield. These can continue
    /// indefinitely, so reading must not wait for them. Reading does wait while calls start and
    /// finish, or new calls would pile up.
    pub const fn is_streaming(&self) -> bool {
        !self.calls_changed
    }

    /// Reports the end of a write attempt to the service. `written` is whether any bytes were
    /// written.
    pub fn after_write(&mut self, written: bool) {
        self.sender.account();
        if written {
            self.stalls.blocked_checks = 0;
            self.intake.set_sent(self.sender.sent_bytes);
        }
        let data_frames = std::mem::take(&mut self.data_frames);
        if written && data_frames > 0 {
            self.service.on_responded(data_frames);
        }
    }

    fn fail(&mut self, fault: ConnectionError) {
        if self.state == State::Failed {
            return;
        }
        tracing::debug!(remote = %self.trace, reason = ?fault.reason, "{}", fault.text);
        self.sender.goaway(self.last_id, fault.reason, fault.text);
        self.state = State::Failed;
        for stream in &mut self.streams {
            self.sender.unsent.release(&mut stream.held);
            self.backlog.finish(&mut stream.running);
            self.backlog.remove(stream.close());
        }
        self.slots.clear();
        self.unstarted.clear();
        self.sender.release_slots();
    }

    fn frames(&mut self, mut bytes: &[u8]) -> Result<(), ConnectionError> {
        while !bytes.is_empty() && self.state != State::Failed {
            if self.partial.is_empty()
                && let Some(head) = bytes.first_chunk::<HEADER_BYTES>()
            {
                let head = self.parse_frame_header(head)?;
                if let Some(payload) = bytes[HEADER_BYTES..].get(..head.length) {
                    bytes = &bytes[HEADER_BYTES + head.length..];
                    self.frame(head, payload)?;
                    continue;
                }
            }
            self.complete_partial(&mut bytes)?;
        }
        Ok(())
    }

    /// Appends bytes to the partial frame, and processes the frame once it is complete.
    fn complete_partial(&mut self, bytes: &mut &[u8]) -> Result<(), ConnectionError> {
        let wanted = match self.partial.first_chunk::<HEADER_BYTES>() {
            Some(head) => HEADER_BYTES + self.parse_frame_header(head)?.length,
            None => HEADER_BYTES,
        };
        let take = (wanted - self.partial.len()).min(bytes.len());
        self.partial.extend_from_slice(&bytes[..take]);
        *bytes = &bytes[take..];
        let Some(head) = self.partial.first_chunk::<HEADER_BYTES>() else {
            return Ok(());
        };
        let head = self.parse_frame_header(head)?;
        if self.partial.len() == HEADER_BYTES + head.length {
            let mut frame = std::mem::take(&mut self.partial);
            let result = self.frame(head, &frame[HEADER_BYTES..]);
            // Most frames arrive whole, so do not retain a large buffer on an idle connection.
            if frame.capacity() <= 1024 {
                frame.clear();
                self.partial = frame;
            }
            result?;
        }
        Ok(())
    }

    fn parse_frame_header(
        &self,
        bytes: &[u8; HEADER_BYTES],
    ) -> Result<FrameHeader, ConnectionError> {
        let head = FrameHeader::parse(bytes);
        if head.length > MAX_PAYLOAD_BYTES {
            return Err(connection_error(Reason::FrameSize, "a frame is too long"));
        }
        if !self.settings_received && (head.kind != kind::SETTINGS || head.has(flag::ACK)) {
            return Err(protocol_error("the first frame is no SETTINGS"));
        }
        Ok(head)
    }

    fn frame(&mut self, head: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if let Some(block) = &self.block
            && (head.kind != kind::CONTINUATION || head.stream != block.stream)
        {
            return Err(protocol_error("headers are interrupted"));
        }
        self.trace.received(head, payload);
        self.read_cost += 1;
        match head.kind {
            kind::DATA => self.data(head, payload),
            kind::HEADERS => self.headers(head, payload),
            kind::CONTINUATION => self.continuation(head, payload),
            kind::WINDOW_UPDATE => self.window_update(head, payload),
            kind::RST_STREAM => self.rst_stream(head, payload),
            kind::PING => self.ping(head, payload),
            kind::SETTINGS => self.settings(head, payload),
            kind::PRIORITY => self.priority(head, payload),
            kind::GOAWAY if head.stream != 0 => Err(protocol_error("GOAWAY on a stream")),
            kind::PUSH_PROMISE => Err(protocol_error("a client pushes")),
            // After its GOAWAY, the client closes once its calls finish. Unknown frame types are
            // ignored.
            _ => self.idle_frame(),
        }
    }

    fn idle_frame(&mut self) -> Result<(), ConnectionError> {
        self.idle_frames += 1;
        if self.idle_frames > MAX_IDLE_FRAMES {
            return Err(connection_error(
                Reason::EnhanceYourCalm,
                "too many frames for nothing",
            ));
        }
        Ok(())
    }

    /// Returns whether a stream is idle in the protocol's sense: it was never opened.
    const fn is_idle(&self, stream: u32) -> bool {
        stream > self.last_id || stream.is_multiple_of(2)
    }

    fn data(&mut self, head: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if self.is_idle(head.stream) {
            return Err(protocol_error("DATA on a stream that was never opened"));
        }
        // Padding counts toward flow control.
        let length = payload.len();
        self.return_connection_window(length);
        let data =
            frame::without_padding(head, payload).ok_or(protocol_error("too much padding"))?;
        let Some(&slot) = self.slots.get(&head.stream) else {
            if !self.is_abandoned(head) {
                self.sender.reset(head.stream, Reason::StreamClosed);
            }
            return Ok(());
        };
        if data.is_empty() && !head.has(flag::END_STREAM) {
            self.idle_frame()?;
        } else {
            self.idle_frames = 0;
            self.data_frames += 1;
        }
        let stream = &mut self.streams[slot];
        stream.unread += length;
        stream.received = stream.received.saturating_add(length);
        self.backlog.add(length);
        stream.receive_window -= length as i64;
        if !stream.remote_open {
            self.reset_stream(slot, Reason::StreamClosed);
            return Ok(());
        }
        if stream.receive_window < 0 {
            self.reset_stream(slot, Reason::FlowControl);
            return Ok(());
        }
        if !matches!(stream.phase, Phase::Sending(_)) {
            self.intake
                .record_data(head.stream, length, self.last_id, self.slots.len());
        }
        let consumed = match &stream.inbox {
            Some(inbox) if !data.is_empty() && inbox.is_awaited() => {
                let at = self.read_at;
                self.sender
                    .respond_inline(stream, ReceivedData { data, at })
            }
            _ => 0,
        };
        let rest = &data[consumed..];
        match &stream.inbox {
            Some(inbox) if !rest.is_empty() => inbox.push(rest),
            Some(_) => {}
            None => stream.buffer_early(data),
        }
        // Padding is consumed immediately, like the bytes handled inline.
        self.consume(slot, length - rest.len());
        if head.has(flag::END_STREAM) {
            self.end_of_request(slot);
        }
        self.exempt_if_awaited(slot);
        self.update_throttle();
        if self.backlog.must_shed() {
            self.shed_backlog();
        }
        Ok(())
    }

    /// Returns whether a frame belongs to a stream that was closed before its request was complete.
    fn is_abandoned(&mut self, head: FrameHeader) -> bool {
        let Some(at) = self.abandoned.iter().position(|id| *id == head.stream) else {
            return false;
        };
        if head.has(flag::END_STREAM) {
            self.abandoned.remove(at);
        }
        true
    }

    fn end_of_request(&mut self, slot: usize) {
        let stream = &mut self.streams[slot];
        stream.remote_open = false;
        if let Some(inbox) = &stream.inbox {
            inbox.complete();
        }
    }

    fn headers(&mut self, head: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if head.stream.is_multiple_of(2) {
            return Err(protocol_error("a client opens a stream of ours"));
        }
        let mut block =
            frame::without_padding(head, payload).ok_or(protocol_error("too much padding"))?;
        if head.has(flag::PRIORITY) {
            let dependency =
                frame::read_u32(block).ok_or(connection_error(Reason::FrameSize, "no priority"))?;
            if dependency & (u32::MAX >> 1) == head.stream {
                return Err(protocol_error("a stream depends on itself"));
            }
            block = block
                .get(5..)
                .ok_or(connection_error(Reason::FrameSize, "no priority"))?;
        }
        let end_stream = head.has(flag::END_STREAM);
        if head.has(flag::END_HEADERS) {
            return self.header_block(head.stream, end_stream, block);
        }
        self.block = Some(PartialBlock::new(head.stream, end_stream, block));
        Ok(())
    }

    fn continuation(&mut self, head: FrameHeader, payload: &[u8]) -> Result<(), ConnectionError> {
        if payload.is_empty() {
            self.idle_frame()?;
        }
        let limit = self.options.max_header_list;
        let Some(block) = &mut self.block else {
            return Err(protocol_error("CONTINUATION of nothing"));
        };
        if block.extend(payload, limit).is_err() {
            return Err(connection_error(
                Reason::EnhanceYourCalm,
                "headers are too long",
            ));
        }
        if !head.has(flag::END_HEADERS) {
            return Ok(());
        }
        match self.block.take() {
            Some(block) => {
                let stream = block.stream;
                let end_stream = block.end_stream;
                self.header_block(stream, end_stream, &block.into_bytes())
            }
            None => Ok(()),
        }
    }

    fn header_block(
        &mut self,
        id: u32,
        end_stream: bool,
        block: &[u8],
    ) -> Result<(), ConnectionError> {
        let read = self.read_head(block)?;
        if id <= self.last_id {
            return self.trailers(id, end_stream);
        }
        self.last_id = id;
        self.idle_frames = 0;
        if self.state == State::Closing {
            // The client has received GOAWAY and retries on another server.
            self.abandon(id, end_stream);
            return Ok(());
        }
        let opening = match self.accept(read) {
            Ok(opening) => opening,
            Err(reason) => {
                self.sender.reset(id, reason);
                self.abandon(id, end_stream);
                return Ok(());
            }
        };
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            let slot = self.streams.len();
            self.streams.push(Stream::new(&self.ready, slot));
            slot
        });
        let stream = &mut self.streams[slot];
        // A client may use the default window until it has seen our settings.
        stream.open(id, opening, self.options.stream_window.max(DEFAULT_WINDOW));
        self.slots.insert(id, slot);
        self.unstarted.push_back((slot, id));
        if end_stream {
            self.end_of_request(slot);
        }
        Ok(())
    }

    /// Decides whether a new stream is served, or why it is reset.
    fn accept(
        &self,
        read: Result<Opening<S::Head>, Rejection>,
    ) -> Result<Opening<S::Head>, Reason> {
        let limit = self.options.max_concurrent_streams;
        if limit.is_some_and(|limit| self.slots.len() >= limit as usize) {
            return Err(Reason::RefusedStream);
        }
        let opening = read.map_err(|rejection| match rejection {
            Rejection::Malformed => Reason::Protocol,
            Rejection::TooLarge => Reason::FrameSize,
            Rejection::OutOfMemory => Reason::RefusedStream,
        })?;
        let exhausted = if self.backlog.has_too_many_calls() {
            self.backlog.pool()
        } else if self.sender.unsent.is_over_limit() {
            self.sender.unsent.pool()
        } else {
            return Ok(opening);
        };
        if S::is_urgent(&opening.head) {
            return Ok(opening);
        }
        exhausted.record_eviction();
        Err(Reason::RefusedStream)
    }

    /// Parses a header block, or reuses the cached result of an equivalent one.
    fn read_head(
        &mut self,
        block: &[u8],
    ) -> Result<Result<Opening<S::Head>, Rejection>, ConnectionError> {
        let varying = self.options.varying;
        let repeated = varying.and_then(|varying| {
            let key = &mut self.head_cache.key;
            self.decoder.repeated(block, varying, key)
        });
        let repeats = repeated.is_some();
        if let Some(repetition) = repeated
            && let Some(cached) = self.head_cache.find()
        {
            return Ok(match self.decoder.apply(repetition) {
                None => Ok(cached.opening(None)),
                Some(Value::Header(_, value)) => Ok(cached.opening(Some(value))),
                Some(_) => Err(Rejection::Malformed),
            });
        }
        let limit = self.options.max_header_list;
        let mut fields = RequestBuilder::new(varying);
        self.decoder
            .decode(block, |field| fields.add(field, limit))
            .map_err(|_| connection_error(Reason::Compression, "headers cannot be decompressed"))?;
        Ok(fields.finish().map(|complete| {
            let head_only = complete.request.method() == Method::HEAD;
            let head = self.service.read(complete.request);
            if repeats {
                self.head_cache.insert(&head, head_only);
            }
            Opening {
                head,
                varying: complete.varying,
                head_only,
                reservation: complete.reservation,
            }
        }))
    }

    /// Handles a header block that follows a request's body.
    fn trailers(&mut self, id: u32, end_stream: bool) -> Result<(), ConnectionError> {
        let Some(&slot) = self.slots.get(&id) else {
            let head = FrameHeader {
                length: 0,
                kind: kind::HEADERS,
                flags: u8::from(end_stream),
                stream: id,
            };
            if !self.is_abandoned(head) {
                return Err(connection_error(
                    Reason::StreamClosed,
                    "HEADERS on a closed stream",
                ));
            }
            if !end_stream {
                self.sender.reset(id, Reason::Protocol);
            }
            return Ok(());
        };
        if !self.streams[slot].remote_open {
            self.reset_stream(slot, Reason::StreamClosed);
        } else if end_stream {
            self.end_of_request(slot);
        } else {
            self.reset_stream(slot, Reason::Protocol);
        }
        Ok(())
    }

    /// Resets a stream with a stream error.
    fn reset_stream(&mut self, slot: usize, reason: Reason) {
        let stream = &self.streams[slot];
        let id = stream.id;
        let open = stream.remote_open;
        self.sender.reset(id, reason);
        self.abandon(id, !open);
        self.close(slot);
    }

    /// Remembers a closed stream on which the client may still send frames, so that they are
    /// ignored.
    fn abandon(&mut self, id: u32, complete: bool) {
        if complete {
            return;
        }
        if self.abandoned.len() == MAX_ABANDONED_STREAMS {
            self.abandoned.pop_front();
        }
        self.abandoned.push_back(id);
    }

    fn close(&mut self, slot: usize) {
        let stream = &mut self.streams[slot];
        self.slots.remove(&stream.id);
        self.sender.unsent.release(&mut stream.held);
        self.backlog.finish(&mut stream.running);
        let unread = stream.close();
        self.free_slots.push(slot);
        self.calls_changed = true;
        self.backlog.remove(unread);
        self.update_throttle();
    }

    /// Starts a graceful shutdown with the first GOAWAY. Returns immediately; see
    /// [`Self::is_finished`].
    pub fn drain(&mut self) {
        if self.state != State::Open {
            return;
        }
        self.state = State::Draining;
        self.sender
            .goaway(u32::MAX >> 1, Reason::NoError, "graceful_stop");
        self.sender.ping(0, DRAIN_PING);
    }

    /// Sends the final GOAWAY, once the client has acknowledged the first one or has timed out.
    pub fn finish_drain(&mut self) {
        if self.state == State::Draining {
            self.state = State::Closing;
            self.sender.goaway(self.last_id, Reason::NoError, "");
        }
    }

    /// Sends a keep-alive ping.
    pub fn send_keepalive(&mut self) {
        self.sender.ping(0, KEEPALIVE_PING);
    }
}

/// How long a client may take to acknowledge the first GOAWAY of a graceful shutdown.
pub(crate) const DRAIN_ACK_TIMEOUT: Duration = Duration::from_secs(1);
