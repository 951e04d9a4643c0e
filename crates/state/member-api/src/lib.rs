//! The client API of a member: one trait per service, and the list of gRPC methods.
//!
//! The frontends depend only on these traits, so they can be tested against a fake and do not
//! depend on the member's internals. An implementation receives validated requests (crate
//! `frontend` rejects malformed ones) and fills in the whole response. That includes the header:
//! the responding member's cluster ID, member ID and term, and its current revision if the
//! operation has none of its own.
//!
//! A dropped future means that the client is gone. [`presence`] covers clients that only may be.

mod audit;
mod auth;
mod caller;
mod cluster;
mod extensions;
mod inspect;
mod kv;
mod lease;
mod maintenance;
pub mod method;
mod partial;
pub mod presence;
mod state;

pub use apply::{Partial, Rest};
pub use audit::{AuditEntry, AuditedCall, Auditor, Connection};
pub use auth::Auth;
pub use caller::{Caller, Requirement};
pub use cluster::Cluster;
pub use extensions::{ActivityRecorder, Backup, BackupFuture, FinishedRequest};
pub use inspect::Inspect;
pub use kv::{Kv, is_read_only, is_serializable};
pub use lease::{KeepAlive, KeepAliveReply, Lease};
pub use maintenance::{Downgrade, Image, Maintenance, Snapshot};
pub use mvcc::DeferredRange;
pub use state::{Entrant, Gauges, MemberProgress, RaftStatus, ShutdownNotice, State, Versions};

/// All client services of one member.
pub trait Frontend:
    State + Auth + Kv + Lease + Cluster + Maintenance + Downgrade + Inspect + Send + Sync + 'static
{
}

impl<M> Frontend for M where
    M: State
        + Auth
        + Kv
        + Lease
        + Cluster
        + Maintenance
        + Downgrade
        + Inspect
        + Send
        + Sync
        + 'static
{
}

/// The start of the error message for a write that a prefix limit has refused.
pub const PREFIX_LIMIT_EXCEEDED: &str = "etcdserver: prefix limit exceeded";
