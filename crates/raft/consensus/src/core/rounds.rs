//! Rounds of heartbeats that confirm the leadership, for lease renewals.
//!
//! A *round* is one heartbeat to each follower, with the caller's *stamp* appended to its context.
//! Followers echo the context, so a response shows that its sender was still in this term after the
//! stamp was taken. `raft` never sees a stamp, and any heartbeat can carry one.
//!
//! Unlike a read index, a round counts only if this member leads from its sending to its response:
//! a deposed leader's ReadIndex succeeds through its successor. Any number of rounds can be in flight.

use std::collections::BTreeMap;

use raft::eraftpb;

use super::Core;

/// Precedes the stamp. The context of a read has eight bytes, so it is too short to have both.
const STAMP_TAG: u8 = b'r';

/// The rounds of one term.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The latest stamp that each member has answered. The leader answers its own rounds at once.
    answers: BTreeMap<u64, u64>,
    /// The latest stamp that a quorum has answered.
    confirmed: u64,
}

/// Returns the length of `context` without its stamp, and that stamp, if it has one.
fn split_stamp(context: &[u8]) -> Option<(usize, u64)> {
    let (rest, stamp) = context.split_last_chunk()?;
    let rest = rest.strip_suffix(&[STAMP_TAG])?;
    Some((rest.len(), u64::from_be_bytes(*stamp)))
}

impl Core {
    /// Sends a round without waiting for the next tick; see [`Self::stamp_heartbeats`].
    pub fn confirm_leadership(&mut self, stamp: u64) {
        if self.may_begin_round() {
            self.node.ping();
            self.stamp_heartbeats(stamp);
        }
    }

    /// Makes a round of the heartbeats that the next poll returns, and reports `stamp` in
    /// [`crate::Output::confirmed`] when a quorum has answered. Does nothing unless this member is a
    /// leader that has committed in its term.
    pub fn stamp_heartbeats(&mut self, stamp: u64) {
        if !self.may_begin_round() {
            return;
        }
        let suffix = [&[STAMP_TAG][..], &stamp.to_be_bytes()].concat();
        self.node
            .extend_heartbeat_contexts(&suffix, |context| split_stamp(context).is_none());
        self.count_answer(self.config.id, stamp);
    }

    /// Before its first commit, a leader may count a quorum of an outdated configuration.
    fn may_begin_round(&self) -> bool {
        self.leader.is_some() && self.node.raft.commit_to_current_term() && !self.removed_leader()
    }

    /// Removes the stamp from a heartbeat response of the current term, and counts it.
    pub(super) fn take_stamp(&mut self, response: &mut eraftpb::Message) {
        let Some((length, stamp)) = split_stamp(&response.context) else {
            return;
        };
        response.context.truncate(length);
        let Some(leader) = &self.leader else {
            return;
        };
        let was_sent = Some(&stamp) <= leader.rounds.answers.get(&self.config.id);
        if was_sent && self.node.raft.prs().get(response.from).is_some() {
            self.count_answer(response.from, stamp);
        }
    }

    fn count_answer(&mut self, member: u64, stamp: u64) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let rounds = &mut leader.rounds;
        let latest = rounds.answers.entry(member).or_default();
        *latest = stamp.max(*latest);

        // An answer to a round also counts for all earlier ones.
        let voters = self.node.raft.prs().conf().voters().ids();
        let has_quorum = |stamp: &&u64| {
            let has_answered = |voter: &u64| rounds.answers.get(voter) >= Some(stamp);
            voters.iter().filter(has_answered).count() > voters.iter().count() / 2
        };
        let unconfirmed = rounds.answers.values().filter(|it| **it > rounds.confirmed);
        if let Some(&confirmed) = unconfirmed.filter(has_quorum).max() {
            rounds.confirmed = confirmed;
            self.out.confirmed = Some((self.node.raft.term, confirmed));
        }
    }
}
