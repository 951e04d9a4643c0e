//! Offline `HashKV`: the hash of the key history that members compare.

use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::path::Path;
use std::thread;
use std::time::Duration;

use backend::{Bucket, Crc32c};
use bbolt::Order;
use hashbrown::HashSet;
use mvcc::{FINISHED_COMPACTION, HashKv, Revision, SCHEDULED_COMPACTION};

use crate::files::{self, Database};
use crate::{Error, Interrupt, Progress, snapshot_file};

/// Interval, in bytes read, at which progress is reported.
const PROGRESS_INTERVAL_BYTES: u64 = 16 << 20;
/// Maximum number of distinct keys per pass. Their hashes take about 40 MB of memory.
const MAX_KEYS_PER_PASS: usize = 3_500_000;
/// The name of the key bucket, which is also the first input of the hash.
const KEY_BUCKET: &[u8] = b"key";

/// Computes the hash that a member would report for a database or snapshot at `revision` (0: the
/// latest).
///
/// The file is not modified. Memory use is bounded, so a database with many keys is read several
/// times.
pub fn hash_kv(
    path: &Path,
    revision: i64,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<HashKv, Error> {
    files::must_exist(path)?;
    let database = Database::open_until(files::real(), path, timeout, interrupt).map_err(
        |error| match error {
            Error::Database(bbolt::Error::Timeout) => files::locked(path),
            error => Error::Other(format!(
                "failed to open database {}: {error}",
                path.display()
            )),
        },
    )?;
    let records = Records {
        database: &database,
        interrupt,
    };
    // The checksum of a snapshot takes longer than the hash, so both run at once.
    let (hash, verified) = thread::scope(|scope| {
        let verifying = scope.spawn(|| snapshot_file::verify(&disk::RealFs, path, interrupt));
        let hash = records.hash(revision, MAX_KEYS_PER_PASS);
        (hash, verifying.join())
    });
    // The hash of a damaged snapshot still shows whether its keys are affected.
    if let Err(error) = verified.unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
        interrupt.check()?;
        tracing::error!(%error, "the snapshot is damaged");
    }
    hash
}

/// A callback that receives a record's revision, tombstone flag, bucket key and value. Returns
/// whether to continue.
type Visit<'a> = dyn FnMut(Revision, bool, &[u8], &[u8]) -> Result<bool, Error> + 'a;

/// The records in the key bucket of a database.
struct Records<'d> {
    database: &'d Database,
    interrupt: &'d Interrupt,
}

/// The records up to the compaction revision that are still visible at the hashed revision.
#[derive(Default)]
struct VisibleRecords {
    /// One bit per record, newest first.
    bits: Vec<u64>,
    count: usize,
    /// Whether any key exists at the hashed revision.
    any: bool,
}

impl VisibleRecords {
    fn set(&mut self, at: usize) {
        if self.bits.len() <= at / 64 {
            self.bits.resize(at / 64 + 1, 0);
        }
        self.bits[at / 64] |= 1 << (at % 64);
    }

    /// Whether the record at this position, counted from the oldest, is visible.
    fn contains(&self, from_oldest: usize) -> bool {
        let at = self.count.checked_sub(from_oldest + 1);
        at.and_then(|at| Some(self.bits.get(at / 64)? >> (at % 64) & 1 == 1)) == Some(true)
    }
}

