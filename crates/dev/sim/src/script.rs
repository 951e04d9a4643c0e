//! Simulation scripts: the steps of a run, in a form that can be printed, parsed and shrunk.

use std::fmt;
use std::str::FromStr;

/// A deliberate violation of an assumption that members rely on. Tests verify that the simulator
/// detects each one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InjectedBug {
    /// No bug.
    #[default]
    Nothing,
    /// The disk acknowledges syncs without performing them.
    Syncs,
    /// The log does not persist votes.
    Votes,
    /// The network duplicates proposals that a follower forwards to the leader.
    Once,
    /// Members reuse request IDs, even for identical requests.
    Ids,
    /// Members' clocks run much too fast.
    Clocks,
    /// Corruption that a member has not detected persists across its restart.
    Disks,
    /// The storage version does not follow the cluster version.
    Storage,
    /// The database of a member loses leases.
    Leases,
    /// Leaders respond to followers' ReadIndex requests without confirming their leadership.
    Reads,
    /// Members do not see each other's claims to the turn to defragment.
    Claims,
    /// An empty member takes a peer that does not respond for an empty one.
    Silence,
    /// A member ignores its `--initial-auth-file`.
    Seeds,
}

const BUG_NAMES: [(InjectedBug, &str); 13] = [
    (InjectedBug::Nothing, "nothing"),
    (InjectedBug::Syncs, "syncs"),
    (InjectedBug::Votes, "votes"),
    (InjectedBug::Once, "once"),
    (InjectedBug::Ids, "ids"),
    (InjectedBug::Clocks, "clocks"),
    (InjectedBug::Disks, "disks"),
    (InjectedBug::Storage, "storage"),
    (InjectedBug::Leases, "leases"),
    (InjectedBug::Reads, "reads"),
    (InjectedBug::Claims, "claims"),
    (InjectedBug::Silence, "silence"),
    (InjectedBug::Seeds, "seeds"),
];

