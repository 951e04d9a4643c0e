//! The cursor of a large pair that is read from the store in parts, as fast as its client reads.

use api::RawKv;
use api::chunks::CHUNK_BYTES;
use bytes::Bytes;

use crate::Location;

/// Size of a part, in bytes. It fits into a chunk that is less than a quarter full.
const PART_BYTES: usize = CHUNK_BYTES / 4 * 3;

/// The position in a pair that was verified once, and then dropped from memory.
#[derive(Clone, Copy, Debug)]
pub struct PairCursor {
    location: Location,
    offset: usize,
    /// The CRC-32C of the parts before `offset`.
    checksum: u32,
    /// The CRC-32C of the verified pair.
    expected: u32,
}

impl PairCursor {
    /// Creates a cursor at the start of `pair`, which was read from `location`.
    pub fn new(location: Location, pair: &RawKv) -> Self {
        Self {
            location,
            offset: 0,
            checksum: 0,
            expected: crc32c::crc32c(pair.encoded()),
        }
    }

    /// Returns where the pair is.
    pub const fn location(&self) -> Location {
        self.location
    }

    /// Returns the length of the next part, which is 0 after the last one.
    pub fn next_len(&self) -> usize {
        PART_BYTES.min(self.location.size() - self.offset)
    }

    /// Copies the next part of `record`. Withholds the last one if the parts differ from the verified
    /// pair, so that no client receives a complete value that the disk has changed meanwhile.
    pub fn take(&mut self, record: &[u8]) -> Option<Bytes> {
        let end = self.offset + self.next_len();
        let part = record.get(self.offset..end)?;
        let part = Bytes::copy_from_slice(part);
        let checksum = crc32c::crc32c_append(self.checksum, &part);
        if end == self.location.size() && checksum != self.expected {
            return None;
        }
        self.offset = end;
        self.checksum = checksum;
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_part_is_withheld_if_any_part_has_changed() {
        let pair = RawKv::encode(b"key", 2, 2, 1, &vec![7; 2 * PART_BYTES], 0);
        let parts_of = |record: &[u8]| {
            let mut cursor = PairCursor::new(Location::identifying(&pair), &pair);
            [(); 3].map(|()| cursor.take(record))
        };
        let parts = parts_of(pair.encoded()).map(Option::unwrap);
        assert_eq!(parts.concat(), pair.encoded()[..]);

        let mut changed = pair.encoded().to_vec();
        changed[100] ^= 1;
        assert!(matches!(parts_of(&changed), [Some(_), Some(_), None]));
        assert!(matches!(parts_of(b"short"), [None, None, None]));
    }
}
