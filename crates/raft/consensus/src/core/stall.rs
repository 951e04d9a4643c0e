//! Leadership transfer on a stalled disk.
//!
//! Heartbeats and appends wait neither for the leader's WAL nor for its database, so followers do
//! not notice when either stalls. The leader, however, applies nothing, responds to no request and
//! expires no lease.
//!
//! A transfer has a price: it needs an election, and it restarts every lease. It must therefore not
//! repeat when the storage of all members is slow.

use std::cmp::Reverse;

use raft::{ProgressState, StateRole};

use super::Core;

/// How many times longer than the followers the leader must have taken to sync an entry. With
/// equal disks the factor reaches 6: an entry can wait for the previous sync and for the four syncs
/// of a local snapshot.
const MIN_SLOWDOWN: u64 = 8;
/// How long a stall must last if it is unknown whether a quorum would be faster, in election
/// timeouts. It exceeds the few slow syncs of a database commit or a new WAL segment.
const LONG_STALL_TIMEOUTS: u64 = 5;
/// Time between a member's first two transfers, in election timeouts.
const MIN_BACKOFF_TIMEOUTS: u64 = 4;
/// Factor by which that time grows with each transfer.
const BACKOFF_FACTOR: u64 = 4;
/// Maximum time between two transfers, in election timeouts. After twice this time without a
/// transfer, the backoff starts over.
const MAX_BACKOFF_TIMEOUTS: u64 = 256;

/// Evidence that a follower has synced a job's entries before the leader.
#[derive(Debug)]
pub(super) struct Replicated {
    voter: u64,
    /// Upper bound of the ticks that it took.
    ticks: u64,
}

/// State of the stall detection.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// While a leader's apply lags: the applied index, and the tick since which it has not changed.
    apply: Option<(u64, u64)>,
    /// The applied index and the term at the last transfer for stalled apply.
    apply_transfer: Option<(u64, u64)>,
    /// The tick of the last transfer.
    transferred_at: u64,
    /// Ticks that must pass after that transfer.
    backoff: u64,
    is_stuck: bool,
}

impl Core {
    /// Returns whether this member's log or apply is stuck while a quorum makes progress.
    pub fn is_stuck(&self) -> bool {
        self.stall.is_stuck
    }

    pub(super) fn update_stuck(&mut self) {
        let limit = 2 * u64::from(self.config.election_ticks);
        let is_stuck = self.committable() < self.committed()
            && self
                .unpersisted
                .front()
                .is_some_and(|job| self.ticks - job.submitted_at >= limit);
        if std::mem::replace(&mut self.stall.is_stuck, is_stuck) != is_stuck {
            self.out.stuck = Some(is_stuck);
        }
    }

    /// Transfers leadership if the WAL or apply has stalled and a successor exists. Called on every
    /// tick.
    pub(super) fn transfer_if_stalled(&mut self) {
        if self.node.raft.state != StateRole::Leader || self.removed_leader() {
            self.stall.apply = None;
            return;
        }
        self.observe_followers();
        self.observe_apply();
        let elapsed = self.ticks - self.stall.transferred_at;
        if self.node.raft.lead_transferee.is_some() || elapsed < self.stall.backoff {
            return;
        }
        let (stalled, (waited, to)) = if let Some(transfer) = self.wal_transfer() {
            ("wal", transfer)
        } else if let Some(transfer) = self.apply_transfer() {
            self.stall.apply_transfer = Some((self.window.applied(), self.node.raft.term));
            ("apply", transfer)
        } else {
            return;
        };
        let timeout = u64::from(self.config.election_ticks);
        let (min, max) = (
            MIN_BACKOFF_TIMEOUTS * timeout,
            MAX_BACKOFF_TIMEOUTS * timeout,
        );
        let previous = if elapsed < 2 * max {
            self.stall.backoff
        } else {
            0
        };
        self.stall.backoff = (BACKOFF_FACTOR * previous).clamp(min, max);
        self.stall.transferred_at = self.ticks;
        tracing::warn!(
            target: "raft",
            to = %format_args!("{to:x}"),
            stalled,
            waited = ?self.config.tick.saturating_mul(u32::try_from(waited).unwrap_or(u32::MAX)),
            "the log does not become durable; handing leadership on"
        );
        self.transfer_leader(to);
    }

