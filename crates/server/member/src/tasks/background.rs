//! Background tasks of a member: attribute publishing, request timeouts and file purging.

use std::sync::Arc;
use std::time::Duration;

use apply::Op;
use config::Config;
use member_api::Cluster as _;
use tokio::sync::Notify;

use crate::Event;
use crate::Member;
use crate::corruption::{hash_check, incomplete_log};

/// How often pending requests are checked for timeouts.
const TIMEOUT_SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// How often expired tokens are removed.
const TOKEN_SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of one full sweep of the value cache. A value that is read at least this often stays in
/// memory.
const CACHE_SWEEP_PERIOD: Duration = Duration::from_mins(1);
/// Interval between two steps of the value cache sweep.
const CACHE_SWEEP_STEP_INTERVAL: Duration = Duration::from_millis(100);

/// Notifications from the member's threads to its background tasks.
#[derive(Debug, Default)]
pub struct Signals {
    /// An entry of the current term was committed for the first time.
    pub first_commit_in_term: Notify,
    /// The cluster version changed.
    pub cluster_version: Notify,
    /// The index of the Raft snapshot whose WAL record awaits its sync, or 0.
    pub unsynced_snapshot: std::sync::atomic::AtomicU64,
    /// A snapshot from the leader was applied.
    pub snapshot_applied: Notify,
    /// A leader has revealed that the log is incomplete.
    pub log_incomplete: Notify,
    /// Apply has stalled.
    pub apply_stalled: Notify,
    /// Apply has refused a write for lack of space, and no alarm is active.
    pub no_space: Notify,
    /// Set from that refusal until the proposal of its alarm has ended.
    pub is_raising: std::sync::atomic::AtomicBool,
    /// The member is stopping.
    pub stop: Notify,
}

/// How many old files to keep; 0 keeps all.
#[derive(Clone, Copy, Debug)]
struct Retention {
    snapshots: usize,
    segments: usize,
}

/// Spawns all tasks of a member.
pub(crate) fn start(member: &Arc<Member>, config: &Config) {
    // An invalid option was rejected at start-up.
    if let Ok(Some(option)) = config.auto_compaction() {
        member.spawn(|member| crate::tasks::compactor::run(member, option));
    }
    // Applies the findings from the marker files.
    member.corruption.update_findings(|_| {});
    member.spawn(incomplete_log::remind);
    hash_check::start(member, config);
    for extension in member.extensions.iter() {
        extension.start();
    }
    if config.auto_promote_learners {
        member.spawn(crate::tasks::promotion::run);
    }
    let retention = Retention {
        snapshots: config.max_snapshots as usize,
        segments: config.max_wals as usize,
    };
    member.spawn(|member| purge(member, retention));
    member.spawn(expire_requests);
    member.spawn(crate::no_space::raise_for_apply);
    crate::tasks::leases::start(member, config);
    member.spawn(Member::forward_renewals);
    member.spawn(crate::tasks::apply_survey::run);
    member.spawn(sweep_tokens);
    member.spawn(sweep_store);
    member.spawn(crate::write_gate::make_room);
    crate::tasks::versions::start(member, config.downgrade_check_time);
    let config = config.clone();
    // One task begins and ends all recoveries, so that the end of one cannot cancel the next.
    member.spawn(|member| async move {
        let is_published = tokio::select! {
            biased;
            () = member.signals.log_incomplete.notified() => catch_up(&member, &config).await,
            is_published = publish(&member, &config) => is_published,
        };
        if is_published && update_peer_urls(&member, &config).await {
            incomplete_log::finish_catching_up(&member).await;
            member.serving.publish();
            // `etcdutl migrate` may have taken the database back to an older storage version.
            member.signals.cluster_version.notify_one();
            let announce = async {
                member.extensions.before_ready().await;
                member.notify(Event::Published);
            };
            tokio::join!(announce, recover_from_rollbacks(&member, &config));
        }
    });
}

/// Catches up whenever a running member has lost entries, as after a VM snapshot with memory.
async fn recover_from_rollbacks(member: &Arc<Member>, config: &Config) {
    loop {
        member.signals.log_incomplete.notified().await;
        if !catch_up(member, config).await {
            return;
        }
        incomplete_log::finish_catching_up(member).await;
    }
}

/// Records that entries were lost, and waits until the member has them again. Returns false if the
/// member stops first.
async fn catch_up(member: &Arc<Member>, config: &Config) -> bool {
    incomplete_log::record(member).await;
    // Restored memory repeats request IDs, so a lost entry could pass for the new proposal.
    while member.linearizable().await.is_err() {
        if member.is_stopping() {
            return false;
        }
        member.runtime.sleep(config.heartbeat_interval).await;
    }
    publish(member, config).await
}

