//! The condition of each member: the one cause that explains its symptoms best.

use std::time::Duration;

use serde::Serialize;

use crate::facts::CONFIRMATION;
use crate::{Contact, Facts, Member, Observation};

/// A link is slow from this round trip on, as in the alert rules of etcd.
const SLOW_LINK: Duration = Duration::from_millis(150);

/// A member's state in a few words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// It responds, and none of the others applies.
    Ok,
    /// It was added, but has never run.
    Unstarted,
    /// No process listens at its URL.
    Down,
    /// Its host does not respond.
    Silent,
    /// Its process does not respond.
    HungOrStarting,
    /// The observer cannot use its URL, but its peers do not miss it.
    Unreachable,
    /// The observer cannot ask it, and its peers have no connection to it.
    Disconnected,
    /// The observer cannot ask it, and its peers do not miss it.
    NotAsked,
    /// It serves no data, because that differs from a majority's.
    Diverged,
    /// It has corrupt records.
    Corrupt,
    /// It responds, but reaches no leader.
    NoLeader,
    /// It has a leader, but makes no progress.
    Stuck,
    /// Its syncs are slow.
    SlowDisk,
    /// It is seconds behind.
    Lagging,
    /// Its round trips to its peers are long.
    SlowLink,
}

impl Condition {
    /// Returns the words for a table, which can also follow "is".
    pub fn text(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unstarted => "not started",
            Self::Down => "down",
            Self::Silent => "silent",
            Self::HungOrStarting => "hung or starting",
            Self::Unreachable => "unreachable from here",
            Self::Disconnected => "down or cut off",
            Self::NotAsked => "not asked",
            Self::Diverged => "diverged",
            Self::Corrupt => "corrupt",
            Self::NoLeader => "without a leader",
            Self::Stuck => "stuck",
            Self::SlowDisk => "on a slow disk",
            Self::Lagging => "lagging",
            Self::SlowLink => "on a slow link",
        }
    }

    /// Returns whether the observer has seen for itself that the member does not run.
    pub(crate) fn is_absent(self) -> bool {
        matches!(
            self,
            Self::Unstarted | Self::Down | Self::Silent | Self::HungOrStarting
        )
    }
}

impl Facts {
    /// Returns the condition of one of the members.
    pub fn condition(&self, member: &Member) -> Condition {
        match (&member.contact, self.is_connected(member)) {
            (Contact::Responds(observation), _) => self.condition_of(observation),
            (Contact::Unstarted, _) => Condition::Unstarted,
            // The connections of a frozen process stay open for a while.
            (Contact::Accepts, _) => Condition::HungOrStarting,
            (Contact::NotAsked(_) | Contact::Unusable(_), Some(false)) => Condition::Disconnected,
            (Contact::NotAsked(_), _) => Condition::NotAsked,
            (Contact::Unusable(_), _) | (_, Some(true)) => Condition::Unreachable,
            (Contact::Refused, _) => Condition::Down,
            (Contact::Silent, _) => Condition::Silent,
        }
    }

    fn condition_of(&self, observation: &Observation) -> Condition {
        let report = &observation.latest;
        let cannot_read = observation.can_read() == Some(false);
        let is_behind = self.time_behind(observation) >= CONFIRMATION;
        let has_progressed = observation
            .window()
            .is_some_and(|(earlier, _)| earlier.applied < report.applied);
        let misses_leader = self.leader().is_some_and(|leader| {
            leader.id != report.id && report.reaches(leader.id) == Some(false)
        });
        if report.integrity.has_withdrawn() {
            Condition::Diverged
        } else if report.integrity.corrupt_records > 0 {
            Condition::Corrupt
        } else if report.has_leader == Some(false)
            || misses_leader && observation.can_read() != Some(true)
        {
            Condition::NoLeader
        } else if observation.stall() >= CONFIRMATION {
            Condition::Stuck
        } else if observation.syncs().are_slow() {
            Condition::SlowDisk
        } else if cannot_read && !(is_behind && has_progressed) {
            Condition::Stuck
        } else if is_behind {
            Condition::Lagging
        } else if self.round_trip(observation) >= SLOW_LINK {
            Condition::SlowLink
        } else {
            Condition::Ok
        }
    }

    /// Returns whether the leader, or without it any member, is connected to `member`.
    pub(crate) fn is_connected(&self, member: &Member) -> Option<bool> {
        let views = self
            .reports()
            .map(|it| (it.is_leader, it.reaches(member.id)));
        let (_, is_connected) = views.filter(|(_, view)| view.is_some()).max()?;
        is_connected.filter(|_| member.id != 0)
    }

    /// Estimates a member's own part of the time that a read needs to confirm the quorum. For a
    /// follower, that is its round trip to the leader. For the leader, it is that to a majority.
    pub(crate) fn round_trip(&self, observation: &Observation) -> Duration {
        let leader = self.leader().and_then(Member::observation);
        // Reads also wait for a busy member, and in etcd for the leader's disk.
        if self.is_flooded() || leader.is_some_and(|leader| leader.syncs().are_slow()) {
            return Duration::ZERO;
        }
        let delay = observation.read_delay().unwrap_or_default();
        match leader.filter(|_| !observation.latest.is_leader) {
            // The leader's slow link is also the link of each follower to it.
            Some(leader) if leader.read_delay() >= Some(SLOW_LINK) => Duration::ZERO,
            Some(leader) => delay.saturating_sub(leader.read_delay().unwrap_or(delay)),
            None => delay,
        }
    }

    /// Returns whether a member counts towards the quorum, as far as is known.
    pub(crate) fn votes(&self, member: &Member) -> bool {
        use Condition::{Disconnected, NoLeader, Stuck};
        let condition = self.condition(member);
        let is_out = condition.is_absent() || matches!(condition, Disconnected | NoLeader | Stuck);
        !member.is_learner && !is_out && !member.reports(|it| it.integrity.is_log_incomplete)
    }

    /// Returns whether a read has confirmed a quorum. If no member could be given one, as when only a
    /// learner responds, their word has to do.
    pub fn has_quorum(&self) -> bool {
        let reads = self.observed().filter_map(|(_, it)| it.can_read());
        reads.max().unwrap_or_else(|| {
            self.reports().any(|report| {
                let has_peer = report.peers.is_empty() || report.peers.values().any(|it| *it);
                report.has_leader == Some(true) && (has_peer || report.is_leader)
            })
        })
    }

    /// Returns how many more voters can fail before the quorum is lost.
    pub fn tolerated_failures(&self) -> usize {
        let voting = self.voters().filter(|member| self.votes(member)).count();
        voting.saturating_sub(self.quorum())
    }
}
