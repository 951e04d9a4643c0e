//! Lazy encoding of a response with events.
//!
//! The events stay shared with all other streams until their chunk is requested, and previous pairs
//! are read from the store only then. A response of any size therefore costs a slow stream about one
//! chunk.

use std::sync::Arc;

use api::RawKv;
use api::chunks::{CHUNK_BYTES, Chunker, Owner, field_len};
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use bytes::Bytes;
use mvcc::{Location, PairCursor};
use prost::Message as _;

use crate::history::{History, HistoryError};
use crate::item::Events;
use crate::previous::{Previous, StoredPairs};
use crate::{Event, EventKind};

/// Size of the events whose previous pairs are read together.
const READ_BYTES: usize = 8 << 10;

/// Field number of `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;
/// Field numbers in an `Event`.
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;
/// A field number that `Event` does not have. It fills the space of a previous pair that turns out
/// to be corrupt after the message's length has been sent.
const PADDING_FIELD: u32 = 15;
/// The encoded length of `fragment` in a `WatchResponse`.
const FRAGMENT_FLAG_BYTES: usize = 2;
/// The encoded `type` field of a deletion. That of a put is omitted.
const DELETE_TYPE: [u8; 2] = [1 << 3, 1];

/// The size of one `WatchResponse`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// The encoded length in bytes.
    pub length: usize,
    /// The number of events.
    pub events: usize,
}

/// The position of an event in a response.
#[derive(Clone, Copy, Default)]
struct Position {
    part: usize,
    number: usize,
}

/// An event whose size is known, although its previous pair may not have been read.
struct Located<'e> {
    event: &'e Event,
    /// The previous pair if the event carries it.
    known: Option<&'e RawKv>,
    /// The previous pair if it must be read.
    stored: Option<Location>,
    next: Position,
}

impl Located<'_> {
    /// Returns the encoded length of the `Event` message.
    fn len(&self) -> usize {
        let known = self.known.map(|pair| pair.encoded().len());
        let previous = known.or(self.stored.map(Location::size));
        let is_delete = self.event.kind == EventKind::Delete;
        usize::from(is_delete) * DELETE_TYPE.len()
            + field_len(self.event.kv.encoded().len())
            + previous.map_or(0, field_len)
    }

    /// Appends the event to a response. `read` has its previous pair next, if that is stored. A large
    /// one is left to the returned cursor, because a slow stream would keep it in memory.
    fn put(
        &self,
        read: &mut impl Iterator<Item = Option<RawKv>>,
        out: &mut Chunker,
    ) -> Option<PairCursor> {
        out.put_prefix(EVENTS_FIELD, self.len());
        if self.event.kind == EventKind::Delete {
            out.put(&DELETE_TYPE);
        }
        out.put_field(KV_FIELD, self.event.kv.encoded(), Owner::Shared);
        if let Some(pair) = self.known {
            out.put_field(PREV_KV_FIELD, pair.encoded(), Owner::Shared);
            return None;
        }
        let location = self.stored?;
        let size = location.size();
        let pair = read.next().flatten();
        match pair.filter(|it| it.encoded().len() == size) {
            Some(pair) if size >= CHUNK_BYTES => {
                out.put_prefix(PREV_KV_FIELD, size);
                return Some(PairCursor::new(location, &pair));
            }
            Some(pair) => out.put_field(PREV_KV_FIELD, pair.encoded(), Owner::Response),
            None => out.put_field(PADDING_FIELD, &vec![0; size].into(), Owner::Response),
        }
        None
    }
}

/// The events of a response and their previous pairs.
struct Source {
    events: Events,
    stored: StoredPairs,
}

impl Source {
    fn get(&self, at: Position) -> Option<Located<'_>> {
        let part = self.events.parts.get(at.part)?;
        let event = &part.entry.events[part.index(at.number)];
        let (next_part, number) = match at.number + 1 {
            number if number < part.len() => (at.part, number),
            _ => (at.part + 1, 0),
        };
        let (known, stored) = match self.events.previous(part, event) {
            Previous::None => (None, None),
            Previous::Known(pair) => (Some(pair), None),
            Previous::Stored => (None, self.stored.get(at.part, part, at.number)),
        };
        Some(Located {
            event,
            known,
            stored,
            next: Position {
                part: next_part,
                number,
            },
        })
    }

    fn from(&self, at: Position) -> impl Iterator<Item = Located<'_>> {
        std::iter::successors(self.get(at), |located| self.get(located.next))
    }

    /// Adds events from `at` on to `length` bytes while the sum stays below `limit`, but at least
    /// one. Also returns whether events are left.
    fn measure(&self, at: Position, length: usize, limit: usize) -> (Message, bool) {
        let mut message = Message { length, events: 0 };
        for located in self.from(at) {
            let length = message.length + field_len(located.len());
            if length >= limit && message.events > 0 {
                return (message, true);
            }
            message.length = length;
            message.events += 1;
        }
        (message, false)
    }

    /// Reads the stored previous pairs of the next events.
    fn read(
        &self,
        at: Position,
        history: &dyn History,
    ) -> Result<Vec<Option<RawKv>>, HistoryError> {
        let events = self.measure(at, 0, READ_BYTES).0.events;
        let pairs: Vec<_> = self
            .from(at)
            .take(events)
            .filter_map(|it| it.stored)
            .collect();
        history.read(&pairs, self.stored.hold())
    }
}

