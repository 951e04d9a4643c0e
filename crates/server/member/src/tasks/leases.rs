//! Lease expiry and checkpoints, which the leader decides.
//!
//! A decision holds only in its term: the next leader restarts all timers and accepts renewals again, even if it is the
//! same member. Every entry here is therefore appended in the term of the lessor that decided it, or not at all.
//!
//! A checkpoint is proposed again until it is applied or the term ends. The lease's renewals wait
//! meanwhile, so that a clearing always follows the checkpoint in the log.

use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use apply::{Op, Response};
use config::{Config, Feature};
use futures_util::{StreamExt as _, stream};

use crate::Member;
use crate::rpc::kv::expect_response;

/// Maximum number of revocations of one scan that are in flight. Client writes can pass between them.
const MAX_CONCURRENT_REVOCATIONS: usize = 128;

pub(super) fn start(member: &Arc<Member>, config: &Config) {
    member.spawn(expire);
    if config.feature_gates.is_enabled(Feature::LeaseCheckpoint) {
        member.spawn(checkpoint);
    }
}

/// Scans for expired leases. A scan does not wait for the revocations of earlier ones, or the latency
/// of a commit would limit the rate of expiry. The request timeout bounds how many scans overlap.
async fn expire(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(lease::SCAN_INTERVAL).await;
        let mut ids = Vec::new();
        loop {
            let left = lease::MAX_EXPIRED_PER_SCAN - ids.len();
            let expired = member.leases.take_expired(left);
            ids.extend(expired.ids);
            if !expired.more || ids.len() >= lease::MAX_EXPIRED_PER_SCAN {
                break;
            }
            tokio::task::yield_now().await;
        }
        if !ids.is_empty() {
            member.spawn(|member| revoke_all(member, ids));
        }
    }
}

async fn revoke_all(member: Arc<Member>, ids: Vec<i64>) {
    // A leader without a quorum serves no renewals. If it appended these entries, they would commit
    // after its re-election, although the clients had no chance to renew.
    if !member.confirm_leadership().await {
        tracing::warn!("Ignore the lease revoking request because current member isn't a leader");
        member.leases.requeue_expired(&ids);
        return;
    }
    stream::iter(ids)
        .for_each_concurrent(MAX_CONCURRENT_REVOCATIONS, |id| revoke(&member, id))
        .await;
}

async fn revoke(member: &Member, id: i64) {
    // Since the scan, the term may have ended, or a client may have granted this ID again.
    let Some(term) = member.leases.expired_in_term(id) else {
        return;
    };
    let op = Op::LeaseRevoke(pb::LeaseRevokeRequest { id });
    let report = |revision| {
        member
            .extensions
            .notify(|extension| extension.lease_expired(id, revision));
    };
    match member.propose_as_leader(term, op).await {
        Ok(response) => {
            member.metrics.server.lease_expired.inc();
            let header = expect_response!(response, LeaseRevoke).header;
            report(header.map(|header| header.revision));
        }
        Err(Error::LeaseNotFound) => {}
        Err(Error::Stopped) => report(None),
        Err(error) => {
            tracing::warn!("lease-id" = format!("{id:016x}"), %error, "failed to revoke lease");
            if matches!(error, Error::NotLeader | Error::TooManyRequests) {
                member.leases.requeue_expired(&[id]);
            } else {
                report(None);
            }
        }
    }
}

async fn checkpoint(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(lease::SCAN_INTERVAL).await;
        for _ in 0..lease::MAX_CHECKPOINT_ENTRIES_PER_SCAN {
            if !member.log.baseline().has_lease_checkpoints()
                || !propose_due_checkpoints(&member).await
            {
                break;
            }
        }
    }
}

/// Proposes one entry of checkpoints. Returns whether there may be more.
async fn propose_due_checkpoints(member: &Member) -> bool {
    let Some(due) = member.leases.begin_checkpoints() else {
        return false;
    };
    // A proposal that has failed may still be applied, but only before a later one.
    while propose_checkpoints(member, due.term, &due.ttls)
        .await
        .is_err()
    {
        member.runtime.sleep(lease::SCAN_INTERVAL).await;
        if member.is_stopping() || member.leases.promoted_term() != Some(due.term) {
            return false;
        }
    }
    member.leases.end_checkpoints(&due);
    true
}

/// Resets the replicated remaining TTL of a lease that was renewed in `term`. Returns whether that has
/// succeeded.
pub(crate) async fn clear_checkpoint(member: &Member, term: u64, id: i64) -> bool {
    let result = propose_checkpoints(member, term, &[(id, 0)]).await;
    if let Err(error) = &result {
        tracing::warn!("lease-id" = %format_args!("{id:016x}"), %error, "failed to checkpoint lease");
    }
    result.is_ok()
}

async fn propose_checkpoints(member: &Member, term: u64, ttls: &[(i64, i64)]) -> Result<(), Error> {
    let checkpoint = |&(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl };
    let checkpoints = ttls.iter().map(checkpoint).collect();
    let op = Op::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
    member.propose_as_leader(term, op).await.map(drop)
}
