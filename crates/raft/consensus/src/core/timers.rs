//! Election and check-quorum timers.
//!
//! Members often share their storage, so a member whose syncs are slow must expect its peers to be
//! slow too. etcd misses its ticks during a sync, which stretches its timers without a limit. Here
//! ticks and heartbeats continue, and the time in slow syncs extends a timer up to a limit.
//!
//! A candidate with a fast disk has no slow sync of its own to go by. If a vote arrives after it has
//! given up, its next attempt waits longer by the time that this vote took.
//!
//! A partitioned leader thus steps down within two election timeouts, six if its disk is slow, or
//! ten if it is also transferring the leadership.

use raft::StateRole;

use super::Core;
use crate::Leadership;

/// Maximum extension of a timer, in election timeouts, before the random factor of 1 to 2.
const MAX_EXTENSION_TIMEOUTS: u64 = 4;

/// The extension of the running timer, in ticks.
#[derive(Debug, Default)]
struct Extension {
    granted: u64,
    used: u64,
}

/// The running timer, whose ticks `raft` counts.
#[derive(Debug, Default)]
pub(super) struct Timer {
    /// The randomized election timeout in ticks.
    timeout: usize,
    /// The leadership for which that timeout was drawn.
    drawn_for: Option<Leadership>,
    extension: Extension,
}

impl Timer {
    /// Returns the ticks that are left of the election timeout, without any extension.
    pub fn remaining(&self, elapsed: usize) -> u64 {
        self.timeout.saturating_sub(elapsed) as u64
    }
}

impl Core {
    /// Keeps the next tick from expiring the timer, if slow syncs have extended it.
    pub(super) fn extend_timer(&mut self) {
        let raft = &self.node.raft;
        if raft.election_elapsed == 0 {
            self.timer.extension = Extension::default();
        }
        if raft.leader_id != raft::INVALID_ID {
            self.candidacy.forget_late_vote();
        }
        let is_candidate = raft.state == StateRole::Candidate;
        let mut granted = self.timer.extension.granted;
        // A sync that has lasted less than a full tick is not slow.
        let waiting_since = self.durability.waiting_since();
        if waiting_since.is_some_and(|since| self.ticks - since > 1) {
            // A candidate waits for two syncs in turn: its own vote, then a voter's.
            granted += 1 + u64::from(is_candidate);
        }
        if is_candidate {
            granted = granted.max(self.candidacy.late_vote_ticks());
        }
        let limit = MAX_EXTENSION_TIMEOUTS * u64::from(self.config.election_ticks);
        self.timer.extension.granted = granted.min(limit);
        if self.timer.extension.used < self.extension_ticks() && self.next_tick_gives_up() {
            self.timer.extension.used += 1;
            self.node.delay_election_timer();
        }
    }

    /// Returns the length of the extension. Members split the vote if they campaign within one sync
    /// of each other, so during an election the extension gets the timeout's random factor too.
    fn extension_ticks(&self) -> u64 {
        if self.node.raft.leader_id != raft::INVALID_ID {
            return self.timer.extension.granted;
        }
        self.timer.extension.granted * self.timer.timeout as u64
            / u64::from(self.config.election_ticks)
    }

    /// Returns whether the next tick starts an election, deposes this leader or aborts its
    /// leadership transfer.
    fn next_tick_gives_up(&self) -> bool {
        let raft = &self.node.raft;
        let elapsed = raft.election_elapsed + 1;
        if raft.state != StateRole::Leader {
            return elapsed >= self.timer.timeout;
        }
        if elapsed < self.config.election_ticks as usize {
            return false;
        }
        let active = raft
            .prs()
            .iter()
            .filter(|(id, progress)| progress.recent_active || **id == self.config.id)
            .map(|(id, _)| *id);
        raft.lead_transferee.is_some() || !raft.prs().has_quorum(&active.collect())
    }

    /// Replaces the election timeout that `raft` drew with one derived from the seed. A new one is
    /// drawn when the role, term or leader changes. A follower that would be a bad leader lets the
    /// others campaign first.
    pub(super) fn redraw_election_timeout(&mut self) {
        let raft = &self.node.raft;
        let ticks = self.config.election_ticks as usize;
        let leadership = Some(self.current_leadership());
        if leadership != self.timer.drawn_for {
            if raft.state == StateRole::Candidate {
                self.candidacy.begin(self.ticks);
            }
            self.timer.timeout = ticks + self.rng.below(ticks as u64) as usize;
            self.timer.drawn_for = leadership;
        }
        if raft.state == StateRole::Follower && self.is_unfit_to_lead() {
            self.timer.timeout = 2 * ticks;
        }
        self.node.set_election_timeout(self.timer.timeout);
    }
}
