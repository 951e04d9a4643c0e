//! Log lines that tell the operator when members can no longer return to their old binaries.

use membership::{Version, VersionChange};

use crate::Member;

/// Warns at startup if the cluster version will rise once the last old member is replaced. `oldest`
/// is the oldest release that may run in the cluster.
pub(crate) fn log_closing_rollback(member: &Member, oldest: Version) {
    if oldest >= member.release.cluster() || member.membership().downgrade().is_enabled() {
        return;
    }
    let old = oldest.short();
    let new = member.release.short();
    let prevention = if membership::select_release(&old).is_ok() {
        format!("; to prevent that, start the members with --act-as-release={old}")
    } else {
        String::new()
    };
    tracing::warn!(
        "cluster-version" = old,
        hint = format!(
            "the cluster version rises to {new} once no member reports an older release, and etcd \
             {old} then cannot use the data{prevention}"
        ),
        "rollback will no longer be possible once all members are replaced"
    );
}

/// Returns the previous release if the cluster version has just risen from it, and logs that a
/// rollback is no longer possible. Must be called before the baseline is updated.
pub(crate) fn log_upgrade(member: &Member, change: &VersionChange) -> Option<Version> {
    // Version 3.0 is a placeholder unless the baseline confirms it.
    let is_real = |from: &Version| {
        *from > Version::MIN_CLUSTER || member.log.baseline().get() == Version::MIN_CLUSTER
    };
    let from = change.from.filter(is_real)?;
    if change.to <= from.max(Version::MIN_CLUSTER) {
        return None;
    }
    let old = from.short();
    let hint = if from >= Version::V3_5 {
        format!("to return to etcd {old}, first downgrade the cluster with 'etcdctl downgrade'")
    } else {
        format!("to return to etcd {old}, restore a snapshot from before the upgrade")
    };
    tracing::warn!(
        from = old,
        to = change.to.short(),
        hint,
        "the cluster version has risen; rollback by replacing the binary is no longer possible"
    );
    Some(from)
}
