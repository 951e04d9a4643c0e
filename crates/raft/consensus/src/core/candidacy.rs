//! Candidacy: whether this member wants to lead, and how its last attempt went.

use raft::StateRole;

use super::Core;

/// This member's wish and attempts to be elected.
#[derive(Debug, Default)]
pub(super) struct Candidacy {
    /// Whether a [campaign](Core::campaign) waits until it is possible.
    is_campaign_wanted: bool,
    /// See [`crate::Node::avoid_leadership`].
    avoids_leadership: bool,
    /// The tick at which this member last asked for votes.
    began_at: u64,
    /// The ticks that the last vote took which arrived too late, since a leader was last known.
    late_vote_ticks: u64,
}

impl Candidacy {
    pub fn is_campaign_wanted(&self) -> bool {
        self.is_campaign_wanted
    }

    pub fn avoids_leadership(&self) -> bool {
        self.avoids_leadership
    }

    pub fn late_vote_ticks(&self) -> u64 {
        self.late_vote_ticks
    }

    /// Notes that this member asks for votes.
    pub fn begin(&mut self, now: u64) {
        self.began_at = now;
    }

    /// Notes the response to a vote request of this term that this member no longer waits for.
    pub fn note_late_vote(&mut self, now: u64) {
        self.late_vote_ticks = now - self.began_at;
    }

    pub fn forget_late_vote(&mut self) {
        self.late_vote_ticks = 0;
    }
}

impl Core {
    /// Campaigns as soon as possible, without waiting for the election timeout.
    pub fn campaign(&mut self) {
        self.candidacy.is_campaign_wanted = !self.candidacy.avoids_leadership;
    }

    /// See [`crate::Node::avoid_leadership`].
    pub fn avoid_leadership(&mut self, avoids: bool) {
        self.candidacy.avoids_leadership = avoids;
    }

    /// Begins a wanted campaign, unless there is a leader or the campaign must wait.
    pub(super) fn try_campaign(&mut self) {
        if !self.candidacy.is_campaign_wanted {
            return;
        }
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader || raft.leader_id != 0 {
            self.candidacy.is_campaign_wanted = false;
            return;
        }
        let applied = raft.raft_log.applied;
        let committed = raft.raft_log.committed;
        let pending = self.node.store().has_conf_change(applied + 1, committed);
        if raft.promotable() && self.may_campaign() && !pending {
            self.candidacy.is_campaign_wanted = false;
            if let Err(error) = self.node.campaign() {
                tracing::debug!(target: "raft", %error, "campaign refused");
            }
            self.track_role();
            self.redraw_election_timeout();
        }
    }
}
