//! Write transactions.

use std::sync::Arc;

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::changes::{BucketId, Changes, ROOT_BUCKET};
use crate::commit::{self, CommitStats};
use crate::cursor::Cursor;
use crate::db::{DbInner, Writer};
use crate::error::Error;
use crate::format::Meta;
use crate::nodes::Value;

/// The single write transaction. It sees its own changes, which become visible to others at
/// [`WriteTx::commit`]. Dropping it rolls it back.
#[derive(Debug)]
pub struct WriteTx {
    shared: Arc<DbInner>,
    /// Always `Some` until the drop, which passes it to the next writer.
    writer: Option<Box<Writer>>,
    base: Meta,
    changes: Changes,
}

impl Drop for WriteTx {
    fn drop(&mut self) {
        if let Some(writer) = self.writer.take() {
            self.shared.return_writer(writer);
        }
    }
}

impl WriteTx {
    pub(crate) fn begin(shared: &Arc<DbInner>) -> Result<WriteTx, Error> {
        let writer = shared.take_writer()?;
        let (base, map) = shared.committed();
        let changes = Changes::new(map, &base, shared.options.fill_percent);
        let mut tx = WriteTx {
            shared: shared.clone(),
            writer: Some(writer),
            base,
            changes,
        };
        // If the scan fails, dropping the transaction returns the writer.
        if let Some(writer) = &mut tx.writer {
            shared.scan(writer)?;
        }
        Ok(tx)
    }

    /// Returns a top-level bucket for writing.
    pub fn bucket(&mut self, name: &[u8]) -> Result<Option<BucketMut<'_>>, Error> {
        BucketMut::root(&mut self.changes).into_bucket(name)
    }

    /// Returns a read-only view of a top-level bucket, including uncommitted changes.
    pub fn view(&self, name: &[u8]) -> Result<Option<Bucket<'_>>, Error> {
        self.changes.view(ROOT_BUCKET)?.bucket(name)
    }

    /// Returns the names of the top-level buckets in ascending order.
    pub fn buckets(&self) -> Result<Vec<Vec<u8>>, Error> {
        self.changes
            .view(ROOT_BUCKET)?
            .buckets()
            .map(|name| name.map(<[u8]>::to_vec))
            .collect()
    }

    /// Creates a top-level bucket. Fails if it exists.
    pub fn create_bucket(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        BucketMut::root(&mut self.changes).into_created(name)
    }

    /// Returns a top-level bucket, creating it if necessary.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        BucketMut::root(&mut self.changes).into_created_if_missing(name)
    }

    /// Deletes a top-level bucket and all its content. Fails if it is missing.
    pub fn delete_bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.changes.delete_bucket(ROOT_BUCKET, name)
    }

    /// Makes the changes durable and visible. A transaction without changes writes nothing and does
    /// not advance the transaction ID.
    ///
    /// After an error, none of the changes are visible to new readers. If a write or sync failed,
    /// the file's content is unknown, and every later [`crate::Db::write`] fails with
    /// [`Error::Poisoned`].
    pub fn commit(self) -> Result<CommitStats, Error> {
        let syncs = !self.shared.options.no_sync;
        self.finish(syncs)
    }

    /// Like [`WriteTx::commit`], for a file that a crash may corrupt until [`crate::Db::sync`].
    pub fn commit_unsynced(self) -> Result<CommitStats, Error> {
        self.finish(false)
    }

    fn finish(mut self, syncs: bool) -> Result<CommitStats, Error> {
        let Some(writer) = self.writer.as_mut() else {
            return Err(Error::Closed);
        };
        commit::commit(&self.shared, writer, &self.base, &mut self.changes, syncs)
    }
}

/// A bucket of a write transaction.
#[derive(Debug)]
pub struct BucketMut<'a> {
    changes: &'a mut Changes,
    id: BucketId,
}

impl<'a> BucketMut<'a> {
    fn root(changes: &'a mut Changes) -> Self {
        Self {
            changes,
            id: ROOT_BUCKET,
        }
    }

