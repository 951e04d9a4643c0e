//! The decision of a member with an empty data directory, from one round of its peers' responses.
//!
//! An address can lead to a foreign cluster. A `running` response therefore counts for a join only
//! if its members, or its initial members, include the name and a peer URL that are listed for that
//! address. It prevents forming either way.
//!
//! A member takes an ID that it has not reserved only from a record without a name, which an
//! operator has added. Unless all other voters say that this ID is unused, it starts with an
//! incomplete log.

use std::collections::BTreeSet;

use bootstrap::Placement;
use data_dir::Fork;
use data_dir::peer::{Status, Vacancy, View, shares_url};
use go_compat::Hex;
use membership::Member;

use crate::role::Role;

/// The next steps for an operator whose cluster has no leader. An election or a partition looks the
/// same from here, so the recovery comes last.
const NO_LEADER_HINT: &str = "start the members that still have their data, and check that they \
    reach each other. Only if a quorum has lost its data for good, stop the survivors and run \
    'etcdutl recover' on their data directories";

/// A listed member and its status, or the reason why it gave none. The ID in `listed` is not used.
pub(crate) struct Response {
    pub listed: Member,
    pub status: Result<Status, String>,
}

impl Response {
    /// Returns the view of a running member, unless it may be that of a foreign cluster.
    pub fn view(&self) -> Option<&View> {
        match &self.status {
            Ok(Status::Running(view)) if view.contains(&self.listed) => Some(view),
            _ => None,
        }
    }
}

/// What the member does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Wait(Obstacle),
    /// Reserves a new member ID.
    Reserve,
    /// Reserves another ID, for the role of the member that it replaces.
    Adopt(Role),
    /// The cluster has removed the reserved ID.
    Leave,
    /// Asks the listed member at this position to admit it to this cluster.
    Request {
        position: usize,
        cluster_id: u64,
    },
    /// Creates its files.
    Start(Placement),
}

/// The reason to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Obstacle {
    pub reason: String,
    /// What the operator can do, if the reason does not say it.
    pub hint: Option<&'static str>,
    /// The listed members that did not respond, each with the error.
    pub missing: Vec<(String, String)>,
    /// The first member that has found backups, and its command to restore them.
    pub restore: Option<(String, String)>,
}

impl Obstacle {
    pub fn new(reason: impl Into<String>, responses: &[Response]) -> Self {
        let missing = |response: &Response| {
            let error = response.status.as_ref().err()?;
            Some((response.listed.name.clone(), error.clone()))
        };
        Self {
            reason: reason.into(),
            hint: None,
            missing: responses.iter().filter_map(missing).collect(),
            restore: None,
        }
    }
}

/// The responses of all listed members, this one included, in the order of their names.
pub(crate) struct Round<'a> {
    pub responses: &'a [Response],
    /// This member's position in `responses`.
    pub position: usize,
    /// The ID that this member has reserved.
    pub id: Option<u64>,
}