/// Encodes the events of one item as one or more `WatchResponse` messages.
///
/// Call [`Self::begin_message`], and then [`Self::next_chunk`] while [`Self::is_in_message`]. A clone
/// shares the events, and continues from the same position.
#[derive(Clone)]
pub struct Encoder {
    source: Arc<Source>,
    /// The fields before the events.
    head: WatchResponse,
    /// The size at which a response is split.
    fragment_bytes: usize,
    position: Position,
    /// The number of events that the current message still lacks.
    left: usize,
    /// The next previous pairs from the store.
    read: std::vec::IntoIter<Option<RawKv>>,
    /// The rest of the last event's previous pair.
    large_pair: Option<PairCursor>,
    output: Chunker,
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Prepares the response for a watcher. It reads the index, but no values. Fails only with
    /// [`HistoryError::Repairing`]; the caller retries shortly.
    ///
    /// If the watcher requested fragmentation, a response of `fragment_bytes` or more is split
    /// between events, so that each fragment is below the limit unless it holds a single event.
    /// Fragments must not be interleaved with other messages of the stream.
    pub fn new(
        header: ResponseHeader,
        watch_id: i64,
        events: &Events,
        history: &dyn History,
        fragment_bytes: usize,
    ) -> Result<Self, HistoryError> {
        let head = WatchResponse {
            header: Some(header),
            watch_id,
            ..WatchResponse::default()
        };
        let stored = StoredPairs::locate(events, history)?;
        let events = events.clone();
        let source = Arc::new(Source { events, stored });
        let position = Position::default();
        let is_too_large = || (source.measure(position, head.encoded_len(), fragment_bytes)).1;
        let is_split = source.events.fragment && is_too_large();
        Ok(Self {
            source,
            head,
            fragment_bytes: if is_split { fragment_bytes } else { usize::MAX },
            position,
            left: 0,
            read: Vec::new().into_iter(),
            large_pair: None,
            output: Chunker::default(),
        })
    }

    /// Returns the events of all messages.
    pub fn events(&self) -> &Events {
        &self.source.events
    }

    /// Starts the next message, or returns `None` after the last one. `frame` receives the message's
    /// length, and returns the bytes that precede it in its first chunk.
    pub fn begin_message<const N: usize>(
        &mut self,
        frame: impl FnOnce(usize) -> [u8; N],
    ) -> Option<Message> {
        if self.is_finished() {
            return None;
        }
        self.head.fragment = false;
        let flagged = self.head.encoded_len() + FRAGMENT_FLAG_BYTES;
        let (mut message, has_more) =
            self.source
                .measure(self.position, flagged, self.fragment_bytes);
        self.head.fragment = has_more;
        message.length -= if has_more { 0 } else { FRAGMENT_FLAG_BYTES };
        self.left = message.events;
        self.output = Chunker::new(N + message.length);
        self.output.put(&frame(message.length));
        self.output.put_message(&self.head);
        Some(message)
    }

    /// Returns whether the current message has further chunks.
    pub fn is_in_message(&self) -> bool {
        !self.output.is_finished()
    }

    /// Returns whether all chunks of all messages have been taken.
    pub fn is_finished(&self) -> bool {
        !self.is_in_message() && self.position.part == self.source.events.parts.len()
    }

    /// Returns the next chunk of the current message.
    ///
    /// Fails with [`HistoryError::Repairing`] while a previous pair is being repaired; the caller
    /// retries shortly. Fails with [`HistoryError::Compacted`] if the message cannot be completed,
    /// because its pairs were compacted and the store needed their space. Fails with
    /// [`HistoryError::Corrupt`] if a large previous pair has changed while it was being sent.
    pub fn next_chunk(&mut self, history: &dyn History) -> Result<Bytes, HistoryError> {
        loop {
            let has_advanced = match self.large_pair {
                Some(cursor) => self.put_part(cursor, history)?,
                None => self.put_event(history)?,
            };
            if !has_advanced {
                return Ok(self.output.take());
            }
        }
    }

    /// Appends the message's next event, if there is one and the chunk has room for it.
    fn put_event(&mut self, history: &dyn History) -> Result<bool, HistoryError> {
        let next = self.source.get(self.position).filter(|_| self.left > 0);
        let Some(located) = next.filter(|it| self.output.has_room(field_len(it.len()))) else {
            return Ok(false);
        };
        if located.stored.is_some() && self.read.len() == 0 {
            self.read = self.source.read(self.position, history)?.into_iter();
        }
        self.large_pair = located.put(&mut self.read, &mut self.output);
        self.position = located.next;
        self.left -= 1;
        Ok(true)
    }

    /// Appends the next part of a large previous pair, if the chunk has room for it.
    fn put_part(
        &mut self,
        mut cursor: PairCursor,
        history: &dyn History,
    ) -> Result<bool, HistoryError> {
        if !self.output.has_room(cursor.next_len()) {
            return Ok(false);
        }
        let part = history.read_part(&mut cursor, self.source.stored.hold())?;
        self.output.put(&part);
        self.large_pair = Some(cursor).filter(|it| it.next_len() > 0);
        Ok(true)
    }

    /// Like [`Self::next_chunk`], but returns `None` instead of waiting for the disk.
    pub fn next_cached_chunk(
        &mut self,
        history: &dyn History,
    ) -> Option<Result<Bytes, HistoryError>> {
        mvcc::if_cached(|| self.next_chunk(history))
    }
}
