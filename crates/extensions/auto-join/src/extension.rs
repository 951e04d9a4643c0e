//! The extension of a running member: its status, and its own promotion.

use std::sync::Arc;

use data_dir::peer::{Status, View};
use data_dir::{Fork, JoinRecord, Removal};
use http::StatusCode;
use member::extension::{Condition, Extension, MemberView, Peers, Reconfigure};
use peer_transport::BoxFuture;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};

use crate::admission::{Admission, locate};
use crate::arrival::{Origin, Started};
use crate::credentials::Credentials;
use crate::gather::gather;
use crate::protocol::{JOIN_ROUTE, JoinRequest, STATUS_ROUTE, encode, rejection};
use crate::removals::Removals;
use crate::role::Role;

/// Number of failed requests for promotion per warning.
const ATTEMPTS_PER_WARNING: u32 = 20;
/// How often a learner checks for its promotion between two requests for it.
const CHECKS_PER_ATTEMPT: u32 = 20;

/// Reports the cluster to empty members, admits them, and gets this member promoted.
pub struct AutoJoin {
    record: JoinRecord,
    forks: Vec<Fork>,
    removals: Removals,
    origin: Origin,
    admission: Admission,
}

impl AutoJoin {
    /// Creates the extension, with the result of [`crate::Arrival::confirm`].
    pub fn new(
        started: Started,
        view: MemberView,
        peers: Peers,
        reconfigure: Reconfigure,
        credentials: Credentials,
    ) -> Self {
        let admission = Admission {
            view,
            peers,
            reconfigure,
            credentials,
            turn: tokio::sync::Mutex::default(),
        };
        Self {
            record: started.record,
            forks: started.forks,
            removals: started.removals,
            origin: started.origin,
            admission,
        }
    }

    /// Returns whether a member that learns of its removal now must start over and join, instead of
    /// idling. That holds if it has not been part of the cluster since its restart: the start would
    /// have done the same, had a peer responded in time.
    pub fn rejoins_after_removal(&self) -> bool {
        self.origin == Origin::Restart && !self.admission.view.is_published()
    }

    /// Returns whether this member has joined a running cluster by itself, and is no voter yet.
    pub fn awaits_promotion(&self) -> bool {
        self.record.initial.is_empty() && self.status().is_joining
    }

    fn status(&self) -> View {
        let view = &self.admission.view;
        let leader = view.leader();
        let applied = view.applied();
        let is_catching_up = view.condition() == Condition::CatchingUp;
        let membership = view.membership();
        let is_voter = membership.local().is_some_and(|own| !own.is_learner);
        let forks = self.forks.iter();
        let forks = forks.filter(|fork| fork.has_happened(&membership, applied));
        View {
            cluster_id: view.cluster_id,
            id: view.id,
            leader,
            applied,
            is_joining: self.record.has_chosen_id
                && !is_voter
                && Role::of_reserved(view.id) == Role::Voter,
            is_catching_up,
            members: membership.members().cloned().collect(),
            removed: membership.removed().collect(),
            initial: self.record.initial.clone(),
            forks: forks.cloned().collect(),
            removals: self.removals.list(),
            lacks_flag: false,
        }
    }

    fn announced_status(&self) -> Status {
        let view = &self.admission.view;
        // Until the forced removals are applied, the view would pass for that of a mere survivor.
        // `etcdutl recover` logs such removals too, and leaves no record of that.
        let may_be_forced = self.origin == Origin::Forced || view.is_replaying_alone();
        if may_be_forced && !view.is_published() {
            let cluster_id = Some(view.cluster_id);
            return Status::Starting { cluster_id };
        }
        Status::Running(self.status())
    }

    /// Asks for this member's promotion until it is a voter.
    async fn become_voter(self: Arc<Self>) {
        let view = &self.admission.view;
        let mut failures = 0;
        while self.status().is_joining && !view.is_stopping() {
            if view.is_published()
                && let Err(reason) = self.request_promotion().await
            {
                failures += 1;
                if failures % ATTEMPTS_PER_WARNING == 0 {
                    tracing::warn!(reason, "this learner has not been promoted yet");
                }
            }
            view.runtime.sleep(view.intervals.promotion).await;
        }
    }

    async fn request_promotion(&self) -> Result<(), String> {
        let Admission { view, peers, .. } = &self.admission;
        let others = peers.all();
        let statuses = others.iter().map(|peer| locate(view, peers, &peer.urls));
        let is_enough = |found: &Result<(_, Status), _>| {
            found.as_ref().is_ok_and(|(_, status)| status.can_admit())
        };
        let grace = view.intervals.promotion;
        let statuses = gather(view.runtime.as_ref(), statuses.collect(), is_enough, grace).await;
        let admitters = statuses
            .iter()
            .zip(&others)
            .filter_map(|(status, peer)| match status {
                Some(Ok((url, Status::Running(it)))) if it.id == peer.id && it.can_admit() => {
                    Some((it.preference(), url))
                }
                _ => None,
            });
        let (_, url) = admitters
            .min_by_key(|(preference, _)| *preference)
            .ok_or("no voter with --auto-join has a leader")?;
        view.linearizable()
            .await
            .map_err(|error| format!("it lags: {error}"))?;
        let own = view.membership().local().cloned().unwrap_or_default();
        let request = JOIN_ROUTE.request(encode(&JoinRequest {
            cluster_id: view.cluster_id,
            id: view.id,
            name: own.name,
            peer_urls: own.peer_urls,
            has_caught_up: true,
        }));
        let timeout = 3 * view.limits.request_timeout;
        let urls = std::slice::from_ref(url);
        let response = peers.request(urls, request, timeout, |_, it| Ok(rejection(&it)));
        response
            .await
            .map_err(|error| error.to_string())?
            .map_or(Ok(()), Err)
    }
}

impl Extension for AutoJoin {
    fn start(self: Arc<Self>) {
        let view = self.admission.view.clone();
        view.spawn(self.become_voter());
    }

    /// Clients already have this member's address, and a learner's errors would end their watches.
    fn before_ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let view = &self.admission.view;
            while self.awaits_promotion() {
                view.runtime
                    .sleep(view.intervals.promotion / CHECKS_PER_ATTEMPT)
                    .await;
            }
        })
    }

    fn member_removed(&self, id: u64, had_run: bool) {
        let view = &self.admission.view;
        let remaining = view.membership().members().map(|it| it.id).collect();
        self.removals.record(Removal {
            id,
            had_run,
            remaining,
        });
    }

    fn routes(&self) -> &'static [Route] {
        &[STATUS_ROUTE, JOIN_ROUTE]
    }

    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async move {
            if request.route == STATUS_ROUTE {
                return routes::json(encode(&self.announced_status()));
            }
            let joiner = match serde_json::from_slice(&request.body) {
                Ok(joiner) => joiner,
                Err(error) => return routes::respond(StatusCode::BAD_REQUEST, error.to_string()),
            };
            match self.admission.admit(&joiner, request.is_verified).await {
                Ok(()) => routes::respond(StatusCode::NO_CONTENT, ""),
                Err(reason) => routes::respond(StatusCode::CONFLICT, reason),
            }
        })
    }
}
