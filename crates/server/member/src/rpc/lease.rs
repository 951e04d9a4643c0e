//! Lease API. Only the leader tracks lease deadlines; renewals are not replicated.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use bytes::Bytes;
use lease::Outcome;
use member_api::{Auth as _, Caller, KeepAlive, Lease, Requirement, State as _};
use peer_transport::LeaseLookup;

use crate::rpc::kv::expect_response;
use crate::{Member, renewals};

/// How long a lease request waits for this member to apply an entry that its WAL has, as in etcd.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay between attempts of a lease request, for example while an expired lease is being revoked.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Lease for Member {
    /// Grants a lease. With ID 0, this member chooses the ID.
    async fn lease_grant(
        &self,
        caller: &Caller,
        mut request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, api::Error> {
        self.authorize(caller, Requirement::User).await?;
        let is_generated_id = request.id == 0;
        let response = loop {
            while is_generated_id && request.id == 0 {
                request.id = (self.log.next_id() & (i64::MAX as u64)) as i64;
            }
            match self.propose_for(caller, Op::LeaseGrant(request)).await {
                // Another member or a client may have chosen the same ID.
                Err(api::Error::LeaseExist) if is_generated_id => request.id = 0,
                result => break result?,
            }
        };
        let mut response = expect_response!(response, LeaseGrant);
        self.fill_header(&mut response.header);
        Ok(response)
    }

    async fn lease_revoke(
        &self,
        caller: &Caller,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, api::Error> {
        self.authorize(caller, Requirement::User).await?;
        let op = Op::LeaseRevoke(request);
        let response = self.propose_for(caller, op).await?;
        let mut response = expect_response!(response, LeaseRevoke);
        self.fill_header(&mut response.header);
        Ok(response)
    }

    fn lease_keep_alive<'a>(
        &'a self,
        caller: &'a Caller,
        leaves_if_stuck: bool,
    ) -> impl KeepAlive + 'a {
        renewals::Stream::new(self, caller, leaves_if_stuck)
    }

    fn lease_renew_now(&self, id: i64, at: Instant) -> Option<i64> {
        // This path must not block, which a failpoint that sleeps would do.
        let may_sleep = failpoint::may_sleep!(beforeCheckpointInLeaseRenew);
        let may_be_refused =
            self.auth.enabled() || self.is_stopping() || self.serving.is_quarantined();
        if may_sleep || may_be_refused {
            return None;
        }
        let Outcome::Renewed(ttl) = self.leases.renew_as_sole_voter(id, at, self.applied())? else {
            return None;
        };
        failpoint::pass!(beforeCheckpointInLeaseRenew);
        Some(ttl)
    }

    async fn lease_time_to_live(
        &self,
        caller: &Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        self.check_quarantine(caller)?;
        if !request.keys {
            self.authorize(caller, Requirement::User).await?;
            return Ok(self.find_time_to_live(request).await?.lease);
        }
        // Every member knows the keys attached to a lease.
        let ids = &[request.id];
        let check = || self.check_lease_reads(caller, Requirement::User, ids);
        let read = |()| async move {
            let revision = self.auth.revision();
            let found = self.find_time_to_live(request).await?;
            self.check_leaders_keys(caller, &found).await?;
            self.check_auth_revision(revision).map(|()| found.lease)
        };
        self.read_permitted(check, read).await
    }

    async fn lease_leases(&self, caller: &Caller) -> Result<Vec<i64>, api::Error> {
        self.check_quarantine(caller)?;
        if self.has_open_overview() {
            return Ok(self.list_leases().await);
        }
        let read = || async move {
            let revision = self.auth.revision();
            let leases = self.list_leases().await;
            let check = || self.check_lease_reads(caller, Requirement::Overview, &leases);
            self.check_settled(check).await?;
            self.check_auth_revision(revision).map(|()| leases)
        };
        self.read_as(caller, Requirement::Overview, read).await
    }
}

impl Member {
    /// Returns the IDs of all leases, in the order of their expiry.
    async fn list_leases(&self) -> Vec<i64> {
        let (listing, revoked_by) = self.leases.list();
        if let Some(index) = revoked_by {
            // A client that misses a lease must not find its keys afterwards. If apply stalls, the
            // listing is still served, as in etcd.
            let limit = self.limits.request_timeout;
            let _ = self.log.wait_applied_for(index, limit).await;
        }
        listing.sorted()
    }

    /// Fails unless the caller meets `requirement`, and may read the keys of all of these leases.
    async fn check_lease_reads(
        &self,
        caller: &Caller,
        requirement: Requirement<'_>,
        ids: &[i64],
    ) -> Result<(), api::Error> {
        self.authorize(caller, requirement).await?;
        if !self.auth.enabled() {
            return Ok(());
        }
        let info = self.identify(caller).await?;
        self.leases.check_reads(&self.auth, (&info).into(), ids)
    }

    /// Fails unless the caller may read the keys in the leader's response. If both they and their
    /// permissions are newer than this member's state, the member catches up first.
    async fn check_leaders_keys(
        &self,
        caller: &Caller,
        found: &LeaseLookup,
    ) -> Result<(), api::Error> {
        let response = &found.lease;
        // The lock is taken for each key, because a lease may have millions, and apply needs it.
        let is_known = |key: &Bytes| self.leases.lease_of(key) == Some(response.id);
        if found.auth_revision > self.enabled_auth_revision() && !response.keys.iter().all(is_known)
        {
            self.linearizable().await?;
        }
        let info = self.identify(caller).await?;
        let keys = |_| &response.keys;
        self.auth
            .permissions()
            .check_lease_read((&info).into(), response.id, &keys)
    }

