//! Member status, for frontends and metrics.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;

/// The versions that `/version` reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The server version, such as `3.7.1`.
    pub server: String,
    /// The cluster version, such as `3.7.0`; empty while undecided.
    pub cluster: String,
    /// The storage version, such as `3.7.0`; empty while unknown.
    pub storage: String,
}

/// The Raft status that `/debug/vars` reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member's ID.
    pub id: u64,
    /// Current term.
    pub term: u64,
    /// The member that this one voted for, or 0.
    pub vote: u64,
    /// Last committed entry.
    pub commit: u64,
    /// Last applied entry.
    pub applied: u64,
    /// The leader; 0 if there is none.
    pub leader: u64,
}

/// The notice of a member that has shut down on corruption and will not restart with its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShutdownNotice {
    /// The member's ID.
    pub id: u64,
    /// When the notice arrived, as the time since the Unix epoch.
    pub since: Duration,
    /// The reason that the member gave.
    pub reason: String,
}

/// A member's replication progress, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member's ID.
    pub id: u64,
    /// The last index known to be replicated to the member.
    pub matched: u64,
    /// The next index to send to the member.
    pub next: u64,
    /// Whether the member has responded recently.
    pub active: bool,
}

/// Values that are read from the member when `/metrics` is scraped.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Gauges {
    /// Leader changes seen since startup.
    pub leader_changes: u64,
    /// Index of the last committed entry that the WAL has synced.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Requests that were proposed to a leader and wait for their result.
    pub proposals_pending: u64,
    /// The backend quota in bytes; negative means unlimited.
    pub quota_bytes: i64,
    /// Allocated bytes of the database file.
    pub db_size: u64,
    /// Bytes of the database file in use.
    pub db_size_in_use: u64,
    /// Size of the value cache in bytes.
    pub cached_bytes: u64,
    /// Revision of the auth store.
    pub auth_revision: u64,
    /// Read transactions open on the database file.
    pub open_reads: u64,
    /// Revision of the store.
    pub current_revision: i64,
    /// The compacted revision; negative if there was no compaction.
    pub compact_revision: i64,
    /// Keys in the index, including deleted ones that are not compacted yet.
    pub keys: u64,
    /// Watch streams.
    pub watch_streams: u64,
    /// Watchers on all streams.
    pub watchers: u64,
    /// Unsynced watchers.
    pub slow_watchers: u64,
    /// Events that wait to be sent.
    pub pending_events: u64,
}

/// A call that needs a quorum, from a client that tries another member if it is refused. Such clients
/// send `client-api-version`, and retry as Go's does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entrant {
    /// The time until the call's deadline, if it has one.
    pub remaining: Option<Duration>,
    /// Whether the method is Range.
    pub is_range: bool,
    /// Whether the call would be proposed, and its failure so counts as that of a proposal.
    pub is_proposal: bool,
}

/// The member state that gRPC services and HTTP endpoints check and report.
pub trait State {
    /// Returns a response header for the current state.
    fn header(&self) -> pb::ResponseHeader;

    /// Returns whether this member knows a leader.
    fn has_leader(&self) -> bool;

    /// Like [`Self::has_leader`], but also true at the start of an early election or a leadership transfer.
    /// Calls fail with `no leader` only if this is false, because clients treat that error as final.
    fn has_or_expects_leader(&self) -> bool {
        self.has_leader()
    }

    /// Returns whether this member is the leader or is connected to it.
    fn reaches_leader(&self) -> bool {
        self.has_leader()
    }

    /// Returns whether this member is the leader.
    fn is_leader(&self) -> bool;

    /// Returns whether clients should leave because this member's log or apply is stuck while a quorum
    /// makes progress, or because its messages do not reach the leader.
    fn is_stuck(&self) -> bool {
        false
    }

    /// Returns whether entries have waited for a request timeout without any being committed.
    fn is_commit_stalled(&self) -> bool {
        false
    }

    /// Returns whether the member has a leader and is not stuck.
    fn can_serve(&self) -> bool {
        true
    }

    /// Briefly holds a call while the member cannot serve, and then refuses it with an error that its
    /// client retries. Must precede every effect of the call.
    fn hold_or_refuse(&self, _entrant: Entrant) -> impl Future<Output = Result<(), Error>> + Send {
        std::future::ready(Ok(()))
    }

    /// Returns whether reads wait for the installation of a received snapshot.
    fn is_rebuilding(&self) -> bool {
        false
    }

    /// Returns whether this member is a learner.
    fn is_learner(&self) -> bool;

    /// Checks that a write of `cost` bytes fits the quota, and raises the NOSPACE alarm if not.
    /// Called before any other validation of the request.
    fn check_quota(&self, cost: u64) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns the versions for `/version`.
    fn versions(&self) -> Versions;

    /// Returns the Raft status for `/debug/vars`.
    fn raft_status(&self) -> RaftStatus;

    /// Returns the replication progress of all members for `/debug/vars`; empty unless this member
    /// is the leader.
    fn raft_progress(&self) -> Vec<MemberProgress> {
        Vec::new()
    }

    /// Returns the gauge values for `/metrics`.
    fn gauges(&self) -> Gauges;

    /// Returns the IDs of all members, including this one, for `/metrics`.
    fn member_ids(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Returns the notices of peers that shut down on corruption and are still members, for
    /// `/metrics`.
    fn peer_shutdown_notices(&self) -> Vec<ShutdownNotice> {
        Vec::new()
    }

    /// Describes the corruption of this member's data, if any, for `/readyz`.
    fn corruption(&self) -> Option<String> {
        None
    }

    /// Returns whether the member votes but serves no data, because its data is corrupt or in doubt.
    fn is_quarantined(&self) -> bool {
        false
    }

    /// Completes once the member is quarantined, with the error that ends open streams.
    fn quarantined(&self) -> impl Future<Output = Error> + Send {
        std::future::pending()
    }

    /// Subscribes to the serving status that the gRPC health service reports.
    fn serving(&self) -> tokio::sync::watch::Receiver<bool>;

    /// Returns the watch hub, with which watchers are registered.
    fn watch_hub(&self) -> &Arc<watch::Hub>;
}
