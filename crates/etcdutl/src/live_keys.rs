//! Live key counter for a stream of records in revision order.

use std::hash::{BuildHasher, RandomState};

/// Number of hash partitions. Only one small partition is sorted at a time.
const PARTITIONS: usize = 64;
/// Minimum length at which a partition is deduplicated.
const MIN_DEDUP_LEN: usize = 4096;

/// Counts the keys whose last record is not a tombstone.
///
/// Only a randomly seeded hash of each key is stored, which takes 8 to 12 bytes regardless of the
/// key's length. With ten million keys, a collision occurs once in several hundred thousand runs.
#[derive(Debug)]
pub(crate) struct LiveKeys {
    hasher: RandomState,
    partitions: Vec<Partition>,
}

/// Key hashes in record order. The lowest bit marks a tombstone.
#[derive(Debug, Default)]
struct Partition {
    hashes: Vec<u64>,
    /// Number of live keys after the last deduplication.
    live: usize,
}

impl LiveKeys {
    pub fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
        }
    }

    /// Adds the next record.
    pub fn record(&mut self, key: &[u8], deleted: bool) {
        let hash = self.hasher.hash_one(key);
        let partition = &mut self.partitions[(hash >> 58) as usize];
        partition.hashes.push(hash & !1 | u64::from(deleted));
        let limit = partition.live + partition.live / 2;
        if partition.hashes.len() > limit.max(MIN_DEDUP_LEN) {
            partition.deduplicate();
        }
    }

    /// Returns the number of live keys after the records added so far.
    pub fn count(&mut self) -> u64 {
        self.partitions.iter_mut().for_each(Partition::deduplicate);
        self.partitions
            .iter()
            .map(|partition| partition.live as u64)
            .sum()
    }
}

impl Partition {
    /// Keeps only the last record of each key, and drops deleted keys.
    fn deduplicate(&mut self) {
        // A stable sort keeps the records of a key in their order.
        self.hashes.sort_by_key(|hash| hash >> 1);
        let mut kept = 0;
        for i in 0..self.hashes.len() {
            let hash = self.hashes[i];
            let is_last = self
                .hashes
                .get(i + 1)
                .is_none_or(|next| next >> 1 != hash >> 1);
            if is_last && hash & 1 == 0 {
                self.hashes[kept] = hash;
                kept += 1;
            }
        }
        self.hashes.truncate(kept);
        self.hashes.reserve_exact(kept / 2);
        self.live = kept;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn last_record_decides_whether_key_is_live() {
        let mut keys = LiveKeys::new();
        for (key, deleted) in [("a", false), ("b", false), ("a", true), ("c", true)] {
            keys.record(key.as_bytes(), deleted);
        }
        assert_eq!(keys.count(), 1);
        keys.record(b"a", false);
        assert_eq!(keys.count(), 2);
    }

    #[test]
    fn count_matches_reference_set() {
        let mut keys = LiveKeys::new();
        let mut set = BTreeSet::new();
        for i in 0..1_000_000_u64 {
            let key = i.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 46;
            let deleted = i % 3 == 0;
            keys.record(&key.to_le_bytes(), deleted);
            if deleted {
                set.remove(&key);
            } else {
                set.insert(key);
            }
        }
        assert_eq!(keys.count(), set.len() as u64);
    }
}
