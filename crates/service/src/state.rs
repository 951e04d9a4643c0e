//! What a member knows of itself.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;

/// Versions as `/version` tells them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// Of the program, as `3.7.1`.
    pub server: String,
    /// Of the cluster, as `3.7.0`; empty while undecided.
    pub cluster: String,
    /// Of the data, as `3.7.0`; empty while unknown.
    pub storage: String,
}

/// State of raft as `/debug/vars` tells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member.
    pub id: u64,
    /// Current term.
    pub term: u64,
    /// Who got this member's vote; 0 if nobody.
    pub vote: u64,
    /// Last committed entry.
    pub commit: u64,
    /// Last applied entry.
    pub applied: u64,
    /// The leader; 0 if there is none.
    pub leader: u64,
}

/// A member that does not start with its data any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The member.
    pub id: u64,
    /// When it said so, as time since 1970.
    pub since: Duration,
    /// Why, in its words.
    pub reason: String,
}

/// How far a member is, as the leader thinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member.
    pub id: u64,
    /// The last entry that it is known to have.
    pub matched: u64,
    /// The next entry that it is sent.
    pub next: u64,
    /// Whether it has answered lately.
    pub active: bool,
}

/// Numbers that `/metrics` reads when it is asked.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Gauges {
    /// How often this member saw the leader change since it started.
    pub leader_changes: u64,
    /// Index of the last committed entry.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Proposals that wait for their result.
    pub proposals_pending: u64,
    /// Limit of the database file in bytes; negative means none.
    pub quota_bytes: i64,
    /// Allocated bytes of the database file.
    pub db_size: u64,
    /// Bytes of the database file in use.
    pub db_size_in_use: u64,
    /// Bytes of values that are kept in memory.
    pub cached_bytes: u64,
    /// How often users, roles or permissions were changed.
    pub auth_revision: u64,
    /// Read transactions open on the database file.
    pub open_reads: u64,
    /// Revision of the store.
    pub current_revision: i64,
    /// Revision up to which history is gone; negative if none is.
    pub compact_revision: i64,
    /// Keys in the index, deleted ones that are not compacted included.
    pub keys: u64,
    /// Watch streams.
    pub watch_streams: u64,
    /// Watchers on all streams.
    pub watchers: u64,
    /// Watchers that lag.
    pub slow_watchers: u64,
    /// Events that wait to be sent.
    pub pending_events: u64,
}

/// What gRPC services and HTTP endpoints ask before they answer, and what operators are told.
pub trait State {
    /// A header for an answer given now.
    fn header(&self) -> pb::ResponseHeader;

    /// Whether this member knows a leader.
    fn has_leader(&self) -> bool;

    /// Whether this member leads.
    fn is_leader(&self) -> bool;

    /// Whether the member can answer as the cluster wants it: it may have started too short a time ago. `alone` says that
    /// without a leader its own data are enough.
    fn is_settled(&self, _alone: bool) -> bool {
        true
    }

    /// Waits until it can; fails when that takes too long.
    fn settled(&self) -> impl Future<Output = Result<(), Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Whether this member only listens.
    fn is_learner(&self) -> bool;

    /// Whether a write of this cost in bytes fits; raises the alarm when it does not. Asked before the request is
    /// looked at any closer.
    fn check_quota(&self, cost: i64) -> Result<(), Error>;

    /// What `/version` tells.
    fn versions(&self) -> Versions;

    /// What `/debug/vars` tells.
    fn raft_status(&self) -> RaftStatus;

    /// How far the leader, if this member is it, thinks the members are, for `/debug/vars`.
    fn raft_progress(&self) -> Vec<MemberProgress> {
        Vec::new()
    }

    /// What `/metrics` reads.
    fn gauges(&self) -> Gauges;

    /// Ids of the members of the cluster, this one included, for `/metrics`.
    fn member_ids(&self) -> Vec<u64> {
        Vec::new()
    }

    /// The other members that gave their data up and are still members, for `/metrics`.
    fn given_up(&self) -> Vec<GivenUp> {
        Vec::new()
    }

    /// What is wrong with this member's data, for `/readyz`; `None` if nothing is.
    fn corruption(&self) -> Option<String> {
        None
    }

    /// Whether the member votes but serves no data, because its data is corrupt.
    fn is_quarantined(&self) -> bool {
        false
    }

    /// Completes once the member is quarantined, with the error that ends open streams.
    fn quarantined(&self) -> impl Future<Output = Error> + Send {
        std::future::pending()
    }

    /// Whether the server serves, as clients are told that ask before they call.
    fn serving(&self) -> tokio::sync::watch::Receiver<bool>;

    /// Where watchers are registered.
    fn watch_hub(&self) -> &Arc<watch::Hub>;
}
