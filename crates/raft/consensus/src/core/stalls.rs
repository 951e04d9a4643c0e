//! The core's side of the [monitor](super::monitor): what it shows the monitor, and how it carries
//! out the monitor's actions.

use raft::eraftpb::{self, MessageType as Type};

use super::Core;
use super::monitor::{Action, ApplySurvey, View};

impl Core {
    /// Returns whether this member cannot serve while a quorum makes progress: its log does not
    /// grow, its apply has stalled, or its leader does not hear it.
    pub fn is_stuck(&self) -> bool {
        self.monitor.is_stuck()
    }

    /// Reports which peers still apply.
    pub fn apply_surveyed(&mut self, survey: &ApplySurvey) {
        self.monitor.surveyed(survey, self.ticks, self.timeouts(1));
    }

    fn view(&self) -> View<'_> {
        View {
            raft: &self.node.raft,
            config: &self.config,
            now: self.ticks,
            applied: self.window.applied(),
            vote_unsynced: self.durability.vote_unsynced(),
        }
    }

    pub(super) fn tick_monitor(&mut self) {
        // The view borrows the whole core.
        let mut monitor = std::mem::take(&mut self.monitor);
        let actions = monitor.tick(&self.view());
        self.monitor = monitor;
        for action in actions {
            match action {
                Action::SetStuck(is_stuck) => self.out.stuck = Some(is_stuck),
                Action::SurveyApply => self.out.wants_apply_survey = true,
                Action::TestLink => {
                    let context = self.reads.context();
                    self.send_read_index(context);
                }
                Action::Pause => self.set_paused(true),
                Action::Resume => {
                    self.set_paused(false);
                    self.doubt_leadership();
                }
            }
        }
    }

    fn set_paused(&mut self, is_paused: bool) {
        if let Some(leader) = &mut self.leader {
            leader.is_paused = is_paused;
        }
    }

    /// Returns whether this leader lets its followers' election timers expire.
    pub(super) fn is_paused(&self) -> bool {
        self.leader.as_ref().is_some_and(|it| it.is_paused)
    }

    /// Returns whether `message` must be dropped, because it would restart an election timer.
    pub(super) fn is_silenced(&self, message: &eraftpb::Message) -> bool {
        self.is_paused() && matches!(message.get_msg_type(), Type::MsgHeartbeat | Type::MsgAppend)
    }

    /// Returns whether another voter would probably be a better leader.
    pub(super) fn is_unfit_to_lead(&self) -> bool {
        self.candidacy.avoids_leadership() || self.monitor.is_unfit_to_lead(&self.view())
    }

    /// Returns whether the other voters can form a quorum.
    pub(super) fn is_dispensable(&self) -> bool {
        self.view().is_dispensable()
    }
}
