//! Rounds of heartbeats that confirm the leadership, for lease renewals.
//!
//! Unlike a read index, a round counts only if this member leads from its sending to its response:
//! a deposed leader's ReadIndex succeeds through its successor. Several rounds can be in flight.

use super::Core;

/// Maximum number of rounds in flight; `raft` has no limit. Every heartbeat repeats the last one, so
/// they all end once a quorum responds.
const MAX_ROUNDS: usize = 128;

impl Core {
    /// Sends a round, and reports `stamp` in [`crate::Output::confirmed`] when a quorum has answered.
    /// The request is dropped unless this member is a leader that has committed in its term.
    pub fn confirm_leadership(&mut self, stamp: u64) {
        if self.node.raft.commit_to_current_term()
            && let Some(leader) = self
                .leader
                .as_mut()
                .filter(|it| it.rounds.len() < MAX_ROUNDS)
        {
            let context = self.reads.context();
            leader.rounds.push((context, stamp));
            self.send_read_index(context);
        }
    }

    /// Ends the round or the [doubt](Core::doubt_leadership) with this context, if there is one.
    pub(super) fn on_confirmed(&mut self, context: &[u8]) -> bool {
        let Some(leader) = &mut self.leader else {
            return false;
        };
        (leader.confirmation).take_if(|(it, _)| context == it.to_be_bytes());
        let Some(at) = leader
            .rounds
            .iter()
            .position(|(it, _)| context == it.to_be_bytes())
        else {
            return false;
        };
        let stamps = leader.rounds.drain(..=at).map(|(_, stamp)| stamp);
        let confirmed = stamps.max().map(|stamp| (self.node.raft.term, stamp));
        self.out.confirmed = self.out.confirmed.max(confirmed);
        true
    }
}
