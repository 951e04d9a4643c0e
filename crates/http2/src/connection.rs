//! The state of a connection: frames in, calls run, frames out. Nothing here reads or writes.

mod calls;
mod control;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use http::Method;

use crate::backlog::Backlog;
use crate::field::Value;
use crate::frame::{self, HEAD, Head, MAX_PAYLOAD, Reason, flag, kind, setting};
use crate::heads::Heads;
use crate::held::Block;
use crate::hpack::Decoder;
use crate::options::Options;
use crate::pings::Strikes;
use crate::request::{Fields, Refusal};
use crate::sender::Sender;
use crate::stream::{Opening, Stream};
use crate::trace::Trace;
use crate::wake::Ready;
use crate::{Came, Service};

/// The window of a connection that nothing was said of.
const DEFAULT_WINDOW: u32 = 65_535;
/// Largest window.
const MAX_WINDOW: i64 = (1 << 31) - 1;
/// Frames that neither ask for anything nor bring anything, since the last one that did.
const MAX_IDLE_FRAMES: u32 = 10_000;
/// Calls whose client may not know yet that they were answered early.
const MAX_LEFT: usize = 1024;
/// Calls that a connection looks at before others on the thread get their turn,
pub(crate) const TURNS: usize = 128;
/// and bytes of an answer that cost as much as a call.
const TURN_BYTES: usize = 4096;
/// Frames that it reads, and streams that it looks through, before they do.
const MAX_EFFORT: usize = 2048;
/// Places for calls that a connection keeps while it has none.
const KEPT: usize = 64;
/// Marks the ping that says when a client knows that the connection is going to end.
const DRAINING: [u8; 8] = *b"draining";
/// Marks pings that ask whether the client is there.
const ALIVE: [u8; 8] = *b"alive?\0\0";

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub reason: Reason,
    pub text: &'static str,
}

const fn fault(reason: Reason, text: &'static str) -> Fault {
    Fault { reason, text }
}

const fn protocol(text: &'static str) -> Fault {
    fault(Reason::Protocol, text)
}

/// How a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    Open,
    /// The client was told that the end comes; what it has sent until then is served.
    Warned,
    /// No more calls.
    Leaving,
    /// Nothing counts any more but telling the client why.
    Over,
}

/// A client's connection.
pub(crate) struct Connection<S: Service> {
    service: S,
    options: Options,
    trace: Trace,
    decoder: Decoder,
    known: Heads<S::Head>,
    pub sender: Sender,
    /// When what is received was read.
    pub read_at: Instant,
    /// The beginning of a frame whose end has not come.
    partial: Vec<u8>,
    block: Option<Block>,
    streams: Vec<Stream<S>>,
    places: HashMap<u32, usize>,
    free: Vec<usize>,
    /// Calls nobody has looked at, with their places.
    new: VecDeque<(usize, u32)>,
    /// Answered before their requests were complete.
    left: VecDeque<u32>,
    last_id: u32,
    greeted: bool,
    life: Life,
    ready: Arc<Ready>,
    woken: Vec<usize>,
    backlog: Backlog,
    /// Received bytes for which the connection window was not returned yet.
    credit: usize,
    idle_frames: u32,
    /// Frames with data since something was last written, or could have been.
    asked: usize,
    /// Frames that were read and streams that were looked through since others had their turn.
    effort: usize,
    /// A call has begun or ended since then.
    calls_changed: bool,
    /// Settings have given all streams more room, and those that wait do not know yet.
    windows_grew: bool,
    strikes: Strikes,
}

