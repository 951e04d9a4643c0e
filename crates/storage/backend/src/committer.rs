//! Commit thread: writes sealed batches to the database file.

use std::sync::Arc;
use std::time::Instant;

use crate::control::Task;
use crate::layers::Batch;
use crate::shared::{BackendState, Store};
use crate::{Bucket, Error};

/// Fill factor of the `key` bucket, as in etcd. Revisions are appended in order and old pages
/// rarely change, so pages can be packed densely.
pub(crate) const FILL_PERCENT: f64 = 0.9;

/// Runs until the backend is closed or a commit fails.
pub(crate) fn run(shared: &BackendState) {
    let _exit_guard = ExitGuard(shared);
    loop {
        match shared.control.next_task(shared.config.batch_interval) {
            Task::Commit { force_position } => {
                if commit(shared, force_position).is_err() {
                    break;
                }
            }
            Task::Stop => {
                let _ = commit(shared, true);
                break;
            }
        }
    }
}

/// Notifies waiters that the commit thread has exited, even if it panics.
struct ExitGuard<'s>(&'s BackendState);

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        self.0.control.stopped();
    }
}

/// Commits all pending changes in one transaction.
fn commit(shared: &BackendState, force_position: bool) -> Result<(), Error> {
    let start = Instant::now();
    let (frozen, watermark) = shared.layers_mut().take(force_position);
    if !frozen.batches.is_empty() {
        debug_assert!(
            frozen
                .batches
                .is_sorted_by(|a, b| b.watermark.covers(a.watermark))
        );
        debug_assert_eq!(
            frozen.batches.last().map(|last| last.watermark),
            Some(watermark)
        );
        let mut store = shared.store();
        let written = write(&mut store, &frozen.batches);
        let (base, stats) = match written {
            Ok(written) => written,
            Err(error) => return Err(shared.fail(&error)),
        };
        if let Some(tracker) = &mut *shared.defrag_tracker.lock() {
            tracker.record(&frozen.batches);
        }
        // The ledger counts these changes from before they leave the layers until the sizes show them.
        let additions = frozen.batches.iter().map(|batch| batch.layer.additions());
        shared.ledger.lock().usage.uncommitted = additions.sum();
        let replaced = shared.layers_mut().committed(watermark, base);
        // Dropping the old state unpins the pages that this commit replaced.
        drop((replaced, frozen));
        shared.measure_commit(&store.db, watermark);
        drop(store);
        if let Some(observer) = &shared.config.observer {
            observer.committed(start.elapsed(), &stats);
        }
    }
    shared.control.committed(watermark);
    Ok(())
}

/// Writes `batches`, oldest first, in one transaction and returns a read transaction on the
/// resulting state.
fn write(
    store: &mut Store,
    batches: &[Arc<Batch>],
) -> Result<(bbolt::ReadTx, bbolt::CommitStats), Error> {
    failpoint::pass!(beforeStartDBTxn);
    let mut tx = store.db.write()?;
    failpoint::pass!(afterStartDBTxn);
    for bucket in Bucket::ALL {
        if batches
            .iter()
            .all(|batch| batch.layer.bucket(bucket).is_empty())
        {
            continue;
        }
        // The consistent index, term and conf state are records of the `meta` bucket. They were
        // sealed into the same batch as their data.
        failpoint::pass!(commitBeforePreCommitHook, if bucket == Bucket::Meta);
        let mut target = tx
            .bucket(bucket.name().as_bytes())?
            .ok_or(bbolt::Error::BucketNotFound)?;
        if bucket == Bucket::Key {
            target.set_fill_percent(FILL_PERCENT);
            if let Some(key) = first_revision(batches) {
                target.begin_leaf(key)?;
            }
        }
        for batch in batches {
            for (key, change) in batch.layer.bucket(bucket) {
                match change {
                    Some(value) => target.put_shared(key, value)?,
                    None => drop(target.delete(key)?),
                }
            }
        }
        failpoint::pass!(commitAfterPreCommitHook, if bucket == Bucket::Meta);
    }
    failpoint::pass!(beforeCommit);
    let stats = tx.commit()?;
    failpoint::pass!(afterCommit);
    Ok((store.db.read()?, stats))
}

/// Returns the key of the first record that `batches` add to the `key` bucket.
fn first_revision(batches: &[Arc<Batch>]) -> Option<&[u8]> {
    let mut changes = batches.iter().flat_map(|it| it.layer.bucket(Bucket::Key));
    let (key, _) = changes.find(|(_, change)| change.is_some())?;
    Some(&key[..])
}
