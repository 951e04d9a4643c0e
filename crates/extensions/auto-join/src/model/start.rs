//! A start in the model. Every decision is the production code's, and this module only executes it.

use bootstrap::Placement;
use data_dir::peer::Status;
use data_dir::{
    Evidence, Fork, Gap, JoinStage, LogSurvey, Plan, Refusal, Removal, Run, Survey, Vote,
    forks_after_forcing, plan,
};

use super::Sabotage;
use super::translate::{CLUSTER, listed, narrow, wide};
use super::world::{Announced, Entry, Id, MAX_HOSTS, Process, Record, Roles, Volume, World};
use crate::admission;
use crate::decision::{Response, Round, Step};
use crate::protocol::JoinRequest;

/// One durable change of a volume, or the end of a start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    WriteRecord(Id, JoinStage),
    MoveAside,
    WriteForks(Vec<Fork>),
    RecordGap(Gap),
    CreateLog {
        id: Id,
        has_run: bool,
    },
    /// Opens a log that ends early, after which no start can see that it did.
    RepairLog,
    DiscardRecord,
    AppendRemovals,
    DiscardGap,
    Run(Vote),
}

/// A process that decides its next step.
pub struct Start<'a> {
    pub world: &'a mut World,
    pub at: usize,
    pub force: bool,
    pub sabotage: Option<Sabotage>,
}

