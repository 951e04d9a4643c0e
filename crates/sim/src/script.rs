//! What happens in a run, as a list that can be read, written and shortened.

use std::fmt;
use std::str::FromStr;

/// A promise that the surroundings of the members break in a run. Members rely on all of them, so a simulator that is
/// worth anything finds each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Broken {
    /// None.
    #[default]
    Nothing,
    /// The disk says that it has synced, and has not.
    Syncs,
    /// The log forgets who got a vote.
    Votes,
    /// The network delivers proposals twice that a member passes on to its leader.
    Once,
    /// Members give the same request ids again and again, and to equal requests, too.
    Ids,
    /// The clocks of members go much faster than time.
    Clocks,
    /// What the disk has changed is still so when the next process reads it.
    Disks,
    /// The storage of members does not follow the cluster version.
    Storage,
    /// The database of a member loses leases.
    Leases,
    /// Leaders answer reads of other members without asking anybody whether they still lead.
    Reads,
}

const BROKEN: [(Broken, &str); 10] = [
    (Broken::Nothing, "nothing"),
    (Broken::Syncs, "syncs"),
    (Broken::Votes, "votes"),
    (Broken::Once, "once"),
    (Broken::Ids, "ids"),
    (Broken::Clocks, "clocks"),
    (Broken::Disks, "disks"),
    (Broken::Storage, "storage"),
    (Broken::Leases, "leases"),
    (Broken::Reads, "reads"),
];

/// What a step does. `member` is where; `a` and `b` are its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// Stores something under key `a`.
    Put,
    /// Deletes key `a`.
    Delete,
    /// Changes keys `a` and `b` if they are as the clients know them.
    Swap,
    /// Reads all keys, linearizably.
    Read,
    /// Reads all keys as the member has them.
    Peek,
    /// Reads all keys as they were some revisions ago.
    Recall,
    /// Grants a lease of `a` seconds with a key, and renews it for `b` milliseconds.
    Lease,
    /// Compacts what no watcher needs any more.
    Compact,
    /// The process stops as it is asked to.
    Stop,
    /// The process is killed after `a` more changes of its disk.
    Kill,
    /// The same, and the power fails: what is not synced is lost.
    Power,
    /// All members lose power at once.
    Blackout,
    /// The process stands still for `a` milliseconds. When it goes on, its clock has leapt.
    Pause,
    /// The machine stands still for `a` milliseconds, and the clock of its processes with it. Nobody reaches it.
    Suspend,
    /// The wall clock is set `a` milliseconds forward, or back if `b` is 1.
    Clock,
    /// Messages to member `a` are lost for `b` milliseconds.
    Cut,
    /// The member hears nobody and nobody hears it for `a` milliseconds.
    Isolate,
    /// One in `a` messages is lost for `b` milliseconds, wherever it goes.
    Noise,
    /// Nothing becomes durable in the log for `a` milliseconds.
    SlowLog,
    /// Nothing is applied for `a` milliseconds.
    SlowApply,
    /// The next sync fails, after `a` good ones.
    FailSync,
    /// The next write fails half-way, after `a` good ones.
    FailWrite,
    /// The disk is full for `a` milliseconds.
    Full,
    /// The member hands leadership to member `a`, if it has it.
    Transfer,
    /// Another member is added as a learner, unless `--max-learners` forbids it.
    Join,
    /// A learner gets a vote.
    Promote,
    /// Member `a` leaves.
    Remove,
    /// The database is rewritten.
    Defragment,
    /// Memory changes byte `b` of a record of the database, one that is `a` changes old. The change outlasts a restart only if
    /// the member has found it: a member cannot know what was there before it started.
    Damage,
    /// The member is stopped, and its database gets another history, as from another backup.
    Diverge,
    /// The log is copied. After `a` milliseconds the member is killed and gets the copy back.
    OldLog,
    /// For `a` milliseconds, databases are sent with the snapshot of an earlier entry, as by an etcd leader that replays.
    Ahead,
    /// The cluster is to work as the release before does.
    Downgrade,
    /// That is called off.
    CallOff,
}

const WORDS: [(What, &str); 34] = [
    (What::Put, "put"),
    (What::Delete, "delete"),
    (What::Swap, "swap"),
    (What::Read, "read"),
    (What::Peek, "peek"),
    (What::Recall, "recall"),
    (What::Lease, "lease"),
    (What::Compact, "compact"),
    (What::Stop, "stop"),
    (What::Kill, "kill"),
    (What::Power, "power"),
    (What::Blackout, "blackout"),
    (What::Pause, "pause"),
    (What::Suspend, "suspend"),
    (What::Clock, "clock"),
    (What::Cut, "cut"),
    (What::Isolate, "isolate"),
    (What::Noise, "noise"),
    (What::SlowLog, "slow-log"),
    (What::SlowApply, "slow-apply"),
    (What::FailSync, "fail-sync"),
    (What::FailWrite, "fail-write"),
    (What::Full, "full"),
    (What::Transfer, "transfer"),
    (What::Join, "join"),
    (What::Promote, "promote"),
    (What::Remove, "remove"),
    (What::Defragment, "defragment"),
    (What::Damage, "damage"),
    (What::Diverge, "diverge"),
    (What::OldLog, "old-log"),
    (What::Ahead, "ahead"),
    (What::Downgrade, "downgrade"),
    (What::CallOff, "call-off"),
];

impl What {
    /// What scripts call by this word.
    pub fn named(word: &str) -> Option<Self> {
        let known = WORDS.iter().find(|(_, known)| *known == word);
        known.map(|(what, _)| *what)
    }

    /// Whether a client asks for it; the others are faults and the work of operators.
    pub fn is_request(self) -> bool {
        matches!(
            self,
            Self::Put
                | Self::Delete
                | Self::Swap
                | Self::Read
                | Self::Peek
                | Self::Recall
                | Self::Lease
                | Self::Compact
        )
    }
}

/// Something that happens to a member at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Milliseconds since the beginning.
    pub time: u64,
    /// What.
    pub what: What,
    /// To which member, by number.
    pub member: usize,
    /// See [`What`].
    pub a: u64,
    /// See [`What`].
    pub b: u64,
}

/// A whole run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// Decides whatever the steps leave open: delays, what a power failure leaves, timeouts.
    pub seed: u64,
    /// Members that found the cluster.
    pub founders: usize,
    /// What cannot be relied on.
    pub broken: Broken,
    /// In the order of their times.
    pub steps: Vec<Step>,
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broken = BROKEN.iter().find(|(broken, _)| *broken == self.broken);
        let broken = broken.map_or("", |(_, word)| word);
        writeln!(
            f,
            "seed {} founders {} broken {broken}",
            self.seed, self.founders
        )?;
        for step in &self.steps {
            let word = WORDS.iter().find(|(what, _)| *what == step.what);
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
        let broken = BROKEN.iter().find(|(_, word)| *word == broken);
        Ok(Self {
            seed: number(seed)?,
            founders: number(founders)? as usize,
            broken: broken.ok_or("an unknown promise")?.0,
            steps: lines.map(step).collect::<Result<_, _>>()?,
        })
    }
}

fn step(line: &str) -> Result<Step, String> {
    let parts: Vec<&str> = line.split(' ').collect();
    let [time, word, member, a, b] = parts[..] else {
        return Err(format!("not a step: {line}"));
    };
    let what = What::named(word).ok_or_else(|| format!("an unknown word: {word}"))?;
    Ok(Step {
        time: number(time)?,
        what,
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
    fn a_script_is_read_as_it_was_written() {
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
