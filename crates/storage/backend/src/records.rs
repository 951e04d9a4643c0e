//! Record access traits, which let state machines be tested without a database.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::position::{Position, TERM};
use crate::{Backend, Bucket, View, Writer};

/// Destination for records, implemented by the apply thread's [`Writer`].
pub trait Records {
    /// Stores a record.
    fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes);
    /// Deletes a record. A missing record is ignored.
    fn delete(&mut self, bucket: Bucket, key: &[u8]);
}

/// An error from reading a database.
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// Source of records, read at startup and after installing a snapshot.
pub trait Source {
    /// Returns one record.
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError>;
    /// Visits all records of a bucket in key order.
    fn for_each(
        &self,
        bucket: Bucket,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), SourceError>;
}

impl Records for Writer {
    fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        Self::put(self, bucket, key, value);
    }

    fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        Self::delete(self, bucket, key);
    }
}

impl Source for Backend {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
        if is_term(bucket, key) {
            return Ok(term_record(self.position()));
        }
        Ok(Self::get(self, bucket, key)?)
    }

    fn for_each(
        &self,
        bucket: Bucket,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), SourceError> {
        let visit = &mut |key: &[u8], value: &[u8]| {
            visit(key, value);
            ControlFlow::Continue(())
        };
        Ok(Self::for_each(self, bucket, b"", None, visit)?)
    }
}

impl Source for View {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
        if is_term(bucket, key) {
            return Ok(term_record(self.position()));
        }
        Ok(Self::get(self, bucket, key)?)
    }

    fn for_each(
        &self,
        bucket: Bucket,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), SourceError> {
        let visit = &mut |key: &[u8], value: &[u8]| {
            visit(key, value);
            ControlFlow::Continue(())
        };
        Ok(Self::for_each(self, bucket, b"", None, visit)?)
    }
}

/// Returns whether this is the term record. It is part of the position, which is kept separate from
/// the other records until a batch is sealed.
fn is_term(bucket: Bucket, key: &[u8]) -> bool {
    bucket == Bucket::Meta && key == TERM
}

fn term_record(position: Option<Position>) -> Option<Bytes> {
    position.map(|p| Bytes::copy_from_slice(&p.term.to_be_bytes()))
}