    /// Records which followers have synced the unpersisted jobs.
    fn observe_followers(&mut self) {
        let prs = self.node.raft.prs();
        for (&voter, progress) in prs.iter() {
            if voter == self.config.id || !prs.conf().voters().contains(voter) {
                continue;
            }
            let synced =
                (self.unpersisted).partition_point(|job| job.last_index <= progress.matched);
            for job in self.unpersisted.range_mut(..synced).rev() {
                if job.replicated.iter().any(|it| it.voter == voter) {
                    break;
                }
                let ticks = self.ticks - job.submitted_at;
                job.replicated.push(Replicated { voter, ticks });
            }
        }
    }

    /// Apply lags once the next entry to apply has been evicted from memory.
    fn observe_apply(&mut self) {
        let applied = self.window.applied();
        self.stall.apply = self.node.store().is_evicted(applied + 1).then(|| {
            let unchanged = self.stall.apply.filter(|(index, _)| *index == applied);
            unchanged.unwrap_or((applied, self.ticks))
        });
    }

    /// Returns the ticks waited and the successor, if the oldest write has not become durable within
    /// an election timeout and a quorum of followers was much faster. After a long stall one follower
    /// suffices, because the others may be waiting for entries from this disk.
    fn wal_transfer(&self) -> Option<(u64, u64)> {
        let (job, timeout) = (self.unpersisted.front()?, self.config.election_ticks);
        let waited = self.ticks - job.submitted_at;
        let faster = job.replicated.iter();
        let faster = faster.filter(|it| MIN_SLOWDOWN * it.ticks <= waited);
        let faster: Vec<u64> = faster.map(|it| it.voter).collect();
        let timeouts = if self.is_quorum(faster.len()) {
            1
        } else {
            LONG_STALL_TIMEOUTS
        };
        if waited < timeouts * u64::from(timeout) {
            return None;
        }
        Some((waited, self.successor(|id| faster.contains(&id))?))
    }

    fn is_quorum(&self, voters: usize) -> bool {
        voters > self.node.raft.prs().conf().voters().ids().iter().count() / 2
    }

    /// Returns the ticks waited and the successor, if apply has stalled. A member that leadership
    /// returns to during the same stall keeps it for a while, because the others are no better.
    fn apply_transfer(&self) -> Option<(u64, u64)> {
        let (applied, since) = self.stall.apply?;
        let has_returned = (self.stall.apply_transfer)
            .is_some_and(|(index, term)| index == applied && term != self.node.raft.term);
        let timeouts = if has_returned {
            MAX_BACKOFF_TIMEOUTS
        } else {
            LONG_STALL_TIMEOUTS
        };
        let waited = self.ticks - since;
        if waited < timeouts * u64::from(self.config.election_ticks) {
            return None;
        }
        Some((waited, self.successor(|_| true)?))
    }

    /// Returns the eligible voter with the longest log, if the responsive voters form a quorum
    /// without this member.
    fn successor(&self, is_eligible: impl Fn(u64) -> bool) -> Option<u64> {
        let (prs, own) = (self.node.raft.prs(), self.config.id);
        let responsive = || {
            let others = prs.iter().filter(|(id, _)| **id != own);
            others.filter(|(id, it)| it.recent_active && prs.conf().voters().contains(**id))
        };
        // Ties go to the next higher ID, so that a series of transfers reaches every voter.
        let (best, _) = responsive()
            .filter(|(id, it)| it.state == ProgressState::Replicate && is_eligible(**id))
            .max_by_key(|(id, it)| (it.matched, Reverse(id.wrapping_sub(own))))?;
        self.is_quorum(responsive().count()).then_some(*best)
    }
}