/// The action of a [`Step`]. It targets the step's `member`; `a` and `b` are the step's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Puts key `a`.
    Put,
    /// Deletes key `a`.
    Delete,
    /// Writes keys `a` and `b` if their mod revisions are those that the clients last saw.
    Swap,
    /// Reads all keys, linearizably.
    Read,
    /// Reads all keys, serializably.
    Peek,
    /// Reads all keys at a past revision.
    Recall,
    /// Grants a lease of `a` seconds with a key, and renews it for `b` milliseconds.
    Lease,
    /// Compacts what no watcher needs any more.
    Compact,
    /// Shuts the process down gracefully.
    Stop,
    /// Kills the process after `a` more mutating disk calls.
    Kill,
    /// Like [`Action::Kill`], but with a power failure, which loses unsynced data.
    Power,
    /// Cuts the power of all members at once.
    Blackout,
    /// Pauses the process for `a` milliseconds. Its clock keeps running.
    Pause,
    /// Suspends the machine for `a` milliseconds. Its monotonic clock stops, and it is unreachable.
    Suspend,
    /// Moves the wall clock forward by `a` milliseconds, or back if `b` is 1.
    Clock,
    /// Cuts the link to member `a` for `b` milliseconds.
    Cut,
    /// Cuts all links to and from the member for `a` milliseconds.
    Isolate,
    /// Loses one in `a` messages on all links for `b` milliseconds.
    Noise,
    /// Stalls log writes for `a` milliseconds.
    SlowLog,
    /// Stalls apply for `a` milliseconds.
    SlowApply,
    /// Reads from the WAL hang for `a` milliseconds: all if `b` is 0, and otherwise those for followers.
    SlowRead,
    /// Trial: a follower needs evicted entries while reads from the WAL hang. If `b` is 1, the quorum
    /// needs that follower.
    TryHungRead,
    /// Fails one sync, after `a` successful ones.
    FailSync,
    /// Fails one write halfway, after `a` successful ones.
    FailWrite,
    /// Makes the disk full for `a` milliseconds, and nearly full during the next start. That start
    /// loses power after `b` mutating disk calls, unless `b` is 0.
    Full,
    /// Transfers leadership to member `a`, if the member is the leader.
    Transfer,
    /// Adds a learner, unless `--max-learners` forbids it.
    Join,
    /// Promotes a learner.
    Promote,
    /// Removes member `a`.
    Remove,
    /// Defragments the database.
    Defragment,
    /// Restarts the member with `--auto-defrag` and a check interval of `a` milliseconds, or without
    /// the flag if `a` is 0.
    AutoDefrag,
    /// Corrupts byte `b` of the record written `a` changes ago. The corruption outlasts a restart
    /// only if the member has detected it, because a member cannot know what a record contained
    /// before it started.
    Damage,
    /// Stops the member and makes its database diverge, as a restore from another backup would.
    Diverge,
    /// Copies the log. After `a` milliseconds, kills the member and restores the copy.
    OldLog,
    /// For `a` milliseconds, sends databases with the snapshot of an earlier entry, as an etcd
    /// leader does while it replays its log.
    Ahead,
    /// Enables a downgrade to the previous minor release.
    Downgrade,
    /// Cancels the downgrade.
    CallOff,
    /// Requests an immediate backup, with a full copy if `b` is 1. In a script with this step,
    /// members have a backup URL.
    Backup,
    /// Makes the backup store unreachable for `a` milliseconds: for all members if `b` is 1.
    Outage,
    /// For `a` milliseconds, the member's uploads of manifests time out. They arrive after that.
    LateUploads,
    /// Puts key `a` with a value of at least `b` bytes.
    LargePut,
    /// Makes every sync take `a` milliseconds, for `b` milliseconds.
    SlowDisk,
    /// Limits all links to and from the member to `a` bytes per millisecond, for `b` milliseconds.
    ThinLink,
    /// Kills the member and empties its directory. It restarts as an existing member, and loses
    /// power after `a` mutating disk calls of that start, unless `a` is 0.
    Wipe,
    /// In a script with this step, members have `--auto-join`, and each first starts within `a`
    /// milliseconds. [`Action::Wipe`] then keeps the flags, and may cost the quorum if `b` is 1.
    AutoJoin,
    /// Lists one more member, and restarts the others within `a` milliseconds.
    Grow,
    /// Removes the last listed member, and restarts the others within `a` milliseconds.
    Shrink,
    /// From now on, KV calls are retried as by etcd's Go client, and `a` percent of them have a
    /// deadline or are cancelled.
    GoClients,
    /// Grants `a` leases with keys at once, and renews them for `b` milliseconds from when they are due.
    LeaseBurst,
    /// Isolates all followers for `a` milliseconds, and those that a quorum does not need for `b` more.
    LoseQuorum,
    /// Copies the volume, as a VM snapshot does.
    CopyVolume,
    /// Kills the member and puts back a volume that was copied or taken away: the latest if `a` is 0.
    OldVolume,
    /// In a script with this step and [`Action::AutoJoin`], every start has `--force-new-cluster`.
    ForceFlag,
    /// For `a` milliseconds, new requests to the member's address reach a second cluster.
    StaleAddress,
    /// Trial: `--force-new-cluster` is rolled out to members with `--auto-join`. If `b` is 1, all but
    /// one have lost their volumes.
    TryForcing,
    /// Trial: a member with `--auto-join` gets the volume of its previous ID back. If `b` is 1, it
    /// starts while its peers are down.
    TryReturnedVolume,
    /// Trial: a member with `--auto-join` is wiped under writes; the leader if `b` is 1.
    TryRejoin,
    /// Trial: a follower returns with an old copy of its volume. If `b` is 1, only
    /// it could then give lagging members a quorum.
    TryOldVolume,
    /// Trial: syncs take `a` milliseconds on the leader (`b` is 0), a follower (1), both (2) or all
    /// members (3).
    TrySlowDisks,
    /// Trial: the leader dies while syncs take `a` milliseconds on all members.
    TrySlowElection,
    /// Trial: a leader whose syncs take `a` milliseconds is partitioned under writes.
    TrySlowPartition,
    /// Trial: a follower needs a snapshot under writes, over a link of `a` bytes per millisecond.
    TryThinLink,
    /// Trial: apply stalls on the leader (`b` is 0), on a follower that the quorum needs (1) or on
    /// all members (2).
    TryStalledApply,
    /// Trial: a follower is wiped, with `a` as in [`Action::Wipe`]. If `b` is 1, the other members
    /// that have the latest writes are down meanwhile.
    TryWipe,
    /// Trial: the member exceeds its quota in a cluster with `--auto-defrag`.
    TryNoSpace,
    /// Trial: history fills the member's quota in a cluster with `--auto-compact-on-nospace`. During
    /// the alarm, the leader crashes if `b` is 1, and all members do if it is 2.
    TryFullHistory,
    /// For `a` milliseconds, a firewall rejects connections to the current leader, which keeps running.
    /// If `b` is 1, it also blocks those from the leader; if 2, only between it and the member.
    Firewall,
    /// For `a` milliseconds, a tunnel of the member refuses its peer connections: all of them if `b`
    /// is 0, those that its peers open if it is 1, and those that it opens if it is 2.
    Tunnel,
    /// Trial: the tunnel of the leader restarts, or that of a follower if `b` is odd. `b / 2` selects
    /// the connections as for [`Action::Tunnel`].
    TryTunnel,
    /// For `a` milliseconds, loses the large packets from the member, or to it if `b` is 1.
    LargePackets,
    /// Trial: fault number `a` of `trials/failover.rs` strikes a follower, or the leader if `b` is odd.
    /// If `b` is 2 or 3, it first strikes all members, and heals on the others.
    TryFailover,
    /// Trial: a member with `--auto-join` is wiped while `--strict-reconfig-check` forbids additions.
    TryBlockedRejoin,
    /// Trial: a disk hangs while the leader hears only a minimal quorum. The links to the others fail
    /// in one direction if `b` is 0, and otherwise in both. If `b` is 2, the disk is a follower's.
    /// If it is 3, the others are down, and the leader's disk is only slow. If it is 4, they are
    /// cut off from the leader, whose syncs take `a` ms. If it is 5, the followers are cut off from
    /// each other instead. If it is 6, no link fails, but a follower's database hangs.
    TryMinimalQuorum,
    /// In a script with this step, members have `--initial-auth-file`, except those whose bit is set
    /// in `a`. If `b` is 1, their files differ.
    InitialAuth,
    /// Takes all permissions from guest `a`.
    Revoke,
    /// Sends a write (`b` is 0), a serializable read (1) or a linearizable read (2) as guest `a`, or
    /// anonymously if `a` is 0.
    Intrude,
    /// Trial: a follower needs a corrupt record while its requests reach no peer.
    TryLateRepair,
    /// Trial: two members without `--auto-join` are both forced, and each runs a cluster of its own.
    TrySplit,
}