impl Start<'_> {
    fn volume(&self) -> &Volume {
        &self.world.hosts[self.at].volume
    }

    fn enter(&mut self, announced: Announced, pending: Vec<Operation>) {
        self.world.hosts[self.at].process = Process::Starting {
            force: self.force,
            announced,
            pending,
        };
    }

    fn survey(&self) -> Survey {
        let mut survey = self.volume().survey(self.at);
        if let (Some(Sabotage::IgnoreTail), Some(contents)) = (self.sabotage, &mut survey.contents)
        {
            contents.last_write = contents.committed;
        }
        survey
    }

    /// Returns the response of the peer on host `at`.
    fn status(&self, at: usize) -> Option<Status> {
        let mut status = self.world.status(self.at, at)?;
        match (self.sabotage, &mut status) {
            (Some(Sabotage::ForceDespitePeers), _) if self.force => return None,
            (Some(Sabotage::AssumeProof), Status::Running(view)) => {
                let remaining: Vec<u64> = view.members.iter().map(|it| it.id).collect();
                view.removals.extend(view.removed.iter().map(|&id| Removal {
                    id,
                    had_run: true,
                    remaining: remaining.clone(),
                }));
            }
            (Some(Sabotage::IgnoreTerms), Status::Running(view)) => {
                view.forks.iter_mut().for_each(|it| it.terms.clear());
            }
            _ => {}
        }
        Some(status)
    }

    /// Follows the plan through one round of responses, up to the next step that changes anything.
    pub fn decide(&mut self, announced: Announced, is_overdue: bool) {
        let survey = self.survey();
        let intent = self.world.intent(self.at, self.force);
        let mut evidence = Evidence::default();
        let mut step = plan(&survey, &intent, &evidence);
        if let Ok(Plan::Ask(question)) = &step {
            // Peers can see the announcement before the first response arrives.
            if matches!(question.announced, Status::Forcing(_)) && announced != Announced::Forcing {
                return self.enter(Announced::Forcing, Vec::new());
            }
            let others = (0..self.world.hosts.len()).filter(|it| *it != self.at);
            evidence = Evidence {
                statuses: Some(others.map(|it| self.status(it)).collect()),
                is_overdue: is_overdue && self.sabotage != Some(Sabotage::WaitWithoutDeadline),
            };
            step = plan(&survey, &intent, &evidence);
        }
        match step {
            Ok(Plan::Ask(question)) if question.announced != Status::Removed => {}
            Ok(Plan::Ask(_)) | Err(Refusal::Forked { .. }) => {
                self.enter(Announced::Removed, Vec::new());
            }
            Ok(Plan::IgnoreForce(_)) => {
                self.force = false;
                let record = self.volume().record.filter(|_| self.volume().id.is_some());
                let stage = record.map_or(JoinStage::Started, |it| it.stage);
                let spend = self.volume().id.map(|id| Operation::WriteRecord(id, stage));
                self.enter(Announced::Starting, Vec::from_iter(spend));
            }
            Ok(Plan::SetAside(id)) => self.set_aside(narrow(id)),
            Ok(Plan::FindPlace) if announced == Announced::Empty => self.find_place(),
            Ok(Plan::FindPlace) => self.enter(Announced::Empty, Vec::new()),
            Ok(Plan::Run(_)) => self.restart(&evidence),
            other => panic!("unexpected plan {other:?}"),
        }
    }

    fn set_aside(&mut self, id: Id) {
        self.world.has_dropped_last_copy |= self.world.has_last_copy(self.at);
        let mark = Operation::WriteRecord(id, JoinStage::Removed);
        self.enter(Announced::Starting, vec![mark, Operation::MoveAside]);
    }

    /// Returns the plan for what opening the `log` shows, or `None` if the start is refused.
    fn run(&self, volume: &Volume, log: LogSurvey, evidence: &Evidence) -> Option<Run> {
        let mut survey = volume.survey(self.at);
        survey.log = log;
        match plan(&survey, &self.world.intent(self.at, self.force), evidence) {
            Ok(Plan::Run(run)) => Some(run),
            Err(Refusal::ShortLog) => None,
            other => panic!("unexpected plan {other:?}"),
        }
    }

    /// Opens the log, in the order of the bootstrap.
    fn restart(&mut self, evidence: &Evidence) {
        let mut volume = self.volume().clone();
        let mut pending = Vec::new();
        let id = volume.id.expect("a restart has a log");
        let logged = volume.membership();
        if volume.ends_early {
            let log = LogSurvey::ends_early(&logged, volume.committed());
            let Some(run) = self.run(&volume, log, evidence) else {
                self.world.hosts[self.at].process = Process::Down;
                return;
            };
            volume.gap = volume.gap.max(run.found);
            pending.extend(run.found.map(Operation::RecordGap));
            pending.push(Operation::RepairLog);
        }
        let log = LogSurvey::Open {
            is_sole_voter: logged.is_last_voter(wide(id)),
            logged,
        };
        let run = self.run(&volume, log, evidence).expect("the log is open");
        pending.extend(run.found.map(Operation::RecordGap));
        if run.forces {
            if volume.log.contains(&Entry::Remove(id)) {
                self.world.hosts[self.at].process = Process::Down;
                return;
            }
            let is_hidden = |it| self.world.status(self.at, it).is_none();
            self.world.is_excused |= self.world.is_forcing_dangerous(self.at, is_hidden);
            pending.extend(forcing(forks_after(&volume)));
        }
        self.launch(id, run, pending);
    }

    fn launch(&mut self, id: Id, run: Run, mut pending: Vec<Operation>) {
        let has_gap = self.volume().gap.or(run.found).is_some() || self.volume().ends_early;
        if run.vote == Vote::Allowed && has_gap {
            pending.push(Operation::DiscardGap);
        }
        pending.push(Operation::WriteRecord(id, JoinStage::Started));
        pending.push(Operation::Run(run.vote));
        self.enter(Announced::Starting, pending);
    }

    /// Takes one round of an empty member.
    fn find_place(&mut self) {
        let response = |it| Response {
            listed: listed(it),
            status: self.world.status(self.at, it).ok_or_else(String::new),
        };
        let responses: Vec<_> = (0..self.world.hosts.len()).map(response).collect();
        let round = Round {
            responses: &responses,
            position: self.at,
            id: self.volume().reserved_id(),
        };
        match self.old_place().map_or_else(|| round.decide(), Step::Start) {
            Step::Wait(_) => {}
            Step::Reserve | Step::Leave | Step::Adopt(_) => {
                let host = &mut self.world.hosts[self.at];
                host.last_id += Id::try_from(MAX_HOSTS).unwrap();
                let reserve = Operation::WriteRecord(host.last_id, JoinStage::Reserved);
                self.world.execute(self.at, &reserve);
            }
            Step::Request { position, .. } => self.request(position, round.id.unwrap()),
            Step::Start(placement) => self.join(&placement, &round),
        }
    }

    /// Returns the place under its old ID as one of two voters, which only a sabotaged member takes.
    fn old_place(&self) -> Option<Placement> {
        let may_have_run = match self.sabotage? {
            Sabotage::TakeOldId => true,
            Sabotage::IgnoreLostVolume => false,
            _ => return None,
        };
        let statuses = (0..self.world.hosts.len()).filter_map(|it| self.status(it));
        let mut lists = statuses.filter_map(|status| match status {
            Status::Running(view) => Some(view.members),
            _ => None,
        });
        let members = lists.find(|all| all.len() == 2 && all.iter().all(|it| !it.is_learner))?;
        Some(Placement::Existing {
            cluster_id: CLUSTER,
            members,
            may_have_run,
        })
    }

    /// Takes the next step of the admission by the member on host `admitter`.
    fn request(&mut self, admitter: usize, id: u64) {
        let own = listed(self.at);
        let joiner = JoinRequest {
            cluster_id: CLUSTER,
            id,
            name: own.name,
            peer_urls: own.peer_urls,
            has_caught_up: false,
        };
        let membership = self.world.hosts[admitter].volume.membership();
        let leader = self.world.leader_of(admitter).expect("it can admit");
        if let Ok(admission) = admission::plan(&membership, &joiner) {
            let removal = admission.old.map(|old| Entry::Remove(narrow(old.id)));
            let entry = removal.unwrap_or(Entry::AddLearner(narrow(id)));
            self.world.commit(leader, entry);
        }
    }

    fn join(&mut self, placement: &Placement, round: &Round<'_>) {
        let Placement::Existing {
            members,
            may_have_run,
            ..
        } = placement
        else {
            panic!("a cluster is formed despite an objection");
        };
        let own = members.iter().find(|it| it.name == listed(self.at).name);
        let wide_id = own.expect("a placement has the member").id;
        let id = narrow(wide_id);
        let is_reserved = round.id == Some(wide_id);
        let has_run = *may_have_run;
        let run = self.run(
            self.volume(),
            LogSurvey::New { has_run },
            &Evidence::default(),
        );
        let run = run.expect("a new log is not refused");
        let stage = [JoinStage::Inherited, JoinStage::Reserved][usize::from(is_reserved)];
        let mut pending = vec![
            Operation::WriteRecord(id, stage),
            Operation::WriteForks(round.forks_of(wide_id).to_vec()),
        ];
        pending.extend(run.found.map(Operation::RecordGap));
        // In the model, an ID that this volume has not reserved was that of an earlier volume.
        let has_run = !is_reserved;
        pending.push(Operation::CreateLog { id, has_run });
        self.launch(id, run, pending);
    }
}

