//! Apply scheduling: committed entries are applied by the apply thread or, while that sleeps, by the
//! thread that runs the Ready loop; see [`threads::roles`].

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{Entry, EntryType};
use apply::Request;
use consensus::ApplyBatch;
use mvcc::quota::Pace;
use primitives::StrictMutex;
use threads::Inbox;
use threads::roles::{MAX_INLINE_APPLY_ENTRIES, MAX_INLINE_BYTES, Role, Shortcuts, Work};

use crate::Member;
use crate::applying::applier::Applier;

/// How often a paused apply thread checks whether a repair lets it continue.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The applier and its input, shared between the apply thread and the Ready loop.
#[derive(Default)]
struct SharedApplier {
    /// `None` until the member is assembled, and after the apply thread has exited.
    applier: StrictMutex<Option<Applier>>,
    /// The apply window bounds this queue. It is closed once either end is gone.
    batches: Inbox<VecDeque<ApplyBatch>>,
}

impl SharedApplier {
    /// Applies the next batch inside the Ready loop, if it is cheap.
    fn apply_as_guest(&self, applier: &mut Applier) {
        let is_cheap = |batch: &mut ApplyBatch| is_cheap_batch(applier, batch);
        let Some(batch) = self.batches.take(|queue| queue.pop_front_if(is_cheap)) else {
            return;
        };
        let _work = Work::Apply.begin();
        applier.submit(batch);
        if applier.is_paused() {
            // Only the apply thread retries a paused entry, so it must wake up.
            let _ = self
                .batches
                .push(|queue| queue.push_back(ApplyBatch::default()));
        }
    }
}

/// Returns whether Raft can afford to wait for a batch.
fn is_cheap_batch(applier: &Applier, batch: &ApplyBatch) -> bool {
    let member = &applier.member;
    let has_snapshot = batch.snapshot.is_some() || !batch.send_snapshots.is_empty();
    if has_snapshot || batch.entries.len() > MAX_INLINE_APPLY_ENTRIES {
        return false;
    }
    // A failpoint that sleeps must not stall the election clock.
    let may_sleep = failpoint::may_sleep!(beforeApplyOneEntryNormal);
    // Backpressure must block only the apply thread, or a slow disk would stop the heartbeats.
    if applier.is_paused() || may_sleep || !member.backend.is_keeping_up() {
        return false;
    }
    let are_all_cheap = batch.entries.iter().all(|entry| is_cheap(member, entry));
    are_all_cheap && applier.pace(&batch.entries) == Pace::Proceed
}

/// Returns whether an entry is a small request on single keys. Conf changes are excluded, because
/// applying them waits for the Ready loop.
fn is_cheap(member: &Member, entry: &Entry) -> bool {
    let data = &entry.data;
    let is_request = entry.r#type == EntryType::Normal as i32 && !data.is_empty();
    if !is_request || data.len() > MAX_INLINE_BYTES {
        return false;
    }
    member.log.is_own_short_request(data)
        || Request::decode(data).is_ok_and(|request| request.op.is_small())
}

/// Passes committed entries to the applier.
pub(crate) struct ApplySender {
    shared: Arc<SharedApplier>,
    shortcuts: Shortcuts,
}

impl consensus::Apply for ApplySender {
    fn apply(&self, batch: ApplyBatch) {
        let SharedApplier { applier, batches } = &*self.shared;
        // The apply thread exits early only after a panic, which stops the member.
        if !self.shortcuts.allow(Work::Apply) {
            let _ = batches.push(|queue| queue.push_back(batch));
            return;
        }
        let _ = batches.enqueue(|queue| queue.push_back(batch));
        // The responses and watch events are written once the applier is unlocked.
        let _work = Work::ClientWrite.begin();
        threads::poll_inline(|| {
            batches.run_inline(applier, |applier| {
                if let Some(applier) = applier {
                    self.shared.apply_as_guest(applier);
                }
            })
        });
    }
}

impl Drop for ApplySender {
    fn drop(&mut self) {
        self.shared.batches.close();
    }
}

/// The work of the apply thread. Production calls [`ApplyThread::run`]; the simulator calls
/// [`ApplyThread::step`].
pub struct ApplyThread {
    shared: Arc<SharedApplier>,
    is_paused: Cell<bool>,
}

/// Creates both ends of the queue to the apply thread.
pub(crate) fn apply_thread(shortcuts: Shortcuts) -> (ApplySender, ApplyThread) {
    let shared = Arc::new(SharedApplier::default());
    let sender = ApplySender {
        shared: Arc::clone(&shared),
        shortcuts,
    };
    let is_paused = Cell::new(false);
    (sender, ApplyThread { shared, is_paused })
}

impl ApplyThread {
    /// Installs the applier, which can only be built once Raft is running.
    pub(crate) fn install(&self, applier: Applier) {
        *self.shared.applier.lock() = Some(applier);
    }

    /// Applies batches until Raft has stopped.
    pub fn run(&self) {
        while self
            .shared
            .batches
            .wait(self.is_paused().then_some(PAUSE_POLL_INTERVAL))
        {
            self.work();
        }
    }

    /// Runs one iteration of [`ApplyThread::run`] without blocking.
    pub fn step(&self) {
        self.shared.batches.set_asleep(false);
        self.work();
        self.shared.batches.set_asleep(true);
    }

    /// Returns the number of queued batches.
    pub fn waiting(&self) -> usize {
        self.shared.batches.take(|queue| queue.len())
    }

    /// Returns whether this thread has found an entry waiting for the repair of a record.
    pub fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    /// Retries a paused entry, then applies the next batch.
    fn work(&self) {
        let _role = Role::Apply.enter();
        let _work = Work::Apply.begin();
        let mut applier = self.shared.applier.lock();
        let batch = self.shared.batches.take(VecDeque::pop_front);
        let Some(applier) = &mut *applier else { return };
        applier.retry();
        if let Some(batch) = batch {
            applier.submit(batch);
        }
        self.is_paused.set(applier.is_paused());
    }
}

impl Drop for ApplyThread {
    fn drop(&mut self) {
        self.shared.batches.abort();
        // Break the reference cycle: the applier holds the member, which holds the Raft node, which
        // holds the `ApplySender`.
        let applier = self.shared.applier.lock_despite_panic().take();
        drop(applier);
    }
}
