//! What can happen next: the progress of members and clients, faults, and the operator's commands.

use data_dir::JoinStage;

use super::start::{Operation, Start, forcing, forks_after};
use super::world::{Announced, Entry, Process, Roles, Tail, Volume, World};
use super::{Sabotage, recover};

/// An action on the host with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Progress(usize, Progress),
    Fault(usize, Fault),
    /// The leader commits a client's write.
    Write(usize),
    Heal,
}

/// What a host does by itself, at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Start,
    Decide { is_overdue: bool },
    Execute,
    Elect,
    Promote,
    LearnOfRemoval,
}

/// Each of these counts against the bound. Those that concern the volume or the flags also stop the
/// process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process dies, after this many operations of its pending step.
    Crash(usize),
    Isolate,
    /// The leader is isolated, and appends a write that it cannot commit.
    IsolateWhileWriting,
    /// The volume is lost, or its mount fails. It may come back.
    LoseVolume,
    /// A copy of the volume is taken, which may come back.
    CopyVolume,
    RestoreOldVolume,
    /// The WAL loses its end.
    ShortenLog,
    /// The operator restarts the member with `--force-new-cluster`.
    Force,
    /// The operator forces the member with etcd, or on a full volume, so that no fork is recorded.
    ForceWithoutRecord,
    /// The operator runs `etcdctl member remove`.
    Remove,
    /// The operator stops the members on this host's side of the partition, and runs
    /// `etcdutl recover --apply` on their directories.
    Recover,
}

impl World {
    pub fn progress(&self, at: usize) -> Vec<Progress> {
        match &self.hosts[at].process {
            Process::Down => vec![Progress::Start],
            Process::Starting { pending, .. } if !pending.is_empty() => vec![Progress::Execute],
            Process::Starting { announced, .. } => {
                let early = (*announced == Announced::Forcing).then_some(false);
                let times = [true].into_iter().chain(early);
                times
                    .map(|is_overdue| Progress::Decide { is_overdue })
                    .collect()
            }
            Process::Running { .. } => {
                let is_learner = |(id, _)| Roles::after(self.log(at)).learners.contains(&id);
                let role = match self.leader_of(at) {
                    None => self.can_lead(at).then_some(Progress::Elect),
                    Some(_) => self
                        .running(at)
                        .is_some_and(is_learner)
                        .then_some(Progress::Promote),
                };
                let removal = self.is_rejected(at).then_some(Progress::LearnOfRemoval);
                removal.into_iter().chain(role).collect()
            }
        }
    }

    pub fn faults(&self, at: usize) -> Vec<Fault> {
        let host = &self.hosts[at];
        let crashes = match &host.process {
            Process::Down => 0,
            Process::Starting { pending, .. } => pending.len().max(1),
            Process::Running { .. } => 1,
        };
        let mut faults: Vec<_> = (0..crashes).map(Fault::Crash).collect();
        let has_data = host.volume.id.is_some();
        // A copy matters only if another fault can bring it back.
        let may_copy = has_data && self.faults_left > 1;
        let is_first_of_side = at == 0 || !self.reaches(0, at);
        let needs_followers = self.is_leader(at) && Roles::after(self.log(at)).voters.len() > 1;
        let is_member = |id| Roles::after(self.log(at)).has(id);
        let can_force = host.volume.id.is_some_and(is_member) && !host.volume.ends_early;
        let possible = [
            (Fault::Isolate, self.isolated.is_none()),
            (
                Fault::IsolateWhileWriting,
                self.isolated.is_none() && needs_followers,
            ),
            (Fault::LoseVolume, host.volume != Volume::default()),
            (Fault::CopyVolume, may_copy),
            (Fault::RestoreOldVolume, host.old_volume.is_some()),
            (Fault::ShortenLog, !host.volume.log.is_empty()),
            (Fault::Force, has_data),
            (Fault::ForceWithoutRecord, can_force),
            (Fault::Remove, self.remover(at).is_some()),
            (Fault::Recover, is_first_of_side),
        ];
        faults.extend(
            possible
                .into_iter()
                .filter_map(|(fault, is)| is.then_some(fault)),
        );
        faults
    }

    /// Returns a leader that can remove the member of host `at`.
    fn remover(&self, at: usize) -> Option<usize> {
        let id = self.hosts[at].volume.id?;
        self.leaders().find(|leader| {
            let roles = Roles::after(self.log(*leader));
            roles.has(id) && roles.voters != [id]
        })
    }