/// Returns the forks that a forcing of this volume records.
pub fn forks_after(volume: &Volume) -> Vec<Fork> {
    forks_after_forcing(
        volume.forks.clone(),
        &volume.membership(),
        volume.committed(),
    )
}

/// Returns the changes of `DataDir::force_new_cluster`, in its order.
pub fn forcing(forks: Vec<Fork>) -> [Operation; 4] {
    [
        Operation::WriteForks(forks),
        Operation::DiscardRecord,
        Operation::AppendRemovals,
        Operation::DiscardGap,
    ]
}

impl World {
    pub fn execute(&mut self, at: usize, operation: &Operation) {
        let host = &mut self.hosts[at];
        let volume = &mut host.volume;
        match *operation {
            Operation::WriteRecord(id, stage) => {
                volume.record = Some(Record {
                    id,
                    stage,
                    is_force_spent: host.has_force_flag,
                });
            }
            Operation::MoveAside => *volume = Volume::default(),
            Operation::WriteForks(ref forks) => volume.forks.clone_from(forks),
            Operation::RecordGap(gap) => volume.gap = volume.gap.max(Some(gap)),
            Operation::CreateLog { id, has_run } => {
                volume.id = Some(id);
                volume.seen_loss = has_run.then_some(Gap::LostVolume);
            }
            Operation::RepairLog => {
                volume.ends_early = false;
                volume.seen_loss = volume.seen_loss.max(Some(Gap::ShortLog));
            }
            Operation::DiscardRecord => volume.record = None,
            Operation::AppendRemovals => {
                let id = volume.id.expect("it has a log");
                volume.discard_tail();
                self.may_lack_writes = true;
                let roles = Roles::after(&volume.log);
                let promotion = (!roles.voters.contains(&id)).then_some(Entry::AddVoter(id));
                let others = roles.voters.into_iter().chain(roles.learners);
                volume.log.extend(promotion);
                volume
                    .log
                    .extend(others.filter(|it| *it != id).map(Entry::Remove));
                // The operator has declared this log to be the cluster's.
                volume.seen_loss = None;
                volume.is_old = false;
            }
            Operation::DiscardGap => {
                volume.gap = None;
                // If the database shows a sole voter, no other voter counts on the end of its log.
                let is_alone = Roles::after(&volume.log).voters == volume.id.as_slice();
                volume
                    .seen_loss
                    .take_if(|loss| *loss == Gap::ShortLog && is_alone);
            }
            Operation::Run(vote) => {
                let is_leader = false;
                host.process = Process::Running { vote, is_leader };
            }
        }
    }
}
