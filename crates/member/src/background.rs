//! What a member does unasked: publishing itself, expiring leases, following versions, giving up on
//! requests that take too long, removing old files.
//!
//! All of it runs on one thread with a runtime of its own, so that none of it competes with clients for
//! a frontend's attention.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apply::Op;
use config::Config;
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
/// How often old files are looked for.
const PURGE: Duration = Duration::from_secs(30);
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

/// Where old files are and how many are kept; 0 means all.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // directories, and the flags of the same names
pub struct Files {
    pub snap: std::path::PathBuf,
    pub wal: std::path::PathBuf,
    pub max_snapshots: usize,
    pub max_wals: usize,
}

/// What the background needs beside the member.
pub struct Background {
    /// The member.
    pub member: Arc<Member>,
    /// Its signals.
    pub signals: Arc<Signals>,
    /// What was configured.
    pub config: Config,
    /// Where old files are.
    pub files: Files,
    /// To the main thread: told once the member's attributes are in the log.
    pub events: std::sync::mpsc::Sender<process::Event>,
}

impl Background {
    /// Starts the thread.
    pub fn spawn(self) -> std::io::Result<std::thread::JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        std::thread::Builder::new()
            .name("background".into())
            .spawn(move || {
                let signals = Arc::clone(&self.signals);
                runtime.block_on(async move {
                    self.start();
                    signals.stop.notified().await;
                });
            })
    }

    fn start(self) {
        let Self {
            member,
            signals,
            config,
            files,
            events,
        } = self;
        // What cannot be read was refused at the start.
        if let Ok(Some(option)) = config.auto_compaction() {
            tokio::spawn(super::compactor::run(Arc::clone(&member), option));
        }
        super::corruption::start(&member, &config);
        tokio::spawn(super::agreement::watch(Arc::clone(&member), events.clone()));
        if config.auto_promote_learners {
            tokio::spawn(super::promotion::run(Arc::clone(&member)));
        }
        tokio::spawn(purge(Arc::clone(&member), files.clone()));
        tokio::spawn(sweep(Arc::clone(&member)));
        tokio::spawn(fulfil_wishes(Arc::clone(&member)));
        tokio::spawn(expire_leases(Arc::clone(&member)));
        tokio::spawn(sweep_tokens(Arc::clone(&member)));
        tokio::spawn(age_values(Arc::clone(&member)));
        let every = config.downgrade_check_time;
        super::versions::start(&member, &signals, every, &files);
        let (waiting, leaderless) = (Arc::clone(&member), events.clone());
        tokio::spawn(async move {
            if waiting.lacks_leader().await {
                // If nobody listens, the process is ending already.
                let _ = leaderless.send(process::Event::Leaderless);
            }
        });
        tokio::spawn(async move {
            if publish(&member, &config).await {
                member.serving.publish();
                // `etcdutl migrate` may have taken the database back to an earlier release.
                signals.cluster_version.notify_one();
                // If nobody listens, the process is ending already.
                let _ = events.send(process::Event::Published);
            }
        });
    }
}

/// Ends requests and reads that took too long.
async fn sweep(member: Arc<Member>) {
    let limit = member.limits.request_timeout;
    let mut ticks = tokio::time::interval(SWEEP);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !member.is_stopping() {
        ticks.tick().await;
        let now = Instant::now();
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
    let mut ticks = tokio::time::interval(TOKENS);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !member.is_stopping() {
        ticks.tick().await;
        member.auth.provider().sweep(member.now());
    }
}

/// Frees what values take that nobody asks for.
async fn age_values(member: Arc<Member>) {
    while !member.is_stopping() {
        tokio::time::sleep(AGING).await;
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
    let mut ticks = tokio::time::interval(lease::ROUND);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let permits = Arc::new(tokio::sync::Semaphore::new(REVOKES));
    while !member.is_stopping() {
        ticks.tick().await;
        let mut left = lease::EXPIRED_PER_ROUND;
        loop {
            let expired = member.lessor().expired(member.now(), left);
            left -= expired.ids.len().min(left);
            for id in expired.ids {
                let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                    return;
                };
                tokio::spawn(revoke(Arc::clone(&member), id, permit));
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
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Removes old segments and snapshots.
async fn purge(member: Arc<Member>, files: Files) {
    for (dir, suffix, max) in [
        (&files.snap, "snap.db", files.max_snapshots),
        (&files.snap, "snap", files.max_snapshots),
        (&files.wal, "wal", files.max_wals),
    ] {
        if max > 0 {
            let dir = dir.display().to_string();
            let interval = gotext::GoDuration(PURGE);
            tracing::info!(dir, suffix, max, %interval, "started to purge file");
        }
    }
    let mut ticks = tokio::time::interval(PURGE);
    while !member.is_stopping() {
        ticks.tick().await;
        let files = files.clone();
        let done = process::blocking("purge", move || purge_once(&files)).await;
        match done {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "failed to purge files"),
            Err(_) => return,
        }
    }
}

fn purge_once(files: &Files) -> Result<(), wal::Error> {
    let fs = disk::RealFs;
    wal::purge::snapshots(&fs, &files.snap, files.max_snapshots)?;
    wal::purge::segments(&fs, &files.wal, files.max_wals)?;
    Ok(())
}
