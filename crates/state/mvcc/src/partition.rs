//! Key partitions for the parallel index rebuild. Each thread builds one partition.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use crate::index::{Entry, Stamp};
use crate::record::Parsed;

/// The fields of a record that the index needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'v> {
    stamp: Stamp,
    tombstone: bool,
    hash: u64,
    parsed: Parsed<'v>,
}

/// Assigns records to partitions by key hash, so that all records of a key go to the same
/// partition.
#[derive(Debug)]
pub(crate) struct Partitioner {
    hasher: DefaultHashBuilder,
    partitions: usize,
}

impl Partitioner {
    pub fn new(partitions: usize) -> Self {
        Self {
            hasher: DefaultHashBuilder::default(),
            partitions,
        }
    }

    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// Returns the index of the record's partition, and the record.
    pub fn assign<'v>(
        &self,
        stamp: Stamp,
        tombstone: bool,
        parsed: Parsed<'v>,
    ) -> (usize, Record<'v>) {
        let hash = self.hasher.hash_one(parsed.key);
        // Use the middle bits, because the partition's hash table uses the lowest and the highest.
        let partition = (hash >> 24) as u32 as usize % self.partitions;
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
pub(crate) struct RebuiltKey {
    pub entry: Entry,
    hash: u64,
    /// The lease of the latest record.
    pub lease: i64,
}

/// The keys of one partition with the histories built so far.
#[derive(Debug, Default)]
pub(crate) struct Partition {
    table: HashTable<usize>,
    keys: Vec<RebuiltKey>,
}

impl Partition {
    /// Adds records, which must be in revision order.
    pub fn add_records(&mut self, records: &[Record<'_>]) {
        for record in records {
            self.add_record(record);
        }
    }

    fn add_record(&mut self, record: &Record<'_>) {
        let Record {
            stamp,
            tombstone,
            hash,
            parsed,
        } = *record;
        let lease = if tombstone { 0 } else { parsed.lease };
        let keys = &mut self.keys;
        let known = self
            .table
            .find(hash, |i| keys[*i].entry.key() == parsed.key)
            .copied();
        let Some(i) = known else {
            let entry = if tombstone {
                Entry::restored_tombstone(parsed.key, stamp)
            } else {
                Entry::restored(parsed.key, stamp, parsed.create, parsed.version)
            };
            let i = keys.len();
            keys.push(RebuiltKey { entry, hash, lease });
            self.table.insert_unique(hash, i, |i| keys[*i].hash);
            return;
        };
        let key = &mut keys[i];
        key.lease = lease;
        if !tombstone {
            key.entry.put(stamp);
        } else if !key.entry.tombstone(stamp) {
            tracing::warn!(revision = ?stamp.revision(), "tombstone encountered error");
            key.entry.orphan_tombstone(stamp);
        }
    }

    /// Returns the partition's keys in sorted order.
    pub fn finish(mut self) -> Vec<RebuiltKey> {
        self.keys
            .sort_unstable_by(|a, b| a.entry.key().cmp(b.entry.key()));
        self.keys
    }
}
