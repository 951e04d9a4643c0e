//! Reads from the database file. All lookups and scans of committed data go through this module.
//!
//! The kernel reads nothing ahead while a member serves, so each reader requests its own pages. A
//! lookup requests only those that it needs. A short or scattered range requests a few leaves at a
//! time, because the WAL's syncs queue behind them. A longer range or a scan also requests the part
//! of the file behind each page.
//!
//! An access to an unreadable page of the mapping kills the process. The scrubber, snapshots,
//! backups, hashes and defragmentation therefore load each page with a system call first, and
//! report its error. A client's read or a commit still ends the member, as in etcd. So does a
//! compaction, because a member that could not compact would raise NOSPACE for the whole cluster.

use bytes::Bytes;

use crate::{Bucket, Error};

/// Returns the value of `key` in `tx`. A missing bucket counts as empty, as in etcd.
pub(crate) fn borrow<'t>(
    tx: &'t bbolt::ReadTx,
    bucket: Bucket,
    key: &[u8],
) -> Result<Option<&'t [u8]>, Error> {
    let name = bucket.name().as_bytes();
    // The first attempt usually needs no system call.
    let cached = disk::if_cached(|| tx.bucket(name)?.map_or(Ok(None), |it| it.get(key)));
    Ok(cached.unwrap_or_else(|| tx.get_without_read_ahead(name, key))?)
}

/// Returns a copy of the value of `key` in `tx`. Reads no more pages from the disk than it needs.
pub(crate) fn get(tx: &bbolt::ReadTx, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
    let value = tx.get_without_read_ahead(bucket.name().as_bytes(), key)?;
    Ok(value.map(Bytes::copy_from_slice))
}

/// Visits the values that `tx` has of some keys, each with the number that comes with its key.
pub(crate) fn each_of<'t>(
    tx: &'t bbolt::ReadTx,
    bucket: Bucket,
    mut numbered: Vec<(&[u8], usize)>,
    mut visit: impl FnMut(usize, &'t [u8]),
) -> Result<(), Error> {
    if numbered.is_empty() {
        return Ok(());
    }
    let Some(stored) = tx.bucket(bucket.name().as_bytes())? else {
        return Ok(());
    };
    // The stable sort merges runs, and keys often come in ascending or descending ones.
    numbered.sort_by_key(|(key, _)| *key);
    let keys: Vec<_> = numbered.iter().map(|(key, _)| *key).collect();
    for ((_, number), value) in numbered.iter().zip(stored.get_many(&keys)?) {
        if let Some(value) = value {
            visit(*number, value);
        }
    }
    Ok(())
}

/// A key and its value.
pub(crate) type Pair<'t> = (&'t [u8], &'t [u8]);

/// Scans a key range of a bucket in key order.
pub(crate) struct Scan<'t> {
    cursor: Option<bbolt::Cursor<'t>>,
    start: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
}

impl<'t> Scan<'t> {
    /// Creates a scan of the range `[start, end)`.
    pub fn new(
        tx: &'t bbolt::ReadTx,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Self, Error> {
        let cursor = tx
            .bucket(bucket.name().as_bytes())?
            .map(|bucket| bucket.cursor());
        Ok(Self {
            cursor,
            start: Some(start.to_vec()),
            end: end.map(<[u8]>::to_vec),
        })
    }

    /// Returns the next pair. Skips nested buckets, which etcd never creates.
    pub fn next(&mut self) -> Result<Option<Pair<'t>>, Error> {
        let Some(cursor) = &mut self.cursor else {
            return Ok(None);
        };
        loop {
            let item = match self.start.take() {
                Some(start) => cursor.seek(&start)?,
                None => cursor.next()?,
            };
            match item {
                Some((key, _)) if self.end.as_ref().is_some_and(|end| key >= &end[..]) => break,
                Some((key, Some(value))) => return Ok(Some((key, value))),
                Some((_, None)) => {}
                None => break,
            }
        }
        self.cursor = None;
        Ok(None)
    }
}