impl<S: Service> Connection<S> {
    pub fn new(service: S, options: Options, trace: Trace) -> Self {
        let mut connection = Self {
            service,
            options,
            decoder: Decoder::default(),
            known: Heads::default(),
            sender: Sender::new(trace.clone()),
            trace,
            read_at: Instant::now(),
            partial: Vec::new(),
            block: None,
            streams: Vec::new(),
            places: HashMap::new(),
            free: Vec::new(),
            new: VecDeque::new(),
            left: VecDeque::new(),
            last_id: 0,
            greeted: false,
            life: Life::Open,
            ready: Arc::default(),
            woken: Vec::new(),
            backlog: Backlog::default(),
            credit: 0,
            idle_frames: 0,
            asked: 0,
            effort: 0,
            calls_changed: false,
            windows_grew: false,
            strikes: Strikes::default(),
        };
        connection.greet();
        connection
    }

    fn greet(&mut self) {
        let mut settings = vec![
            (setting::INITIAL_WINDOW_SIZE, self.options.stream_window),
            (
                setting::MAX_HEADER_LIST_SIZE,
                self.options.max_header_list as u32,
            ),
        ];
        if let Some(most) = self.options.max_concurrent_streams {
            settings.push((setting::MAX_CONCURRENT_STREAMS, most));
        }
        self.sender.output.frame(kind::SETTINGS, 0, 0, |out| {
            for (name, value) in settings {
                out.extend(name.to_be_bytes());
                out.extend(value.to_be_bytes());
            }
        });
        let more = self
            .options
            .connection_window
            .saturating_sub(DEFAULT_WINDOW);
        if more > 0 {
            self.sender.window_update(0, more);
        }
    }

    /// Who is woken when a call has something to do.
    pub const fn ready(&self) -> &Arc<Ready> {
        &self.ready
    }

    /// Whether there is nothing left to do but to write what waits.
    pub fn is_over(&self) -> bool {
        self.life == Life::Over || (self.life == Life::Leaving && self.places.is_empty())
    }

    /// Whether the connection ended because of the client.
    pub fn is_broken(&self) -> bool {
        self.life == Life::Over
    }

    /// Takes what was read. Calls in it are begun by the next [`Self::run`], so that one that is taken back at once
    /// costs nothing.
    pub fn receive(&mut self, bytes: &[u8]) {
        if let Err(fault) = self.frames(bytes).and_then(|()| self.use_grown_windows()) {
            self.end(fault);
        }
    }

    /// Others on the thread have had their turn.
    pub const fn begin_turn(&mut self) {
        (self.effort, self.calls_changed) = (0, false);
    }

    /// Whether what was read in this turn is enough for one.
    pub const fn has_read_enough(&self) -> bool {
        self.effort > MAX_EFFORT
    }

    /// Whether this turn went to answers that go on, and may do so for long. What the client has to say does not wait for those. It
    /// does wait for calls that begin and end, or ever more of them would pile up.
    pub const fn is_streaming(&self) -> bool {
        !self.calls_changed
    }

    /// Everything that could be answered was, and `written` says whether that was anything.
    pub fn had_turn(&mut self, written: bool) {
        let asked = std::mem::take(&mut self.asked);
        if written && asked > 0 {
            self.service.answered(asked);
        }
    }

    fn end(&mut self, fault: Fault) {
        if self.life == Life::Over {
            return;
        }
        tracing::debug!(remote = %self.trace, reason = ?fault.reason, "{}", fault.text);
        self.sender.goaway(self.last_id, fault.reason, fault.text);
        self.life = Life::Over;
        for stream in &mut self.streams {
            self.backlog.remove(stream.close());
        }
        self.places.clear();
        self.new.clear();
    }

    fn frames(&mut self, mut bytes: &[u8]) -> Result<(), Fault> {
        while !bytes.is_empty() && self.life != Life::Over {
            if self.partial.is_empty()
                && let Some(head) = bytes.first_chunk::<HEAD>()
            {
                let head = self.head(head)?;
                if let Some(payload) = bytes[HEAD..].get(..head.length) {
                    bytes = &bytes[HEAD + head.length..];
                    self.frame(head, payload)?;
                    continue;
                }
            }
            self.complete_partial(&mut bytes)?;
        }
        Ok(())
    }

