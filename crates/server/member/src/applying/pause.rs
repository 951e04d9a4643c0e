//! Apply pause: handling of a committed entry that needs a corrupt record.
//!
//! The other members apply the entry, so this one must neither fail nor skip it. Apply pauses and retries whenever the set of
//! corrupt records changes; raft is not affected, so the member keeps voting. Only a member without any peer fails the entry.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use api::raftpb::Entry;
use apply::{Fatal, Request};
use backend::Position;
use consensus::ApplyBatch;
use metrics::slowlog;
use threads::roles::Role;

use crate::WakeBatch;
use crate::applying::applier::{Applier, ApplyFlow};
use crate::corruption::records::may_fail_entry;
use crate::log::{Completion, Waiter};

/// The entry at which apply is paused.
pub(crate) struct Pause {
    entry: Entry,
    /// The client that waits for it, if it was proposed here.
    waiter: Option<Waiter>,
    /// Whether the apply thread fails the entry instead of retrying it.
    must_fail: bool,
    /// [`mvcc::Store::corruption_changes`] before the last retry.
    retried_at: Option<u64>,
    /// The batches after the entry. Raft bounds them, because none of them is reported as applied.
    backlog: VecDeque<ApplyBatch>,
}

fn reject(waiter: Option<Waiter>, error: api::Error) {
    if let Some(waiter) = waiter {
        waiter.complete(Completion::unapplied(error), &mut WakeBatch::default());
    }
}

impl Applier {
    /// Handles an entry that needs a corrupt record. Returns false if apply is paused at it, in
    /// which case `rest` is queued after it.
    pub(crate) fn fail_or_pause(
        &mut self,
        entry: &Entry,
        rest: impl FnOnce() -> Vec<Entry>,
    ) -> Result<bool, Fatal> {
        let waiter = self.postponed.take();
        let must_fail = self.member.is_single_member();
        if must_fail {
            // Failing waits for a commit, so the Ready loop leaves it to the apply thread.
            if Role::current() == Role::Apply {
                self.fail(entry, waiter)?;
                return Ok(true);
            }
        } else if self.member.limits.report_only {
            // The record cannot even be decoded, and no repair will come. etcd stops here too.
            return Err(Fatal::CorruptRecord);
        } else {
            tracing::warn!(
                index = entry.index,
                "pausing apply until a corrupt record is repaired"
            );
        }
        let rest = ApplyBatch {
            entries: rest(),
            ..ApplyBatch::default()
        };
        self.pause = Some(Pause {
            entry: entry.clone(),
            waiter,
            must_fail,
            retried_at: None,
            backlog: VecDeque::from([rest]),
        });
        Ok(false)
    }

    /// Fails an entry on a single member, and keeps it from members that join later: they would apply it successfully.
    fn fail(&mut self, entry: &Entry, waiter: Option<Waiter>) -> Result<(), Fatal> {
        let index = entry.index;
        let term = entry.term;
        if !may_fail_entry(&self.member, index) {
            return Err(Fatal::CorruptRecord);
        }
        self.machine.fail_entry(Position { index, term })?;
        self.member.log.discard_failed_entry(index);
        // After a rollback etcd does not read the marker, but starts its log at the snapshot.
        self.snapshots.force();
        let error = api::Error::Corrupt;
        slowlog::failed_to_apply(
            &self.member.metrics,
            std::time::Duration::ZERO,
            &entry.data,
            &error,
        );
        reject(waiter, error);
        Ok(())
    }

    /// Queues a batch while apply is paused. Returns a batch with a snapshot, which supersedes everything that waits.
    pub(crate) fn defer(&mut self, mut batch: ApplyBatch) -> Option<ApplyBatch> {
        let Some(pause) = &mut self.pause else {
            return Some(batch);
        };
        if batch.snapshot.is_some() {
            reject(pause.waiter.take(), api::Error::Timeout);
            self.pause = None;
            return Some(batch);
        }
        for message in batch.send_snapshots.drain(..) {
            crate::snapshot::send::start(&self.member, message);
        }
        if !batch.entries.is_empty() {
            pause.backlog.push_back(batch);
        }
        None
    }

    /// Retries the paused entry if anything has changed, and continues with the backlog if it succeeds.
    pub(crate) fn retry_paused(&mut self) -> Result<ApplyFlow, Fatal> {
        let changes = self.member.store.corruption().changes();
        let Some(mut pause) = self
            .pause
            .take_if(|pause| pause.retried_at != Some(changes))
        else {
            return Ok(ControlFlow::Continue(()));
        };
        if pause.must_fail {
            self.fail(&pause.entry, pause.waiter.take())?;
            return self.resume(pause);
        }
        pause.retried_at = Some(changes);
        let was_pending = self.member.store.corruption().is_repair_pending();
        let mut applied = self.attempt(&mut pause, true)?;
        if !applied && !was_pending && self.member.store.corruption().changes() == changes {
            // No repair is in sight. If only the response needs the record, the entry can do without one; the client must
            // then treat the outcome as unknown.
            reject(pause.waiter.take(), api::Error::Timeout);
            applied = self.attempt(&mut pause, false)?;
            if !applied {
                self.member.corruption.set_blocked(Some(pause.entry.index));
            }
        }
        if !applied {
            self.pause = Some(pause);
            return Ok(ControlFlow::Continue(()));
        }
        tracing::info!(index = pause.entry.index, "resuming apply");
        self.member.corruption.set_blocked(None);
        self.resume(pause)
    }

    /// Finishes the paused entry, and continues with the backlog.
    fn resume(&mut self, pause: Pause) -> Result<ApplyFlow, Fatal> {
        self.finish_entry(&pause.entry);
        self.finish_batch(pause.entry.index, &mut WakeBatch::default());
        for batch in pause.backlog {
            if self.apply_batch(batch)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Applies the paused entry again; returns whether that succeeded.
    fn attempt(&mut self, pause: &mut Pause, with_previous_values: bool) -> Result<bool, Fatal> {
        let mut request = Request::decode(&pause.entry.data)?;
        if !with_previous_values {
            request.op.drop_previous_values();
        }
        let mut wakes = WakeBatch::default();
        let (machine, mut host) = self.split(&mut wakes);
        match machine.apply_request(&pause.entry, request, pause.waiter.take(), &mut host) {
            Err(Fatal::CorruptRecord) => {
                pause.waiter = self.postponed.take();
                Ok(false)
            }
            applied => applied.map(|()| true),
        }
    }
}
