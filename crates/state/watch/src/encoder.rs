//! Lazy encoding of a response with events.
//!
//! The events stay shared with all other streams until their chunk is requested, and previous pairs
//! are read from the store only then. A response of any size therefore costs a slow stream about one
//! chunk.

use std::collections::VecDeque;
use std::sync::Arc;

use api::RawKv;
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use bytes::Bytes;
use mvcc::Location;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::history::{History, HistoryError};
use crate::item::Events;
use crate::previous::{Previous, StoredPairs};
use crate::{Event, EventKind};

/// Target size of a chunk.
pub const CHUNK_BYTES: usize = 64 << 10;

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

/// Returns the encoded length of a field with a one-byte key and `length` bytes.
fn field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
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
    output: Output,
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
            output: Output::default(),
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
        let buffer = &mut self.output.buffer;
        buffer.reserve_exact(CHUNK_BYTES.min(message.length + FRAME_BYTES));
        frame(message.length, buffer);
        self.head.encode_raw(buffer);
        self.output.unsent = buffer.len() + message.length - self.head.encoded_len();
        Some(message)
    }

    /// Returns whether the current message has further chunks.
    pub fn is_in_message(&self) -> bool {
        self.output.unsent > 0
    }

    /// Returns whether all chunks of all messages have been taken.
    pub fn is_finished(&self) -> bool {
        !self.is_in_message() && self.position.part == self.source.events.parts.len()
    }

    /// Returns the next chunk of the current message.
    ///
    /// Fails with [`HistoryError::Repairing`] while a previous pair is being repaired; the caller
    /// retries shortly. Fails with [`HistoryError::Compacted`] if the message cannot be completed,
    /// because it was not sent for too long after a compaction.
    pub fn next_chunk(&mut self) -> Result<Bytes, HistoryError> {
        while self.left > 0
            && self.output.chunks.is_empty()
            && let Some(located) = self.source.get(self.position)
            && self.output.has_room(field_len(located.len()))
        {
            self.output.put_event(&located, &self.source.stored)?;
            (self.position, self.left) = (located.next, self.left - 1);
        }
        Ok(self.output.take())
    }
}

/// Room for what a transport puts before a message.
const FRAME_BYTES: usize = 8;
/// Minimum size of a chunk other than a message's last one. A transport may overlook a stalled
/// stream that holds less.
const MIN_CHUNK_BYTES: usize = 16 << 10;

/// Encoded bytes that have not been taken: `chunks`, followed by `buffer`.
#[derive(Default)]
struct Output {
    chunks: VecDeque<Bytes>,
    buffer: Vec<u8>,
    /// The bytes of the current message that have not been taken, whether encoded or not.
    unsent: usize,
}

impl Output {
    fn has_room(&self, bytes: usize) -> bool {
        self.buffer.len() < MIN_CHUNK_BYTES || self.buffer.len() + bytes <= CHUNK_BYTES
    }

    /// Makes room for a whole chunk with the next event of `bytes`, because growing would copy.
    fn reserve(&mut self, bytes: usize) {
        let length = self.buffer.len();
        let needed = if bytes < CHUNK_BYTES {
            length + bytes
        } else {
            0
        };
        let capacity = needed.max(CHUNK_BYTES).min(self.unsent);
        self.buffer.reserve_exact(capacity.saturating_sub(length));
    }

    /// Appends an event. After an error, nothing has been appended.
    fn put_event(&mut self, located: &Located, stored: &StoredPairs) -> Result<(), HistoryError> {
        let (event, length) = (located.event, located.len());
        let read = match (located.previous, located.location) {
            (Previous::Stored(revision), Some(location)) => {
                Some(match stored.read(event, revision, location)? {
                    Some(pair) => (PREV_KV_FIELD, pair.into_encoded()),
                    None => (PADDING_FIELD, vec![0; location.size()].into()),
                })
            }
            _ => None,
        };
        self.reserve(field_len(length));
        self.put_prefix(EVENTS_FIELD, length);
        if event.kind == EventKind::Delete {
            self.buffer.extend_from_slice(&DELETE_TYPE);
        }
        self.put_shared(KV_FIELD, &event.kv);
        if let Previous::Known(prev) = located.previous {
            self.put_shared(PREV_KV_FIELD, prev);
        }
        if let Some((field, bytes)) = read {
            // This is the stream's own copy. In one chunk, the transport counts all of it.
            self.put_field(field, &bytes, usize::MAX);
        }
        Ok(())
    }

    fn put_prefix(&mut self, field: u32, length: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(length as u64, &mut self.buffer);
    }

    fn put_shared(&mut self, field: u32, pair: &RawKv) {
        self.put_field(field, pair.encoded(), CHUNK_BYTES);
    }

    /// Appends a field. Large `bytes` are sliced into chunks of `slice_bytes`. Only their two ends are
    /// copied, so that no chunk is tiny.
    fn put_field(&mut self, field: u32, bytes: &Bytes, slice_bytes: usize) {
        self.put_prefix(field, bytes.len());
        if bytes.len() < CHUNK_BYTES {
            return self.buffer.extend_from_slice(bytes);
        }
        let (start, rest) = bytes.split_at(CHUNK_BYTES.saturating_sub(self.buffer.len()));
        let (middle, end) = rest.split_at(rest.len() - rest.len() % CHUNK_BYTES);
        self.buffer.extend_from_slice(start);
        let full = self.take_buffer();
        self.chunks.push_back(full);
        let slices = middle.chunks(slice_bytes);
        (self.chunks).extend(slices.map(|slice| bytes.slice_ref(slice)));
        self.buffer.extend_from_slice(end);
    }

    fn take_buffer(&mut self) -> Bytes {
        let mut buffer = std::mem::take(&mut self.buffer);
        // The transport counts a chunk by its length.
        if buffer.len() < buffer.capacity() / 4 * 3 {
            buffer.shrink_to_fit();
        }
        buffer.into()
    }

    fn take(&mut self) -> Bytes {
        let chunk = self.chunks.pop_front();
        let chunk = chunk.unwrap_or_else(|| self.take_buffer());
        self.unsent -= chunk.len();
        chunk
    }
}
