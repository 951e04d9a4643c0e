//! Compaction pass: removes old changes from the index, and then has their records deleted.

use std::time::Duration;

use crate::compaction::Job;
use crate::compaction_records::{self, Outcome};
use crate::hash::CompactionHash;
use crate::index::{Entry, Stamp};
use crate::revision::RevisionKey;
use crate::state::State;
use crate::{Error, Store};

/// Number of index leaves compacted per lock acquisition.
const LEAVES_PER_LOCK: usize = 4;
/// Number of lock acquisitions between two pauses; together they take a fraction of a millisecond.
/// Without a pause, this thread would retake the lock before a waiting thread has woken up.
const LOCKS_PER_PAUSE: usize = 8;
/// Length of the pause that lets other threads take the index lock.
const INDEX_PAUSE: Duration = Duration::from_micros(200);
/// How often to check whether `scheduledCompactRev` is durable.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A change at or before the compacted revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Swept {
    pub stamp: Stamp,
    pub is_tombstone: bool,
    pub is_kept: bool,
}

// A compaction holds one for each key, and for each record that it deletes.
const _: () = assert!(size_of::<Swept>() <= 24);

impl Swept {
    /// Returns the record's key in the bucket.
    pub fn position(&self) -> RevisionKey {
        self.stamp.revision().key(self.is_tombstone)
    }
}

/// Runs a compaction. Returns `false` if it was interrupted; it is then resumed at the next start.
///
/// It is safe to stop at any point: `scheduledCompactRev` is durable before the first record is
/// deleted, records needed at or after the compacted revision are never deleted, and
/// `finishedCompactRev` is written together with the last deletions.
pub(crate) fn run(store: &Store, job: &Job) -> Result<bool, Error> {
    let start = now();
    if let Some(ticket) = &job.ticket {
        // Poll instead of blocking: if the member stops before the entry is finished, this thread
        // must stop too.
        while !ticket.is_done() {
            if !store.compaction.pause(COMMIT_POLL_INTERVAL) {
                return Ok(false);
            }
        }
        ticket.wait()?;
        failpoint::pass!(compactAfterCommitScheduledCompact);
    }
    debug_assert!(
        job.revision <= store.compact_revision(),
        "reads below it must already fail"
    );
    if !store.pins.wait_below(job.revision, &store.compaction) {
        return Ok(false);
    }
    store.pins.protect_below(store, job.revision);
    tracing::info!(revision = job.revision, "compact tree index");
    let began = now();
    let swept = compact_index(store, job.revision);
    let observer = store.config.observer.as_deref();
    if let Some(observer) = observer {
        observer.index_compacted(began.elapsed());
    }
    let backend = store.backend();
    let outcome = backend.compacting(|| compaction_records::run(store, job, &swept))?;
    let Some(Outcome { hash, deleted }) = outcome else {
        return Ok(false);
    };
    let took = start.elapsed();
    if let Some(observer) = observer {
        observer.compacted(took);
    }
    if job.keep_hash {
        let revision = job.revision;
        let compact_revision = job.previous;
        store.recent_hashes.push(CompactionHash {
            hash,
            revision,
            compact_revision,
        });
    } else {
        tracing::info!("previous compaction was interrupted, skip storing compaction hash value");
    }
    tracing::info!(
        "compact-revision" = job.revision,
        took = %go_compat::GoDuration(took),
        "number-of-keys-compacted" = deleted,
        hash,
        "current-db-size-bytes" = backend.size(),
        "current-db-size" = go_compat::human_bytes(backend.size()),
        "current-db-size-in-use-bytes" = backend.size_in_use(),
        "current-db-size-in-use" = go_compat::human_bytes(backend.size_in_use()),
        "finished scheduled compaction"
    );
    Ok(true)
}

/// Returns the time for pacing, log lines and metrics. No state depends on it.
#[allow(clippy::disallowed_methods)]
pub(crate) fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Compacts the index, a few leaves at a time. Returns the changes at or before `revision`, in
/// ascending order.
fn compact_index(store: &Store, revision: i64) -> Vec<Swept> {
    // Growing the vector would need twice its memory at times. Its unused part is never touched.
    let records = store.read().revisions;
    let mut swept = Vec::with_capacity(records);
    let mut chunk = Vec::new();
    let mut next = Some(Box::default());
    for locks in 1.. {
        next = compact_leaves(&mut store.write(), revision, next, &mut chunk);
        // Append outside the lock, because growing the vector copies all of it.
        swept.append(&mut chunk);
        if next.is_none() {
            break;
        }
        if locks % LOCKS_PER_PAUSE == 0 {
            // A stop request is ignored here: a partial sweep could not be resumed, and the rest is
            // quick.
            store.compaction.pause(INDEX_PAUSE);
        }
    }
    swept.sort_unstable_by_key(|change| (change.stamp.revision(), change.is_tombstone));
    swept
}

/// Compacts the next few leaves. Returns the key at which to continue.
fn compact_leaves(
    state: &mut State,
    revision: i64,
    mut next: Option<Box<[u8]>>,
    swept: &mut Vec<Swept>,
) -> Option<Box<[u8]>> {
    for _ in 0..LEAVES_PER_LOCK {
        let from = next?;
        let mut freed = 0;
        let cache = &mut state.cache;
        next = state.tree.sweep_leaf(&from, &mut |entry| {
            if *entry.key() < *from {
                // The previous leaf has been merged with this one.
                return true;
            }
            let before = entry.len();
            let any = compact_entry(entry, revision, swept);
            freed += before - if any { entry.len() } else { 0 };
            if !any {
                cache.removed(entry.set_cached(None).as_ref());
            }
            any
        });
        state.revisions = state.revisions.saturating_sub(freed);
    }
    next
}

/// Compacts the history of one key. Returns whether the entry has any changes left.
fn compact_entry(entry: &mut Entry, revision: i64, swept: &mut Vec<Swept>) -> bool {
    let start = swept.len();
    let changes = entry.changes().map(|(stamp, is_tombstone)| Swept {
        stamp,
        is_tombstone,
        is_kept: false,
    });
    swept.extend(changes.take_while(|change| change.stamp.revision().main <= revision));
    let (kept, any) = entry.compact(revision);
    debug_assert!(kept.is_none_or(|kept| kept.main <= revision));
    debug_assert!(
        any || !entry.is_live(),
        "a compaction never removes a live key"
    );
    for change in &mut swept[start..] {
        change.is_kept = Some(change.stamp.revision()) == kept;
    }
    any
}
