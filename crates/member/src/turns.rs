//! Who applies committed entries: the apply thread, or the consensus thread of a member that has no others.
//!
//! To wake the apply thread costs a single client's request more than to apply it. So while the apply thread has nothing
//! to do, the consensus thread applies such an entry itself, if that takes no time: what others propose meanwhile waits
//! for this thread.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::raftpb::EntryType;
use bytes::Bytes;
use consensus::ApplyBatch;

use super::applier::Applier;

/// How often a paused apply thread checks whether a repair lets it continue.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The applier, and what waits for it.
#[derive(Default)]
struct Turns {
    /// Gone before the member is there, and after it has ended.
    applier: Mutex<Option<Applier>>,
    /// Batches that were handed to the apply thread and are not applied.
    waiting: AtomicUsize,
}

impl Turns {
    fn lock(&self) -> MutexGuard<'_, Option<Applier>> {
        // Who panicked has left an entry half applied; this thread must not go on either.
        self.applier.lock().expect("the applier panicked")
    }

    /// The applier for a batch that the calling thread may apply, which is the one that hands out all batches.
    fn take_over(&self, batch: &ApplyBatch) -> Option<MutexGuard<'_, Option<Applier>>> {
        // One that sleeps at a failpoint must not stop the clock of elections.
        if failpoint::may_sleep!(beforeApplyOneEntryNormal)
            || self.waiting.load(Ordering::Acquire) > 0
        {
            return None;
        }
        let request = only_request(batch)?;
        let applier = self.applier.try_lock().ok()?;
        let pending = &applier.as_ref()?.member.proposer.pending;
        pending.is_short(request).then_some(applier)
    }
}

/// Applies a batch unless the applier has ended.
fn apply(slot: &mut Option<Applier>, batch: ApplyBatch) {
    if let Some(applier) = slot {
        applier.take(batch);
    }
}

/// The data of the only entry of a batch that has nothing else. Changes of the members wait for the consensus thread.
fn only_request(batch: &ApplyBatch) -> Option<&Bytes> {
    let [entry] = &batch.entries[..] else {
        return None;
    };
    let alone = batch.snapshot.is_none() && batch.send_snapshots.is_empty();
    (alone && entry.r#type == EntryType::Normal as i32).then_some(&entry.data)
}

/// Takes committed entries to who applies them.
pub(super) struct ToApplier {
    batches: Sender<ApplyBatch>,
    turns: Arc<Turns>,
}

/// The work of the apply thread. Production calls [`ApplyThread::run`]; the simulator calls [`ApplyThread::step`].
pub struct ApplyThread {
    batches: Receiver<ApplyBatch>,
    turns: Arc<Turns>,
}

/// The way to the apply thread, and the thread.
pub(super) fn apply_thread() -> (ToApplier, ApplyThread) {
    let (sender, batches) = channel();
    let turns = Arc::new(Turns::default());
    let to_applier = ToApplier {
        batches: sender,
        turns: Arc::clone(&turns),
    };
    (to_applier, ApplyThread { batches, turns })
}

impl ApplyThread {
    /// Provides the applier, which can only be built once raft runs.
    pub(super) fn install(&self, applier: Applier) {
        *self.turns.lock() = Some(applier);
    }

    /// Applies batches until raft has stopped.
    pub fn run(self) {
        let mut is_paused = false;
        loop {
            let batch = if is_paused {
                self.batches.recv_timeout(PAUSE_POLL_INTERVAL)
            } else {
                self.batches
                    .recv()
                    .map_err(|_| RecvTimeoutError::Disconnected)
            };
            if matches!(batch, Err(RecvTimeoutError::Disconnected)) {
                return;
            }
            is_paused = self.work(batch.ok());
        }
    }

    /// One iteration of [`ApplyThread::run`] that does not wait.
    pub fn step(&self) {
        self.work(self.batches.try_recv().ok());
    }

    /// The number of batches that wait.
    pub fn waiting(&self) -> usize {
        self.turns.waiting.load(Ordering::Acquire)
    }

    /// Whether an entry waits for the repair of a record.
    pub fn is_paused(&self) -> bool {
        self.turns.lock().as_ref().is_some_and(Applier::is_paused)
    }

    /// Retries a paused entry, then takes the batch. Returns whether apply is paused afterwards.
    fn work(&self, batch: Option<ApplyBatch>) -> bool {
        let mut applier = self.turns.lock();
        if let Some(applier) = &mut *applier {
            applier.retry();
        }
        let taken = usize::from(batch.is_some());
        if let Some(batch) = batch {
            apply(&mut applier, batch);
        }
        let is_paused = applier.as_ref().is_some_and(Applier::is_paused);
        drop(applier);
        self.turns.waiting.fetch_sub(taken, Ordering::Release);
        is_paused
    }
}

impl Drop for ApplyThread {
    fn drop(&mut self) {
        // The applier holds the member, which holds raft, which holds the way to the applier.
        let applier = self
            .turns
            .applier
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        drop(applier);
    }
}

impl consensus::Apply for ToApplier {
    fn apply(&self, batch: ApplyBatch) {
        self.turns.waiting.fetch_add(1, Ordering::Relaxed);
        // The apply thread ends only when the process does.
        let _ = self.batches.send(batch);
    }

    fn apply_alone(&self, batch: ApplyBatch) {
        match self.turns.take_over(&batch) {
            Some(mut applier) => apply(&mut applier, batch),
            None => self.apply(batch),
        }
    }
}