const ACTION_NAMES: [(Action, &str); 78] = [
    (Action::Put, "put"),
    (Action::Delete, "delete"),
    (Action::Swap, "swap"),
    (Action::Read, "read"),
    (Action::Peek, "peek"),
    (Action::Recall, "recall"),
    (Action::Lease, "lease"),
    (Action::Compact, "compact"),
    (Action::Stop, "stop"),
    (Action::Kill, "kill"),
    (Action::Power, "power"),
    (Action::Blackout, "blackout"),
    (Action::Pause, "pause"),
    (Action::Suspend, "suspend"),
    (Action::Clock, "clock"),
    (Action::Cut, "cut"),
    (Action::Isolate, "isolate"),
    (Action::Noise, "noise"),
    (Action::SlowLog, "slow-log"),
    (Action::SlowApply, "slow-apply"),
    (Action::SlowRead, "slow-read"),
    (Action::TryHungRead, "try-hung-read"),
    (Action::FailSync, "fail-sync"),
    (Action::FailWrite, "fail-write"),
    (Action::Full, "full"),
    (Action::Transfer, "transfer"),
    (Action::Join, "join"),
    (Action::Promote, "promote"),
    (Action::Remove, "remove"),
    (Action::Defragment, "defragment"),
    (Action::AutoDefrag, "auto-defrag"),
    (Action::Damage, "damage"),
    (Action::Diverge, "diverge"),
    (Action::OldLog, "old-log"),
    (Action::Ahead, "ahead"),
    (Action::Downgrade, "downgrade"),
    (Action::CallOff, "call-off"),
    (Action::Backup, "backup"),
    (Action::Outage, "outage"),
    (Action::LateUploads, "late-uploads"),
    (Action::LargePut, "large-put"),
    (Action::SlowDisk, "slow-disk"),
    (Action::ThinLink, "thin-link"),
    (Action::Wipe, "wipe"),
    (Action::AutoJoin, "auto-join"),
    (Action::Grow, "grow"),
    (Action::Shrink, "shrink"),
    (Action::GoClients, "go-clients"),
    (Action::LeaseBurst, "lease-burst"),
    (Action::LoseQuorum, "lose-quorum"),
    (Action::CopyVolume, "copy-volume"),
    (Action::OldVolume, "old-volume"),
    (Action::ForceFlag, "force-flag"),
    (Action::StaleAddress, "stale-address"),
    (Action::TryForcing, "try-forcing"),
    (Action::TryReturnedVolume, "try-returned-volume"),
    (Action::TryRejoin, "try-rejoin"),
    (Action::TryOldVolume, "try-old-volume"),
    (Action::TrySlowDisks, "try-slow-disks"),
    (Action::TrySlowElection, "try-slow-election"),
    (Action::TrySlowPartition, "try-slow-partition"),
    (Action::TryThinLink, "try-thin-link"),
    (Action::TryStalledApply, "try-stalled-apply"),
    (Action::TryWipe, "try-wipe"),
    (Action::TryNoSpace, "try-no-space"),
    (Action::TryFullHistory, "try-full-history"),
    (Action::Firewall, "firewall"),
    (Action::Tunnel, "tunnel"),
    (Action::TryTunnel, "try-tunnel"),
    (Action::LargePackets, "large-packets"),
    (Action::TryFailover, "try-failover"),
    (Action::TryBlockedRejoin, "try-blocked-rejoin"),
    (Action::TryMinimalQuorum, "try-minimal-quorum"),
    (Action::InitialAuth, "initial-auth"),
    (Action::Revoke, "revoke"),
    (Action::Intrude, "intrude"),
    (Action::TryLateRepair, "try-late-repair"),
    (Action::TrySplit, "try-split"),
];

