//! A filter that finds each key's newest record in a stream that runs backwards in time.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

/// Remembers the keys that may still have older records, as 128-bit hashes with a random key. A key
/// is forgotten at the record that created it, so keys that were written once cost no memory.
pub(super) struct Newest {
    hashers: [RandomState; 2],
    seen: HashSet<u128>,
    capacity: usize,
    /// Whether a key did not fit, so that one of its older records may pass as the newest.
    pub has_overflowed: bool,
}

/// The place of a record among those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rank {
    /// It is the newest, and all older ones will be recognized.
    Newest,
    /// No newer one is known, but the filter is full and will not recognize the older ones.
    Untracked,
    /// There is a newer one.
    Superseded,
}

impl Newest {
    /// Creates a filter that remembers up to `capacity` keys.
    pub fn new(capacity: usize) -> Self {
        Self {
            hashers: [RandomState::new(), RandomState::new()],
            seen: HashSet::new(),
            capacity,
            has_overflowed: false,
        }
    }

    /// Ranks the next older record.
    pub fn rank(&mut self, record: &mvcc::StoredRecord<'_>) -> Rank {
        let [high, low] = self
            .hashers
            .each_ref()
            .map(|hasher| hasher.hash_one(record.key));
        let hash = u128::from(high) << 64 | u128::from(low);
        // Before a creation there is nothing, or a tombstone that hides the rest by itself.
        let is_creation = record.version == 1;
        if is_creation {
            return if self.seen.remove(&hash) {
                Rank::Superseded
            } else {
                Rank::Newest
            };
        }
        if self.seen.contains(&hash) {
            return Rank::Superseded;
        }
        if self.seen.len() >= self.capacity {
            self.has_overflowed = true;
            return Rank::Untracked;
        }
        self.seen.insert(hash);
        Rank::Newest
    }
}