    /// Moves bytes to the frame whose end has not come, and takes it once it has.
    fn complete_partial(&mut self, bytes: &mut &[u8]) -> Result<(), Fault> {
        let wanted = match self.partial.first_chunk::<HEAD>() {
            Some(head) => HEAD + self.head(head)?.length,
            None => HEAD,
        };
        let take = (wanted - self.partial.len()).min(bytes.len());
        self.partial.extend_from_slice(&bytes[..take]);
        *bytes = &bytes[take..];
        let Some(head) = self.partial.first_chunk::<HEAD>() else {
            return Ok(());
        };
        let head = self.head(head)?;
        if self.partial.len() == HEAD + head.length {
            let mut frame = std::mem::take(&mut self.partial);
            let result = self.frame(head, &frame[HEAD..]);
            // Most frames come whole: an idle connection keeps nothing.
            if frame.capacity() <= 1024 {
                frame.clear();
                self.partial = frame;
            }
            result?;
        }
        Ok(())
    }

    fn head(&self, bytes: &[u8; HEAD]) -> Result<Head, Fault> {
        let head = Head::parse(bytes);
        if head.length > MAX_PAYLOAD {
            return Err(fault(Reason::FrameSize, "a frame is too long"));
        }
        if !self.greeted && (head.kind != kind::SETTINGS || head.has(flag::ACK)) {
            return Err(protocol("the first frame is no SETTINGS"));
        }
        Ok(head)
    }

    fn frame(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if let Some(block) = &self.block
            && (head.kind != kind::CONTINUATION || head.stream != block.stream)
        {
            return Err(protocol("headers are interrupted"));
        }
        self.trace.received(head, payload);
        self.effort += 1;
        match head.kind {
            kind::DATA => self.data(head, payload),
            kind::HEADERS => self.headers(head, payload),
            kind::CONTINUATION => self.continuation(head, payload),
            kind::WINDOW_UPDATE => self.window_update(head, payload),
            kind::RST_STREAM => self.rst_stream(head, payload),
            kind::PING => self.ping(head, payload),
            kind::SETTINGS => self.settings(head, payload),
            kind::PRIORITY => self.priority(head, payload),
            kind::GOAWAY if head.stream != 0 => Err(protocol("GOAWAY on a stream")),
            kind::PUSH_PROMISE => Err(protocol("a client pushes")),
            // The client goes when its calls are answered; of other kinds nothing is known.
            _ => self.idle_frame(),
        }
    }

    fn idle_frame(&mut self) -> Result<(), Fault> {
        self.idle_frames += 1;
        if self.idle_frames > MAX_IDLE_FRAMES {
            return Err(fault(
                Reason::EnhanceYourCalm,
                "too many frames for nothing",
            ));
        }
        Ok(())
    }

    /// Whether a stream's number was never used.
    const fn is_idle(&self, stream: u32) -> bool {
        stream > self.last_id || stream.is_multiple_of(2)
    }

    fn data(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if self.is_idle(head.stream) {
            return Err(protocol("DATA on a stream that was never opened"));
        }
        // Padding counts, too.
        let length = payload.len();
        self.credit(length);
        let data = frame::without_padding(head, payload).ok_or(protocol("too much padding"))?;
        let Some(&place) = self.places.get(&head.stream) else {
            if !self.was_left(head) {
                self.sender.reset(head.stream, Reason::StreamClosed);
            }
            return Ok(());
        };
        if data.is_empty() && !head.has(flag::END_STREAM) {
            self.idle_frame()?;
        } else {
            self.idle_frames = 0;
            self.asked += 1;
        }
        let stream = &mut self.streams[place];
        stream.unread += length;
        self.backlog.add(length);
        stream.receive_window -= length as i64;
        if !stream.remote_open {
            self.refuse(place, Reason::StreamClosed);
            return Ok(());
        }
        if stream.receive_window < 0 {
            self.refuse(place, Reason::FlowControl);
            return Ok(());
        }
        let answered = match &stream.inbox {
            Some(inbox) if !data.is_empty() && inbox.is_awaited() => {
                let at = self.read_at;
                self.sender.answer_at_once(stream, Came { data, at })
            }
            _ => 0,
        };
        let rest = &data[answered..];
        match &stream.inbox {
            Some(inbox) if !rest.is_empty() => inbox.push(rest),
            Some(_) => {}
            None => stream.keep_early(data),
        }
        // Nobody reads padding either.
        self.read(place, length - rest.len());
        if head.has(flag::END_STREAM) {
            self.end_of_request(place);
        }
        if self.backlog.is_over_limit() {
            self.shed_backlog();
        }
        Ok(())
    }