    pub fn apply(&mut self, action: Action, sabotage: Option<Sabotage>) {
        match action {
            Action::Progress(at, progress) => self.advance(at, progress, sabotage),
            Action::Fault(at, fault) => {
                self.faults_left -= 1;
                self.suffer(at, fault);
            }
            Action::Write(at) => {
                self.commit(at, Entry::Write(self.writes_left));
                self.writes_left -= 1;
            }
            Action::Heal => self.isolated = None,
        }
        if self.faults_left == 0 {
            // Nothing can bring these back, so they must not tell states apart.
            self.hosts.iter_mut().for_each(|it| it.old_volume = None);
        }
        for entry in self.hosts.iter().flat_map(|it| &it.volume.log) {
            if let Entry::Remove(id) = entry {
                self.removed.insert(*id);
            }
        }
        self.replicate();
    }

    fn advance(&mut self, at: usize, progress: Progress, sabotage: Option<Sabotage>) {
        let id = self.hosts[at].volume.id;
        match (progress, &self.hosts[at].process) {
            (Progress::Start, _) => {
                self.hosts[at].process = Process::Starting {
                    force: self.hosts[at].has_force_flag,
                    announced: Announced::Starting,
                    pending: Vec::new(),
                };
            }
            (
                Progress::Decide { is_overdue },
                &Process::Starting {
                    force, announced, ..
                },
            ) => {
                let world = self;
                Start {
                    world,
                    at,
                    force,
                    sabotage,
                }
                .decide(announced, is_overdue);
            }
            (Progress::Execute, _) => self.execute_pending(at, usize::MAX),
            (Progress::Elect, _) => self.elect(at),
            (Progress::Promote, _) => {
                self.commit(self.leader_of(at).unwrap(), Entry::AddVoter(id.unwrap()));
            }
            (Progress::LearnOfRemoval, _) => {
                self.execute(at, &Operation::WriteRecord(id.unwrap(), JoinStage::Removed));
                self.hosts[at].process = Process::Down;
            }
            (Progress::Decide { .. }, _) => unreachable!("only a starting process decides"),
        }
    }

    fn execute_pending(&mut self, at: usize, count: usize) {
        if let Process::Starting { pending, .. } = &mut self.hosts[at].process {
            for operation in std::mem::take(pending).iter().take(count) {
                self.execute(at, operation);
            }
        }
    }

    fn suffer(&mut self, at: usize, fault: Fault) {
        let host = &mut self.hosts[at];
        match fault {
            Fault::Isolate => return self.isolated = Some(at),
            Fault::IsolateWhileWriting => {
                host.volume.tail = Tail::Attempt;
                return self.isolated = Some(at);
            }
            Fault::CopyVolume => {
                self.may_lack_writes = true;
                return host.old_volume = Some(host.volume.clone());
            }
            Fault::Remove => {
                let removal = Entry::Remove(host.volume.id.unwrap());
                return self.commit(self.remover(at).unwrap(), removal);
            }
            Fault::Recover => return self.recover(at),
            Fault::Crash(count) => self.execute_pending(at, count),
            Fault::LoseVolume => host.old_volume = Some(std::mem::take(&mut host.volume)),
            Fault::RestoreOldVolume => {
                host.volume = host.old_volume.take().unwrap();
                host.volume.is_old = true;
                self.is_excused = true;
                self.is_rolled_back |= host.volume.id.is_some_and(|id| !self.removed.contains(&id));
            }
            Fault::ShortenLog => host.volume.ends_early = true,
            Fault::ForceWithoutRecord => {
                self.is_excused = true;
                let is_old = host.volume.is_old;
                for operation in forcing(host.volume.forks.clone()) {
                    self.execute(at, &operation);
                }
                // Without a record, it looks like any other old copy of a sole voter, and so must not vote.
                self.hosts[at].volume.is_old = is_old;
            }
            Fault::Force => {
                host.has_force_flag = true;
                // A start without the flag has armed it again.
                if let Some(record) = &mut host.volume.record {
                    record.is_force_spent = false;
                }
            }
        }
        self.hosts[at].process = Process::Down;
    }

    fn recover(&mut self, from: usize) {
        let side: Vec<_> = (0..self.hosts.len())
            .filter(|at| self.reaches(from, *at))
            .collect();
        for at in &side {
            self.hosts[*at].process = Process::Down;
        }
        if let Some(at) = recover::choose(self, &side) {
            self.is_excused |= self.is_forcing_dangerous(at, |it| !side.contains(&it));
            let volume = &mut self.hosts[at].volume;
            volume.commit_tail();
            let mut forks = forks_after(volume);
            let terms = (1..).zip(volume.log.iter().map(|it| it.term()));
            forks.last_mut().expect("a forcing adds a fork").terms = terms.collect();
            for operation in forcing(forks) {
                self.execute(at, &operation);
            }
        }
    }
}
