//! The scan of the file for a key-value hash.
//!
//! One view for the whole scan would pin every page that is freed meanwhile, and could fill the quota.
//! The scan therefore reads through many short views. They agree on the records that it hashes: only a
//! later compaction would delete one of those, and as in etcd, that compaction waits for the scan. An
//! earlier one waits only for the present view, before each of its commits.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use backend::{Bucket, View};

use crate::hash::{HashKv, Hasher};
use crate::marks::Pin;
use crate::pins::MAX_BYTES_PER_VIEW;
use crate::{Error, Revision, Store};

/// A hash in progress.
pub(crate) struct HashScan<'s> {
    store: &'s Store,
    _pin: Pin<'s>,
    epoch: u64,
    compacted: i64,
    until: i64,
    /// The store's revision when the scan began.
    current: i64,
    /// The kept revisions from `next` on, in descending order.
    kept: Vec<Revision>,
    /// The key at which the next step starts.
    next: Vec<u8>,
    hasher: Hasher,
}

/// How a step of the scan has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// More records follow.
    Paused,
    Finished(HashKv),
    /// A snapshot has replaced the database, so the scan must begin again.
    Replaced,
}

impl<'s> HashScan<'s> {
    /// Begins the hash at `revision`. Returns `None` if the database was replaced meanwhile.
    pub fn begin(store: &'s Store, revision: i64) -> Result<Option<Self>, Error> {
        let state = store.read();
        let until = state.resolve(revision)?;
        let compacted = state.compacted;
        let current = state.current;
        let epoch = state.epoch;
        let pin = store.pins.pin(compacted.min(until));
        drop(state);
        let (kept, keeps_any) = match kept_revisions(store, until, compacted, epoch) {
            Err(Error::Closed) => return Ok(None),
            kept => kept?,
        };
        Ok(Some(Self {
            store,
            _pin: pin,
            epoch,
            compacted,
            until,
            current,
            kept,
            next: Vec::new(),
            hasher: Hasher::new(compacted, until, keeps_any),
        }))
    }

    /// Hashes the next records through a new view.
    pub fn step(&mut self) -> Result<Step, Error> {
        let _view_pin = self.store.pins.pin_scan_view();
        let Some(values) = self.store.values(self.epoch) else {
            return Ok(Step::Replaced);
        };
        let view = values.view_until(Revision::end_of(self.current));
        if self.store.is_replaced(&values, self.epoch) {
            return Ok(Step::Replaced);
        }
        if let Some(next) = self.read(&view.with_checked_reads())? {
            self.next = next;
            return Ok(Step::Paused);
        }
        Ok(Step::Finished(HashKv {
            hash: self.hasher.finish(),
            compact_revision: self.compacted,
            hash_revision: self.until,
            current_revision: self.current,
        }))
    }

