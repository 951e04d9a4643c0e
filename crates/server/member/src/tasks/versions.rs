//! Version monitors: the leader decides the cluster version, and each member moves its storage
//! version towards it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::membershippb::ClusterVersionSetRequest;
use api::raftpb::{Entry, EntryType};
use apply::{Op, Request};
use member_api::State as _;
use membership::{StorageVersionError, Version, VersionDecision};

use crate::Member;

/// Spawns the tasks that maintain versions. `downgrade_check` is `--downgrade-check-time`.
pub(crate) fn start(member: &Arc<Member>, downgrade_check: Duration) {
    member.spawn(monitor_cluster_version);
    member.spawn(monitor_storage_version);
    if !downgrade_check.is_zero() {
        member.spawn(|member| monitor_downgrade(member, downgrade_check));
    }
}

/// Updates the cluster version while this member is the leader.
async fn monitor_cluster_version(member: Arc<Member>) {
    loop {
        let signal = member.signals.first_commit_in_term.notified();
        member
            .runtime
            .timeout(member.intervals.versions, signal)
            .await;
        if member.is_stopping() {
            return;
        }
        let term = member.log.term();
        if !member.is_leader() {
            continue;
        }
        let lowest = membership::min_member_version(member.member_versions().await);
        let (decision, current) = {
            let membership = member.membership();
            let current = membership.version();
            (
                membership::decide_cluster_version(current, lowest, &membership.downgrade()),
                current,
            )
        };
        let version = match decision {
            VersionDecision::Keep => continue,
            VersionDecision::InvalidDowngradeTarget => {
                tracing::error!("invalid downgrade target");
                continue;
            }
            VersionDecision::Set(version) => version,
        };
        if set_cluster_version(&member, term, current, version)
            .await
            .is_break()
        {
            return;
        }
    }
}

async fn set_cluster_version(
    member: &Member,
    term: u64,
    current: Option<Version>,
    version: Version,
) -> std::ops::ControlFlow<()> {
    let short = version.short();
    match current {
        None => tracing::info!(
            "cluster-version" = short,
            "setting up initial cluster version using v3 API"
        ),
        Some(from) => {
            tracing::info!(
                from = from.short(),
                to = short,
                "updating cluster version using v3 API"
            );
        }
    }
    let request = ClusterVersionSetRequest {
        ver: version.to_string(),
    };
    match member
        .propose_as_leader(term, Op::ClusterVersionSet(request))
        .await
    {
        Ok(_) => tracing::info!("cluster-version" = short, "cluster version is updated"),
        Err(api::Error::Stopped) => return std::ops::ControlFlow::Break(()),
        Err(error) => tracing::warn!(%error, "failed to update cluster version"),
    }
    std::ops::ControlFlow::Continue(())
}

/// On the leader, finishes a downgrade once all members run the target release.
async fn monitor_downgrade(member: Arc<Member>, interval: Duration) {
    loop {
        member.runtime.sleep(interval).await;
        if member.is_stopping() {
            return;
        }
        let Some(target) = member.membership().downgrade().target() else {
            continue;
        };
        if !member.is_leader()
            || !membership::downgrade_finished(target, member.member_versions().await)
        {
            continue;
        }
        tracing::info!("cluster-version" = %target, "the cluster has been downgraded");
        if let Err(error) = member.cancel_downgrade().await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    }
}

/// Keeps the storage version aligned with the cluster version.
async fn monitor_storage_version(member: Arc<Member>) {
    loop {
        let signal = member.signals.cluster_version.notified();
        member
            .runtime
            .timeout(member.intervals.versions, signal)
            .await;
        if member.is_stopping() {
            return;
        }
        // The update waits for commits and reads the WAL, which must not delay lease expiry or
        // request timeouts.
        let for_thread = Arc::clone(&member);
        let update = move || update_storage_version(&for_thread);
        if member
            .runtime
            .blocking("storage-version", update)
            .await
            .is_err()
        {
            tracing::warn!("failed to look at the storage version");
        }
    }
}

/// Returns the storage version for a response, or an empty string if it cannot be determined.
pub(crate) fn storage_version_of(source: &dyn backend::Source) -> String {
    membership::detect_storage_version(source).map_or_default(|version| version.to_string())
}

/// Migrates the storage version to the cluster version, one minor version at a time.
fn update_storage_version(member: &Member) {
    let Some(target) = member.membership().version().map(Version::cluster) else {
        return;
    };
    if !crate::compat::has_storage_version(target) {
        return;
    }
    if let Err(error) = migrate_storage(member, target) {
        tracing::error!("cluster-version" = %target, %error, "failed to update storage version");
    }
}

fn migrate_storage(member: &Member, target: Version) -> Result<(), StorageVersionError> {
    let from = membership::detect_storage_version(member.backend.as_ref())?.cluster();
    if from == target {
        return Ok(());
    }
    tracing::info!(
        "cluster-version" = %target,
        "storage-version" = %from,
        "cluster version differs from storage version."
    );
    let needed = if target < from {
        let entries = entries_to_replay(member)?;
        // The older release would exit at that entry. The downgrade has forced a snapshot after it.
        if entries
            .iter()
            .any(|entry| sets_version_above(entry, target))
        {
            tracing::info!("the storage version waits for a Raft snapshot");
            return Ok(());
        }
        membership::wal_version(&entries)
    } else {
        None
    };
    let server = member.release;
    for step in membership::plan_storage_migration(from, target, server, needed)? {
        let version = step.version;
        if member.backend.background(vec![step.into()]).wait().is_err() {
            return Ok(());
        }
        tracing::info!("new-storage-version" = %version, "updated storage version");
    }
    if let Some(target) = member.membership().downgrade().target() {
        tracing::info!(
            "target-version" = %target,
            "server-version" = %server,
            "The server is ready to downgrade"
        );
    }
    Ok(())
}

/// Returns the WAL entries after the newest durable snapshot.
fn entries_to_replay(member: &Member) -> Result<Vec<Entry>, StorageVersionError> {
    let fs = member.files.fs.as_ref();
    let dir = &member.files.dirs.wal;
    let read = || {
        let snapshots = wal::valid_snapshots(fs, dir)?;
        let unsynced = member.signals.unsynced_snapshot.load(Ordering::SeqCst);
        let newest = snapshots.into_iter().rfind(|it| it.index != unsynced);
        wal::read_only(fs, dir, &newest.unwrap_or_default())
    };
    let log = read().map_err(|error| StorageVersionError::Wal(error.to_string()))?;
    Ok(log.entries)
}

/// Returns whether an entry sets the cluster version to one above `target`.
fn sets_version_above(entry: &Entry, target: Version) -> bool {
    if entry.r#type != EntryType::Normal as i32 || entry.data.is_empty() {
        return false;
    }
    let Ok(Op::ClusterVersionSet(request)) = Request::decode(&entry.data).map(|it| it.op) else {
        return false;
    };
    request
        .ver
        .parse::<Version>()
        .is_ok_and(|version| version.cluster() > target)
}
