//! The chunk encoder of large responses, which are encoded only as fast as their clients read.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// Target size of a chunk. A field of this size is not copied.
pub const CHUNK_BYTES: usize = 64 << 10;
/// Target size of a chunk while memory is short: one HTTP/2 frame.
const SMALL_CHUNK_BYTES: usize = 16 << 10;
/// Maximum length of the key and the length prefix of a field.
const MAX_PREFIX_BYTES: usize = 11;

/// Returns the encoded length of a field with a one-byte key and `length` bytes.
pub fn field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Which responses refer to the bytes of a field. A transport charges a stream for the length of the
/// chunk that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Only this response, so the bytes stay in one chunk.
    Response,
    /// Many responses, so the bytes are sliced.
    Shared,
}

/// Collects the bytes of one message in chunks.
///
/// Every chunk except the last has at least a quarter of the target size, because a transport may
/// overlook a stalled stream that holds less.
#[derive(Clone, Debug, Default)]
pub struct Chunker {
    /// The complete chunks, which precede `buffer`.
    chunks: VecDeque<Bytes>,
    buffer: Vec<u8>,
    /// The bytes of the message that have not been taken, whether encoded or not.
    unsent: usize,
    is_memory_short: bool,
}

impl Chunker {
    /// Creates a chunker for a message of `length` bytes.
    pub fn new(length: usize) -> Self {
        Self {
            unsent: length,
            ..Self::default()
        }
    }

    /// Chooses the size of the next chunks.
    pub const fn set_memory_short(&mut self, is_short: bool) {
        self.is_memory_short = is_short;
    }

    const fn target(&self) -> usize {
        if self.is_memory_short {
            SMALL_CHUNK_BYTES
        } else {
            CHUNK_BYTES
        }
    }

    /// Returns whether all chunks have been taken.
    pub const fn is_finished(&self) -> bool {
        self.unsent == 0
    }

    /// Returns whether `bytes` more belong into the next chunk.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        let length = self.buffer.len();
        let target = self.target();
        self.chunks.is_empty() && (length < target / 4 || length + bytes <= target)
    }

    /// Allocates a whole chunk at once, because growing would copy it.
    #[inline]
    fn reserve(&mut self, bytes: usize) {
        let length = self.buffer.len();
        if length + bytes > self.buffer.capacity() {
            let capacity = (length + bytes).max(self.target()).min(self.unsent);
            self.buffer.reserve_exact(capacity.saturating_sub(length));
        }
    }

    /// Appends a few bytes.
    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        self.buffer.extend_from_slice(bytes);
    }

    /// Appends the fields of a small message.
    pub fn put_message(&mut self, message: &impl prost::Message) {
        self.reserve(1);
        message.encode_raw(&mut self.buffer);
    }

    /// Appends the key and the length of a field.
    #[inline]
    pub fn put_prefix(&mut self, field: u32, length: usize) {
        self.reserve(MAX_PREFIX_BYTES.min(length + 2));
        encode_key(field, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(length as u64, &mut self.buffer);
    }

    /// Appends a field. Of a large one, it copies only what the chunk before it lacks.
    #[inline]
    pub fn put_field(&mut self, field: u32, bytes: &Bytes, owner: Owner) {
        self.put_prefix(field, bytes.len());
        if bytes.len() < CHUNK_BYTES {
            return self.put(bytes);
        }
        let (start, rest) = bytes.split_at((self.target() / 4).saturating_sub(self.buffer.len()));
        self.put(start);
        let full = self.take_buffer();
        self.chunks.push_back(full);
        let count = match owner {
            Owner::Response => 1,
            Owner::Shared => rest.len().div_ceil(CHUNK_BYTES),
        };
        let slices = rest.chunks(rest.len().div_ceil(count));
        self.chunks
            .extend(slices.map(|slice| bytes.slice_ref(slice)));
    }

    fn take_buffer(&mut self) -> Bytes {
        let mut buffer = std::mem::take(&mut self.buffer);
        if buffer.len() < buffer.capacity() / 4 * 3 {
            buffer.shrink_to_fit();
        }
        buffer.into()
    }

    /// Takes the next chunk.
    pub fn take(&mut self) -> Bytes {
        let chunk = self.chunks.pop_front();
        let chunk = chunk.unwrap_or_else(|| self.take_buffer());
        self.unsent -= chunk.len();
        chunk
    }
}
