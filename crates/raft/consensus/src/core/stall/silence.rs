//! Silence: a leader that waits for a hung disk lets its followers' election timers expire.
//!
//! Without a [follower's report](super::cut_off), a leader cannot know whether the voters that it
//! does not hear are down or only cut off from it. If they are cut off, its heartbeats keep a healthy
//! quorum from forming. If they are down, a transfer would leave the cluster without a leader,
//! because any election needs the hung disk too.
//!
//! The leader therefore does what an etcd leader does during a sync: it stops its timers, and sends
//! neither heartbeats nor appends. The followers' pre-vote then succeeds only if they have a quorum.
//! Otherwise the leader resumes in the same term. To Raft, all this is a loss of messages.

use std::collections::BTreeMap;

use raft::eraftpb::{self, MessageType as Type};
use raft::{ProgressState, StateRole};

use super::Wait;
use super::yielding::{DECISIVE_LEAD_TIMEOUTS, LONG_STALL_TIMEOUTS};
use crate::Core;

/// How long the commit index must have stalled, in election timeouts.
const MIN_STALL_TIMEOUTS: u64 = 2;
/// Maximum length of a silence, in election timeouts. A follower's timer takes up to 2, and longer
/// while it syncs.
const MAX_SILENCE_TIMEOUTS: u64 = 4;
/// Minimum ratio of the pause after a silence to its length. Reads and renewals need no disk, so
/// they succeed during the pause.
const PAUSE_FACTOR: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct State {
    commit: Wait,
    /// How long each responsive voter has not acknowledged the entries that are sent to it.
    acknowledgements: BTreeMap<u64, Wait>,
    /// The tick at which the current silence began.
    since: Option<u64>,
    /// The first tick at which another silence may begin.
    allowed_at: u64,
}

impl Core {
    /// Returns whether this leader is silent. Any commit ends that at once.
    pub(in crate::core) fn is_silent(&self) -> bool {
        let state = &self.stall.silence;
        state.since.is_some()
            && self.node.raft.state == StateRole::Leader
            && state.commit.index == Some(self.committed())
    }

    /// Returns whether `message` must be dropped, because it would restart an election timer.
    pub(in crate::core) fn is_silenced(&self, message: &eraftpb::Message) -> bool {
        self.is_silent() && matches!(message.get_msg_type(), Type::MsgHeartbeat | Type::MsgAppend)
    }

    pub(super) fn update_silence(&mut self) {
        if self.node.raft.state != StateRole::Leader {
            self.stall.silence = State::default();
            return;
        }
        self.observe_acknowledgements();
        let is_stalled = self.stall.silence.commit.ticks >= self.timeouts(MIN_STALL_TIMEOUTS);
        if let Some(since) = self.stall.silence.since {
            let length = self.ticks - since;
            if !is_stalled || length >= self.timeouts(MAX_SILENCE_TIMEOUTS) {
                self.stall.silence.since = None;
                self.stall.silence.allowed_at = self.ticks + PAUSE_FACTOR * length;
            }
        } else if is_stalled
            && self.ticks >= self.stall.silence.allowed_at
            && self.node.raft.lead_transferee.is_none()
            && self.may_block_a_quorum()
        {
            tracing::warn!(
                target: "raft",
                "commits wait for a stalled disk; pausing heartbeats so that the other voters can elect a leader"
            );
            self.stall.silence.since = Some(self.ticks);
        }
    }

    fn observe_acknowledgements(&mut self) {
        let (committed, last) = (self.committed(), self.node.raft.raft_log.last_index());
        self.stall
            .silence
            .commit
            .tick((committed < last).then_some(committed));
        let mut earlier = std::mem::take(&mut self.stall.silence.acknowledgements);
        let waits = self.responsive_progress().map(|(id, it)| {
            let mut wait = earlier.remove(&id).unwrap_or_default();
            let is_due = it.state == ProgressState::Replicate && it.matched < last;
            wait.tick(is_due.then_some(it.matched));
            (id, wait)
        });
        self.stall.silence.acknowledgements = waits.collect();
    }

    /// Returns whether the voters with working disks form a quorum only with those that this leader
    /// does not hear.
    fn may_block_a_quorum(&self) -> bool {
        let heard = &self.stall.silence.acknowledgements;
        let limit = self.timeouts(LONG_STALL_TIMEOUTS);
        let hung = heard.values().filter(|wait| wait.ticks >= limit).count();
        let working = heard.len() - hung + usize::from(!self.has_hung_wal());
        let voters = self.node.raft.prs().conf().voters().ids().iter().count();
        // A leader that hears no quorum needs its timer to step down.
        self.is_quorum(1 + heard.len())
            && !self.is_quorum(working)
            && self.is_quorum(voters.saturating_sub(1 + hung))
    }

    /// Returns whether a follower was much faster than this member's WAL. A long stall counts too,
    /// because the followers may be waiting for entries from this disk.
    fn has_hung_wal(&self) -> bool {
        self.unpersisted.front().is_some_and(|job| {
            let waited = self.ticks - job.submitted_at;
            waited >= self.timeouts(DECISIVE_LEAD_TIMEOUTS)
                || (waited >= self.timeouts(1) && !self.faster_voters(job).is_empty())
        })
    }
}
