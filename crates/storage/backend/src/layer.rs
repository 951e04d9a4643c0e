//! In-memory layer of changes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bbolt::Additions;
use bytes::Bytes;
use smallvec::SmallVec;

use crate::Bucket;

/// A key. Revision keys (17 or 18 bytes) are stored inline.
pub(crate) type Key = SmallVec<u8, 24>;

/// A value to store, or `None` for a deletion.
pub(crate) type Change = Option<Bytes>;

/// Memory overhead of one change: two tree slots and the value's allocation.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// Returns the memory accounted to one change, in bytes.
pub(crate) fn cost(key: &[u8], change: Option<&Bytes>) -> usize {
    CHANGE_OVERHEAD_BYTES + key.len() + change.map_or(0, Bytes::len)
}

/// Returns what a change adds to the file. Every commit allows for the small buckets, and a compaction
/// plans its deletions itself.
fn additions(bucket: Bucket, key: &[u8], change: Option<&Bytes>) -> Additions {
    match (bucket, change) {
        (Bucket::Key, Some(value)) => Additions::record(key.len() + value.len()),
        (Bucket::Lease | Bucket::AuthUsers | Bucket::AuthRoles, _) => Additions::scattered_change(),
        _ => Additions::default(),
    }
}

/// The latest change of each key, by bucket. Deletions are recorded too, so that they hide values
/// in lower layers.
#[derive(Debug, Default, Clone)]
pub(crate) struct Layer {
    buckets: [BTreeMap<Key, Change>; Bucket::COUNT],
    ops: usize,
    bytes: usize,
    additions: Additions,
}

impl Layer {
    /// Builds a layer from changes to one bucket. This is fastest if their keys ascend.
    pub fn of(bucket: Bucket, changes: impl Iterator<Item = (Key, Change)>) -> Self {
        let mut layer = Self::default();
        let counted = changes.inspect(|(key, change)| {
            layer.ops += 1;
            layer.bytes += cost(key, change.as_ref());
            layer.additions = layer.additions + additions(bucket, key, change.as_ref());
        });
        layer.buckets[bucket.index()] = counted.collect();
        layer
    }

    /// Returns the number of changes, including overwritten ones. The batch limit applies to this
    /// count.
    pub fn ops(&self) -> usize {
        self.ops
    }

    /// Returns the memory accounted by [`cost`], including overwritten changes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns what the changes add to the file.
    pub fn additions(&self) -> Additions {
        self.additions
    }

    pub fn is_empty(&self) -> bool {
        self.ops == 0
    }

    pub fn insert(&mut self, bucket: Bucket, key: Key, change: Change) {
        self.ops += 1;
        self.bytes += cost(&key, change.as_ref());
        self.additions = self.additions + additions(bucket, &key, change.as_ref());
        self.buckets[bucket.index()].insert(key, change);
    }

    /// Returns the change of `key`. `Some(None)` means that the key was deleted.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<&Change> {
        self.buckets[bucket.index()].get(key)
    }

    /// Returns the changes in `[start, end)` in key order. An `end` of `None` is unbounded.
    pub fn range<'a>(
        &'a self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a Change)> + use<'a> {
        // An inverted range would make the tree panic.
        let is_empty = end.is_some_and(|end| end <= start);
        let bounds = (
            Bound::Included(start),
            end.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let range = (!is_empty).then(|| self.bucket(bucket).range::<[u8], _>(bounds));
        range
            .into_iter()
            .flatten()
            .map(|(key, change)| (&key[..], change))
    }

    /// Returns the lowest key of `bucket`.
    pub fn first(&self, bucket: Bucket) -> Option<&[u8]> {
        let first = self.bucket(bucket).first_key_value();
        first.map(|(key, _)| &key[..])
    }

    /// Returns all changes of `bucket`, in key order.
    pub fn bucket(&self, bucket: Bucket) -> &BTreeMap<Key, Change> {
        &self.buckets[bucket.index()]
    }

    /// Applies the changes of `newer` on top of this layer.
    pub fn absorb(&mut self, newer: Self) {
        debug_assert!(newer.ops >= newer.buckets.iter().map(BTreeMap::len).sum());
        debug_assert!(newer.bytes >= newer.ops * CHANGE_OVERHEAD_BYTES);
        self.ops += newer.ops;
        self.bytes += newer.bytes;
        self.additions = self.additions + newer.additions;
        for (mine, theirs) in self.buckets.iter_mut().zip(newer.buckets) {
            if mine.is_empty() {
                *mine = theirs;
            } else {
                mine.extend(theirs);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inverted_range_is_empty() {
        let mut layer = Layer::default();
        layer.insert(Bucket::Lease, Key::from(b"b"), None);
        assert_eq!(layer.range(Bucket::Lease, b"c", Some(b"a")).count(), 0);
        assert_eq!(layer.range(Bucket::Lease, b"b", Some(b"b")).count(), 0);
        assert_eq!(layer.range(Bucket::Lease, b"b", Some(b"c")).count(), 1);
        assert_eq!(layer.range(Bucket::Lease, b"", None).count(), 1);
    }
}