    /// Whether a frame belongs to a call that was answered before its request was complete.
    fn was_left(&mut self, head: Head) -> bool {
        let Some(at) = self.left.iter().position(|left| *left == head.stream) else {
            return false;
        };
        if head.has(flag::END_STREAM) {
            self.left.remove(at);
        }
        true
    }

    fn end_of_request(&mut self, place: usize) {
        let stream = &mut self.streams[place];
        stream.remote_open = false;
        if let Some(inbox) = &stream.inbox {
            inbox.complete();
        }
    }

    fn headers(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if head.stream.is_multiple_of(2) {
            return Err(protocol("a client opens a stream of ours"));
        }
        let mut block =
            frame::without_padding(head, payload).ok_or(protocol("too much padding"))?;
        if head.has(flag::PRIORITY) {
            let on = frame::number(block).ok_or(fault(Reason::FrameSize, "no priority"))?;
            if on & (u32::MAX >> 1) == head.stream {
                return Err(protocol("a stream depends on itself"));
            }
            block = block
                .get(5..)
                .ok_or(fault(Reason::FrameSize, "no priority"))?;
        }
        let end_stream = head.has(flag::END_STREAM);
        if head.has(flag::END_HEADERS) {
            return self.header_block(head.stream, end_stream, block);
        }
        self.block = Some(Block::new(head.stream, end_stream, block));
        Ok(())
    }

    fn continuation(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if payload.is_empty() {
            self.idle_frame()?;
        }
        let limit = self.options.max_header_list;
        let Some(block) = &mut self.block else {
            return Err(protocol("CONTINUATION of nothing"));
        };
        if block.extend(payload, limit).is_err() {
            return Err(fault(Reason::EnhanceYourCalm, "headers are too long"));
        }
        if !head.has(flag::END_HEADERS) {
            return Ok(());
        }
        match self.block.take() {
            Some(block) => {
                let (stream, end_stream) = (block.stream, block.end_stream);
                self.header_block(stream, end_stream, &block.into_bytes())
            }
            None => Ok(()),
        }
    }

    fn header_block(&mut self, id: u32, end_stream: bool, block: &[u8]) -> Result<(), Fault> {
        let read = self.read_head(block)?;
        if id <= self.last_id {
            return self.trailers(id, end_stream);
        }
        self.last_id = id;
        self.idle_frames = 0;
        if self.life == Life::Leaving {
            // The client was told, and asks another server.
            self.leave(id, end_stream);
            return Ok(());
        }
        let most = self.options.max_concurrent_streams;
        if most.is_some_and(|most| self.places.len() >= most as usize) {
            self.sender.reset(id, Reason::RefusedStream);
            self.leave(id, end_stream);
            return Ok(());
        }
        let opening = match read {
            Ok(opening) => opening,
            Err(refusal) => {
                let reason = match refusal {
                    Refusal::Malformed => Reason::Protocol,
                    Refusal::TooLarge => Reason::FrameSize,
                    Refusal::NoRoom => Reason::EnhanceYourCalm,
                };
                self.sender.reset(id, reason);
                self.leave(id, end_stream);
                return Ok(());
            }
        };
        let place = self.free.pop().unwrap_or_else(|| {
            let place = self.streams.len();
            self.streams.push(Stream::new(&self.ready, place));
            place
        });
        let stream = &mut self.streams[place];
        stream.open(id, opening, self.options.stream_window);
        self.places.insert(id, place);
        self.new.push_back((place, id));
        if end_stream {
            self.end_of_request(place);
        }
        Ok(())
    }

