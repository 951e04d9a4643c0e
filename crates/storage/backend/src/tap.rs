//! Tap: reports each entry's writes to an observer, such as the backup journal.

use bytes::Bytes;

use crate::layer::Key;
use crate::{Backend, Bucket, Position};

/// Observes the entries that a [`crate::Writer`] completes. It runs on the apply thread, so it must
/// not block.
pub trait Tap: Send + Sync + std::fmt::Debug {
    /// Called just before the entry at `position` completes: [`Backend::view`] does not contain it
    /// yet.
    fn on_entry(&self, backend: &Backend, position: Position, writes: EntryWrites);
}

/// A summary of one entry's writes. It allocates nothing if the entry wrote only to bucket `key`.
#[derive(Debug, Default)]
pub struct EntryWrites {
    record: Option<Key>,
    /// The writes to all buckets except `key`, oldest first. A value of `None` is a deletion.
    pub others: Vec<(Bucket, Bytes, Option<Bytes>)>,
}

impl EntryWrites {
    /// Returns one of the keys that the entry wrote to bucket `key`, if there is any.
    pub fn record(&self) -> Option<&[u8]> {
        self.record.as_deref()
    }

    /// Returns whether the entry wrote nothing.
    pub fn is_empty(&self) -> bool {
        self.record.is_none() && self.others.is_empty()
    }

    pub(crate) fn add(&mut self, bucket: Bucket, key: &[u8], value: Option<&Bytes>) {
        if bucket != Bucket::Key {
            let key = Bytes::copy_from_slice(key);
            self.others.push((bucket, key, value.cloned()));
        } else if self.record.is_none() {
            self.record = Some(Key::from(key));
        }
    }
}
