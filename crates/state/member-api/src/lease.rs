//! The Lease service.

use std::future::Future;
use std::task::{Context, Poll};
use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;

use super::Caller;

/// The renewals of one keep-alive stream.
pub trait KeepAlive: Send {
    /// Adds a request to renew lease `id`. It proceeds while the replies are polled.
    fn push(&mut self, id: i64);

    /// Polls for the reply to the oldest request that has none yet. There must be such a request.
    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<KeepAliveReply>;

    /// Returns the memory that the requests without a reply use, in bytes.
    fn bytes(&self) -> usize;
}

/// The reply to a request on a keep-alive stream.
#[derive(Debug)]
pub struct KeepAliveReply {
    /// The lease.
    pub id: i64,
    /// The response, whose TTL is 0 if the lease does not exist. An error ends the stream.
    pub result: Result<pb::LeaseKeepAliveResponse, Error>,
}

/// The Lease service.
pub trait Lease {
    /// Grants a lease.
    fn lease_grant(
        &self,
        caller: &Caller,
        request: pb::LeaseGrantRequest,
    ) -> impl Future<Output = Result<pb::LeaseGrantResponse, Error>> + Send;

    /// Revokes a lease.
    fn lease_revoke(
        &self,
        caller: &Caller,
        request: pb::LeaseRevokeRequest,
    ) -> impl Future<Output = Result<pb::LeaseRevokeResponse, Error>> + Send;

    /// Returns the state of a new keep-alive stream. With `leaves_if_stuck`, a renewal fails once it
    /// has taken an election timeout on a stuck member, so that the client tries another member.
    fn lease_keep_alive<'a>(
        &'a self,
        caller: &'a Caller,
        leaves_if_stuck: bool,
    ) -> impl KeepAlive + 'a;

    /// Fast path of [`Self::lease_keep_alive`] for a request that arrived at `at`. Returns the TTL in
    /// seconds, or `None` if the lease does not exist, if the renewal needs a permission check,
    /// another member or any waiting, or if the member is stopping or quarantined.
    fn lease_renew_now(&self, id: i64, at: Instant) -> Option<i64>;

    /// Returns the remaining TTL of a lease.
    fn lease_time_to_live(
        &self,
        caller: &Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> impl Future<Output = Result<pb::LeaseTimeToLiveResponse, Error>> + Send;

    /// Lists the IDs of all leases, earliest expiry first.
    fn lease_leases(&self, caller: &Caller)
    -> impl Future<Output = Result<Vec<i64>, Error>> + Send;
}
