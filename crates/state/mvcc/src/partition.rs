//! Key ranges for the parallel index rebuild.
//!
//! Each partition turns into leaves on its own and is freed before the next ones, so the rebuild
//! needs little more memory than the finished index.

use std::hash::BuildHasher;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};

use crate::Revision;
use crate::index::{Entry, Keyed, LeafRun, Sorted, Stamp};
use crate::key_order;
use crate::record::Parsed;

/// Number of keys per allocation. One growing vector would waste up to half of its memory.
const KEYS_PER_BLOCK: usize = 512;

/// The fields of a record that the index needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'v> {
    stamp: Stamp,
    tombstone: bool,
    hash: u32,
    parsed: Parsed<'v>,
}

/// Assigns records to partitions, which are ascending key ranges.
#[derive(Debug)]
pub(crate) struct Partitioner {
    hasher: DefaultHashBuilder,
    /// The lowest key of each partition but the first.
    bounds: Sorted<Bound>,
}

#[derive(Debug)]
struct Bound(Vec<u8>);

impl Keyed for Bound {
    const SKIP: usize = 0;

    fn key(&self) -> &[u8] {
        &self.0
    }
}

impl Partitioner {
    /// Creates partitions that are bounded by these keys. Any keys give a correct index.
    pub fn new(mut bounds: Vec<Vec<u8>>) -> Self {
        bounds.sort_unstable();
        bounds.dedup();
        let hasher = DefaultHashBuilder::default();
        let bounds = Sorted::new(bounds.into_iter().map(Bound).collect());
        Self { hasher, bounds }
    }

    pub fn partitions(&self) -> usize {
        self.bounds.len() + 1
    }

    /// Returns the index of the record's partition, and the record.
    pub fn assign<'v>(
        &self,
        stamp: Stamp,
        tombstone: bool,
        parsed: Parsed<'v>,
    ) -> (usize, Record<'v>) {
        let partition = match self.bounds.search(parsed.key) {
            Ok(bound) => bound + 1,
            Err(next_bound) => next_bound,
        };
        let hash = self.hasher.hash_one(parsed.key) as u32;
        (
            partition,
            Record {
                stamp,
                tombstone,
                hash,
                parsed,
            },
        )
    }
}

/// A record's stamp, and whether it is a tombstone.
type Change = (Stamp, bool);

/// Returns what sorts changes like their records in the bucket.
fn position((stamp, tombstone): &Change) -> (Revision, bool) {
    (stamp.revision(), *tombstone)
}

/// A key being rebuilt from records that arrive in any order.
#[derive(Debug)]
struct RebuiltKey {
    key: Box<[u8]>,
    oldest: Change,
    /// The create revision and the version of the oldest record.
    origin: (i64, i64),
    /// The other changes. The newest one is last.
    later: Vec<Change>,
    /// The lease of the newest record.
    lease: i64,
}

impl RebuiltKey {
    fn new(record: &Record<'_>) -> Self {
        Self {
            key: record.parsed.key.into(),
            oldest: (record.stamp, record.tombstone),
            origin: (record.parsed.create, record.parsed.version),
            later: Vec::new(),
            lease: record.parsed.lease,
        }
    }

    fn add(&mut self, record: &Record<'_>) {
        let mut change = (record.stamp, record.tombstone);
        if position(&change) > position(self.later.last().unwrap_or(&self.oldest)) {
            self.lease = record.parsed.lease;
            return self.later.push(change);
        }
        if position(&change) < position(&self.oldest) {
            self.origin = (record.parsed.create, record.parsed.version);
            change = std::mem::replace(&mut self.oldest, change);
        }
        self.later
            .insert(self.later.len().saturating_sub(1), change);
    }

    /// Replays the changes in order.
    fn into_entry(mut self) -> Entry {
        let mut entry = match self.oldest {
            (stamp, true) => Entry::restored_tombstone(self.key, stamp),
            (stamp, false) => Entry::restored(self.key, stamp, self.origin.0, self.origin.1),
        };
        self.later.sort_unstable_by_key(position);
        for (stamp, tombstone) in self.later {
            if !tombstone {
                entry.put(stamp);
            } else if !entry.tombstone(stamp) {
                tracing::warn!(revision = ?stamp.revision(), "tombstone encountered error");
                entry.orphan_tombstone(stamp);
            }
        }
        entry
    }
}

/// The keys of one partition with the histories built so far.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    /// The hash and the number of each key.
    table: HashTable<(u32, u32)>,
    /// The keys by number. [`Partition::finish`] takes them out in another order.
    blocks: Vec<Vec<Option<RebuiltKey>>>,
}

/// The part of the index for one partition.
#[derive(Debug)]
pub(crate) struct Finished {
    pub leaves: LeafRun,
    /// The lease attachments in key order.
    pub leases: Vec<(i64, Bytes)>,
    /// The number of changes.
    pub revisions: usize,
    /// The XOR of the live keys' digests.
    pub live_digest: u64,
}

/// Spreads a hash over both ends of 64 bits, which the table uses.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

