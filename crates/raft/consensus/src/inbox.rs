//! Input queue of the Ready loop.
//!
//! Producers push under one short lock, and each iteration takes the whole queue. The consensus
//! thread is woken only if it is asleep and no other thread is running the loop; see
//! [`crate::ready_loop`].

use std::mem;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Entry, Message, Snapshot};
use locks::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::{ConfChangeError, LogRead, MemberProgress, Proposal, Stopped};

/// Rare requests.
#[derive(Debug)]
pub(crate) enum Control {
    ProposeConfChange(ConfChange),
    ApplyConfChange {
        index: u64,
        change: Option<ConfChange>,
        reply: SyncSender<Result<ConfState, ConfChangeError>>,
    },
    SaveSnapshot {
        snapshot: Snapshot,
        reply: oneshot::Sender<()>,
    },
    AdoptConfiguration {
        index: u64,
        state: ConfState,
        reply: SyncSender<Result<(), ConfChangeError>>,
    },
    ResumeVoting,
    CompactTo(u64),
    Transfer(u64),
    Campaign,
    AdvanceTicks(u32),
    SnapshotSent {
        to: u64,
        ok: bool,
    },
    Progress(SyncSender<Vec<MemberProgress>>),
    Stop,
}

/// Pending input.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub proposals: Vec<Proposal>,
    pub proposal_bytes: usize,
    pub messages: Vec<Message>,
    pub message_bytes: usize,
    pub reads: Vec<u64>,
    pub controls: Vec<Control>,
    /// Members reported as unreachable, without duplicates.
    pub unreachable: Vec<u64>,
    /// Epoch and number of the latest durable job.
    pub persisted: Option<(u64, u64)>,
    /// Results of reads from the WAL. The core requests one per member at a time.
    pub entries_read: Vec<(LogRead, Vec<Entry>)>,
    /// The applied index has advanced and must be checked.
    pub applied_changed: bool,
    /// The log thread has failed.
    pub log_failed: bool,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.proposals.is_empty()
            && self.messages.is_empty()
            && self.reads.is_empty()
            && self.controls.is_empty()
            && self.unreachable.is_empty()
            && self.persisted.is_none()
            && self.entries_read.is_empty()
            && !self.applied_changed
            && !self.log_failed
    }

    /// Returns whether a borrowed thread may process the queue: nothing in it stops the node or
    /// blocks on the disk.
    fn is_light(&self) -> bool {
        self.controls.is_empty() && !self.log_failed
    }

    /// Empties the queue, keeping its allocations.
    pub fn clear(&mut self) {
        let mut old = mem::take(self);
        old.proposals.clear();
        old.messages.clear();
        old.reads.clear();
        self.proposals = old.proposals;
        self.messages = old.messages;
        self.reads = old.reads;
    }
}

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    /// The consensus thread is asleep.
    asleep: bool,
    /// Another thread is running the loop and checks the queue again before it stops.
    claimed: bool,
    closed: bool,
}