    fn into_bucket(self, name: &[u8]) -> Result<Option<BucketMut<'a>>, Error> {
        let id = self.changes.bucket(self.id, name)?;
        Ok(id.map(|id| BucketMut {
            changes: self.changes,
            id,
        }))
    }

    fn into_created(self, name: &[u8]) -> Result<BucketMut<'a>, Error> {
        let id = self.changes.create_bucket(self.id, name)?;
        Ok(BucketMut {
            changes: self.changes,
            id,
        })
    }

    fn into_created_if_missing(self, name: &[u8]) -> Result<BucketMut<'a>, Error> {
        match self.changes.bucket(self.id, name)? {
            Some(id) => Ok(BucketMut {
                changes: self.changes,
                id,
            }),
            None => self.into_created(name),
        }
    }

    fn reborrow(&mut self) -> BucketMut<'_> {
        BucketMut {
            changes: self.changes,
            id: self.id,
        }
    }

    /// Sets the value of a key. Inserting in ascending order is fastest. Fails if the key is empty,
    /// the key or the value is too long, or the key names a nested bucket.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.put_value(key, Value::Borrowed(value))
    }

    /// Like [`BucketMut::put`], but keeps a reference to a large value instead of a copy.
    pub fn put_shared(&mut self, key: &[u8], value: &Bytes) -> Result<(), Error> {
        self.put_value(key, Value::Shared(value))
    }

    fn put_value(&mut self, key: &[u8], value: Value<'_>) -> Result<(), Error> {
        failpoint::pass!(beforeBucketPut);
        self.changes.put(self.id, key, value)
    }

    /// Lets the keys from `key` on begin a new leaf, if they would otherwise be appended to a full leaf
    /// of several pages. That leaf is then not rewritten. This changes only the layout.
    pub fn begin_leaf(&mut self, key: &[u8]) -> Result<(), Error> {
        self.changes.begin_leaf(self.id, key)
    }

    /// Returns whether a commit would now leave the last key, which was just put, alone in its leaf.
    /// The next key would join it there.
    pub fn ends_unpaired(&mut self, last_key: &[u8]) -> Result<bool, Error> {
        self.changes.ends_unpaired(self.id, last_key)
    }

    /// Deletes a key and returns whether it existed. Fails if the key names a nested bucket.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        self.changes.delete(self.id, key)
    }

    /// Returns the value of `key`, or `None` if the key is missing or names a nested bucket.
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.changes.view(self.id)?.get(key)
    }

    /// Returns a read-only view of this bucket, including uncommitted changes.
    pub fn view(&self) -> Result<Bucket<'_>, Error> {
        self.changes.view(self.id)
    }

    /// Returns a cursor over this bucket, including uncommitted changes.
    pub fn cursor(&self) -> Result<Cursor<'_>, Error> {
        Ok(self.changes.view(self.id)?.cursor())
    }

    /// Returns the nested bucket `name`.
    pub fn bucket(&mut self, name: &[u8]) -> Result<Option<BucketMut<'_>>, Error> {
        self.reborrow().into_bucket(name)
    }

    /// Creates a nested bucket. Fails if it exists.
    pub fn create_bucket(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        self.reborrow().into_created(name)
    }

    /// Returns a nested bucket, creating it if necessary.
    pub fn create_bucket_if_missing(&mut self, name: &[u8]) -> Result<BucketMut<'_>, Error> {
        self.reborrow().into_created_if_missing(name)
    }

    /// Deletes a nested bucket and all its content. Fails if it is missing.
    pub fn delete_bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.changes.delete_bucket(self.id, name)
    }

    /// Sets the bucket's sequence number.
    pub fn set_sequence(&mut self, sequence: u64) {
        let state = &mut self.changes.buckets[self.id];
        state.sequence = sequence;
        state.dirty = true;
    }

    /// Sets the fill factor (0.1 to 1.0) for pages of this bucket that are split in this
    /// transaction. Use 0.9 when appending keys in order.
    pub fn set_fill_percent(&mut self, fill_percent: f64) {
        self.changes.buckets[self.id].fill_percent = fill_percent;
    }
}
