//! A member's periodic tasks: publishing its attributes, expiring leases, timing requests out, purging old files.

use std::sync::Arc;
use std::time::Duration;

use apply::Op;
use config::Config;
use process::Event;
use service::Caller;
use tokio::sync::Notify;

use super::Member;

/// How often waiting requests are looked through for those that took too long.
const SWEEP: Duration = Duration::from_millis(250);
/// How often ended tokens are looked for.
const TOKENS: Duration = Duration::from_secs(1);
/// One round of the cache's hand. A value that is wanted so often stays in memory.
const ROUND: Duration = Duration::from_mins(1);
/// How often some values are looked at for that.
const AGING: Duration = Duration::from_millis(100);
/// Revocations of expired leases that may be under way at once.
const REVOKES: usize = 16;

/// Signals between the member's threads and its background.
#[derive(Debug, Default)]
pub struct Signals {
    /// An entry of the current term was committed for the first time.
    pub first_commit_in_term: Notify,
    /// The cluster version changed.
    pub cluster_version: Notify,
    /// The member is to stop.
    pub stop: Notify,
}

/// How many old files are kept; 0 means all.
#[derive(Clone, Copy, Debug)]
struct Retention {
    snapshots: usize,
    segments: usize,
}

/// Spawns all tasks of a member.
pub(super) fn start(member: &Arc<Member>, config: &Config) {
    // An invalid option was rejected at start-up.
    if let Ok(Some(option)) = config.auto_compaction() {
        member.spawn(|member| super::compactor::run(member, option));
    }
    super::integrity::start(member, config);
    if config.auto_promote_learners {
        member.spawn(super::promotion::run);
    }
    let retention = Retention {
        snapshots: config.max_snapshots as usize,
        segments: config.max_wals as usize,
    };
    member.spawn(|member| purge(member, retention));
    member.spawn(sweep);
    member.spawn(fulfil_wishes);
    member.spawn(expire_leases);
    member.spawn(sweep_tokens);
    member.spawn(age_values);
    super::versions::start(member, config.downgrade_check_time);
    member.spawn(|member| async move {
        if member.lacks_leader().await {
            member.notify(Event::Leaderless);
        }
    });
    let config = config.clone();
    member.spawn(|member| async move {
        if publish(&member, &config).await {
            member.finish_catching_up().await;
            member.serving.publish();
            // `etcdutl migrate` may have taken the database back to an earlier release.
            member.signals.cluster_version.notify_one();
            member.notify(Event::Published);
        }
    });
}

/// Ends requests and reads that took too long.
async fn sweep(member: Arc<Member>) {
    let limit = member.limits.request_timeout;
    while !member.is_stopping() {
        member.runtime.sleep(SWEEP).await;
        let now = member.runtime.now();
        member
            .proposer
            .pending
            .expire(now, limit, |started| member.why_late(started));
        let start = member.reads.expire(now, limit);
        if start.is_some() {
            member.note_slow_read();
        }
        member.start_read_round(start);
    }
}

/// Frees what ended tokens take.
async fn sweep_tokens(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(TOKENS).await;
        member.auth.provider().sweep(member.now());
    }
}

/// Frees what values take that nobody asks for.
async fn age_values(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(AGING).await;
        // Such a watcher wants any value when it changes. In the file a compaction may be faster than the answer.
        if member.hub.stats().with_prev_kv == 0 {
            member.store.age_values(AGING.div_duration_f64(ROUND));
        }
    }
}

/// Proposes what the member wants on its own behalf.
async fn fulfil_wishes(member: Arc<Member>) {
    let Some(mut wishes) = member.proposer.take_wishes() else {
        return;
    };
    while let Some(op) = wishes.recv().await {
        if let Err(error) = member.propose(op).await {
            tracing::warn!(%error, "failed to propose a request of the member's own");
        }
    }
}

/// Proposes the revocation of leases whose time is over; only the leader's lessor has any.
async fn expire_leases(member: Arc<Member>) {
    let permits = Arc::new(tokio::sync::Semaphore::new(REVOKES));
    while !member.is_stopping() {
        member.runtime.sleep(lease::ROUND).await;
        let mut left = lease::EXPIRED_PER_ROUND;
        loop {
            let expired = member.lessor().expired(member.now(), left);
            left -= expired.ids.len().min(left);
            for id in expired.ids {
                let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                    return;
                };
                member.spawn(|member| revoke(member, id, permit));
            }
            if !expired.more || left == 0 {
                break;
            }
            tokio::task::yield_now().await;
        }
        propose_checkpoints(&member).await;
    }
}