impl State {
    /// Returns whether the consensus thread must be woken, and if so marks it as awake.
    fn must_wake(&mut self) -> bool {
        !self.claimed && !self.queue.is_empty() && mem::take(&mut self.asleep)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    wake: Condvar,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds input and wakes the consensus thread if needed. Returns [`Stopped`] if the inbox is
    /// closed.
    pub fn push<T>(&self, add: impl FnOnce(&mut Queue) -> T) -> Result<T, Stopped> {
        let (result, wake) = self.add(add, State::must_wake)?;
        if wake {
            self.wake.notify_one();
        }
        Ok(result)
    }

    /// Adds input without waking the consensus thread. The caller must call
    /// [`crate::ready_loop::ReadyLoop::run_waiting`] soon.
    pub fn enqueue<T>(&self, add: impl FnOnce(&mut Queue) -> T) -> Result<T, Stopped> {
        Ok(self.add(add, |_| ())?.0)
    }

    fn add<T, W>(
        &self,
        add: impl FnOnce(&mut Queue) -> T,
        then: impl FnOnce(&mut State) -> W,
    ) -> Result<(T, W), Stopped> {
        let mut state = self.lock();
        if state.closed {
            return Err(Stopped);
        }
        let result = add(&mut state.queue);
        let wake = then(&mut state);
        Ok((result, wake))
    }

    /// Blocks until there is input or `timeout` expires.
    pub fn wait(&self, timeout: Duration) {
        let mut state = self.lock();
        if state.queue.is_empty() && !timeout.is_zero() {
            state.asleep = true;
            state = self
                .wake
                .wait_timeout_while(state, timeout, |state| state.asleep)
                .0;
            state.asleep = false;
        }
    }

    /// Sets the state of the simulated consensus thread. It stays awake while input is queued.
    pub fn set_asleep(&self, asleep: bool) {
        let mut state = self.lock();
        state.asleep = asleep && state.queue.is_empty();
    }

    /// Returns whether the consensus thread has work to do.
    pub fn is_awake(&self) -> bool {
        let state = self.lock();
        !state.asleep && !state.closed
    }

    /// Moves all queued input into `into`, which must be empty.
    pub fn take(&self, into: &mut Queue) {
        mem::swap(&mut self.lock().queue, into);
    }

    /// Claims the loop for the calling thread. Succeeds if input is queued and no other thread
    /// would process it. A successful claim must be followed by [`Self::release`].
    pub fn claim(&self) -> bool {
        let mut state = self.lock();
        let claim = state.asleep && !state.claimed && !state.queue.is_empty();
        state.claimed |= claim;
        claim
    }

    /// Like [`Self::take`], for the thread that holds the claim. Returns `false` if the queue is
    /// empty or needs the consensus thread.
    pub fn take_light(&self, into: &mut Queue) -> bool {
        let mut state = self.lock();
        let take = !state.queue.is_empty() && state.queue.is_light();
        if take {
            mem::swap(&mut state.queue, into);
        }
        take
    }

    /// Releases a claim, waking the consensus thread if input remains.
    pub fn release(&self) {
        let mut state = self.lock();
        state.claimed = false;
        let wake = state.must_wake();
        drop(state);
        if wake {
            self.wake.notify_one();
        }
    }

    /// Rejects all further input and drops the queue, which disconnects pending reply channels.
    pub fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let dropped = mem::take(&mut state.queue);
        drop(state);
        drop(dropped);
    }

    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }
}

/// Estimates the memory that a queued message uses, in bytes.
pub(crate) fn message_size(message: &Message) -> usize {
    let entries: usize = message
        .entries
        .iter()
        .map(|entry| entry.data.len() + 56)
        .sum();
    let snapshot = message
        .snapshot
        .as_ref()
        .map_or(0, |snapshot| snapshot.data.len());
    entries + snapshot + message.context.len() + 160
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn claim_requires_sleeping_consensus_thread_and_leaves_controls_to_it() {
        let inbox = Arc::new(Inbox::default());
        let mut queue = Queue::default();
        inbox.enqueue(|queue| queue.reads.push(1)).unwrap();
        assert!(!inbox.claim(), "the consensus thread is awake");
        inbox.take(&mut queue);
        queue.clear();

        let sleeper = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || sleeper.wait(Duration::from_mins(1)));
        while !inbox.lock().asleep {
            std::thread::yield_now();
        }
        assert!(!inbox.claim(), "there is nothing to do");
        inbox.enqueue(|queue| queue.reads.push(2)).unwrap();
        assert!(inbox.claim());
        assert!(!inbox.claim(), "already claimed");
        assert!(inbox.take_light(&mut queue));
        assert_eq!(queue.reads, [2]);
        inbox
            .push(|queue| queue.controls.push(Control::Campaign))
            .unwrap();
        assert!(inbox.lock().asleep, "no wake-up while claimed");
        assert!(
            !inbox.take_light(&mut queue),
            "controls need the consensus thread"
        );
        inbox.release();
        thread.join().unwrap();
        assert_eq!(inbox.lock().queue.controls.len(), 1);
    }
}
