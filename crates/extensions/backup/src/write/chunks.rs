//! The encoding of the small buckets: leases, users, members and so on.

use std::ops::ControlFlow;

use backend::{Bucket, View};
use bytes::Bytes;

use crate::Error;
use crate::format::record::{Record, Stamp};

/// Encoded records are collected in chunks of about this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Encoded records, in chunks that end at record boundaries.
#[derive(Default)]
pub(super) struct Chunks {
    full: Vec<Bytes>,
    open: Vec<u8>,
}

impl Chunks {
    pub fn push(&mut self, record: &Record<'_>) {
        record.encode(&mut self.open);
        if self.open.len() >= CHUNK_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.full.push(std::mem::take(&mut self.open).into());
        }
    }

    /// Appends the replacement of all small buckets by `content`, the result of [`dump_state`].
    pub fn reset(&mut self, stamp: Stamp, content: Vec<Bytes>) {
        self.push(&Record::Stamp(stamp));
        self.push(&Record::Reset);
        self.close();
        self.full.extend(content);
    }

    pub fn finish(mut self) -> Vec<Bytes> {
        self.close();
        self.full
    }
}

/// Encodes the content of all buckets except `key`.
pub(super) fn dump_state(view: &View) -> Result<Vec<Bytes>, Error> {
    let view = view.with_checked_reads();
    let mut chunks = Chunks::default();
    for bucket in Bucket::ALL
        .into_iter()
        .filter(|bucket| *bucket != Bucket::Key)
    {
        view.for_each(bucket, b"", None, &mut |key, value| {
            chunks.push(&Record::Change(bucket, key, Some(value)));
            ControlFlow::Continue(())
        })?;
    }
    Ok(chunks.finish())
}
