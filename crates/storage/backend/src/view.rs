//! Consistent reads across the layers.

use std::sync::Arc;

use bytes::Bytes;

use crate::layer::{Change, Layer};
use crate::layers::Batch;
use crate::merge::{self, Visit};
use crate::position::Position;
use crate::readers::LongRead;
use crate::{Bucket, Chunks, Error};

/// Sealed batches on top of a committed state of the file.
#[derive(Debug)]
pub(crate) struct Frozen {
    /// Oldest first.
    pub batches: Vec<Arc<Batch>>,
    pub base: bbolt::ReadTx,
    pub position: Option<Position>,
}

impl Frozen {
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.change(bucket, key) {
            Some(change) => Ok(change.clone()),
            None => crate::file::get(&self.base, bucket, key),
        }
    }

    /// Returns the latest change of a key in the batches.
    fn change(&self, bucket: Bucket, key: &[u8]) -> Option<&Change> {
        let mut batches = self.batches.iter().rev();
        batches.find_map(|batch| batch.layer.get(bucket, key))
    }

    /// Returns the values of keys, each of which comes with its newer change if it has one.
    pub fn get_many<'k>(
        &self,
        bucket: Bucket,
        keys: impl Iterator<Item = (&'k [u8], Option<Change>)>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let changes =
            keys.map(|(key, newer)| (key, newer.or_else(|| self.change(bucket, key).cloned())));
        self.complete(bucket, changes, Bytes::copy_from_slice)
    }

    /// Returns for each key its uncommitted change if it has one, and otherwise its value in the file.
    fn complete<'f, 'k, V>(
        &'f self,
        bucket: Bucket,
        changes: impl Iterator<Item = (&'k [u8], Option<Option<V>>)>,
        convert: impl Fn(&'f [u8]) -> V,
    ) -> Result<Vec<Option<V>>, Error> {
        let mut values = Vec::with_capacity(changes.size_hint().0);
        let mut unchanged = Vec::with_capacity(values.capacity());
        for (key, change) in changes {
            if change.is_none() {
                unchanged.push((key, values.len()));
            }
            values.push(change.flatten());
        }
        crate::file::each_of(&self.base, bucket, unchanged, |i, value| {
            values[i] = Some(convert(value));
        })?;
        Ok(values)
    }
}

/// An immutable, pinned state of the database. It contains everything up to the end of some Raft
/// entry and nothing later, unless it comes from [`crate::Backend::latest`]. Its pages cannot be
/// reused until it is dropped, so do not hold it for long.
#[derive(Clone, Debug)]
pub struct View {
    frozen: Arc<Frozen>,
    current: Option<Arc<Layer>>,
    long_read: Option<LongRead>,
}

impl View {
    pub(crate) fn new(frozen: Arc<Frozen>, current: Option<Layer>) -> Self {
        let current = current.filter(|layer| !layer.is_empty()).map(Arc::new);
        Self {
            frozen,
            current,
            long_read: None,
        }
    }

    /// Makes this view and its clones count as a long read.
    pub(crate) fn counted(self, long_read: Option<LongRead>) -> Self {
        Self { long_read, ..self }
    }

    /// Returns the same state for reading cold data: a disk read error is returned instead of
    /// crashing the process.
    #[must_use]
    pub fn with_checked_reads(&self) -> Self {
        let Frozen {
            batches,
            base,
            position,
        } = &*self.frozen;
        let frozen = Frozen {
            batches: batches.clone(),
            base: base.with_checked_reads(),
            position: *position,
        };
        Self {
            frozen: Arc::new(frozen),
            current: self.current.clone(),
            long_read: self.long_read.clone(),
        }
    }

    /// Returns the position of the last complete entry in this view, or `None` if there is none.
    pub fn position(&self) -> Option<Position> {
        self.frozen.position
    }

    /// Returns the value of a key.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.change(bucket, key) {
            Some(change) => Ok(change.clone()),
            None => crate::file::get(&self.frozen.base, bucket, key),
        }
    }

    /// Like [`View::get`] for each key, but faster.
    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        bucket: Bucket,
        keys: &[K],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let newer = |key| self.current.as_ref()?.get(bucket, key).cloned();
        let keys = keys.iter().map(K::as_ref);
        self.frozen
            .get_many(bucket, keys.map(|key| (key, newer(key))))
    }

    /// Starts the disk reads for [`View::get`] of several keys; see [`bbolt::ReadTx::request`].
    pub fn request<K: AsRef<[u8]>>(&self, bucket: Bucket, keys: &[(K, usize)]) {
        self.frozen.base.request(bucket.name().as_bytes(), keys);
    }

    /// Returns whether the file has all of the ascending `keys`, and reads their leaves into the page
    /// cache. Uncommitted changes are ignored.
    pub fn has_all<K: AsRef<[u8]>>(&self, bucket: Bucket, keys: &[K]) -> Result<bool, Error> {
        let name = bucket.name().as_bytes();
        Ok(self.frozen.base.has_all(name, keys)?)
    }

    /// Returns where a scan can resume after a read error; see [`bbolt::ReadTx::key_after_leaf`].
    pub fn key_after_leaf(&self, bucket: Bucket, key: &[u8]) -> Option<&[u8]> {
        self.frozen
            .base
            .key_after_leaf(bucket.name().as_bytes(), key)
    }

    /// Like [`View::get`], but does not copy the value.
    pub fn borrow(&self, bucket: Bucket, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        match self.change(bucket, key) {
            Some(change) => Ok(change.as_deref()),
            None => crate::file::borrow(&self.frozen.base, bucket, key),
        }
    }

    /// Like [`View::borrow`] for each key, but faster if the page cache has them all.
    pub fn borrow_many<K: AsRef<[u8]>>(
        &self,
        bucket: Bucket,
        keys: &[K],
    ) -> Result<Vec<Option<&[u8]>>, Error> {
        let keys = || keys.iter().map(K::as_ref);
        let changes = keys().map(|key| (key, self.change(bucket, key).map(Option::as_deref)));
        disk::if_cached(|| self.frozen.complete(bucket, changes, |value| value))
            .unwrap_or_else(|| keys().map(|key| self.borrow(bucket, key)).collect())
    }

    /// Returns the latest uncommitted change of a key.
    fn change(&self, bucket: Bucket, key: &[u8]) -> Option<&Change> {
        let newer = self.current.as_ref().and_then(|it| it.get(bucket, key));
        newer.or_else(|| self.frozen.change(bucket, key))
    }

    /// Calls `visit` for each key in `[start, end)` in key order, until it returns `Break`. An
    /// `end` of `None` means the end of the bucket. The slices live as long as the view.
    pub fn for_each<'v>(
        &'v self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
        visit: Visit<'v, '_>,
    ) -> Result<(), Error> {
        let current = self.current.as_deref();
        let sealed = self.frozen.batches.iter().rev().map(|batch| &batch.layer);
        let layers: Vec<&Layer> = current.into_iter().chain(sealed).collect();
        merge::merge(&layers, &self.frozen.base, bucket, start, end, visit)
    }

    /// Divides a bucket into at most `wanted` chunks, for a reader that needs no order.
    pub fn chunks(&self, bucket: Bucket, wanted: usize) -> Result<Chunks<'_>, Error> {
        let sealed = self.frozen.batches.iter().map(|batch| &batch.layer);
        let mut layers = self.current.as_deref().into_iter().chain(sealed);
        let is_committed = layers.all(|layer| layer.bucket(bucket).is_empty());
        let stored = self.frozen.base.bucket(bucket.name().as_bytes())?;
        let leaves = stored.filter(|_| is_committed).map(|it| it.leaves());
        Ok(Chunks {
            view: self,
            bucket,
            leaves: leaves.transpose()?,
            wanted,
        })
    }

    /// Releases the file's mapped pages to the OS. Later reads fault them in again from the page
    /// cache or the disk.
    pub fn release_memory(&self) {
        self.frozen.base.release_memory();
    }

    /// Returns keys that split a bucket into at most `parts` ranges of similar size, for parallel
    /// reads. This is only a hint: uncommitted changes are ignored.
    pub fn split_keys(&self, bucket: Bucket, parts: usize) -> Result<Vec<Bytes>, Error> {
        let Some(bucket) = self.frozen.base.bucket(bucket.name().as_bytes())? else {
            return Ok(Vec::new());
        };
        Ok(bucket
            .split_keys(parts)?
            .into_iter()
            .map(Bytes::copy_from_slice)
            .collect())
    }
}