/// Returns the block of the key with this number, and its index in that block.
fn locate(number: u32) -> (usize, usize) {
    (
        number as usize / KEYS_PER_BLOCK,
        number as usize % KEYS_PER_BLOCK,
    )
}

fn key_of(blocks: &[Vec<Option<RebuiltKey>>], number: u32) -> &[u8] {
    let (block, i) = locate(number);
    blocks[block][i].as_ref().map_or(b"", |key| &key.key)
}

impl Partition {
    /// Adds a record. Records may come in any order.
    pub fn add(&mut self, record: &Record<'_>) {
        match self.find(record.hash, record.parsed.key) {
            Some(key) => key.add(record),
            None => self.insert(record.hash, RebuiltKey::new(record)),
        }
    }

    fn find(&mut self, hash: u32, key: &[u8]) -> Option<&mut RebuiltKey> {
        let (_, number) = self.table.find(widen(hash), |(known, number)| {
            *known == hash && key_of(&self.blocks, *number) == key
        })?;
        let (block, i) = locate(*number);
        self.blocks[block][i].as_mut()
    }

    fn insert(&mut self, hash: u32, key: RebuiltKey) {
        // 2³² keys would need more than 400 GiB of memory in this partition alone.
        let number = self.table.len() as u32;
        let (block, i) = locate(number);
        if i == 0 {
            self.blocks.push(Vec::with_capacity(KEYS_PER_BLOCK));
        }
        self.blocks[block].push(Some(key));
        let rehash = |(hash, _): &(u32, u32)| widen(*hash);
        self.table
            .insert_unique(widen(hash), (hash, number), rehash);
    }

    /// Sorts the keys and builds their leaves.
    pub fn finish(self) -> Finished {
        let count = self.table.len() as u32;
        drop(self.table);
        let mut blocks = self.blocks;
        let order = key_order::sorted(count, |number| key_of(&blocks, number));
        let keys = order
            .into_iter()
            .map(locate)
            .filter_map(|(block, i)| blocks[block][i].take());
        let mut leases = Vec::new();
        let mut revisions = 0;
        let mut live_digest = 0;
        let leaves = LeafRun::new(keys.map(|key| {
            let lease = key.lease;
            let entry = key.into_entry();
            if lease != 0 && entry.is_live() {
                leases.push((lease, Bytes::copy_from_slice(entry.key())));
            }
            revisions += entry.len();
            live_digest ^= entry.live_digest();
            entry
        }));
        Finished {
            leaves,
            leases,
            revisions,
            live_digest,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::index::Tree;
    use crate::span::Span;

    proptest! {
        #[test]
        fn any_order_of_the_records_gives_the_same_entry(
            tombstones in vec(any::<bool>(), 8),
            order in Just((0..8_usize).collect::<Vec<_>>()).prop_shuffle(),
            count in 1..=8_usize,
        ) {
            let rebuild = |order: &[usize]| {
                let mut records = order.iter().filter(|i| **i < count).map(|&i| {
                    let main = i as i64 + 10;
                    let parsed = Parsed { key: b"k", create: main - 1, version: main, lease: main };
                    let stamp = Stamp::new(Revision::new(main, 0), i as u32);
                    Record { stamp, tombstone: tombstones[i], hash: 0, parsed }
                });
                let mut key = RebuiltKey::new(&records.next().unwrap());
                records.for_each(|record| key.add(&record));
                (key.lease, format!("{:?}", key.into_entry()))
            };
            prop_assert_eq!(rebuild(&order), rebuild(&[0, 1, 2, 3, 4, 5, 6, 7]));
            prop_assert_eq!(rebuild(&order).0, count as i64 + 9);
        }

        #[test]
        fn any_bounds_give_the_same_index(
            keys in vec(vec(0..12_u8, 1..4), 0..3000),
            bounds in vec(vec(0..12_u8, 0..4), 0..20),
        ) {
            let partitioner = Partitioner::new(bounds);
            let mut partitions = Vec::new();
            partitions.resize_with(partitioner.partitions(), Partition::default);
            let mut latest = BTreeMap::new();
            for (key, main) in keys.iter().zip(1..) {
                let parsed = Parsed { key, create: main, version: 1, lease: main };
                let (i, record) = partitioner.assign(Stamp::new(Revision::new(main, 0), 0), false, parsed);
                partitions[i].add(&record);
                latest.insert(Bytes::copy_from_slice(key), main);
            }
            let finished: Vec<_> = partitions.into_iter().map(Partition::finish).collect();
            let leases = finished.iter().flat_map(|part| &part.leases).map(|(id, key)| (key, id));
            prop_assert!(leases.eq(&latest));
            prop_assert_eq!(finished.iter().map(|part| part.revisions).sum::<usize>(), keys.len());
            let tree = Tree::from_runs(finished.into_iter().map(|part| part.leaves));
            for (rank, (key, main)) in latest.iter().enumerate().step_by(7) {
                prop_assert_eq!(tree.get(key).map(|entry| entry.head().main), Some(*main));
                let before = Span { start: b"", end: Some(key) };
                prop_assert_eq!(tree.count(before, i64::MAX).keys, rank);
            }
        }
    }
}
