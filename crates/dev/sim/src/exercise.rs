//! The faults and safeguards that the simulator must exercise.
//!
//! A step that is not applicable does nothing, and a run in which no safeguard acts still passes. A
//! change to the generator or to a timeout could thus leave a fault or a safeguard untested without
//! notice. Each of them therefore has a [`Goal`], and a test fails unless its runs reach them all.
//!
//! Add a goal for each new safeguard. If the test then fails, write a trial that reaches it, or add
//! fixed steps to `generate/scenarios.rs`.

use std::fmt;

use crate::generate::{Scenario, focused_on};
use crate::script::{Action, Script};
use crate::world::Report;

/// Something that at least one run must show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A step with this action takes effect.
    Effect(Action),
    /// A safeguard logs a message that contains this text. Runs that focus on the action get there.
    Safeguard(Action, &'static str),
    /// Like [`Goal::Safeguard`], for a safeguard that needs the steps of a scenario.
    Directed(Scenario, &'static str),
}

/// What Stele does beyond etcd, by the message that it logs when it acts.
#[rustfmt::skip]
const SAFEGUARDS: &[(Action, &str)] = &[
    // Corruption.
    (Action::TryLateRepair, "pausing apply until a corrupt record is repaired"),
    (Action::TryLateRepair, "member is quarantined"),
    (Action::TryLateRepair, "repaired a corrupt record"),
    (Action::TryLateRepair, "member is no longer quarantined"),
    (Action::Damage, "transferring leadership because this member's data is corrupt"),
    (Action::Diverge, "data differs from a peer's"),
    (Action::Diverge, "member has withdrawn"),
    (Action::Diverge, "the majority of the voters contradicts this member's data"),
    (Action::Diverge, "none has the majority"),
    (Action::Diverge, "a member has given its data up"),
    (Action::Diverge, "sending a snapshot although members have diverged"),
    // Lost entries.
    (Action::OldLog, "the write-ahead log ends before the database"),
    (Action::TryOldVolume, "the leader counts on entries that are missing here"),
    (Action::TryWipe, "this member has run before, but its data directory is empty"),
    (Action::TryWipe, "waiting for a leader without voting"),
    (Action::TryWipe, "caught up with the leader's log; voting again"),
    // Failover.
    (Action::Firewall, "starting an election early"),
    (Action::TryFailover, "this member is stuck while a quorum makes progress"),
    (Action::TryFailover, "this member is no longer stuck"),
    (Action::TryFailover, "heartbeats reach the followers but entries do not"),
    (Action::TryMinimalQuorum, "commits wait for a stalled disk"),
    (Action::TryHungRead, "a read from the WAL hangs"),
    // `--auto-join`.
    (Action::TryRejoin, "removed the old ID of a member that has lost its data"),
    (Action::TryRejoin, "promoted a learner that has caught up"),
    (Action::TryReturnedVolume, "set aside the data of this member"),
    (Action::TryForcing, "ignoring --force-new-cluster"),
    // Split clusters.
    (Action::TrySplit, "the cluster is split"),
    (Action::TrySplit, "the second cluster no longer responds"),
    // Space.
    (Action::AutoDefrag, "finished automatic defragmentation"),
    (Action::TryNoSpace, "disarmed the NOSPACE alarm"),
    (Action::TryFullHistory, "compacted the history to end the NOSPACE alarm"),
    // Backups.
    (Action::Outage, "backups work again"),
    // Seeding.
    (Action::InitialAuth, "set up authentication from --initial-auth-file"),
    (Action::InitialAuth, "resuming the interrupted setup of authentication"),
];

/// Like [`SAFEGUARDS`], for those that random faults rarely reach.
#[rustfmt::skip]
const DIRECTED_SAFEGUARDS: &[(Scenario, &str)] = &[
    (Scenario::CorruptLeader, "sending a snapshot with corrupt records"),
    (Scenario::CorruptLeader, "received a snapshot with corrupt records"),
    (Scenario::ConcurrentRemovals, "dropped a membership change"),
];

impl Goal {
    /// Returns the goals of all actions and all safeguards.
    pub fn all() -> Vec<Self> {
        let safeguards = SAFEGUARDS.iter();
        let safeguards = safeguards.map(|(focus, text)| Self::Safeguard(*focus, text));
        let directed = DIRECTED_SAFEGUARDS.iter();
        let directed = directed.map(|(scenario, text)| Self::Directed(*scenario, text));
        let effects = Action::all().map(Self::Effect);
        safeguards.chain(directed).chain(effects).collect()
    }

    /// Returns the script for `seed` among those that lead to this goal.
    pub fn script(self, seed: u64) -> Script {
        match self {
            // A promotion needs a learner.
            Self::Effect(Action::Join | Action::Promote) => focused_on(Action::InitialAuth, seed),
            Self::Effect(action) | Self::Safeguard(action, _) => focused_on(action, seed),
            Self::Directed(scenario, _) => scenario.script(seed),
        }
    }

    /// Returns whether a run has reached this goal.
    pub fn is_reached(self, run: &Report) -> bool {
        match self {
            Self::Effect(action) => run.actions.contains(&action) && has_effect(action, run),
            Self::Safeguard(_, text) | Self::Directed(_, text) => has_logged(run, text),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Effect(action) => write!(f, "{action:?}"),
            Self::Safeguard(_, text) | Self::Directed(_, text) => write!(f, "{text:?}"),
        }
    }
}

fn has_logged(run: &Report, text: &str) -> bool {
    run.messages.iter().any(|message| message.contains(text))
}

/// Returns whether a run shows the effect of an action that has conditions, or that takes effect only
/// if a member does something meanwhile. Any other action takes effect when it is executed.
fn has_effect(action: Action, run: &Report) -> bool {
    match action {
        Action::Ahead => has_logged(run, "the database is ahead of the snapshot"),
        Action::AutoDefrag => run.defrags > 0,
        Action::Backup => run.backups.restores > 0,
        Action::CopyVolume | Action::OldVolume => run.old_volumes > 0,
        Action::Damage => run.repaired > 0,
        Action::Diverge => run.corruption_shutdowns > 0,
        Action::Downgrade => run.downgrades > 0,
        Action::FailSync | Action::FailWrite => run.disk_failures > 0,
        Action::Firewall => run.peers_down > 0,
        Action::ForceFlag => has_logged(run, "--force-new-cluster"),
        Action::Full => run.snapshots_at_start > 0,
        Action::GoClients => run.calls.retried > 0,
        Action::Grow => run.joins > 0,
        Action::Intrude => run.calls.denied_anonymous > 0 && run.calls.served_guests > 0,
        Action::Join | Action::Promote => has_logged(run, "promote member"),
        Action::LateUploads => run.backups.late_uploads > 0,
        Action::LoseQuorum => run.calls.refused > 0,
        Action::OldLog => run.old_logs > 0,
        Action::Outage => run.backups.failures > 0,
        Action::Remove | Action::Shrink => has_logged(run, "removed member"),
        Action::Revoke => run.calls.denied_guests > 0,
        Action::SlowRead => run.purged_reads > 0,
        Action::StaleAddress => run.misdirected > 0,
        Action::Transfer => has_logged(run, "sent MsgTimeoutNow"),
        Action::Wipe => run.wipes > 0,
        _ => true,
    }
}
