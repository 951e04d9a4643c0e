//! Lazy encoding of a response with events.
//!
//! The events stay shared with all other streams until their chunk is requested, and previous pairs
//! are read from the store only then. A response of any size therefore costs a slow stream about one
//! chunk.

use std::sync::Arc;

use api::chunks::{Chunker, Owner, field_len};
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use bytes::Bytes;
use mvcc::Location;
use prost::Message as _;

use crate::history::{History, HistoryError, Stored};
use crate::item::Events;
use crate::previous::{Previous, StoredPairs};
use crate::{Event, EventKind};

/// Field number of `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;
/// Field numbers in an `Event`.
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;
/// A field number that `Event` does not have. It fills the space of a previous pair that turns out
/// to be corrupt after the message's length has been sent.
const PADDING_FIELD: u32 = 15;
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
    previous: Previous<'e>,
    location: Option<Location>,
    next: Position,
}

impl Located<'_> {
    /// Returns the encoded length of the `Event` message.
    fn len(&self) -> usize {
        let previous = match self.previous {
            Previous::None => None,
            Previous::Known(prev) => Some(prev.encoded().len()),
            Previous::Stored(_) => self.location.map(Location::size),
        };
        let is_delete = self.event.kind == EventKind::Delete;
        usize::from(is_delete) * DELETE_TYPE.len()
            + field_len(self.event.kv.encoded().len())
            + previous.map_or(0, field_len)
    }

    /// Appends the event to a response. After an error, nothing has been appended.
    fn put(&self, stored: &StoredPairs, out: &mut Chunker) -> Result<(), HistoryError> {
        let previous = match (self.previous, self.location) {
            (Previous::Known(pair), _) => {
                Some((PREV_KV_FIELD, pair.encoded().clone(), Owner::Shared))
            }
            (Previous::Stored(revision), Some(location)) => {
                let key = &self.event.key;
                Some(
                    match stored.read(&Stored {
                        key,
                        revision,
                        location,
                    })? {
                        Some(pair) => (PREV_KV_FIELD, pair.into_encoded(), Owner::Response),
                        None => (
                            PADDING_FIELD,
                            vec![0; location.size()].into(),
                            Owner::Response,
                        ),
                    },
                )
            }
            _ => None,
        };
        out.put_prefix(EVENTS_FIELD, self.len());
        if self.event.kind == EventKind::Delete {
            out.put(&DELETE_TYPE);
        }
        out.put_field(KV_FIELD, self.event.kv.encoded(), Owner::Shared);
        if let Some((field, bytes, owner)) = previous {
            out.put_field(field, &bytes, owner);
        }
        Ok(())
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
        Some(Located {
            event,
            previous: self.events.previous(part, event),
            location: self.stored.get(at.part, part, at.number),
            next: Position {
                part: next_part,
                number,
            },
        })
    }

    /// Adds events from `at` on to `length` bytes while the sum stays below `limit`, but at least
    /// one. Also returns whether events are left.
    fn measure(&self, mut at: Position, length: usize, limit: usize) -> (Message, bool) {
        let mut message = Message { length, events: 0 };
        while let Some(located) = self.get(at) {
            let length = message.length + field_len(located.len());
            if length >= limit && message.events > 0 {
                return (message, true);
            }
            (message.length, message.events) = (length, message.events + 1);
            at = located.next;
        }
        (message, false)
    }
}

/// Encodes the events of one item as one or more `WatchResponse` messages.
///
/// Call [`Self::begin_message`], and then [`Self::next_chunk`] while [`Self::is_in_message`].
pub struct Encoder {
    source: Source,
    /// The fields before the events.
    head: WatchResponse,
    /// The size at which a response is split.
    fragment_bytes: usize,
    position: Position,
    /// The number of events that the current message still lacks.
    left: usize,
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
        events: Events,
        history: Arc<dyn History>,
        fragment_bytes: usize,
    ) -> Result<Self, HistoryError> {
        let head = WatchResponse {
            header: Some(header),
            watch_id,
            ..WatchResponse::default()
        };
        let stored = StoredPairs::locate(&events, history)?;
        let source = Source { events, stored };
        let position = Position::default();
        let is_too_large = || (source.measure(position, head.encoded_len(), fragment_bytes)).1;
        let is_split = source.events.fragment && is_too_large();
        Ok(Self {
            source,
            head,
            fragment_bytes: if is_split { fragment_bytes } else { usize::MAX },
            position,
            left: 0,
            output: Chunker::default(),
        })
    }

    /// Returns the events of all messages.
    pub fn events(&self) -> &Events {
        &self.source.events
    }

    /// Starts the next message, or returns `None` after the last one. `frame` receives the message's
    /// length, and may write bytes that precede it in its first chunk.
    pub fn begin_message(&mut self, frame: impl FnOnce(usize, &mut Vec<u8>)) -> Option<Message> {
        if self.is_finished() {
            return None;
        }
        self.head.fragment = true;
        let flagged = self.head.encoded_len();
        let (mut message, has_more) =
            (self.source).measure(self.position, flagged, self.fragment_bytes);
        self.head.fragment = has_more;
        message.length -= flagged - self.head.encoded_len();
        self.left = message.events;
        let mut start = Vec::new();
        frame(message.length, &mut start);
        self.output = Chunker::new(start.len() + message.length);
        self.head.encode_raw(&mut start);
        self.output.put(&start);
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
    /// because its pairs were compacted and the store needed their space.
    pub fn next_chunk(&mut self) -> Result<Bytes, HistoryError> {
        while self.left > 0
            && let Some(located) = self.source.get(self.position)
            && self.output.has_room(field_len(located.len()))
        {
            located.put(&self.source.stored, &mut self.output)?;
            (self.position, self.left) = (located.next, self.left - 1);
        }
        Ok(self.output.take())
    }
}
