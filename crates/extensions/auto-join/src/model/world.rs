//! The state of the model, and Raft in the abstract.
//!
//! A log has committed entries, and a [`Tail`] that its member does not know as committed. An election,
//! a commit and a catch-up are one step each, and a leader without a quorum steps down at once.
//! The simulator covers what that leaves out.

use std::collections::BTreeSet;

use data_dir::recovery::can_elect;
use data_dir::{Fork, Gap, JoinStage, Removal, Vote};
use peer_transport::Opinion;

use super::start::Operation;
use super::translate::wide;

/// A member ID. Host `h` gets the IDs `h + 1`, `h + 1 + MAX_HOSTS`, and so on.
pub type Id = u8;
pub const MAX_HOSTS: usize = 3;

pub fn host_of(id: Id) -> usize {
    usize::from(id - 1) % MAX_HOSTS
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Entry {
    /// A client's write, with a number that no other has.
    Write(u8),
    /// A write that no client has seen acknowledged, from an earlier term than any other entry at its index.
    Attempt,
    /// Begins the log of a second cluster with the old IDs, which has never seen this member run.
    BootstrapWithout(Option<Id>),
    AddVoter(Id),
    AddLearner(Id),
    Remove(Id),
}

/// The end of a log, which a crash leaves without its commit index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Tail {
    #[default]
    None,
    /// The last entry is an acknowledged write. The commit index is stored only with the next entry.
    Acknowledged,
    /// An [`Entry::Attempt`] follows the last entry, and has reached no other member.
    Attempt,
}

/// The members after a log.
#[derive(Default)]
pub struct Roles {
    pub voters: Vec<Id>,
    pub learners: Vec<Id>,
    pub removed: Vec<Id>,
}

impl Roles {
    pub fn after(log: &[Entry]) -> Self {
        let mut roles = Self::default();
        for entry in log {
            let (id, list) = match *entry {
                Entry::Write(_) | Entry::Attempt | Entry::BootstrapWithout(_) => continue,
                Entry::AddVoter(id) => (id, 0),
                Entry::AddLearner(id) => (id, 1),
                Entry::Remove(id) => (id, 2),
            };
            roles.voters.retain(|it| *it != id);
            roles.learners.retain(|it| *it != id);
            [&mut roles.voters, &mut roles.learners, &mut roles.removed][list].push(id);
        }
        roles
    }

    pub fn has(&self, id: Id) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }
}

/// The marker of `--auto-join`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub id: Id,
    pub stage: JoinStage,
    pub is_force_spent: bool,
}

/// A data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Volume {
    /// The ID in the WAL, if there is one.
    pub id: Option<Id>,
    pub log: Vec<Entry>,
    pub tail: Tail,
    /// Whether the WAL ends before the database.
    pub ends_early: bool,
    pub gap: Option<Gap>,
    pub record: Option<Record>,
    pub forks: Vec<Fork>,
    pub removals: Vec<Removal>,
    /// The loss that the member has had the chance to see. Only the properties read this.
    pub seen_loss: Option<Gap>,
    /// Whether this is an old copy, which may lack entries without its member being able to see it.
    pub is_old: bool,
}

impl Volume {
    /// Commits the whole log, as an election and `etcdutl recover` do.
    pub fn commit_tail(&mut self) {
        if std::mem::take(&mut self.tail) == Tail::Attempt {
            self.log.push(Entry::Attempt);
        }
    }

    /// Discards what is not known as committed, as `--force-new-cluster` does.
    pub fn discard_tail(&mut self) {
        if std::mem::take(&mut self.tail) == Tail::Acknowledged {
            self.log.pop();
        }
    }

    /// Appends and applies an entry that a quorum has.
    fn append(&mut self, entry: Entry) {
        self.log.push(entry);
        self.tail = match entry {
            Entry::Write(_) => Tail::Acknowledged,
            _ => Tail::None,
        };
        if let Entry::Remove(id) = entry
            && self.id != Some(id)
        {
            let remaining = self.membership().members().map(|it| it.id).collect();
            let had_run = self.log.first() != Some(&Entry::BootstrapWithout(Some(id)));
            let id = wide(id);
            Removal {
                id,
                had_run,
                remaining,
            }
            .add_to(&mut self.removals);
        }
    }
}

