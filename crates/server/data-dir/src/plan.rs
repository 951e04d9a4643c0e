//! The plan of a start: whether a member may start, whether it forces a new cluster, and whether it
//! votes (docs/internals/startup.md).
//!
//! [`plan`] reads no file, clock or network. The server executes its result, and `etcdutl check`
//! prints it. Its rule is that a member never votes with a log that may lack acknowledged entries,
//! unless the operator says so.

use membership::Membership;

use crate::{Gap, LocalState};

/// What the operator asks of a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Intent {
    /// `--force-new-cluster`, unless `--auto-join` has found that it does not apply.
    pub force: bool,
    /// `--integrity-report-only`, with which no marker keeps the member from starting or voting.
    pub report_only: bool,
}

/// What a start has found out about the write-ahead log.
#[derive(Clone, Copy, Debug)]
pub enum LogSurvey<'a> {
    /// Nothing but the markers has been read yet.
    Unread,
    /// The start creates the log, or finishes its first entries.
    New {
        /// Whether the peers know the member's ID as started, on a volume that must be lost.
        has_run: bool,
    },
    /// The log ends before the database.
    ///
    /// An etcd follower that is killed between applying an entry and writing its log leaves such a
    /// directory, and has lost nothing. An older copy of the log looks the same, and may have lost
    /// entries and votes.
    EndsEarly {
        /// The index of the last entry in the database.
        applied: u64,
        /// Whether the database names a voter that can send the missing entries.
        has_other_voter: bool,
    },
    /// The log is open.
    Open {
        /// Whether the member is the only voter after the committed entries.
        is_sole_voter: bool,
        /// The membership after all entries, committed or not.
        logged: &'a Membership,
        /// What running peers of the same cluster have reported.
        peers: &'a [PeerView],
    },
}

impl LogSurvey<'_> {
    /// Describes a log that ends before a database with these `members` and `applied` entries.
    pub fn ends_early(members: &Membership, applied: u64) -> Self {
        Self::EndsEarly {
            applied,
            has_other_voter: members.voters().any(|it| it.id != members.local_id()),
        }
    }
}

/// What a running peer reports about its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerView {
    /// The peer's ID.
    pub id: u64,
    /// The ID of its leader, or 0.
    pub leader: u64,
    /// The IDs of the voters that it knows.
    pub voters: Vec<u64>,
    /// The IDs of the learners that it knows.
    pub learners: Vec<u64>,
}

/// Whether a member takes part in elections after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// It votes and campaigns.
    Allowed,
    /// It waits until a leader has brought its log up to date.
    AfterCatchUp,
}

/// What a start does, in the order of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// A gap that the survey has revealed. It must be durable before the log is changed, because
    /// the next start may not see it any more.
    pub found: Option<Gap>,
    /// Whether to force a new cluster.
    pub forces: bool,
    /// Whether to vote. A member that does has no gap any more.
    pub vote: Vote,
}

/// Why a member must not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It has shut down on corrupt data.
    Diverged,
    /// Its log ends before its database, and no other voter can send the missing entries. As a
    /// leader it would reuse their indexes for entries that its database would skip as applied.
    ShortLog,
}

/// Decides a start. The server asks again whenever it has learned more about the log. A refusal or a
/// gap always holds, and the rest of the plan once the log is new or open.
pub fn plan(state: &LocalState, log: LogSurvey<'_>, intent: Intent) -> Result<Plan, Refusal> {
    let found = match log {
        LogSurvey::Unread => None,
        LogSurvey::New { has_run } => has_run.then_some(Gap::LostVolume),
        // In a forced cluster, no other voter is left.
        LogSurvey::EndsEarly {
            has_other_voter, ..
        } if !has_other_voter || intent.force => return Err(Refusal::ShortLog),
        // A database from a leader may be ahead of its snapshot, and then nothing is lost.
        LogSurvey::EndsEarly { applied, .. } => {
            (state.snapshot_ahead != Some(applied)).then_some(Gap::ShortLog)
        }
        // A sole voter would elect itself before any heartbeat could reveal an old copy.
        LogSurvey::Open {
            is_sole_voter,
            logged,
            peers,
        } => {
            let may_be_old = is_sole_voter && intent == Intent::default();
            let reveals = |peer| reveals_old_copy(peer, logged, state);
            (may_be_old && peers.iter().any(reveals)).then_some(Gap::LostVolume)
        }
    };
    if state.diverged.is_some() && !intent.report_only {
        return Err(Refusal::Diverged);
    }
    let (is_open, is_sole_voter) = match log {
        LogSurvey::Open { is_sole_voter, .. } => (true, is_sole_voter),
        _ => (false, false),
    };
    let must_catch_up = match state.gap.max(found) {
        None => false,
        Some(_) if intent.force || intent.report_only => false,
        Some(Gap::ShortLog) => !is_sole_voter,
        // A member that replays the cluster's history may be at a time when it was the only voter.
        Some(Gap::LostVolume) => true,
    };
    Ok(Plan {
        found,
        forces: intent.force && is_open,
        vote: if must_catch_up {
            Vote::AfterCatchUp
        } else {
            Vote::Allowed
        },
    })
}

/// Returns whether a `peer` proves that the cluster has gained a voter since the log of a sole voter
/// ended. `own` is the membership after that log.
fn reveals_old_copy(peer: &PeerView, own: &Membership, state: &LocalState) -> bool {
    let local = own.local_id();
    // A peer that names a removed member lags, or was left behind by a forced cluster.
    let members = peer.voters.iter().chain(&peer.learners);
    let mut named = members.chain([&peer.id, &peer.leader]);
    if !own.is_last_voter(local) || named.any(|id| own.is_removed(*id)) {
        return false;
    }
    let record = state.join.as_ref();
    let was_forced_alone = record.is_some_and(|it| it.id == local && it.was_forced_alone);
    let is_other = |id: &u64| *id != 0 && *id != local;
    is_other(&peer.leader) || !was_forced_alone && peer.voters.iter().any(is_other)
}

/// Returns whether the `running` members elect a leader and keep it. `voters` are those after the
/// committed entries, and `pending` those after the conf changes that are not known to be
/// committed, if there are any.
pub fn can_elect(voters: &[u64], pending: Option<&[u64]>, running: &[(u64, Vote)]) -> bool {
    let count = |ids: &[u64], vote| {
        ids.iter()
            .filter(|id| running.contains(&(**id, vote)))
            .count()
    };
    let is_quorum = |ids: &[u64]| count(ids, Vote::Allowed) > ids.len() / 2;
    if let Some(pending) = pending {
        return is_quorum(voters) && is_quorum(pending);
    }
    // Each of two voters has every committed entry, so one that catches up elects the other.
    let counts = [Vote::Allowed, Vote::AfterCatchUp].map(|vote| count(voters, vote));
    is_quorum(voters) || (voters.len() == 2 && counts == [1, 1])
}

#[cfg(test)]
mod tests;