/// Times out pending proposals and reads.
async fn expire_requests(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(TIMEOUT_SWEEP_INTERVAL).await;
        let now = member.runtime.now();
        member
            .log
            .expire_proposals(now, |started| member.timeout_error(started));
        member.count_refused_writes(now);
        member.log.expire_round(now);
        member.log.retest_route();
        member.leadership.observe_commit(&member.log.status(), now);
        member.log.expire_stalled_reads(now);
    }
}

/// Removes expired tokens, and the compacted pairs that were kept for watch responses.
async fn sweep_tokens(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(TOKEN_SWEEP_INTERVAL).await;
        member.auth.provider().sweep(member.now());
    }
}

/// Evicts values that have not been used recently from the cache, and releases the views that cost
/// too much space.
async fn sweep_store(member: Arc<Member>) {
    while !member.is_stopping() {
        member.runtime.sleep(CACHE_SWEEP_STEP_INTERVAL).await;
        let fraction = CACHE_SWEEP_STEP_INTERVAL.div_duration_f64(CACHE_SWEEP_PERIOD);
        member.maintenance.age_values(fraction);
        crate::space::release_harmful_views(&member);
    }
}

/// Publishes this member's name and client URLs, retrying until it succeeds. Returns false if the
/// member stops first.
async fn publish(member: &Arc<Member>, config: &Config) -> bool {
    let name = &config.name;
    let client_urls = config.advertise_client_urls.iter();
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
    member.extensions.before_serving().await;
    failpoint::pass_async!(beforePublishing);
    loop {
        let result = tokio::select! {
            biased;
            result = member.propose(Op::ClusterMemberAttrSet(request.clone())) => result,
            // If the snapshot contains the entry, the proposal would have to time out.
            () = member.signals.snapshot_applied.notified() => continue,
        };
        match result {
            Ok(_) => {
                tracing::info!(
                    "local-member-id" = member_hex,
                    "local-member-attributes" = attributes,
                    "cluster-id" = %format_args!("{:x}", member.cluster_id),
                    "publish-timeout" = %go_compat::GoDuration(member.limits.request_timeout),
                    "published local member to cluster through raft"
                );
                return true;
            }
            Err(api::Error::Stopped) => return false,
            Err(error) => {
                tracing::warn!(
                    "local-member-id" = member_hex,
                    "local-member-attributes" = attributes,
                    "publish-timeout" = %go_compat::GoDuration(member.limits.request_timeout),
                    %error,
                    "failed to publish local member to cluster through raft"
                );
                member.runtime.sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Writes the advertised peer URLs to this member's record if their ports were chosen at startup.
/// Returns false if the member stops first.
async fn update_peer_urls(member: &Arc<Member>, config: &Config) -> bool {
    let urls = config.advertise_peer_urls.iter();
    let urls: Vec<String> = urls.map(ToString::to_string).collect();
    let is_outdated = || {
        let membership = member.membership();
        membership.local().is_some_and(|own| own.peer_urls != urls)
    };
    while config.update_peer_urls && is_outdated() {
        match member.member_update(member.id, urls.clone()).await {
            Ok(()) => break,
            Err(api::Error::Stopped) => return false,
            Err(error) => {
                tracing::warn!(%error, "failed to update the peer URLs of the local member");
                member.runtime.sleep(member.limits.election_timeout).await;
            }
        }
    }
    true
}

/// Periodically removes old WAL segments and snapshots.
async fn purge(member: Arc<Member>, keep: Retention) {
    let dirs = &member.files.dirs;
    let interval = member.intervals.purge;
    for (dir, suffix, max) in [
        (&dirs.snap, "snap.db", keep.snapshots),
        (&dirs.snap, "snap", keep.snapshots),
        (&dirs.wal, "wal", keep.segments),
    ] {
        if max > 0 {
            let dir = dir.display().to_string();
            let interval = go_compat::GoDuration(interval);
            tracing::info!(dir, suffix, max, %interval, "started to purge file");
        }
    }
    while !member.is_stopping() {
        let fs = Arc::clone(&member.files.fs);
        let dirs = dirs.clone();
        let applied = member.applied();
        let min_free = member.space.wal_min_free_bytes;
        let purge = move || {
            // Both run even if one fails: the WAL would fill the disk.
            let snapshots = wal::purge::snapshots(fs.as_ref(), &dirs.snap, keep.snapshots, applied);
            let segments = wal::purge::segments(fs.as_ref(), &dirs.wal, keep.segments);
            for error in [snapshots, segments].into_iter().filter_map(Result::err) {
                tracing::error!(%error, "failed to purge files");
            }
            // The WAL does this as it grows, but other files can fill the disk too.
            wal::purge::make_room(fs.as_ref(), &dirs.wal, min_free);
        };
        match member.runtime.blocking("purge", purge).await {
            Ok(()) | Err(api::Error::Stopped) => {}
            Err(error) => tracing::error!(%error, "failed to purge files"),
        }
        member.runtime.sleep(interval).await;
    }
}
