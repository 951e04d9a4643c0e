//! What waits for the next step round. Everybody pushes under one short lock; whoever runs the round takes all of it at
//! once. The consensus thread is woken only when it sleeps and nobody does its work, see [`crate::rounds`].

use std::mem;
use std::sync::mpsc::SyncSender;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Message, Snapshot};
use tokio::sync::oneshot;

use crate::{ConfChangeError, MemberProgress, Proposal, Stopped};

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
    PauseCompaction(bool),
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

/// Everything that waits.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub proposals: Vec<Proposal>,
    pub proposal_bytes: usize,
    pub messages: Vec<Message>,
    pub message_bytes: usize,
    pub reads: Vec<u64>,
    pub controls: Vec<Control>,
    /// Members that could not be reached, each once.
    pub unreachable: Vec<u64>,
    /// The newest completion of the log thread: epoch and number.
    pub persisted: Option<(u64, u64)>,
    /// Look at the applied index.
    pub nudged: bool,
    /// The log thread gave up.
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
            && !self.nudged
            && !self.log_failed
    }

    /// Whether any thread may take it: nothing in it ends the node or waits for the disk.
    fn is_light(&self) -> bool {
        self.controls.is_empty() && !self.log_failed
    }

    /// Empties it, keeping the memory.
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
    /// The consensus thread sleeps.
    asleep: bool,
    /// Another thread runs rounds meanwhile and looks at the queue before it stops.
    claimed: bool,
    closed: bool,
}

impl State {
    /// Whether the consensus thread has to be woken now.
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
        // Nothing in here panics half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds something; [`Stopped`] if nobody will look at it.
    pub fn push<T>(&self, add: impl FnOnce(&mut Queue) -> T) -> Result<T, Stopped> {
        let (result, wake) = self.add(add, State::must_wake)?;
        if wake {
            self.wake.notify_one();
        }
        Ok(result)
    }

    /// The same without waking anybody: the caller sees to it soon that somebody looks, see
    /// [`crate::rounds::Rounds::run_waiting`].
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

    /// Waits until there is something to do, at most for `timeout`.
    pub fn wait(&self, timeout: Duration) {
        let mut state = self.lock();
        if state.queue.is_empty() && !timeout.is_zero() {
            state.asleep = true;
            state = self
                .wake
                .wait_timeout_while(state, timeout, |state| state.asleep)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
            state.asleep = false;
        }
    }

    /// For a node without threads: its consensus thread wakes, or goes to sleep unless something waits.
    pub fn set_asleep(&self, asleep: bool) {
        let mut state = self.lock();
        state.asleep = asleep && state.queue.is_empty();
    }

    /// Whether the consensus thread has something to do.
    pub fn is_awake(&self) -> bool {
        let state = self.lock();
        !state.asleep && !state.closed
    }

    /// Moves all that waits into `into`, which must be cleared.
    pub fn take(&self, into: &mut Queue) {
        mem::swap(&mut self.lock().queue, into);
    }

    /// Whether the caller is to do what waits: there is something, and nobody is awake who would. Ends with
    /// [`Self::release`].
    pub fn claim(&self) -> bool {
        let mut state = self.lock();
        let claim = state.asleep && !state.claimed && !state.queue.is_empty();
        state.claimed |= claim;
        claim
    }

    /// As [`Self::take`], for whoever has claimed the work; `false` if there is none, or none for that thread.
    pub fn take_light(&self, into: &mut Queue) -> bool {
        let mut state = self.lock();
        let take = !state.queue.is_empty() && state.queue.is_light();
        if take {
            mem::swap(&mut state.queue, into);
        }
        take
    }

    /// The end of a claim; what is left is for the consensus thread.
    pub fn release(&self) {
        let mut state = self.lock();
        state.claimed = false;
        let wake = state.must_wake();
        drop(state);
        if wake {
            self.wake.notify_one();
        }
    }

    /// Refuses everything from now on and drops what waits: whoever waits for a reply learns that there is none.
    pub fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let dropped = mem::take(&mut state.queue);
        drop(state);
        drop(dropped);
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.lock().queue.is_empty()
    }

    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }
}

/// Memory a message holds while it waits, in bytes.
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
    fn a_helper_works_only_while_the_consensus_thread_sleeps_and_leaves_it_the_rest() {
        let inbox = Arc::new(Inbox::default());
        let mut queue = Queue::default();
        inbox.enqueue(|queue| queue.reads.push(1)).unwrap();
        assert!(!inbox.claim(), "it is awake and will look");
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
        assert!(!inbox.claim(), "somebody is at it");
        assert!(inbox.take_light(&mut queue));
        assert_eq!(queue.reads, [2]);
        inbox
            .push(|queue| queue.controls.push(Control::Campaign))
            .unwrap();
        assert!(inbox.lock().asleep, "whoever claimed it looks again");
        assert!(!inbox.take_light(&mut queue), "not for a helper");
        inbox.release();
        thread.join().unwrap();
        assert_eq!(inbox.lock().queue.controls.len(), 1);
    }
}
