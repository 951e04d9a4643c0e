//! What a process with `--auto-join` reports about itself. Its peers take that as evidence for the
//! [plan](crate::plan) of their start. The JSON form of these types is released.

use membership::Member;
use serde::{Deserialize, Serialize};

use crate::{Fork, Removal, member_list};

/// The state of a process with `--auto-join`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Status {
    /// The data directory is empty.
    Empty(Vacancy),
    /// The member has data or is creating it, and does not run yet.
    Starting {
        /// The cluster's ID, if the member knows it yet.
        cluster_id: Option<u64>,
    },
    /// The member has data, and asks its peers whether to obey `--force-new-cluster`.
    Forcing(Survivor),
    /// The member runs.
    Running(View),
    /// The member was removed from its cluster.
    Removed,
}

impl Status {
    /// See [`View::can_admit`].
    pub fn can_admit(&self) -> bool {
        matches!(self, Self::Running(view) if view.can_admit())
    }
}

/// The status of a member with an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacancy {
    /// The member's name.
    pub name: String,
    /// The member ID that the directory has reserved.
    pub id: Option<u64>,
    /// `--initial-cluster` in canonical form.
    pub initial_cluster: String,
    /// `--initial-cluster-token`.
    pub token: String,
    /// Why no new cluster may be formed.
    pub objection: Option<Objection>,
}

/// The status of a member that may force a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Survivor {
    /// The cluster's ID.
    pub cluster_id: u64,
    /// The member's ID.
    pub id: u64,
    /// The index of its last committed entry. Some builds of Stele 0.1.0 report that of their
    /// database.
    pub applied: u64,
    /// Whether its log is incomplete, so that it does not vote.
    pub is_catching_up: bool,
}

/// A reason not to form a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    /// The reason, for the log.
    pub reason: String,
    /// The command that restores a backup on the objecting member.
    pub restore: Option<String>,
    /// The member has not finished its checks.
    pub is_pending: bool,
}

impl Objection {
    /// Creates an objection that is final.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            restore: None,
            is_pending: false,
        }
    }

    /// Creates the objection of a member that has not finished its checks.
    pub fn pending(reason: &str) -> Self {
        Self {
            is_pending: true,
            ..Self::new(reason)
        }
    }
}

/// A running member's view of its cluster, as of the last entry that it has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The cluster's ID.
    pub cluster_id: u64,
    /// The member's ID.
    pub id: u64,
    /// The leader's ID, or 0.
    pub leader: u64,
    /// The index of that entry.
    pub applied: u64,
    /// Whether it is a learner that asks to be promoted.
    pub is_joining: bool,
    /// Whether its log is incomplete, so that it does not vote.
    #[serde(default)]
    pub is_catching_up: bool,
    /// The current members.
    #[serde(with = "member_list")]
    pub members: Vec<Member>,
    /// The IDs that the cluster has removed.
    pub removed: Vec<u64>,
    /// The cluster's initial members, if it is one of them.
    #[serde(with = "member_list")]
    pub initial: Vec<Member>,
    /// The forks in its log. Some builds of Stele 0.1.0 report none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Fork>,
    /// The removals by a quorum that it has recorded. Releases up to 0.1.2 report none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<Removal>,
    /// The view comes from `/members` of a peer without `--auto-join`.
    #[serde(skip)]
    pub lacks_flag: bool,
}

impl View {
    /// Returns the member with this ID.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns whether the cluster has a member with the name and a peer URL of `listed`. If not, the
    /// address of `listed` may have led to a foreign cluster.
    pub fn contains(&self, listed: &Member) -> bool {
        // A member that has just formed its cluster has applied nothing yet.
        let mut known = self.members.iter().chain(&self.initial);
        known.any(|it| it.name == listed.name && shares_url(it, &listed.peer_urls))
    }

    /// Returns whether the member believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.leader != 0 && self.leader == self.id
    }

    /// Returns whether it is worth asking this member for admission.
    pub fn can_admit(&self) -> bool {
        let is_voter = self.member(self.id).is_some_and(|own| !own.is_learner);
        is_voter && self.leader != 0 && !self.lacks_flag
    }

    /// Returns the sort key by which all joiners prefer the same member, and so take turns.
    pub fn preference(&self) -> (bool, u64) {
        (!self.is_leader(), self.id)
    }
}

/// Returns whether two members cannot be in one cluster, because they have a peer URL in common.
pub fn shares_url(member: &Member, urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| urls.contains(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joiners_prefer_the_leader_and_then_the_lowest_id() {
        let mut views = [3, 1, 2].map(|id| View {
            id,
            leader: 2,
            ..View::default()
        });
        views.sort_by_key(View::preference);
        assert_eq!(views.map(|view| view.id), [2, 1, 3]);
    }
}