impl Round<'_> {
    /// Returns whether any response shows a cluster, even one that may be foreign.
    pub fn shows_cluster(&self) -> bool {
        let is_running = |it: &Response| matches!(it.status, Ok(Status::Running(_)));
        self.responses.iter().any(is_running) || !self.clusters().is_empty()
    }

    /// Returns the IDs of the clusters that peers belong to.
    fn clusters(&self) -> BTreeSet<u64> {
        let cluster = |response: &Response| match &response.status {
            Ok(Status::Starting { cluster_id }) => *cluster_id,
            Ok(Status::Forcing(survivor)) => Some(survivor.cluster_id),
            _ => response.view().map(|view| view.cluster_id),
        };
        self.responses.iter().filter_map(cluster).collect()
    }

    pub fn decide(&self) -> Step {
        match Vec::from_iter(self.clusters())[..] {
            [] => self.form(),
            [cluster_id] => self.join(cluster_id),
            ref several => {
                let ids: Vec<String> = several.iter().map(|id| Hex(*id).to_string()).collect();
                let ids = ids.join(", ");
                self.wait(format!("the members belong to different clusters: {ids}"))
            }
        }
    }

    /// Returns the forks in the log that member `id` is about to receive.
    pub fn forks_of(&self, id: u64) -> &[Fork] {
        let views = self.views().filter(|(_, view)| view.member(id).is_some());
        // A peer that has joined through Stele 0.1.0 may know none.
        let lists = views.map(|(_, view)| view.forks.as_slice());
        lists.max_by_key(|forks| forks.len()).unwrap_or_default()
    }

    fn wait(&self, reason: impl Into<String>) -> Step {
        Step::Wait(Obstacle::new(reason, self.responses))
    }

    fn own(&self) -> &Member {
        &self.responses[self.position].listed
    }

    fn views(&self) -> impl Iterator<Item = (usize, &View)> {
        let responses = self.responses.iter().enumerate();
        responses.filter_map(|(position, response)| Some((position, response.view()?)))
    }

    /// Decides while no peer reports a cluster. Only the first listed member forms one.
    fn form(&self) -> Step {
        let vacancies = match self.confirmations() {
            Ok(vacancies) => vacancies,
            Err(obstacle) => return Step::Wait(obstacle),
        };
        // Not earlier, because a restore needs an empty directory.
        let Some(own_id) = self.id else {
            return Step::Reserve;
        };
        let mut members = Vec::new();
        for (position, (vacancy, response)) in vacancies.iter().zip(self.responses).enumerate() {
            let listed = response.listed.clone();
            match vacancy.id.filter(|id| membership::is_valid_member_id(*id)) {
                Some(id) if id == own_id && position != self.position => return Step::Reserve,
                Some(id) if members.iter().all(|other: &Member| other.id != id) => {
                    members.push(Member { id, ..listed });
                }
                _ => return self.wait(format!("{} has not chosen its ID yet", listed.name)),
            }
        }
        if self.position > 0 {
            return self.wait(format!("{} is about to form the cluster", members[0].name));
        }
        Step::Start(Placement::Initial(members))
    }

    /// Returns the status of all listed members, if each confirms that a cluster may be formed.
    fn confirmations(&self) -> Result<Vec<&Vacancy>, Obstacle> {
        let vacancy = |position: usize| match &self.responses[position].status {
            Ok(Status::Empty(vacancy)) => Some(vacancy),
            _ => None,
        };
        let all = || (0..self.responses.len()).filter_map(vacancy);
        let objections = || all().filter_map(|it| Some((&it.name, it.objection.as_ref()?)));
        let first = objections().min_by_key(|(_, it)| (it.restore.is_none(), it.is_pending));
        let objection =
            first.map(|(name, it)| format!("{name} does not form a new cluster: {}", it.reason));
        let own = vacancy(self.position).map(|own| (&own.initial_cluster, &own.token));
        for Response { listed, status } in self.responses {
            let problem = match status {
                Err(_) => "has not responded, and may have data",
                Ok(Status::Removed) => "has the data of a cluster that removed it",
                Ok(Status::Starting { .. } | Status::Forcing(_)) => "is starting",
                Ok(Status::Running(_)) => {
                    "responds for a cluster that does not list its name and peer URL"
                }
                Ok(Status::Empty(it)) if it.name != listed.name => "has another --name",
                Ok(Status::Empty(it)) if Some((&it.initial_cluster, &it.token)) != own => {
                    "has another --initial-cluster or --initial-cluster-token"
                }
                Ok(Status::Empty(_)) => continue,
            };
            let reasons = [Some(format!("{} {problem}", listed.name)), objection];
            let reasons: Vec<_> = reasons.into_iter().flatten().collect();
            return Err(Obstacle::new(reasons.join("; "), self.responses));
        }
        let Some(reason) = objection else {
            return Ok(all().collect());
        };
        // Advice to restore is safe only now that no cluster can be alive, and that all members will
        // name the same one to restore on.
        let first = first.filter(|_| objections().all(|(_, it)| !it.is_pending));
        Err(Obstacle {
            restore: first.and_then(|(name, it)| Some((name.clone(), it.restore.clone()?))),
            ..Obstacle::new(reason, self.responses)
        })
    }

    /// Decides while peers report one cluster.
    fn join(&self, cluster_id: u64) -> Step {
        if let Some(step) = self.id.and_then(|id| self.start_as(id)) {
            return step;
        }
        if let Some(placement) = self.inherited_place() {
            return Step::Start(placement);
        }
        let admitters = self.views().filter(|(_, view)| view.can_admit());
        match admitters.min_by_key(|(_, view)| view.preference()) {
            Some(_) if self.id.is_none() => Step::Reserve,
            Some((position, view)) => match self.role_to_adopt(view) {
                Some(role) => Step::Adopt(role),
                None => Step::Request {
                    position,
                    cluster_id,
                },
            },
            None if self.views().next().is_none() => {
                self.wait("the cluster's members are starting")
            }
            None if self.views().all(|(_, it)| it.lacks_flag) => {
                self.wait("no running member has --auto-join")
            }
            None => Step::Wait(Obstacle {
                hint: Some(NO_LEADER_HINT),
                ..Obstacle::new(
                    "the cluster has no leader, and a lost quorum is never repaired automatically",
                    self.responses,
                )
            }),
        }
    }

    /// Returns the role of the member that this one replaces, unless the reserved ID has that role.
    fn role_to_adopt(&self, view: &View) -> Option<Role> {
        let own = self.own();
        let is_old = |it: &&Member| it.name == own.name && shares_url(it, &own.peer_urls);
        let role = Role::of(view.members.iter().find(is_old)?);
        (role != Role::of_reserved(self.id?)).then_some(role)
    }

    /// Returns whether a peer knows that a member has run under `id`, or that it was removed.
    fn is_used(&self, id: u64) -> bool {
        self.views().any(|(_, view)| {
            let has_published = |member: &Member| !member.client_urls.is_empty();
            view.removed.contains(&id) || view.member(id).is_some_and(has_published)
        })
    }

    /// Returns the next step if the cluster knows the reserved ID.
    fn start_as(&self, id: u64) -> Option<Step> {
        if self.views().any(|(_, view)| view.removed.contains(&id)) {
            return Some(Step::Leave);
        }
        if self.is_used(id) {
            return Some(Step::Reserve);
        }
        let is_own = |member: &Member| member.id == id && member.name == self.own().name;
        let mut views = self.views().map(|(_, view)| view);
        if let Some(view) = views.find(|view| view.initial.iter().any(is_own)) {
            return Some(Step::Start(Placement::Initial(view.initial.clone())));
        }
        let view = self.newest(|view| view.members.iter().any(is_own))?;
        Some(Step::Start(self.place_in(view, id, false)))
    }

    /// Returns the place under an ID that an operator has added for this member.
    ///
    /// A member never takes its old ID, not even as one of two voters, which the other cannot remove.
    /// Its volume may only have failed to mount, and would then return as an old copy that can vote.
    fn inherited_place(&self) -> Option<Placement> {
        let view = self.newest(|view| !view.members.is_empty())?;
        let mut members = view.members.iter();
        let record = members.find(|member| shares_url(member, &self.own().peer_urls))?;
        if !record.name.is_empty() || self.is_used(record.id) {
            return None;
        }
        // A voter that does not respond may know better.
        let mut others = view
            .members
            .iter()
            .filter(|it| !it.is_learner && it.id != record.id);
        let is_new = others.all(|other| self.views().any(|(_, it)| it.id == other.id));
        Some(self.place_in(view, record.id, !is_new))
    }

    /// Returns the most recent of the views that satisfy `is_wanted`.
    fn newest(&self, is_wanted: impl Fn(&View) -> bool) -> Option<&View> {
        let views = self.views().map(|(_, view)| view);
        views
            .filter(|view| is_wanted(view))
            .max_by_key(|view| view.applied)
    }

    /// Returns the place of member `id` in a view. Bootstrap finds the own member by its name.
    fn place_in(&self, view: &View, id: u64, may_have_run: bool) -> Placement {
        let name = &self.own().name;
        let mut members = view.members.clone();
        for member in &mut members {
            if member.id == id {
                member.name.clone_from(name);
            } else if member.name == *name {
                member.name.clear();
            }
        }
        Placement::Existing {
            cluster_id: view.cluster_id,
            members,
            may_have_run,
        }
    }
}

#[cfg(test)]
mod tests;
