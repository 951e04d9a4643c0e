//! Bloom filter of the records that a scrubber pass has read.
//!
//! A pass finds a missing record by counting, but a compaction removes counted records from the
//! index, which hides the difference. The filter then reveals about 99% of missing records without
//! reading the database again, and other ones in each pass.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Number of records per word of the filter, which makes two bytes each.
const RECORDS_PER_WORD: usize = 4;
/// Number of bits that a record sets in its word.
const BITS_PER_RECORD: u32 = 4;

/// A set of records, each identified by its key in the bucket and its checksum.
#[derive(Debug, Default)]
pub(crate) struct SeenRecords {
    words: Vec<u64>,
    seed: i64,
}

impl SeenRecords {
    pub fn new(capacity: usize, seed: i64) -> Self {
        let words = vec![0; capacity.div_ceil(RECORDS_PER_WORD)];
        Self { words, seed }
    }

    pub fn insert(&mut self, position: &[u8], checksum: u32) {
        if let Some((word, bits)) = self.locate(position, checksum) {
            self.words[word] |= bits;
        }
    }

    /// Returns `true` only for a record that was not inserted.
    pub fn lacks(&self, position: &[u8], checksum: u32) -> bool {
        let place = self.locate(position, checksum);
        place.is_some_and(|(word, bits)| self.words[word] & bits != bits)
    }

    fn locate(&self, position: &[u8], checksum: u32) -> Option<(usize, u64)> {
        let mut hasher = DefaultHasher::new();
        (self.seed, position, checksum).hash(&mut hasher);
        let mut hash = hasher.finish();
        let mut bits = 0;
        for _ in 0..BITS_PER_RECORD {
            bits |= 1 << (hash % 64);
            hash /= 64;
        }
        Some(((hash as usize).checked_rem(self.words.len())?, bits))
    }
}
