//! Node status, readable from any thread without involving the consensus thread.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use crate::{Core, Leadership, Role};

/// The status of a node. The fields are read separately and may come from different iterations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// This member's ID.
    pub id: u64,
    /// This member's role.
    pub role: Role,
    /// The leader; 0 if unknown.
    pub leader: u64,
    /// The current term.
    pub term: u64,
    /// The member voted for in this term; 0 if none.
    pub vote: u64,
    /// The last term that is known to have begun with a leadership transfer; 0 if none.
    pub transfer_term: u64,
    /// Highest entry known to be committed.
    pub committed: u64,
    /// Highest committed entry that the local WAL has synced. Apply waits for that.
    pub committable: u64,
    /// Highest entry reported as applied.
    pub applied: u64,
    /// The target of the leadership transfer in progress; 0 if none.
    pub transferee: u64,
    /// Whether the log has a conf change that is not known to be committed.
    pub has_uncommitted_change: bool,
    /// See [`Core::is_stuck`].
    pub stuck: bool,
    /// First index of the log.
    pub first_index: u64,
    /// Last index of the log.
    pub last_index: u64,
    /// Size of the entries in memory, in bytes.
    pub log_bytes: usize,
}

/// The atomics that back [`Status`]. Written by the Ready loop, except `applied`.
#[derive(Debug, Default)]
pub(crate) struct SharedStatus {
    role: AtomicU8,
    leader: AtomicU64,
    term: AtomicU64,
    vote: AtomicU64,
    transfer_term: AtomicU64,
    committed: AtomicU64,
    committable: AtomicU64,
    transferee: AtomicU64,
    has_uncommitted_change: AtomicBool,
    stuck: AtomicBool,
    has_or_expects_leader: AtomicBool,
    first_index: AtomicU64,
    last_index: AtomicU64,
    log_bytes: AtomicUsize,
    /// Size of the proposals that the core holds.
    held_bytes: AtomicUsize,
    /// Read index that needs no ReadIndex round; 0 if unavailable.
    sole_voter_read_index: AtomicU64,
    /// Whether this is a single-member cluster.
    single_member: AtomicBool,
    /// Messages from peers that were rejected as malformed.
    pub malformed: AtomicU64,
    /// Written by the apply thread.
    applied: AtomicU64,
    /// Whether the consensus thread is waiting for apply progress.
    wants_applied: AtomicBool,
}

impl SharedStatus {
    pub fn new(core: &Core) -> Self {
        let shared = Self::default();
        shared.applied.store(core.applied_index(), Ordering::SeqCst);
        shared.publish(core);
        shared
    }

    /// Publishes the core's state. Must precede any output of the iteration: once a vote for
    /// another member is in flight, reads must not skip the ReadIndex round.
    pub fn publish(&self, core: &Core) {
        let Leadership { role, leader, term } = core.leadership();
        debug_assert!(term >= self.term());
        debug_assert!(core.committed() >= self.committed.load(Ordering::Acquire));
        self.sole_voter_read_index
            .store(core.sole_voter_read_index().unwrap_or(0), Ordering::SeqCst);
        self.single_member
            .store(core.is_single_member(), Ordering::Relaxed);
        self.term.store(term, Ordering::Release);
        self.transfer_term
            .store(core.transfer_term(), Ordering::Relaxed);
        self.vote.store(core.vote(), Ordering::Relaxed);
        self.has_or_expects_leader
            .store(core.has_or_expects_leader(), Ordering::Release);
        self.leader.store(leader, Ordering::Release);
        self.role.store(role as u8, Ordering::Release);
        self.committable
            .store(core.committable(), Ordering::Relaxed);
        self.committed.store(core.committed(), Ordering::Release);
        self.transferee.store(core.transferee(), Ordering::Release);
        self.has_uncommitted_change
            .store(core.has_uncommitted_change(), Ordering::Release);
        self.stuck.store(core.is_stuck(), Ordering::Release);
        let (first, last) = core.log_range();
        self.first_index.store(first, Ordering::Relaxed);
        self.last_index.store(last, Ordering::Relaxed);
        self.log_bytes.store(core.log_bytes(), Ordering::Relaxed);
        self.held_bytes.store(core.held_bytes(), Ordering::Relaxed);
    }

    /// Disables reads without a ReadIndex round, for shutdown.
    pub fn close(&self) {
        self.sole_voter_read_index.store(0, Ordering::SeqCst);
    }

    pub fn sole_voter_read_index(&self) -> Option<u64> {
        Some(self.sole_voter_read_index.load(Ordering::SeqCst)).filter(|index| *index > 0)
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    pub fn is_single_member(&self) -> bool {
        self.single_member.load(Ordering::Relaxed)
    }

    /// Records apply progress. Returns whether the consensus thread is waiting for it.
    pub fn set_applied(&self, index: u64) -> bool {
        self.applied.fetch_max(index, Ordering::SeqCst);
        self.wants_applied.load(Ordering::SeqCst)
    }

    /// Sets whether the consensus thread is waiting for apply progress, then returns the applied
    /// index.
    pub fn want_applied(&self, wanted: bool) -> u64 {
        self.wants_applied.store(wanted, Ordering::SeqCst);
        self.applied.load(Ordering::SeqCst)
    }

    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::SeqCst)
    }

    pub fn is_stuck(&self) -> bool {
        self.stuck.load(Ordering::Acquire)
    }

    pub fn has_or_expects_leader(&self) -> bool {
        self.has_or_expects_leader.load(Ordering::Acquire)
    }

    pub fn leader(&self) -> u64 {
        self.leader.load(Ordering::Acquire)
    }

    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Acquire)
    }

    pub fn status(&self, id: u64) -> Status {
        let role = match self.role.load(Ordering::Acquire) {
            1 => Role::Candidate,
            2 => Role::Leader,
            3 => Role::PreCandidate,
            _ => Role::Follower,
        };
        Status {
            id,
            role,
            leader: self.leader(),
            term: self.term(),
            vote: self.vote.load(Ordering::Relaxed),
            transfer_term: self.transfer_term.load(Ordering::Relaxed),
            committed: self.committed.load(Ordering::Acquire),
            committable: self.committable.load(Ordering::Relaxed),
            applied: self.applied(),
            transferee: self.transferee.load(Ordering::Acquire),
            has_uncommitted_change: self.has_uncommitted_change.load(Ordering::Acquire),
            stuck: self.is_stuck(),
            first_index: self.first_index.load(Ordering::Relaxed),
            last_index: self.last_index.load(Ordering::Relaxed),
            log_bytes: self.log_bytes.load(Ordering::Relaxed),
        }
    }
}
