//! One call.

use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue};

use crate::Service;
use crate::body::Inbox;
use crate::held::Held;
use crate::wake::{Alarm, Ready};

/// The memory of a request that is no longer than this serves the next one in its place.
const REUSED: usize = 512;

/// A place in a connection's list, and the call that has it.
pub(crate) struct Stream<S: Service> {
    /// The stream's number; 0 while the place is free.
    pub id: u32,
    pub phase: Phase<S>,
    /// Wakes this stream; it goes with the place, not with the call.
    pub waker: Waker,
    pub alarm: Arc<Alarm>,
    /// The client may send more of its request.
    pub remote_open: bool,
    /// What came of the request before it was looked at.
    early: BytesMut,
    /// Where the rest goes.
    pub inbox: Option<Arc<Inbox>>,
    /// What the headers take.
    pub held: Held,
    /// Bytes that came and were not read.
    pub unread: usize,
    /// Bytes that were read and that the client was not told of.
    pub credit: usize,
    /// Bytes that the client may still send.
    pub receive_window: i64,
    /// Bytes that the client takes, less what it takes of a new stream: when it changes that, it does so for all.
    pub send_balance: i64,
    /// The client wants headers only.
    pub head_only: bool,
    /// The place stands in the queue of those that wait for room. As the next one, this survives the call.
    pub crowded: bool,
    /// The place is among those that wait for the connection's window.
    pub starved: bool,
}

/// A call as its headers have it.
pub(crate) struct Opening<H> {
    pub head: H,
    pub varying: Option<HeaderValue>,
    /// The client wants headers only.
    pub head_only: bool,
    pub held: Held,
}

/// How far a call is.
pub(crate) enum Phase<S: Service> {
    Free,
    /// The request is here and nobody has looked at it.
    New(S::Head, Option<HeaderValue>),
    Answering(S::Answer),
    Sending(Sending<S::Body>),
}

/// An answer whose headers are sent.
pub(crate) struct Sending<B> {
    pub body: B,
    /// Not sent yet.
    pub rest: Bytes,
    /// What comes behind `rest`.
    pub then: Then,
}

pub(crate) enum Then {
    /// More from the body.
    More,
    /// Trailers, which end the stream.
    Trailers(HeaderMap),
    /// Nothing: the last bytes end the stream.
    End,
}

impl<S: Service> Stream<S> {
    pub fn new(ready: &Arc<Ready>, place: usize) -> Self {
        let alarm = Alarm::new(ready, place);
        Self {
            id: 0,
            phase: Phase::Free,
            waker: Waker::from(Arc::clone(&alarm)),
            alarm,
            remote_open: false,
            early: BytesMut::new(),
            inbox: None,
            held: Held::default(),
            unread: 0,
            credit: 0,
            receive_window: 0,
            send_balance: 0,
            head_only: false,
            crowded: false,
            starved: false,
        }
    }

    /// Takes the place for a call.
    pub fn open(&mut self, id: u32, opening: Opening<S::Head>, receive_window: u32) {
        self.id = id;
        self.head_only = opening.head_only;
        self.held = opening.held;
        self.phase = Phase::New(opening.head, opening.varying);
        self.remote_open = true;
        self.receive_window = i64::from(receive_window);
        self.send_balance = 0;
    }

    /// More has come of a request that nobody has looked at.
    pub fn keep_early(&mut self, data: &[u8]) {
        if self.early.is_empty() && !self.early.try_reclaim(data.len()) {
            self.early = BytesMut::with_capacity(data.len());
        }
        self.early.extend_from_slice(data);
    }

    /// What came of the request before it was looked at.
    pub fn take_early(&mut self) -> Bytes {
        if self.early.is_empty() {
            return Bytes::new();
        }
        if self.early.capacity() > REUSED {
            return std::mem::take(&mut self.early).freeze();
        }
        self.early.split().freeze()
    }

    /// Whether a piece of the answer waits to be sent.
    pub fn has_unsent(&self) -> bool {
        matches!(&self.phase, Phase::Sending(sending) if !sending.rest.is_empty())
    }

    /// Frees the place. Returns how many bytes nobody will read any more.
    pub fn close(&mut self) -> usize {
        if let Some(inbox) = self.inbox.take() {
            // Who still reads in a task of its own learns that the client is gone; at a proper end this changes nothing.
            inbox.abort();
        }
        self.id = 0;
        self.phase = Phase::Free;
        self.remote_open = false;
        if !self.early.is_empty() {
            self.early = BytesMut::new();
        }
        self.held = Held::default();
        self.credit = 0;
        std::mem::take(&mut self.unread)
    }
}