    /// Returns the revision of the permissions, or 0 if authentication is off.
    fn enabled_auth_revision(&self) -> u64 {
        if self.auth.enabled() {
            self.auth.revision()
        } else {
            0
        }
    }

    /// Waits until all committed entries are applied, because any write may attach a key to lease `id`.
    async fn wait_before_lookup(&self, id: i64) -> Result<(), api::Error> {
        self.wait_for_entry(id, self.log.committed()).await
    }

    /// Waits until the committed entry `index` is applied, for a request about lease `id`.
    ///
    /// Unlike etcd's, a leader's commit index runs ahead of its slow WAL, so the wait for the WAL does
    /// not count towards [`APPLY_TIMEOUT`]. It does for ID 0, with which peers ask whether apply lags.
    pub(crate) async fn wait_for_entry(&self, id: i64, index: u64) -> Result<(), api::Error> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            let awaits_wal = id != 0 && self.log.status().committable < index;
            match self.log.wait_applied_for(index, APPLY_TIMEOUT).await {
                Err(api::Error::TimeoutWaitAppliedIndex)
                    if awaits_wal && self.is_leader() && self.runtime.now() < deadline => {}
                result => return result,
            }
        }
    }

    /// Fails if the deadline of a lease request has passed, or the member is stopping.
    pub(crate) fn check_lease_deadline(&self, deadline: Instant) -> Result<(), api::Error> {
        if self.is_stopping() {
            Err(api::Error::Stopped)
        } else if self.runtime.now() < deadline {
            Ok(())
        } else if self.log.leader() == 0 {
            Err(api::Error::NoLeader)
        } else {
            Err(api::Error::Timeout)
        }
    }

    /// Sleeps before a retry, unless [`Self::check_lease_deadline`] fails.
    pub(crate) async fn wait_before_lease_retry(
        &self,
        deadline: Instant,
    ) -> Result<(), api::Error> {
        self.check_lease_deadline(deadline)?;
        self.runtime.sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    async fn find_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<LeaseLookup, api::Error> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            let found = match self.leader_urls() {
                Some(urls) => self.time_to_live_at_leader(&urls, request).await,
                None if self.is_leader() => {
                    self.wait_before_lookup(request.id).await?;
                    failpoint::pass_async!(beforeLookupWhenLeaseTimeToLive);
                    match self.time_to_live_locally(&request) {
                        // This member has just gained or lost leadership.
                        Err(lease::Error::NotPrimary) => None,
                        found => Some(found.unwrap_or_else(|_| no_lease(request.id))),
                    }
                }
                None => None,
            };
            if let Some(mut found) = found {
                found.lease.header = Some(self.header());
                return Ok(found);
            }
            self.wait_before_lease_retry(deadline).await?;
        }
    }

    /// Forwards a TTL query to the leader. Returns `None` if the caller must retry.
    async fn time_to_live_at_leader(
        &self,
        urls: &[String],
        request: pb::LeaseTimeToLiveRequest,
    ) -> Option<LeaseLookup> {
        let timeout = self.limits.request_timeout;
        for url in urls {
            let forwarded = self.network.lease_time_to_live(url, request, timeout);
            match self.unless_leader_changes(forwarded).await? {
                Ok(response) => return Some(response),
                Err(peer_transport::ForwardError::Remote(peer_transport::LeaseError::NotFound)) => {
                    return Some(no_lease(request.id));
                }
                Err(error) => {
                    tracing::debug!(url, %error, "failed to ask the leader for a lease");
                }
            }
        }
        None
    }

    fn time_to_live_locally(
        &self,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<LeaseLookup, lease::Error> {
        let (time, keys) = self.leases.time_to_live(request.id, request.keys)?;
        let lease = pb::LeaseTimeToLiveResponse {
            header: None,
            id: request.id,
            ttl: time.ttl,
            granted_ttl: time.granted_ttl,
            keys,
        };
        // Read after the keys, so that it is no older than they are.
        let auth_revision = self.enabled_auth_revision();
        Ok(LeaseLookup {
            lease,
            auth_revision,
        })
    }

    /// Returns the TTL of a lease for a peer that considers this member the leader.
    pub(crate) async fn time_to_live_for_peer(
        &self,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<LeaseLookup, api::Error> {
        self.wait_before_lookup(request.id).await?;
        failpoint::pass_async!(beforeLookupWhenForwardLeaseTimeToLive);
        self.time_to_live_locally(request)
            .map_err(|error| match error {
                lease::Error::NotPrimary => api::Error::NotPrimaryLessor,
                _ => api::Error::LeaseNotFound,
            })
    }

    /// Fails if the auth revision is no longer `revision`. Unlike key reads, lease requests accept
    /// a token from an older auth revision.
    fn check_auth_revision(&self, revision: u64) -> Result<(), api::Error> {
        if self.auth.enabled() && self.auth.revision() != revision {
            return Err(api::Error::AuthOldRevision);
        }
        Ok(())
    }
}

/// Returns the response for a lease that does not exist.
fn no_lease(id: i64) -> LeaseLookup {
    let mut missing = LeaseLookup::default();
    missing.lease.id = id;
    missing.lease.ttl = -1;
    missing
}