impl Action {
    /// The trials. Each runs after the other steps, once the cluster has converged.
    pub const TRIALS: [Self; 8] = [
        Self::TrySlowDisks,
        Self::TrySlowElection,
        Self::TrySlowPartition,
        Self::TryThinLink,
        Self::TryStalledApply,
        Self::TryHungRead,
        Self::TryWipe,
        Self::TryNoSpace,
    ];

    /// The trials of members with [`Action::AutoJoin`].
    pub const AUTO_JOIN_TRIALS: [Self; 4] = [
        Self::TryForcing,
        Self::TryReturnedVolume,
        Self::TryRejoin,
        Self::TryOldVolume,
    ];

    /// Returns whether this is a trial.
    pub fn is_trial(self) -> bool {
        Self::TRIALS.contains(&self)
            || Self::AUTO_JOIN_TRIALS.contains(&self)
            || matches!(
                self,
                Self::TryFailover
                    | Self::TryTunnel
                    | Self::TryBlockedRejoin
                    | Self::TryFullHistory
                    | Self::TryMinimalQuorum
                    | Self::TryLateRepair
                    | Self::TrySplit
            )
    }

    /// Returns all actions.
    pub fn all() -> impl Iterator<Item = Self> {
        ACTION_NAMES.into_iter().map(|(action, _)| action)
    }

