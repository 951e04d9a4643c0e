//! Key ranges for the parallel index rebuild.
//!
//! Each partition turns into leaves on its own and is freed before the next ones, so the rebuild
//! needs little more memory than the finished index.

use std::hash::BuildHasher;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};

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

/// A key being rebuilt.
#[derive(Debug)]
struct RebuiltKey {
    entry: Entry,
    /// The lease of the latest record.
    lease: i64,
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
    blocks[block][i].as_ref().map_or(b"", |key| key.entry.key())
}

impl Partition {
    /// Adds a record. The records of a key must be added in revision order.
    pub fn add(&mut self, record: &Record<'_>) {
        let Record {
            stamp,
            tombstone,
            hash,
            parsed,
        } = *record;
        let lease = if tombstone { 0 } else { parsed.lease };
        let Some(key) = self.find(hash, parsed.key) else {
            let entry = if tombstone {
                Entry::restored_tombstone(parsed.key, stamp)
            } else {
                Entry::restored(parsed.key, stamp, parsed.create, parsed.version)
            };
            return self.insert(hash, RebuiltKey { entry, lease });
        };
        key.lease = lease;
        if !tombstone {
            key.entry.put(stamp);
        } else if !key.entry.tombstone(stamp) {
            tracing::warn!(revision = ?stamp.revision(), "tombstone encountered error");
            key.entry.orphan_tombstone(stamp);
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
        let (mut leases, mut revisions, mut live_digest) = (Vec::new(), 0, 0);
        let leaves = LeafRun::new(keys.map(|RebuiltKey { entry, lease }| {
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
    use crate::Revision;
    use crate::index::Tree;
    use crate::span::Span;

    proptest! {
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