    /// Returns the key at which it has paused, or `None` at the end of the bucket.
    fn read(&mut self, view: &View) -> Result<Option<Vec<u8>>, Error> {
        let start = std::mem::take(&mut self.next);
        let mut bytes = 0;
        let mut result = Ok(None);
        view.for_each(Bucket::Key, &start, None, &mut |key, value| {
            let (revision, is_tombstone) = match Revision::parse(key) {
                Ok(parsed) => parsed,
                Err(error) => {
                    result = Err(error);
                    return ControlFlow::Break(());
                }
            };
            // The scan must end despite new writes, and despite a corrupt key that is out of order.
            let can_resume = revision.main <= self.current && key > &start[..];
            if bytes >= MAX_BYTES_PER_VIEW && can_resume {
                result = Ok(Some(key.to_vec()));
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            while self.kept.pop_if(|kept| *kept < revision).is_some() {}
            let is_kept = self.kept.last() == Some(&revision);
            if self.hasher.includes(revision, is_tombstone, is_kept) {
                self.hasher.append(key, value);
            }
            ControlFlow::Continue(())
        })?;
        result
    }
}

/// Returns the changes up to `compacted` that a compaction at `until` would keep, in descending order,
/// and whether it would keep any change at all.
fn kept_revisions(
    store: &Store,
    until: i64,
    compacted: i64,
    epoch: u64,
) -> Result<(Vec<Revision>, bool), Error> {
    let mut revisions = Vec::new();
    let mut keeps_any = false;
    if compacted > 0 {
        store.each_entry(epoch, &mut |entry| {
            if let Some(kept) = entry.kept_for_hash(until) {
                keeps_any = true;
                revisions.extend(Some(kept).filter(|kept| kept.main <= compacted));
            }
        })?;
    }
    // Comparing one number needs no branch, unlike comparing two fields.
    revisions.sort_unstable_by_key(|it| Reverse(i128::from(it.main) << 64 | i128::from(it.sub)));
    Ok((revisions, keeps_any))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use backend::Position;

    use super::*;
    use crate::compaction::Stop;
    use crate::{CompactionJob, Config, Restored};

    /// A store with six versions of one key, each of which fills half a view.
    struct Fixture {
        restored: Restored,
        log: backend::Writer,
        index: u64,
        _dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let config = backend::Config::new(dir.path().join("db"));
            let (backend, log) = backend::open(Arc::new(disk::RealFs), config).unwrap();
            let mut fixture = Self {
                restored: crate::open(backend, Config::default()).unwrap(),
                log,
                index: 0,
                _dir: dir,
            };
            for version in 0..6 {
                let mut txn = fixture.restored.writer.begin(&mut fixture.log);
                txn.put("key", vec![version; MAX_BYTES_PER_VIEW / 2], 0);
                txn.finish();
                fixture.commit_entry();
            }
            fixture
        }

        fn commit_entry(&mut self) {
            self.index += 1;
            let index = self.index;
            self.log.end_entry(Position { index, term: 1 });
            self.restored.store.backend().flush().unwrap();
        }

        fn compact(&mut self, revision: i64) -> CompactionJob {
            let job = self.restored.writer.compact(&mut self.log, revision);
            self.commit_entry();
            job.unwrap()
        }
    }

    fn finish(mut scan: HashScan<'_>) -> HashKv {
        loop {
            if let Step::Finished(hash) = scan.step().unwrap() {
                return hash;
            }
        }
    }

    #[test]
    fn later_compaction_waits_for_a_hash_that_pins_no_page() {
        let mut fixture = Fixture::new();
        let store = Arc::clone(&fixture.restored.store);
        let expected = store.hashes().hash_kv(0).unwrap();
        let mut scan = HashScan::begin(&store, 0).unwrap().unwrap();
        assert_eq!(scan.step().unwrap(), Step::Paused);

        let job = fixture.compact(7);
        store.backend().reclaim();
        assert_eq!(store.backend().usage().pinned, 0);
        assert!(store.compaction.is_pending());
        assert_eq!(finish(scan), expected);
        job.wait().unwrap();
    }

    #[test]
    fn earlier_compaction_does_not_wait_for_a_hash_or_change_it() {
        let mut fixture = Fixture::new();
        let store = Arc::clone(&fixture.restored.store);
        let reader = store.pins.pin(1);
        let job = fixture.compact(6);
        let mut scan = HashScan::begin(&store, 0).unwrap().unwrap();
        assert_eq!(scan.step().unwrap(), Step::Paused);

        drop(reader);
        job.wait().unwrap();
        assert_eq!(finish(scan), store.hashes().hash_kv(0).unwrap());
    }

    #[test]
    fn commit_of_a_compaction_waits_for_the_view_of_a_scan() {
        let fixture = Fixture::new();
        let Store {
            pins, compaction, ..
        } = &*fixture.restored.store;
        // With a stop request, a wait fails instead of blocking.
        compaction.stop(Stop::Closing);
        let view = pins.pin_scan_view();
        assert!(!pins.wait_for_scan_views(compaction));
        drop(view);
        assert!(pins.wait_for_scan_views(compaction));
    }

    #[test]
    fn store_closes_while_its_compaction_waits_for_a_hash() {
        let mut fixture = Fixture::new();
        let store = Arc::clone(&fixture.restored.store);
        let _scan = HashScan::begin(&store, 0).unwrap().unwrap();
        let job = fixture.compact(7);
        drop(fixture);
        assert!(matches!(job.wait(), Err(Error::Closed)));
    }
}
