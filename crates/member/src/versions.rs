//! The versions of cluster and storage: the leader decides on the one, each member follows with the other
//! (docs/internals/membership.md).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::membershippb::ClusterVersionSetRequest;
use apply::Op;
use cluster::{StorageVersionError, Version, VersionDecision};
use process::server_version;
use service::State as _;

use super::Member;

/// Spawns the tasks that maintain versions. `downgrade_check` is `--downgrade-check-time`.
pub(super) fn start(member: &Arc<Member>, downgrade_check: Duration) {
    member.spawn(follow_cluster_version);
    member.spawn(follow_storage_version);
    if !downgrade_check.is_zero() {
        member.spawn(|member| end_downgrades(member, downgrade_check));
    }
}

/// The leader's part in agreeing on the cluster version.
async fn follow_cluster_version(member: Arc<Member>) {
    loop {
        let signal = member.signals.first_commit_in_term.notified();
        member
            .runtime
            .timeout(member.intervals.versions, signal)
            .await;
        if member.is_stopping() {
            return;
        }
        if !member.is_leader() {
            continue;
        }
        let lowest = cluster::min_member_version(member.releases().await);
        let (decision, current) = {
            let membership = member.membership();
            let current = membership.version();
            (
                cluster::decide_cluster_version(current, lowest, &membership.downgrade()),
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
        if set_cluster_version(&member, current, version)
            .await
            .is_break()
        {
            return;
        }
    }
}

async fn set_cluster_version(
    member: &Member,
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
    match member.propose(Op::ClusterVersionSet(request)).await {
        Ok(_) => tracing::info!("cluster-version" = short, "cluster version is updated"),
        Err(api::Error::Stopped) => return std::ops::ControlFlow::Break(()),
        Err(error) => tracing::warn!(%error, "failed to update cluster version"),
    }
    std::ops::ControlFlow::Continue(())
}

/// The leader ends a downgrade when all members run the release it was for.
async fn end_downgrades(member: Arc<Member>, every: Duration) {
    loop {
        member.runtime.sleep(every).await;
        if member.is_stopping() {
            return;
        }
        let Some(target) = member.membership().downgrade().target() else {
            continue;
        };
        if !member.is_leader() || !cluster::downgrade_finished(target, member.releases().await) {
            continue;
        }
        tracing::info!("cluster-version" = %target, "the cluster has been downgraded");
        if let Err(error) = member.cancel_downgrade().await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    }
}

/// Brings the storage version step by step to the cluster version.
async fn follow_storage_version(member: Arc<Member>) {
    loop {
        let signal = member.signals.cluster_version.notified();
        member
            .runtime
            .timeout(member.intervals.versions, signal)
            .await;
        if member.is_stopping() {
            return;
        }
        // It waits for commits and reads the log, and neither leases nor time-outs must wait with it.
        let for_thread = Arc::clone(&member);
        let update = move || for_thread.update_storage_version();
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

/// The storage version as answers tell it, empty where it cannot be told.
pub(super) fn storage_version_of(source: &dyn backend::Source) -> String {
    cluster::detect_storage_version(source)
        .map(|version| version.to_string())
        .unwrap_or_default()
}

impl Member {
    /// The storage version in the database, empty while it cannot be told.
    pub fn storage_version(&self) -> String {
        storage_version_of(self.backend.as_ref())
    }

    /// Brings the storage version to the cluster version, one minor at a time.
    fn update_storage_version(&self) {
        let Some(target) = self.membership().version().map(Version::cluster) else {
            return;
        };
        // Nobody has agreed on one yet, or it is from before storage had any.
        if target < Version::V3_5 {
            return;
        }
        if let Err(error) = self.migrate_storage(target) {
            tracing::error!("cluster-version" = %target, %error, "failed to update storage version");
        }
    }

    fn migrate_storage(&self, target: Version) -> Result<(), StorageVersionError> {
        let from = cluster::detect_storage_version(self.backend.as_ref())?.cluster();
        if from == target {
            return Ok(());
        }
        tracing::info!(
            "cluster-version" = %target,
            "storage-version" = %from,
            "cluster version differs from storage version."
        );
        let needed = if target < from {
            wal_version(self.fs.as_ref(), &self.dirs.wal)?
        } else {
            None
        };
        let server = server_version();
        for step in cluster::plan_storage_migration(from, target, server, needed)? {
            let version = step.version;
            if self.backend.background(vec![step.into()]).wait().is_err() {
                return Ok(());
            }
            tracing::info!("new-storage-version" = %version, "updated storage version");
        }
        if let Some(target) = self.membership().downgrade().target() {
            tracing::info!(
                "target-version" = %target,
                "server-version" = %server,
                "The server is ready to downgrade"
            );
        }
        Ok(())
    }
}

/// What an older release would have to understand of the log behind its newest snapshot.
fn wal_version(fs: &dyn disk::Fs, dir: &Path) -> Result<Option<Version>, StorageVersionError> {
    let read = || {
        let snapshots = wal::valid_snapshots(fs, dir)?;
        let newest = snapshots.last().cloned().unwrap_or_default();
        wal::read_only(fs, dir, &newest)
    };
    let log = read().map_err(|error| StorageVersionError::Wal(error.to_string()))?;
    Ok(cluster::wal_version(&log.entries))
}
