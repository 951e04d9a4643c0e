//! Leases as clients see them. Only the leader times them; renewing one is not replicated.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use lease::Renewal;
use service::{Auth as _, Caller, Lease, Need, State as _};

use super::Member;
use super::kv::expect_response;

/// How long a renewal waits for this member to apply what is committed before the lease counts as unknown.
const APPLY_WAIT: Duration = Duration::from_secs(1);
/// How often a renewal looks whether an expired lease is gone.
const EXPIRED_POLL: Duration = Duration::from_millis(50);

impl Lease for Member {
    /// Grants a lease; id 0 lets this member choose one.
    async fn lease_grant(
        &self,
        caller: &Caller,
        mut request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, api::Error> {
        self.permit(caller, Need::User).await?;
        let chosen_here = request.id == 0;
        let response = loop {
            while chosen_here && request.id == 0 {
                request.id = (self.proposer.ids.next() & (i64::MAX as u64)) as i64;
            }
            match self.propose_for(caller, Op::LeaseGrant(request)).await {
                // Another member, or a client, can have had the same idea.
                Err(api::Error::LeaseExist) if chosen_here => request.id = 0,
                answer => break answer?,
            }
        };
        let mut response = expect_response!(response, LeaseGrant);
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn lease_revoke(
        &self,
        caller: &Caller,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, api::Error> {
        self.permit(caller, Need::User).await?;
        let op = Op::LeaseRevoke(request);
        let response = self.propose_for(caller, op).await?;
        let mut response = expect_response!(response, LeaseRevoke);
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn lease_renew(&self, caller: &Caller, id: i64) -> Result<i64, api::Error> {
        if self.auth.enabled() {
            self.permit(caller, Need::User).await?;
            let info = self.identify(caller).await?;
            let lessor = self.lessor();
            let keys = |lease| lessor.keys(lease).into_iter().flatten();
            self.auth
                .permissions()
                .check_lease_write((&info).into(), id, &keys)?;
        }
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            let renewed = match self.leader_urls() {
                Some(urls) => self.renew_at_leader(&urls, id).await,
                None if self.still_leads().await => self.renew_here(id).await?,
                None => None,
            };
            match renewed {
                Some(ttl) => return Ok(ttl),
                None => self.retry_lease(deadline).await?,
            }
        }
    }

    fn lease_renew_now(&self, id: i64, at: Instant) -> Option<i64> {
        // This path must not block, which a failpoint that sleeps would do.
        if failpoint::may_sleep!(beforeCheckpointInLeaseRenew)
            || self.auth.enabled()
            || self.is_stopping()
        {
            return None;
        }
        // A sole voter leads as long as it has an index for reads.
        let index = self.node.read_index_now()?;
        if self.applied() < index {
            return None;
        }
        failpoint::pass!(beforeCheckpointInLeaseRenew);
        let now = at.saturating_duration_since(self.epoch);
        match self.lessor().renew(id, now) {
            Ok(Renewal::Renewed {
                ttl,
                clear_checkpoint: false,
            }) => Some(ttl),
            // Who is asked next renews it again, which changes nothing.
            _ => None,
        }
    }

    async fn lease_time_to_live(
        &self,
        caller: &Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        self.check_quarantine(caller)?;
        self.permit(caller, Need::User).await?;
        let info = self.identify(caller).await?;
        let revision = self.auth.revision();
        if request.keys && self.auth.enabled() {
            // What is attached to a lease is known to every member.
            let lessor = self.lessor();
            let keys = |lease| lessor.keys(lease).into_iter().flatten();
            self.auth
                .permissions()
                .check_lease_read((&info).into(), request.id, &keys)?;
        }
        let response = self.find_time_to_live(request).await?;
        if request.keys {
            self.no_change_since(revision)?;
        }
        Ok(response)
    }

    async fn lease_leases(&self, caller: &Caller) -> Result<Vec<i64>, api::Error> {
        self.check_quarantine(caller)?;
        self.permit(caller, Need::User).await?;
        let info = self.identify(caller).await?;
        let revision = self.auth.revision();
        let listing = self.lessor().leases();
        let leases = listing.sorted();
        if self.auth.enabled() {
            let lessor = self.lessor();
            let keys = |lease| lessor.keys(lease).into_iter().flatten();
            let permissions = self.auth.permissions();
            for id in &leases {
                permissions.check_lease_read((&info).into(), *id, &keys)?;
            }
        }
        self.no_change_since(revision)?;
        Ok(leases)
    }
}

impl Member {
    /// Renews a lease by this member's clock; the answer is 0 when there is no such lease, and `None` while that is not
    /// settled.
    async fn renew_here(&self, id: i64) -> Result<Option<i64>, api::Error> {
        // Finding it, clearing its checkpoint and renewing it are one step here.
        failpoint::pass_async!(beforeCheckpointInLeaseRenew);
        let mut renewal = self.lessor().renew(id, self.now());
        if matches!(renewal, Err(lease::Error::NotFound)) {
            // It may be in an entry that is not applied yet.
            self.wait_applied_committed(APPLY_WAIT).await?;
            renewal = self.lessor().renew(id, self.now());
        }
        match renewal {
            Ok(Renewal::Renewed {
                ttl,
                clear_checkpoint,
            }) => {
                if clear_checkpoint {
                    self.clear_checkpoint(id).await;
                }
                Ok(Some(ttl))
            }
            Err(lease::Error::NotFound) => Ok(Some(0)),
            // Its revocation is on the way, or leadership is moving.
            Ok(Renewal::Expired) | Err(_) => Ok(None),
        }
    }

    /// A pause before another try, unless it is too late for one.
    async fn retry_lease(&self, deadline: Instant) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        if self.runtime.now() >= deadline {
            return Err(if self.node.leader() == 0 {
                api::Error::NoLeader
            } else {
                api::Error::Timeout
            });
        }
        self.runtime.sleep(EXPIRED_POLL).await;
        Ok(())
    }

    /// Renews a lease at the leader; `None` if that has to be tried again.
    async fn renew_at_leader(&self, urls: &[String], id: i64) -> Option<i64> {
        let timeout = self.limits.request_timeout;
        for url in urls {
            let asked = self.network.renew_lease(url, id, timeout);
            match self.while_it_leads(asked).await? {
                Ok(ttl) => return Some(ttl),
                Err(peer::ForwardError::Answer(peer::LeaseError::NotFound)) => return Some(0),
                Err(error) => tracing::debug!(url, %error, "failed to renew a lease at the leader"),
            }
        }
        None
    }

    /// Renews a lease for a member that takes this one for the leader.
    pub(crate) async fn renew_for_peer(&self, id: i64) -> Result<i64, api::Error> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        while self.still_leads().await {
            match self.renew_here(id).await? {
                Some(0) => return Err(api::Error::LeaseNotFound),
                Some(ttl) => return Ok(ttl),
                None => self.retry_lease(deadline).await?,
            }
        }
        Err(api::Error::NotPrimaryLessor)
    }

    /// A renewed lease starts over, so the remaining time that was replicated must not outlive it.
    async fn clear_checkpoint(&self, id: i64) {
        let checkpoints = vec![pb::LeaseCheckpoint {
            id,
            remaining_ttl: 0,
        }];
        let op = Op::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
        if let Err(error) = self.propose(op).await {
            tracing::warn!("lease-id" = %format_args!("{id:016x}"), %error, "failed to checkpoint lease");
        }
    }

    async fn find_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            let found = match self.leader_urls() {
                Some(urls) => self.time_to_live_at_leader(&urls, request).await,
                None if self.is_leader() => {
                    self.wait_applied_committed(APPLY_WAIT).await?;
                    failpoint::pass_async!(beforeLookupWhenLeaseTimeToLive);
                    match self.time_to_live_here(&request) {
                        // Just elected, or just not any more.
                        Err(lease::Error::NotPrimary) => None,
                        found => Some(found.unwrap_or_else(|_| no_lease(request.id))),
                    }
                }
                None => None,
            };
            if let Some(response) = found {
                let header = Some(self.header());
                return Ok(pb::LeaseTimeToLiveResponse { header, ..response });
            }
            self.retry_lease(deadline).await?;
        }
    }

    /// What the leader knows of a lease; `None` if it has to be asked again.
    async fn time_to_live_at_leader(
        &self,
        urls: &[String],
        request: pb::LeaseTimeToLiveRequest,
    ) -> Option<pb::LeaseTimeToLiveResponse> {
        let timeout = self.limits.request_timeout;
        for url in urls {
            let asked = self.network.lease_time_to_live(url, request, timeout);
            match self.while_it_leads(asked).await? {
                Ok(response) => return Some(response),
                Err(peer::ForwardError::Answer(peer::LeaseError::NotFound)) => {
                    return Some(no_lease(request.id));
                }
                Err(error) => {
                    tracing::debug!(url, %error, "failed to ask the leader for a lease");
                }
            }
        }
        None
    }

    fn time_to_live_here(
        &self,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, lease::Error> {
        let lessor = self.lessor();
        let time = lessor.time_to_live(request.id, self.now())?;
        let mut keys = Vec::new();
        if request.keys {
            keys = lessor.keys(request.id)?.cloned().collect();
        }
        Ok(pb::LeaseTimeToLiveResponse {
            header: None,
            id: request.id,
            ttl: time.ttl,
            granted_ttl: time.granted_ttl,
            keys,
        })
    }

    /// What is known of a lease, for a member that takes this one for the leader.
    pub(crate) async fn time_to_live_for_peer(
        &self,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, api::Error> {
        self.wait_applied_committed(APPLY_WAIT).await?;
        failpoint::pass_async!(beforeLookupWhenForwardLeaseTimeToLive);
        self.time_to_live_here(request)
            .map_err(|error| match error {
                lease::Error::NotPrimary => api::Error::NotPrimaryLessor,
                _ => api::Error::LeaseNotFound,
            })
    }

    /// Whether what was allowed at this auth revision still is. Unlike reads of keys, leases may be asked for by a
    /// token that was older before.
    fn no_change_since(&self, revision: u64) -> Result<(), api::Error> {
        if self.auth.enabled() && self.auth.revision() != revision {
            return Err(api::Error::AuthOldRevision);
        }
        Ok(())
    }
}

/// What is said of a lease that does not exist.
fn no_lease(id: i64) -> pb::LeaseTimeToLiveResponse {
    pb::LeaseTimeToLiveResponse {
        id,
        ttl: -1,
        ..Default::default()
    }
}
