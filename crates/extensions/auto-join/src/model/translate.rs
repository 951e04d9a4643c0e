//! The model's state in the types that the production decisions take.

use data_dir::peer::{Objection, Status, Survivor, Vacancy, View};
use data_dir::{Contents, Intent, JoinRecord, JoinStage, Listing, LocalState, Survey, Vote};
use membership::{Member, Membership, Settings, Version};

use super::world::{Announced, Entry, Id, Process, Roles, Tail, Volume, World, host_of};
use crate::role::Role;

pub const CLUSTER: u64 = 77;

/// Returns the ID that `--auto-join` could have reserved.
pub fn wide(id: Id) -> u64 {
    Role::Voter.tag(id.into())
}

pub fn narrow(id: u64) -> Id {
    id.to_le_bytes()[0]
}

/// Returns a host as `--initial-cluster` lists it.
pub fn listed(at: usize) -> Member {
    Member {
        name: ["a", "b", "c"][at].to_owned(),
        peer_urls: vec![["http://a", "http://b", "http://c"][at].to_owned()],
        ..Member::default()
    }
}

/// Returns the members with these `roles`, of which the `absent` one has never published itself.
fn members(roles: &Roles, absent: Option<Id>) -> Vec<Member> {
    let member = |id: &Id| {
        let listed = listed(host_of(*id));
        let is_learner = roles.learners.contains(id);
        let has_run = !is_learner && absent != Some(*id);
        Member {
            id: wide(*id),
            is_learner,
            client_urls: Vec::from_iter(has_run.then(|| listed.name.clone())),
            ..listed
        }
    };
    let ids = roles.voters.iter().chain(&roles.learners);
    ids.map(member).collect()
}

impl Entry {
    /// Returns a term that tells an attempt from the entries that replace it.
    pub fn term(self) -> u64 {
        if self == Self::Attempt { 1 } else { 2 }
    }
}

impl Volume {
    /// Returns the index of the last entry that the member knows as committed.
    pub fn committed(&self) -> u64 {
        self.log.len() as u64 - u64::from(self.tail == Tail::Acknowledged)
    }

    /// Returns the index and the term of the last entry, committed or not.
    pub fn last(&self) -> (u64, u64) {
        let length = self.log.len() as u64;
        match self.tail {
            Tail::Attempt => (length + 1, Entry::Attempt.term()),
            _ => (length, self.log.last().map_or(0, |it| it.term())),
        }
    }

    pub fn membership(&self) -> Membership {
        let settings = Settings {
            local_id: self.id.map_or(0, wide),
            cluster_id: CLUSTER,
            max_learners: 1,
            server_version: Version::V3_6,
        };
        let roles = Roles::after(&self.log);
        let removed: Vec<_> = roles.removed.iter().copied().map(wide).collect();
        let absent = match self.log.first() {
            Some(Entry::BootstrapWithout(id)) => *id,
            _ => None,
        };
        Membership::of(settings, members(&roles, absent), removed, None)
    }

    /// Returns the survey of this volume on host `at`, with its contents.
    pub fn survey(&self, at: usize) -> Survey {
        let join = self.record.map(|it| JoinRecord {
            is_force_spent: it.is_force_spent,
            has_chosen_id: true,
            ..JoinRecord::new(&listed(at).name, wide(it.id), it.stage)
        });
        let (last_write, last_write_term) = self.last();
        Survey {
            state: LocalState {
                gap: self.gap,
                forks: self.forks.clone(),
                join,
                ..LocalState::default()
            },
            ids: self.id.map(|id| (wide(id), CLUSTER)),
            is_empty: self.id.is_none(),
            contents: Some(Contents {
                members: Some(self.membership()),
                committed: self.committed(),
                last_write,
                last_write_term,
            }),
            ..Survey::default()
        }
    }

    pub fn reserved_id(&self) -> Option<u64> {
        let record = self.record.filter(|it| it.stage == JoinStage::Reserved);
        record.map(|it| wide(it.id))
    }
}

impl World {
    pub fn intent(&self, at: usize, force: bool) -> Intent {
        let own = listed(at);
        let others = (0..self.hosts.len()).filter(|it| *it != at);
        Intent {
            force,
            report_only: false,
            auto_join: Some(Listing {
                name: own.name,
                own_urls: own.peer_urls,
                peers: others.map(listed).collect(),
            }),
        }
    }

    /// Returns the response of host `at` to a request from host `from`.
    pub fn status(&self, from: usize, at: usize) -> Option<Status> {
        let volume = &self.hosts[at].volume;
        let id = volume.id.map_or(0, wide);
        Some(match self.hosts[at].process {
            _ if !self.reaches(from, at) => return None,
            Process::Down => return None,
            Process::Running { vote, .. } => Status::Running(self.view(at, vote)),
            Process::Starting { announced, .. } => match announced {
                Announced::Starting => Status::Starting {
                    cluster_id: Some(CLUSTER),
                },
                Announced::Removed => Status::Removed,
                Announced::Forcing => Status::Forcing(Survivor {
                    cluster_id: CLUSTER,
                    id,
                    applied: volume.committed(),
                    is_catching_up: volume.gap.is_some(),
                }),
                Announced::Empty => Status::Empty(Vacancy {
                    name: listed(at).name,
                    id: volume.reserved_id(),
                    initial_cluster: String::new(),
                    token: String::new(),
                    // The production checklist asks for this once the cluster runs.
                    objection: Some(Objection::new("its --initial-cluster-state is existing")),
                }),
            },
        })
    }

    fn view(&self, at: usize, vote: Vote) -> View {
        let volume = &self.hosts[at].volume;
        let membership = volume.membership();
        let applied = volume.committed();
        let leader = self.leader_of(at).and_then(|it| self.hosts[it].volume.id);
        let forks = volume.forks.iter();
        let forks = forks.filter(|fork| fork.has_happened(&membership, applied));
        View {
            cluster_id: CLUSTER,
            id: membership.local_id(),
            leader: leader.map_or(0, wide),
            applied,
            is_catching_up: vote == Vote::AfterCatchUp,
            members: membership.members().cloned().collect(),
            removed: membership.removed().collect(),
            forks: forks.cloned().collect(),
            removals: volume.removals.clone(),
            ..View::default()
        }
    }
}
