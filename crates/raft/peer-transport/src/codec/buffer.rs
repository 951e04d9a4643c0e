//! Receive buffer of the stream decoders.

use bytes::{Buf as _, BytesMut};

use super::CodecError;

/// Maximum capacity that an empty buffer retains.
const MAX_RETAINED_BYTES: usize = 1 << 20;

/// Bytes received and not yet decoded.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: BytesMut,
}

impl Buffer {
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub fn first(&self) -> Option<u8> {
        self.bytes.first().copied()
    }

    /// Returns the big-endian integer at `offset`, if it has been received.
    pub fn u64_at(&self, offset: usize) -> Option<u64> {
        let bytes = self.bytes.get(offset..offset + 8)?;
        Some(u64::from_be_bytes(bytes.try_into().ok()?))
    }

    /// Returns the length-prefixed payload at `offset` once it is complete. A length above `limit`
    /// is an error.
    pub fn prefixed(&self, offset: usize, limit: u64) -> Result<Option<&[u8]>, CodecError> {
        let Some(length) = self.u64_at(offset) else {
            return Ok(None);
        };
        if length > limit {
            return Err(CodecError::TooLong);
        }
        let start = offset + 8;
        // The cast is lossless, because `limit` fits into `usize`.
        Ok(self.bytes.get(start..start + length as usize))
    }

    /// Drops `count` decoded bytes.
    pub fn consume(&mut self, count: usize) {
        self.bytes.advance(count);
        if self.bytes.is_empty() {
            // Rewind, so that small messages reuse cached memory instead of walking the allocation.
            let _ = self.bytes.try_reclaim(self.bytes.capacity() + 1);
            if self.bytes.capacity() > MAX_RETAINED_BYTES {
                self.bytes = BytesMut::new();
            }
        }
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drained_buffer_reuses_a_small_allocation_and_frees_a_large_one() {
        for (size, is_retained) in [(4096, true), (2 * MAX_RETAINED_BYTES, false)] {
            let mut buffer = Buffer::default();
            buffer.push(&vec![0; size]);
            let start = buffer.bytes.as_ptr();
            buffer.consume(size);
            assert_eq!(buffer.bytes.as_ptr() == start, is_retained);
            assert_eq!(buffer.bytes.try_reclaim(size), is_retained);
        }
    }
}