    /// Reads headers, or finds out that they were read before.
    fn read_head(&mut self, block: &[u8]) -> Result<Result<Opening<S::Head>, Refusal>, Fault> {
        let varying = self.options.varying;
        let repeated = varying.and_then(|varying| {
            let key = &mut self.known.key;
            self.decoder.repeated(block, varying, key)
        });
        let repeats = repeated.is_some();
        if let Some(repetition) = repeated
            && let Some(known) = self.known.find()
        {
            return Ok(match self.decoder.note(repetition) {
                None => Ok(known.opening(None)),
                Some(Value::Header(_, value)) => Ok(known.opening(Some(value))),
                Some(_) => Err(Refusal::Malformed),
            });
        }
        let limit = self.options.max_header_list;
        let mut fields = Fields::new(varying);
        self.decoder
            .decode(block, |field| fields.add(field, limit))
            .map_err(|_| fault(Reason::Compression, "headers cannot be decompressed"))?;
        Ok(fields.finish().map(|complete| {
            let head_only = complete.request.method() == Method::HEAD;
            let head = self.service.read(complete.request);
            if repeats {
                self.known.keep(&head, head_only);
            }
            Opening {
                head,
                varying: complete.varying,
                head_only,
                held: complete.held,
            }
        }))
    }

    /// Headers behind a request's body.
    fn trailers(&mut self, id: u32, end_stream: bool) -> Result<(), Fault> {
        let Some(&place) = self.places.get(&id) else {
            let head = Head {
                length: 0,
                kind: kind::HEADERS,
                flags: u8::from(end_stream),
                stream: id,
            };
            if !self.was_left(head) {
                return Err(fault(Reason::StreamClosed, "HEADERS on a closed stream"));
            }
            if !end_stream {
                self.sender.reset(id, Reason::Protocol);
            }
            return Ok(());
        };
        if !self.streams[place].remote_open {
            self.refuse(place, Reason::StreamClosed);
        } else if end_stream {
            self.end_of_request(place);
        } else {
            self.refuse(place, Reason::Protocol);
        }
        Ok(())
    }

    /// Ends a call because its client broke a rule.
    fn refuse(&mut self, place: usize, reason: Reason) {
        let stream = &self.streams[place];
        let (id, open) = (stream.id, stream.remote_open);
        self.sender.reset(id, reason);
        self.leave(id, !open);
        self.close(place);
    }

    /// Remembers that more of a request may come of which nobody wants to know.
    fn leave(&mut self, id: u32, complete: bool) {
        if complete {
            return;
        }
        if self.left.len() == MAX_LEFT {
            self.left.pop_front();
        }
        self.left.push_back(id);
    }

    fn close(&mut self, place: usize) {
        let stream = &mut self.streams[place];
        self.places.remove(&stream.id);
        let unread = stream.close();
        self.free.push(place);
        self.calls_changed = true;
        self.backlog.remove(unread);
    }

    /// Tells the client that the end comes. Returns at once; see [`Self::is_over`].
    pub fn drain(&mut self) {
        if self.life != Life::Open {
            return;
        }
        self.life = Life::Warned;
        self.sender
            .goaway(u32::MAX >> 1, Reason::NoError, "graceful_stop");
        self.sender.ping(0, DRAINING);
    }

    /// Takes no more calls: the client knows, or does not want to.
    pub fn leave_now(&mut self) {
        if self.life == Life::Warned {
            self.life = Life::Leaving;
            self.sender.goaway(self.last_id, Reason::NoError, "");
        }
    }

    /// Asks whether the client is there.
    pub fn probe(&mut self) {
        self.sender.ping(0, ALIVE);
    }
}

/// How long a client that was told that the end comes may take to answer that.
pub(crate) const WARNING: Duration = Duration::from_secs(1);
