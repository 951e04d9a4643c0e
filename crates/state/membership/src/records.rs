//! Persistence of membership records.

use backend::{Bucket, Records};
use bytes::Bytes;

/// Whether an entry's effects must be written to the backend.
pub enum Persist<'a> {
    /// The entry's index is above the consistent index: write the records.
    Backend(&'a mut dyn Records),
    /// The entry is replayed and the backend already has its records: update only memory.
    MemoryOnly,
}

impl Persist<'_> {
    pub(crate) fn put(&mut self, bucket: Bucket, key: &str, value: String) {
        if let Self::Backend(records) = self {
            records.put(bucket, key.as_bytes(), Bytes::from(value));
        }
    }

    pub(crate) fn delete(&mut self, bucket: Bucket, key: &str) {
        if let Self::Backend(records) = self {
            records.delete(bucket, key.as_bytes());
        }
    }

    pub(crate) fn is_memory_only(&self) -> bool {
        matches!(self, Self::MemoryOnly)
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use std::collections::BTreeMap;

    use backend::{Source, SourceError};

    use super::*;

    /// An in-memory backend for tests.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub(crate) struct MapRecords(pub(crate) BTreeMap<(Bucket, Vec<u8>), Vec<u8>>);

    impl MapRecords {
        pub(crate) fn text(&self, bucket: Bucket, key: &str) -> Option<&str> {
            let value = self.0.get(&(bucket, key.as_bytes().to_vec()))?;
            std::str::from_utf8(value).ok()
        }

        pub(crate) fn set(&mut self, bucket: Bucket, key: &str, value: &[u8]) {
            self.0
                .insert((bucket, key.as_bytes().to_vec()), value.to_vec());
        }
    }

    impl Records for MapRecords {
        fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
            self.0.insert((bucket, key.to_vec()), value.to_vec());
        }

        fn delete(&mut self, bucket: Bucket, key: &[u8]) {
            self.0.remove(&(bucket, key.to_vec()));
        }
    }

    impl Source for MapRecords {
        fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
            Ok(self
                .0
                .get(&(bucket, key.to_vec()))
                .map(|v| Bytes::copy_from_slice(v)))
        }

        fn for_each(
            &self,
            bucket: Bucket,
            visit: &mut dyn FnMut(&[u8], &[u8]),
        ) -> Result<(), SourceError> {
            for ((_, key), value) in self.0.iter().filter(|((b, _), _)| *b == bucket) {
                visit(key, value);
            }
            Ok(())
        }
    }
}