    /// Returns the action with this name in scripts.
    pub fn from_name(word: &str) -> Option<Self> {
        let known = ACTION_NAMES.iter().find(|(_, known)| *known == word);
        known.map(|(action, _)| *action)
    }

    /// Returns whether this is a client request, rather than a fault or an operator action.
    pub fn is_request(self) -> bool {
        matches!(
            self,
            Self::Put
                | Self::LargePut
                | Self::Delete
                | Self::Swap
                | Self::Read
                | Self::Peek
                | Self::Recall
                | Self::Lease
                | Self::LeaseBurst
                | Self::Compact
                | Self::Intrude
        )
    }
}

/// An action on one member at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Milliseconds since the start of the run.
    pub time: u64,
    /// The action to perform.
    pub action: Action,
    /// The number of the target member.
    pub member: usize,
    /// The first argument; see [`Action`].
    pub a: u64,
    /// The second argument; see [`Action`].
    pub b: u64,
}

impl Step {
    /// Creates a step from its fields, in the order of a script's line.
    pub fn new(time: u64, action: Action, member: usize, a: u64, b: u64) -> Self {
        Self {
            time,
            action,
            member,
            a,
            b,
        }
    }
}

/// The complete description of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// Determines everything that the steps leave open: delays, timeouts and what survives a power
    /// failure.
    pub seed: u64,
    /// Number of initial members.
    pub initial_members: usize,
    /// The bug to inject, if any.
    pub injected_bug: InjectedBug,
    /// The steps, ordered by time.
    pub steps: Vec<Step>,
}

impl Script {
    /// Returns whether any step has this action.
    pub fn has(&self, action: Action) -> bool {
        self.steps.iter().any(|step| step.action == action)
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broken = BUG_NAMES
            .iter()
            .find(|(broken, _)| *broken == self.injected_bug);
        let broken = broken.map_or("", |(_, word)| word);
        writeln!(
            f,
            "seed {} founders {} broken {broken}",
            self.seed, self.initial_members
        )?;
        for step in &self.steps {
            let word = ACTION_NAMES
                .iter()
                .find(|(action, _)| *action == step.action);
            let word = word.map_or("", |(_, word)| word);
            writeln!(
                f,
                "{} {word} {} {} {}",
                step.time, step.member, step.a, step.b
            )?;
        }
        Ok(())
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let first: Vec<&str> = lines.next().unwrap_or_default().split(' ').collect();
        let ["seed", seed, "founders", founders, "broken", broken] = first[..] else {
            return Err(format!("not the first line of a script: {first:?}"));
        };
        let broken = BUG_NAMES.iter().find(|(_, word)| *word == broken);
        Ok(Self {
            seed: number(seed)?,
            initial_members: number(founders)? as usize,
            injected_bug: broken.ok_or("unknown injected bug")?.0,
            steps: lines.map(step).collect::<Result<_, _>>()?,
        })
    }
}

fn step(line: &str) -> Result<Step, String> {
    let parts: Vec<&str> = line.split(' ').collect();
    let [time, word, member, a, b] = parts[..] else {
        return Err(format!("not a step: {line}"));
    };
    let action = Action::from_name(word).ok_or_else(|| format!("unknown action: {word}"))?;
    Ok(Step {
        time: number(time)?,
        action,
        member: number(member)? as usize,
        a: number(a)?,
        b: number(b)?,
    })
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("not a number: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_scripts_and_rejects_unknown_names() {
        for seed in 0..20 {
            let script = crate::generate::script(seed);
            assert_eq!(script.to_string().parse(), Ok(script));
        }
        assert!(
            "seed 1 founders 3 broken promises"
                .parse::<Script>()
                .is_err()
        );
        assert!(
            "seed 1 founders 3 broken nothing\n5 fly 1 2 3"
                .parse::<Script>()
                .is_err()
        );
    }
}
