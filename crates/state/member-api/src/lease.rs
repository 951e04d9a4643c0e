//! The Lease service.

use std::future::Future;
use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;

use super::Caller;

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

    /// Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist.
    fn lease_renew(
        &self,
        caller: &Caller,
        id: i64,
    ) -> impl Future<Output = Result<i64, Error>> + Send;

    /// Renews, in one step, those leases that need no individual waiting. Returns the TTLs of a prefix
    /// of `ids`. The caller must use [`Self::lease_renew`] for the rest, and where the TTL is 0.
    /// A negative TTL means that the lease does not exist.
    fn lease_renew_batch(
        &self,
        caller: &Caller,
        ids: &[i64],
    ) -> impl Future<Output = Vec<i64>> + Send;

    /// Fast path of [`Self::lease_renew`] for a request that arrived at `at`. Returns the TTL in
    /// seconds, or `None` if the renewal needs a permission check, another member or any waiting,
    /// or if the member is stopping or quarantined.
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