/// What a starting process reports to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Announced {
    Starting,
    Forcing,
    Removed,
    Empty,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Process {
    /// Stopped, or idle after its removal.
    Down,
    Starting {
        /// [`data_dir::Intent::force`].
        force: bool,
        announced: Announced,
        /// The rest of the step that it has decided on, which a crash can interrupt anywhere.
        pending: Vec<Operation>,
    },
    Running {
        vote: Vote,
        is_leader: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host {
    pub process: Process,
    pub volume: Volume,
    /// An earlier state of the volume, which may come back.
    pub old_volume: Option<Volume>,
    /// Whether its unit file has `--force-new-cluster`, which nobody removes.
    pub has_force_flag: bool,
    /// The last ID that it has reserved.
    pub last_id: Id,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub hosts: Vec<Host>,
    /// The host that a partition separates from the others.
    pub isolated: Option<usize>,
    /// The IDs that any log has ever removed, even one that is lost.
    pub removed: BTreeSet<Id>,
    pub writes_left: u8,
    pub faults_left: u8,
    /// Whether the operator has done something against which the manual warns.
    pub is_excused: bool,
    /// Whether an old copy of a current member has come back. Its peers cannot see what it has lost.
    pub is_rolled_back: bool,
    /// Whether a forcing or a copy of a volume may have cost acknowledged writes.
    pub may_lack_writes: bool,
    /// Whether a member has given up a write that no other directory has.
    pub has_dropped_last_copy: bool,
}

impl World {
    /// Returns a running cluster of `size` voters, which has no leader yet.
    pub fn new(size: Id, faults_left: u8, writes_left: u8) -> Self {
        let host = |id| Host {
            process: Process::Running {
                vote: Vote::Allowed,
                is_leader: false,
            },
            volume: Volume {
                id: Some(id),
                log: (1..=size).map(Entry::AddVoter).collect(),
                record: Some(Record {
                    id,
                    stage: JoinStage::Started,
                    is_force_spent: false,
                }),
                ..Volume::default()
            },
            old_volume: None,
            has_force_flag: false,
            last_id: id,
        };
        Self {
            hosts: (1..=size).map(host).collect(),
            isolated: None,
            removed: BTreeSet::new(),
            writes_left,
            faults_left,
            is_excused: false,
            is_rolled_back: false,
            may_lack_writes: false,
            has_dropped_last_copy: false,
        }
    }

    pub fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || self.isolated.is_none_or(|it| it != from && it != to)
    }

    pub fn log(&self, at: usize) -> &[Entry] {
        &self.hosts[at].volume.log
    }

    /// Returns the clients' writes in the log on a host.
    pub fn writes(&self, at: usize) -> impl Iterator<Item = &Entry> {
        self.log(at)
            .iter()
            .filter(|entry| matches!(entry, Entry::Write(_)))
    }

    /// Returns the ID of the member that runs on a host, and whether it votes.
    pub fn running(&self, at: usize) -> Option<(Id, Vote)> {
        match self.hosts[at].process {
            Process::Running { vote, .. } => Some((self.hosts[at].volume.id?, vote)),
            _ => None,
        }
    }

    pub fn is_leader(&self, at: usize) -> bool {
        matches!(self.hosts[at].process, Process::Running { is_leader, .. } if is_leader)
    }

    pub fn leaders(&self) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(|at| self.is_leader(*at))
    }

    /// Returns whether the member on host `at` would follow the one on host `leader`.
    fn accepts(&self, at: usize, leader: usize) -> bool {
        let is_member = |(id, _)| self.log(leader).iter().any(|it| it.adds(id));
        self.running(at).is_some_and(is_member)
            && self.reaches(leader, at)
            && (at == leader || !self.is_leader(at))
            && (self.log(leader).starts_with(self.log(at)) || self.can_overwrite(leader, at))
    }

    /// Returns whether the `leader` of a second cluster with the old IDs passes the vetting of the
    /// member on host `at`. Raft would then replace that member's log.
    fn can_overwrite(&self, leader: usize, at: usize) -> bool {
        let volume = &self.hosts[leader].volume;
        let passes = |id| {
            let listed: Vec<_> = volume.membership().members().cloned().collect();
            Opinion::of(&listed, wide(id)) != Opinion::Denies
        };
        matches!(volume.log.first(), Some(Entry::BootstrapWithout(_)))
            && self.hosts[at].volume.id.is_some_and(passes)
    }

    /// Returns whether host `at` has a write that no other host has.
    pub fn has_last_copy(&self, at: usize) -> bool {
        let others = || (0..self.hosts.len()).filter(|it| *it != at);
        self.writes(at)
            .any(|write| !others().any(|it| self.log(it).contains(write)))
    }

    /// Returns the host of the leader that the member on host `at` follows.
    pub fn leader_of(&self, at: usize) -> Option<usize> {
        let (id, _) = self.running(at)?;
        self.leaders()
            .find(|leader| self.accepts(at, *leader) && Roles::after(self.log(*leader)).has(id))
    }

    /// Returns whether the member on host `at` can win an election, or keep its leadership.
    pub fn can_lead(&self, at: usize) -> bool {
        let Some((id, Vote::Allowed)) = self.running(at) else {
            return false;
        };
        let voters = Roles::after(self.log(at)).voters;
        let supporters = (0..self.hosts.len()).filter(|other| self.accepts(*other, at));
        let supporters = supporters.filter_map(|other| self.running(other));
        let supporters: Vec<_> = supporters.map(|(id, vote)| (id.into(), vote)).collect();
        let ids: Vec<_> = voters.iter().copied().map(u64::from).collect();
        voters.contains(&id) && can_elect(&ids, None, &supporters)
    }

    /// Commits an entry through the leader on host `at`.
    pub fn commit(&mut self, at: usize, entry: Entry) {
        for other in 0..self.hosts.len() {
            if other != at && self.leader_of(other) == Some(at) {
                self.hosts[other].volume.append(entry);
            }
        }
        self.hosts[at].volume.append(entry);
    }

    /// Makes the member on host `at` the leader. Its first entry commits all earlier ones.
    pub fn elect(&mut self, at: usize) {
        self.hosts[at].process = Process::Running {
            vote: Vote::Allowed,
            is_leader: true,
        };
        self.hosts[at].volume.commit_tail();
    }

    /// Lets leaders without a quorum step down, and the followers of the others catch up.
    pub fn replicate(&mut self) {
        for at in 0..self.hosts.len() {
            if self.is_leader(at) && !self.can_lead(at) {
                self.hosts[at].process = Process::Running {
                    vote: Vote::Allowed,
                    is_leader: false,
                };
            }
        }
        for at in 0..self.hosts.len() {
            if let Some(leader) = self.leader_of(at).filter(|leader| *leader != at) {
                let log = self.log(leader).to_vec();
                let tail = self.hosts[leader].volume.tail;
                self.has_dropped_last_copy |= self.has_last_copy(at);
                let Host {
                    volume, process, ..
                } = &mut self.hosts[at];
                volume.log = log;
                volume.tail = tail;
                volume.gap = None;
                volume.seen_loss = None;
                volume.is_old = false;
                *process = Process::Running {
                    vote: Vote::Allowed,
                    is_leader: false,
                };
            }
        }
    }

    /// Returns whether the manual warns against forcing the member on host `at`: another member with
    /// data `is_hidden` from the decision, or is one of two voters that do not need the forced one.
    pub fn is_forcing_dangerous(&self, at: usize, is_hidden: impl Fn(usize) -> bool) -> bool {
        let own = self.hosts[at].volume.id;
        (0..self.hosts.len()).any(|other| {
            let voters = Roles::after(self.log(other)).voters;
            let is_independent = voters.len() == 2 && voters.iter().all(|id| Some(*id) != own);
            let id = self.hosts[other].volume.id.filter(|_| other != at);
            id.is_some_and(|id| is_hidden(other) || is_independent && voters.contains(&id))
        })
    }

    /// Returns whether the member on host `at` can learn of its removal: from its own log, or from a
    /// peer that rejects its messages.
    pub fn is_rejected(&self, at: usize) -> bool {
        let Some((id, _)) = self.running(at) else {
            return false;
        };
        let own = Roles::after(self.log(at));
        (0..self.hosts.len()).any(|other| {
            let is_peer = |(peer, _)| other == at || own.has(peer) || self.log(at).is_empty();
            self.running(other).is_some_and(is_peer)
                && self.reaches(at, other)
                && self.log(other).contains(&Entry::Remove(id))
        })
    }
}

impl Entry {
    fn adds(self, id: Id) -> bool {
        self == Self::AddVoter(id) || self == Self::AddLearner(id)
    }
}