impl Records<'_> {
    fn hash(&self, revision: i64, max_keys: usize) -> Result<HashKv, Error> {
        let finished = self.compaction_revision(FINISHED_COMPACTION)?;
        let scheduled = self.compaction_revision(SCHEDULED_COMPACTION)?;
        // A compaction that is scheduled but unfinished also counts.
        let compacted = finished.max(scheduled);
        let current = self.last_revision()?.max(1).max(compacted);
        let mut result = HashKv {
            hash: crc32c::crc32c(KEY_BUCKET),
            compact_revision: compacted,
            hash_revision: revision,
            current_revision: current,
        };
        if revision < 0 {
            return Ok(result);
        }
        let at = if revision == 0 { current } else { revision };
        if at > current {
            return Err(mvcc::Error::FutureRev.into());
        }
        if at < compacted {
            return Err(mvcc::Error::Compacted.into());
        }
        let visible = self.find_visible(compacted, at, max_keys)?;
        result.hash_revision = at;
        result.hash = self.checksum(compacted, at, &visible)?;
        Ok(result)
    }

    /// Returns the compaction revision stored under `key`, or -1 if there is none.
    fn compaction_revision(&self, key: &[u8]) -> Result<i64, Error> {
        match self.database.value(Bucket::Meta, key)? {
            Some(value) => Ok(Revision::parse(value)?.0.main),
            None => Ok(-1),
        }
    }

    /// Returns the revision of the last record.
    fn last_revision(&self) -> Result<i64, Error> {
        let Some(bucket) = self.database.tx.bucket(KEY_BUCKET)? else {
            return Ok(0);
        };
        match bucket.cursor().last()? {
            Some((key, _)) => Ok(Revision::parse(key)?.0.main),
            None => Ok(0),
        }
    }

    /// Finds the latest record of each key up to `at`. If there are more than `max_keys` keys, they
    /// are partitioned by hash over several passes.
    fn find_visible(
        &self,
        compacted: i64,
        at: i64,
        max_keys: usize,
    ) -> Result<VisibleRecords, Error> {
        if compacted <= 0 {
            // Without a compaction, every record is hashed.
            return Ok(VisibleRecords::default());
        }
        let mut passes = 1;
        loop {
            if let Some(visible) = self.find_visible_in_passes(passes, compacted, at, max_keys)? {
                return Ok(visible);
            }
            passes *= 2;
        }
    }

    /// Returns `None` if a pass exceeds `max_keys`.
    fn find_visible_in_passes(
        &self,
        passes: u64,
        compacted: i64,
        at: i64,
        max_keys: usize,
    ) -> Result<Option<VisibleRecords>, Error> {
        let hasher = RandomState::new();
        let mut visible = VisibleRecords::default();
        for pass in 0..passes {
            let mut known = HashSet::new();
            let mut old = 0;
            self.visit(Order::Descending, &mut |revision, tombstone, _, value| {
                if revision.main > at {
                    return Ok(true);
                }
                let is_old = revision.main <= compacted;
                old += usize::from(is_old);
                let hash = hasher.hash_one(mvcc::parse_record(value)?.key);
                // The scan runs backwards, so the first record seen for a key is its latest.
                if hash % passes == pass && known.insert(hash) && !tombstone {
                    visible.any = true;
                    if is_old {
                        visible.set(old - 1);
                    }
                }
                Ok(known.len() <= max_keys)
            })?;
            if known.len() > max_keys {
                return Ok(None);
            }
            visible.count = old;
        }
        Ok(Some(visible))
    }

    fn checksum(&self, compacted: i64, at: i64, visible: &VisibleRecords) -> Result<u32, Error> {
        let mut hash = Crc32c::default();
        hash.append(KEY_BUCKET);
        let mut old = 0;
        self.visit(Order::Ascending, &mut |revision, tombstone, key, value| {
            if revision.main > at {
                return Ok(false);
            }
            if revision.main <= compacted {
                old += 1;
                let is_gone = visible.any && !visible.contains(old - 1);
                if is_gone || (revision.main == compacted && tombstone) {
                    return Ok(true);
                }
            }
            hash.append(key);
            hash.append(value);
            Ok(true)
        })?;
        Ok(hash.value())
    }

    /// Calls `visit` for each record in the order of their revisions, until it returns `false`.
    fn visit(&self, order: Order, visit: &mut Visit<'_>) -> Result<(), Error> {
        let Some(bucket) = self.database.tx.bucket(KEY_BUCKET)? else {
            return Ok(());
        };
        let progress = Progress::new(self.interrupt, "hashing", self.database.tx.size());
        let mut read = 0;
        let mut reported = 0;
        bucket.scan(order, |(key, value)| {
            let value = value.unwrap_or_default();
            let (revision, tombstone) = Revision::parse(key)?;
            if !visit(revision, tombstone, key, value)? {
                return Ok(ControlFlow::Break(()));
            }
            read += (key.len() + value.len()) as u64;
            if read - reported >= PROGRESS_INTERVAL_BYTES {
                reported = read;
                progress.reached(read)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

#[cfg(test)]
mod tests {
    use backend::Position;

    use super::*;

    #[test]
    fn offline_hash_matches_store_hash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let (backend, mut log) = backend::open(files::real(), backend::Config::new(&path)).unwrap();
        let mut member = mvcc::open(backend.clone(), mvcc::Config::default()).unwrap();
        for compacts in [false, true] {
            for i in 0..200_u64 {
                let mut txn = member.writer.begin(&mut log);
                let key = format!("k{}", i * 7 % 60);
                if i % 5 == 0 {
                    txn.delete_range(key.as_bytes(), b"");
                } else {
                    txn.put(&key, i.to_be_bytes(), 0);
                }
                txn.finish();
                let index = member.store.current_revision() as u64 * 2;
                log.end_entry(Position { index, term: 1 });
                if compacts && i == 150 {
                    let at = member.store.current_revision() - 70;
                    let job = member.writer.compact(&mut log, at).unwrap();
                    let index = index + 1;
                    log.end_entry(Position { index, term: 1 });
                    job.wait().unwrap();
                }
            }
            backend.flush().unwrap();
            let copy = dir.path().join("copy");
            std::fs::copy(&path, &copy).unwrap();
            // A freshly opened store has no cached hashes from earlier compactions.
            let mut config = backend::Config::new(&copy);
            config.bbolt.read_only = true;
            let (reader, _log) = backend::open(files::real(), config).unwrap();
            let store = mvcc::open_read_only(reader, mvcc::Config::default()).unwrap();
            let database = Database::open(files::real(), &copy, None).unwrap();
            let records = Records {
                database: &database,
                interrupt: &Interrupt::default(),
            };
            for revision in -1..=member.store.current_revision() + 1 {
                let expected = store
                    .hashes()
                    .hash_kv(revision)
                    .map_err(|error| error.to_string());
                // The small limit forces several passes.
                for max_keys in [MAX_KEYS_PER_PASS, 9] {
                    let got = records.hash(revision, max_keys);
                    let got = got.map_err(|error| error.to_string());
                    assert_eq!(
                        got, expected,
                        "at {revision} with {max_keys} keys in a pass"
                    );
                }
            }
        }
    }
}
