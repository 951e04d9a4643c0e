//! Per-stream state.

use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue};

use crate::body::Inbox;
use crate::header_memory::HeaderReservation;
use crate::wake::{ReadyQueue, SlotWaker};
use crate::{Class, Content as _, Service, StaticHeaders};

/// Maximum capacity of a request buffer that is reused by the next call in the same slot.
const MAX_REUSED_BYTES: usize = 512;

/// A slot in a connection's stream table, and the call that occupies it.
pub(crate) struct Stream<S: Service> {
    /// The stream ID, or 0 while the slot is free.
    pub id: u32,
    pub phase: Phase<S>,
    /// Wakes this stream. It belongs to the slot and outlives the call.
    pub waker: Waker,
    pub signal: Arc<SlotWaker>,
    /// Whether the client may send more request data.
    pub remote_open: bool,
    /// Request data that arrived before the call started.
    early: BytesMut,
    /// The buffer for request data that arrives after the call has started.
    pub inbox: Option<Arc<Inbox>>,
    /// The reservation for the headers' memory.
    pub reservation: HeaderReservation,
    /// Bytes received but not yet consumed.
    pub unread: usize,
    /// Bytes consumed but not yet returned in a window update.
    pub credit: usize,
    /// Window that was granted before its bytes were consumed.
    pub advance: usize,
    /// Whether the stream has got back the window that throttling takes.
    pub is_exempt: bool,
    /// Bytes that the client may still send, disregarding any throttling.
    pub receive_window: i64,
    /// The send window minus the initial window. It is relative because SETTINGS changes the
    /// initial window of all streams at once.
    pub send_balance: i64,
    /// Whether this is a HEAD request.
    pub head_only: bool,
    /// Whether the slot waits for its turn, by [`crate::schedule::Class`]. This outlives the call.
    pub is_scheduled: [bool; 2],
    /// Whether the slot is [parked](crate::unsent). This outlives the call, too.
    pub is_parked: bool,
    /// See [`Service::is_urgent`].
    pub is_urgent: bool,
    /// The memory that is counted for the call's unsent frame.
    pub held: usize,
    /// The memory that is counted for a call that got its whole request when it started.
    pub running: usize,
    /// Number of request bytes received so far.
    pub received: usize,
    /// Number of checks for stalls since the call last sent data.
    pub idle_checks: u8,
}

/// The initial state of a call, derived from its headers.
pub(crate) struct Opening<H> {
    pub head: H,
    pub varying: Option<HeaderValue>,
    /// Whether this is a HEAD request.
    pub head_only: bool,
    pub reservation: HeaderReservation,
}

/// The progress of a call.
pub(crate) enum Phase<S: Service> {
    Free,
    /// The headers have arrived, but the call has not started.
    New(S::Head, Option<HeaderValue>),
    Handling(S::ResponseFuture),
    Sending(Sending<S::Body>),
}

/// A response whose body is being sent.
pub(crate) struct Sending<B> {
    pub body: B,
    /// The headers, while they [wait](crate::Content::delays_headers) for the first frame.
    pub delayed_headers: Option<DelayedHeaders>,
    /// Data taken from the body but not yet sent.
    pub rest: Bytes,
    /// Bytes taken from the body since it last had nothing to send.
    pub burst: usize,
    /// What follows `rest`.
    pub after_data: AfterData,
}

impl<B> Sending<B> {
    pub const fn new(body: B, delayed_headers: Option<DelayedHeaders>) -> Self {
        Self {
            body,
            delayed_headers,
            rest: Bytes::new(),
            burst: 0,
            after_data: AfterData::More,
        }
    }
}

pub(crate) enum DelayedHeaders {
    Constant(StaticHeaders),
    Own(Box<HeaderMap>),
}

pub(crate) enum AfterData {
    /// More frames from the body.
    More,
    /// Trailers, which end the stream.
    Trailers(HeaderMap),
    /// Nothing: the last DATA frame ends the stream.
    End,
    /// A reset, because the body has failed.
    Abort,
}

impl<S: Service> Stream<S> {
    pub fn new(ready: &Arc<ReadyQueue>, slot: usize) -> Self {
        let signal = SlotWaker::new(ready, slot);
        Self {
            id: 0,
            phase: Phase::Free,
            waker: Waker::from(Arc::clone(&signal)),
            signal,
            remote_open: false,
            early: BytesMut::new(),
            inbox: None,
            reservation: HeaderReservation::default(),
            unread: 0,
            credit: 0,
            advance: 0,
            is_exempt: false,
            receive_window: 0,
            send_balance: 0,
            head_only: false,
            is_scheduled: [false; 2],
            is_parked: false,
            is_urgent: false,
            held: 0,
            running: 0,
            received: 0,
            idle_checks: 0,
        }
    }

    /// Assigns the slot to a new call.
    pub fn open(&mut self, id: u32, opening: Opening<S::Head>, receive_window: u32) {
        self.id = id;
        self.head_only = opening.head_only;
        self.reservation = opening.reservation;
        self.is_urgent = S::is_urgent(&opening.head);
        self.idle_checks = 0;
        self.received = 0;
        self.phase = Phase::New(opening.head, opening.varying);
        self.remote_open = true;
        self.receive_window = i64::from(receive_window);
        self.send_balance = 0;
    }

    /// Buffers request data that arrives before the call has started.
    pub fn buffer_early(&mut self, data: &[u8]) {
        if self.early.is_empty() && !self.early.try_reclaim(data.len()) {
            self.early = BytesMut::with_capacity(data.len());
        }
        self.early.extend_from_slice(data);
    }

    /// Takes the request data that arrived before the call started.
    pub fn take_early(&mut self) -> Bytes {
        if self.early.is_empty() {
            return Bytes::new();
        }
        if self.early.capacity() > MAX_REUSED_BYTES {
            return std::mem::take(&mut self.early).freeze();
        }
        self.early.split().freeze()
    }

    /// Returns whether response data is waiting to be sent.
    pub fn has_unsent(&self) -> bool {
        matches!(&self.phase, Phase::Sending(sending) if !sending.rest.is_empty())
    }

    /// Returns whether the response declares itself a bulk transfer.
    pub fn is_bulk(&self) -> bool {
        matches!(&self.phase, Phase::Sending(sending) if sending.body.class() == Some(Class::Bulk))
    }

    /// Frees the slot. Returns the number of unread bytes that are discarded.
    pub fn close(&mut self) -> usize {
        if let Some(inbox) = self.inbox.take() {
            // Notify a reader in another task that the stream is gone. This has no effect if the
            // request was complete.
            inbox.abort();
        }
        self.id = 0;
        self.phase = Phase::Free;
        self.remote_open = false;
        if !self.early.is_empty() {
            self.early = BytesMut::new();
        }
        self.reservation = HeaderReservation::default();
        self.credit = 0;
        self.advance = 0;
        self.is_exempt = false;
        std::mem::take(&mut self.unread)
    }
}
