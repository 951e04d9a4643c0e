//! Apply scheduling: committed entries are applied by the apply thread, or by the thread that runs
//! the Ready loop.
//!
//! At a moderate rate, waking the apply thread costs more than applying an entry. So while the apply
//! thread is idle, the thread that learns of the commit applies the entries itself. It does so only
//! for a few cheap entries, because Raft waits for it meanwhile. To save further wake-ups, it
//! also writes their responses and watch events to the client connections.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::raftpb::{Entry, EntryType};
use apply::Request;
use consensus::ApplyBatch;

use crate::Member;
use crate::applying::applier::Applier;

/// How often a paused apply thread checks whether a repair lets it continue.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum number of entries in a batch that is applied inline.
const MAX_INLINE_ENTRIES: usize = 4;
/// Maximum size of an entry that is applied inline.
const MAX_INLINE_ENTRY_BYTES: usize = 64 << 10;

/// The applier, shared between the apply thread and the Ready loop.
#[derive(Default)]
struct SharedApplier {
    /// `None` until the member is assembled, and after the apply thread has exited.
    applier: Mutex<Option<Applier>>,
    /// Number of batches that were sent to the apply thread and are not applied yet.
    waiting: AtomicUsize,
}

impl SharedApplier {
    fn lock(&self) -> MutexGuard<'_, Option<Applier>> {
        // A panic leaves an entry half applied, so this thread must not continue either.
        self.applier.lock().expect("the applier panicked")
    }

    /// Locks the applier if the calling thread may apply `batch` inline. Only the thread that hands
    /// out all batches may call this.
    fn try_lock_inline(&self, batch: &ApplyBatch) -> Option<MutexGuard<'_, Option<Applier>>> {
        // A failpoint that sleeps must not stall the election clock.
        if failpoint::may_sleep!(beforeApplyOneEntryNormal)
            || self.waiting.load(Ordering::Acquire) > 0
        {
            return None;
        }
        let has_snapshots = batch.snapshot.is_some() || !batch.send_snapshots.is_empty();
        if has_snapshots || batch.entries.len() > MAX_INLINE_ENTRIES {
            return None;
        }
        let applier = self.applier.try_lock().ok()?;
        let member = &applier.as_ref().filter(|it| !it.is_paused())?.member;
        let is_cheap = batch.entries.iter().all(|entry| is_cheap(member, entry));
        // Backpressure must block only the apply thread, or a slow disk would stop the heartbeats.
        (is_cheap && member.backend.is_keeping_up()).then_some(applier)
    }
}

/// Applies a batch, if the applier exists.
fn apply(slot: &mut Option<Applier>, batch: ApplyBatch) {
    if let Some(applier) = slot {
        applier.submit(batch);
    }
}

/// Returns whether an entry is a small request on single keys. Conf changes are excluded, because
/// applying them waits for the Ready loop.
fn is_cheap(member: &Member, entry: &Entry) -> bool {
    let data = &entry.data;
    entry.r#type == EntryType::Normal as i32
        && (1..=MAX_INLINE_ENTRY_BYTES).contains(&data.len())
        && (member.proposer.pending.is_short(data)
            || Request::decode(data).is_ok_and(|request| request.op.is_small()))
}

/// Passes committed entries to the applier.
pub(crate) struct ApplySender {
    batches: Sender<ApplyBatch>,
    shared: Arc<SharedApplier>,
}

/// The work of the apply thread. Production calls [`ApplyThread::run`]; the simulator calls [`ApplyThread::step`].
pub struct ApplyThread {
    batches: Receiver<ApplyBatch>,
    is_paused: Cell<bool>,
    shared: Arc<SharedApplier>,
}

/// Creates both ends of the channel to the apply thread.
pub(crate) fn apply_thread() -> (ApplySender, ApplyThread) {
    let (sender, batches) = channel();
    let shared = Arc::new(SharedApplier::default());
    let to_applier = ApplySender {
        batches: sender,
        shared: Arc::clone(&shared),
    };
    let is_paused = Cell::new(false);
    (
        to_applier,
        ApplyThread {
            batches,
            is_paused,
            shared,
        },
    )
}

impl ApplyThread {
    /// Installs the applier, which can only be built once Raft is running.
    pub(crate) fn install(&self, applier: Applier) {
        *self.shared.lock() = Some(applier);
    }

    /// Applies batches until Raft has stopped.
    pub fn run(&self) {
        loop {
            let batch = if self.is_paused() {
                self.batches.recv_timeout(PAUSE_POLL_INTERVAL)
            } else {
                self.batches
                    .recv()
                    .map_err(|_| RecvTimeoutError::Disconnected)
            };
            if matches!(batch, Err(RecvTimeoutError::Disconnected)) {
                return;
            }
            self.work(batch.ok());
        }
    }

    /// Runs one iteration of [`ApplyThread::run`] without blocking.
    pub fn step(&self) {
        self.work(self.batches.try_recv().ok());
    }

    /// Returns the number of queued batches.
    pub fn waiting(&self) -> usize {
        self.shared.waiting.load(Ordering::Acquire)
    }

    /// Returns whether this thread has found an entry waiting for the repair of a record.
    pub fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    /// Retries a paused entry, then applies the batch.
    fn work(&self, batch: Option<ApplyBatch>) {
        let mut applier = self.shared.lock();
        if let Some(applier) = &mut *applier {
            applier.retry();
        }
        let taken = usize::from(batch.is_some());
        if let Some(batch) = batch {
            apply(&mut applier, batch);
        }
        let is_paused = applier.as_ref().is_some_and(Applier::is_paused);
        drop(applier);
        self.shared.waiting.fetch_sub(taken, Ordering::Release);
        self.is_paused.set(is_paused);
    }
}

impl Drop for ApplyThread {
    fn drop(&mut self) {
        // Break the reference cycle: the applier holds the member, which holds the Raft node, which
        // holds the `ApplySender`.
        let applier = self
            .shared
            .applier
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        drop(applier);
    }
}

impl consensus::Apply for ApplySender {
    fn apply(&self, batch: ApplyBatch) {
        self.shared.waiting.fetch_add(1, Ordering::Relaxed);
        // The apply thread exits early only after a panic, which stops the member.
        let _ = self.batches.send(batch);
    }

    fn apply_inline(&self, batch: ApplyBatch) {
        let Some(mut applier) = self.shared.try_lock_inline(&batch) else {
            return self.apply(batch);
        };
        let is_paused = threads::poll_inline(move || {
            apply(&mut applier, batch);
            applier.as_ref().is_some_and(Applier::is_paused)
        });
        if is_paused {
            // Only the apply thread retries a paused entry, so it must wake up.
            self.apply(ApplyBatch::default());
        }
    }
}
