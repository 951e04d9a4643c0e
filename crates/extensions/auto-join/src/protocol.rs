//! The two peer routes and their JSON messages.

use std::sync::Arc;

use data_dir::{PeerView, member_list};
use http::StatusCode;
use membership::Member;
use peer_transport::ClientError;
use peer_transport::routes::{self, Route, RouteResponse};
use primitives::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum size of a status. Each member that was ever removed takes about 20 bytes.
const MAX_STATUS_BYTES: usize = 1 << 20;

/// Responds with the state of the process, whether or not it runs a member.
pub(crate) const STATUS_ROUTE: Route = Route {
    needs_cluster_id: false,
    max_response_bytes: MAX_STATUS_BYTES,
    ..Route::get("/members/auto-join")
};

/// Takes the next steps towards making the sender a voter. The body of an error says why it cannot.
pub(crate) const JOIN_ROUTE: Route = Route {
    needs_cluster_id: false,
    max_response_bytes: MAX_STATUS_BYTES,
    ..Route::post("/members/auto-join/request")
};

/// The response on [`STATUS_ROUTE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub(crate) enum Status {
    /// The data directory is empty.
    Empty(Vacancy),
    /// The member has data or is creating it, and does not run yet.
    Starting { cluster_id: Option<u64> },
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
pub(crate) struct Vacancy {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Survivor {
    pub cluster_id: u64,
    pub id: u64,
    /// The consistent index of its database.
    pub applied: u64,
    /// Whether its log is incomplete, so that it does not vote.
    pub is_catching_up: bool,
}

/// A reason not to form a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Objection {
    pub reason: String,
    /// The command that restores a backup on the objecting member.
    pub restore: Option<String>,
    /// The member has not finished its checks.
    pub is_pending: bool,
}

impl Objection {
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            restore: None,
            is_pending: false,
        }
    }

    pub fn pending(reason: &str) -> Self {
        Self {
            is_pending: true,
            ..Self::new(reason)
        }
    }
}

/// A running member's view of its cluster, as of the last entry that it has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct View {
    pub cluster_id: u64,
    pub id: u64,
    /// The leader's ID, or 0.
    pub leader: u64,
    pub applied: u64,
    /// Whether it is a learner that asks to be promoted.
    pub is_joining: bool,
    /// Whether its log is incomplete, so that it does not vote.
    #[serde(default)]
    pub is_catching_up: bool,
    #[serde(with = "member_list")]
    pub members: Vec<Member>,
    pub removed: Vec<u64>,
    /// The cluster's initial members, if it is one of them.
    #[serde(with = "member_list")]
    pub initial: Vec<Member>,
    /// The view comes from `/members` of a peer without `--auto-join`.
    #[serde(skip)]
    pub lacks_flag: bool,
}

impl View {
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

    /// Returns the part of the view that the plan of a start takes as evidence.
    pub fn evidence(&self) -> PeerView {
        let ids = |are_learners| {
            let members = self.members.iter();
            let chosen = members.filter(|it| it.is_learner == are_learners);
            chosen.map(|it| it.id).collect()
        };
        PeerView {
            id: self.id,
            leader: self.leader,
            voters: ids(false),
            learners: ids(true),
        }
    }

    /// Returns whether it is worth sending a [`JoinRequest`] to this member.
    pub fn can_admit(&self) -> bool {
        let is_voter = self.member(self.id).is_some_and(|own| !own.is_learner);
        is_voter && self.leader != 0 && !self.lacks_flag
    }

    /// Returns the sort key by which all joiners prefer the same member, and so take turns.
    pub fn preference(&self) -> (bool, u64) {
        (self.leader != self.id, self.id)
    }
}

/// The request on [`JOIN_ROUTE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub cluster_id: u64,
    pub id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    /// The sender runs as a learner, and has just completed a linearizable read.
    pub has_caught_up: bool,
}

/// Returns a message as JSON.
pub(crate) fn encode(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("the messages have no maps and no floats")
}

/// Parses a response on [`STATUS_ROUTE`]. Returns `None` if the peer lacks the route.
pub(crate) fn parse_status(response: RouteResponse) -> Result<Option<Status>, ClientError> {
    let parse = |response: RouteResponse| serde_json::from_slice(response.body());
    let status = routes::found(response)?.map(parse).transpose();
    status.map_err(|error| ClientError::InvalidResponse(error.to_string()))
}

/// Returns the reason if a response on [`JOIN_ROUTE`] is a rejection.
pub(crate) fn rejection(response: &RouteResponse) -> Option<String> {
    let reason = || {
        String::from_utf8_lossy(response.body())
            .trim_end()
            .to_owned()
    };
    (!response.status().is_success()).then(reason)
}

/// Returns whether two members cannot be in one cluster, because they have a peer URL in common.
pub(crate) fn shares_url(member: &Member, urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| urls.contains(url))
}

/// The status of a process that runs no member. Clones share it.
#[derive(Clone, Debug)]
pub struct Announcement(Arc<Mutex<Status>>);

impl Announcement {
    /// Returns the announcement of a process that has not looked at its data directory yet.
    pub fn starting() -> Self {
        Self(Arc::new(Mutex::new(Status::Starting { cluster_id: None })))
    }

    /// Returns the announcement of a member that was removed.
    pub fn removed() -> Self {
        Self(Arc::new(Mutex::new(Status::Removed)))
    }

    /// Returns whether the process idles after a removal.
    pub fn is_removed(&self) -> bool {
        *self.0.lock() == Status::Removed
    }

    pub(crate) fn set(&self, status: Status) {
        *self.0.lock() = status;
    }

    /// Responds to a request on the peer port.
    pub fn respond(&self, path: &str) -> RouteResponse {
        if STATUS_ROUTE.matches(path) {
            return routes::json(encode(&*self.0.lock()));
        }
        routes::respond(StatusCode::SERVICE_UNAVAILABLE, "no member is running\n")
    }
}