async fn revoke(member: Arc<Member>, id: i64, permit: tokio::sync::OwnedSemaphorePermit) {
    // Whoever was the leader and has not heard of the next one takes its own time for that of the cluster.
    if !member.still_leads().await {
        tracing::warn!("Ignore the lease revoking request because current member isn't a leader");
        return;
    }
    let request = api::etcdserverpb::LeaseRevokeRequest { id };
    // As root, since the keys may be anybody's.
    let result = member
        .propose_for(&Caller::Root, Op::LeaseRevoke(request))
        .await;
    if result.is_ok() {
        member.metrics.server.lease_expired.inc();
    }
    match result {
        Ok(_) | Err(api::Error::LeaseNotFound | api::Error::Stopped) => {}
        Err(error) => {
            let lease = format!("{id:016x}");
            tracing::warn!("lease-id" = lease, %error, "failed to revoke lease");
        }
    }
    drop(permit);
}

async fn propose_checkpoints(member: &Arc<Member>) {
    for _ in 0..lease::CHECKPOINT_ENTRIES_PER_ROUND {
        let due = member
            .lessor()
            .due_checkpoints(member.now(), lease::CHECKPOINTS_PER_ENTRY);
        if due.is_empty() {
            return;
        }
        let checkpoints = due
            .into_iter()
            .map(|(id, remaining_ttl)| api::etcdserverpb::LeaseCheckpoint { id, remaining_ttl })
            .collect();
        let op = Op::LeaseCheckpoint(api::etcdserverpb::LeaseCheckpointRequest { checkpoints });
        if member.propose(op).await.is_err() {
            return;
        }
    }
}

/// Publishes this member's name and client URLs, again and again until it succeeds; false if the member stops
/// before that.
async fn publish(member: &Arc<Member>, config: &Config) -> bool {
    let (name, client_urls) = (&config.name, config.advertise_client_urls.iter());
    let client_urls: Vec<String> = client_urls.map(ToString::to_string).collect();
    let member_hex = format!("{:x}", member.id);
    let attributes = format!("{{Name:{name} ClientURLs:[{}]}}", client_urls.join(" "));
    let request = api::membershippb::ClusterMemberAttrSetRequest {
        member_id: member.id,
        member_attributes: Some(api::membershippb::Attributes {
            name: name.to_owned(),
            client_urls,
        }),
    };
    failpoint::pass_async!(beforePublishing);
    loop {
        match member
            .propose(Op::ClusterMemberAttrSet(request.clone()))
            .await
        {
            Ok(_) => {
                tracing::info!(
                    "local-member-id" = member_hex,
                    "local-member-attributes" = attributes,
                    "cluster-id" = %format_args!("{:x}", member.cluster_id),
                    "publish-timeout" = %gotext::GoDuration(member.limits.request_timeout),
                    "published local member to cluster through raft"
                );
                return true;
            }
            Err(api::Error::Stopped) => return false,
            Err(error) => {
                tracing::warn!(
                    "local-member-id" = member_hex,
                    "local-member-attributes" = attributes,
                    "publish-timeout" = %gotext::GoDuration(member.limits.request_timeout),
                    %error,
                    "failed to publish local member to cluster through raft"
                );
                member.runtime.sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Removes old segments and snapshots.
async fn purge(member: Arc<Member>, keep: Retention) {
    let (dirs, interval) = (&member.dirs, member.intervals.purge);
    for (dir, suffix, max) in [
        (&dirs.snap, "snap.db", keep.snapshots),
        (&dirs.snap, "snap", keep.snapshots),
        (&dirs.wal, "wal", keep.segments),
    ] {
        if max > 0 {
            let dir = dir.display().to_string();
            let interval = gotext::GoDuration(interval);
            tracing::info!(dir, suffix, max, %interval, "started to purge file");
        }
    }
    while !member.is_stopping() {
        let (fs, dirs) = (Arc::clone(&member.fs), dirs.clone());
        let purge = move || {
            wal::purge::snapshots(fs.as_ref(), &dirs.snap, keep.snapshots)?;
            wal::purge::segments(fs.as_ref(), &dirs.wal, keep.segments).map(drop)
        };
        match member.runtime.blocking("purge", purge).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "failed to purge files"),
            Err(_) => return,
        }
        member.runtime.sleep(interval).await;
    }
}
