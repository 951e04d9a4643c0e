//! The monitor: decides whether this member is [stuck], and whether it should [stop leading](leader).
//!
//! Heartbeats wait neither for a disk nor for appends, so Raft does not notice when those stall. The
//! monitor observes ticks and messages, reads Raft's state through a [`View`], and returns
//! [`Action`]s for the core to carry out.
//!
//! Its verdicts have a price. A stuck member turns clients away, and a new leader restarts every
//! lease. Being slow is therefore never enough: each rule needs evidence that other members are
//! doing better, so that it does not fire when all of them are slow.

mod leader;
mod stuck;

use api::raftpb::{Message, MessageType};
use raft::{Raft, StateRole, eraftpb};

use self::leader::Leader;
use self::stuck::Health;
use crate::Config;
use crate::storage::LogStorage;

/// The result of the survey that [`crate::Output::wants_apply_survey`] requests. Raft's messages do
/// not show what a member has applied.
#[derive(Clone, Debug, Default)]
pub struct ApplySurvey {
    /// This member's applied index when the survey began.
    pub applied: u64,
    /// The peers that have applied everything that they know to be committed.
    pub up_to_date: Vec<u64>,
    /// Whether this member is defragmenting its database.
    pub is_defragmenting: bool,
}

/// What the monitor asks the core to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Publish whether this member is stuck.
    SetStuck(bool),
    /// Ask the peers whether they apply.
    SurveyApply,
    /// Request a read index, to find out whether the leader hears this member.
    TestLink,
    /// Stop the leader's timers, heartbeats and appends, and hold proposals.
    Pause,
    /// End the pause.
    Resume,
}

/// What the monitor may read of the core.
pub(super) struct View<'a> {
    pub raft: &'a Raft<LogStorage>,
    pub config: &'a Config,
    /// The current tick.
    pub now: u64,
    /// The state machine's applied index.
    pub applied: u64,
    /// Whether a change of term or vote is not durable yet.
    pub vote_unsynced: bool,
}

impl View<'_> {
    /// Converts election timeouts to ticks.
    fn timeouts(&self, count: u64) -> u64 {
        count * u64::from(self.config.election_ticks)
    }

    /// Returns the ticks between two surveys or link tests.
    fn query_interval(&self) -> u64 {
        self.timeouts(1).div_ceil(2)
    }

    fn is_other_voter(&self, id: u64) -> bool {
        id != self.raft.id && self.raft.prs().conf().voters().contains(id)
    }

    fn is_quorum(&self, voters: usize) -> bool {
        voters > self.raft.prs().conf().voters().ids().iter().count() / 2
    }

    /// Returns whether the other voters can form a quorum.
    pub fn is_dispensable(&self) -> bool {
        let voters = self.raft.prs().conf().voters().ids();
        self.is_quorum(voters.iter().filter(|id| *id != self.raft.id).count())
    }
}

/// How many ticks an index takes to advance. For a durable index, this is the measure of the WAL's
/// health.
#[derive(Debug, Default)]
struct Wait {
    index: u64,
    /// The ticks in which the current advance has been due. Under load, that is 1 without any delay.
    waiting: u64,
    /// The ticks of the previous advance. A fast one only halves the value, because the
    /// acknowledgements of one slow sync can arrive in two ticks.
    previous: u64,
}

impl Wait {
    fn tick(&mut self, index: u64, is_due: bool) {
        if index != self.index {
            self.previous = self.waiting.max(self.previous / 2);
            self.index = index;
            self.waiting = 0;
        }
        self.waiting = if is_due { self.waiting + 1 } else { 0 };
    }

    /// Returns the whole ticks for which the index has stalled.
    fn stalled(&self) -> u64 {
        self.waiting.saturating_sub(1)
    }

    /// Returns the expected time of an advance. After a slow one, the next is slow from its start.
    fn expected(&self) -> u64 {
        self.waiting.max(self.previous)
    }
}

/// The evidence that one member has collected about itself and its peers.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    health: Health,
    leader: Option<Leader>,
    /// The tick until which this member counts as unfit, because it has tried to stop leading.
    unfit_until: u64,
}

impl Monitor {
    /// Counts a tick, and returns what must be done.
    pub fn tick(&mut self, view: &View) -> Vec<Action> {
        let mut actions = Vec::new();
        self.health.tick(view, &mut actions);
        let raft = view.raft;
        let leads = raft.state == StateRole::Leader && raft.prs().get(raft.id).is_some();
        let former = self.leader.take_if(|it| !leads || it.term != raft.term);
        // A leader that has been removed keeps its role, and must announce the removal.
        actions.extend(
            former
                .and_then(|it| it.paused_until)
                .map(|_| Action::Resume),
        );
        if leads {
            let leader = self.leader.get_or_insert_default();
            leader.term = raft.term;
            if leader.tick(view, &self.health, &mut actions) {
                self.unfit_until = view.now + view.timeouts(leader::HUNG_TIMEOUTS);
            }
        }
        actions
    }

    /// Notes a peer's message of the current term or a later one.
    pub fn received(&mut self, message: &eraftpb::Message, now: u64) {
        self.health.received(message, now);
        if let Some(leader) = &mut self.leader {
            leader.received(message);
        }
    }

    /// Notes an outgoing message.
    pub fn sending(&mut self, message: &Message) {
        let kind = message.r#type();
        self.health.has_requested |=
            matches!(kind, MessageType::MsgProp | MessageType::MsgReadIndex);
    }

    /// Notes that messages to member `id` were lost.
    pub fn lost(&mut self, id: u64, now: u64) {
        if let Some(leader) = &mut self.leader {
            leader.lost(id, now);
        }
    }

    /// Notes which peers apply.
    pub fn surveyed(&mut self, survey: &ApplySurvey, now: u64, timeout: u64) {
        self.health.surveyed(survey, now, timeout);
    }

    pub fn is_stuck(&self) -> bool {
        self.health.is_stuck
    }

    /// Returns whether another voter would probably be a better leader.
    pub fn is_unfit_to_lead(&self, view: &View) -> bool {
        self.is_stuck()
            || self.health.voters_applying_for(view, 1).next().is_some()
            || view.now < self.unfit_until
    }

    /// Returns whether voter `id` has responded to this leader within `ticks`, not counting pauses.
    pub fn has_heard(&self, id: u64, ticks: u64) -> bool {
        let quiet = self.leader.as_ref().and_then(|it| it.quiet(id));
        quiet.is_some_and(|it| it <= ticks)
    }
}
