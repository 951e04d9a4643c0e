//! Compatibility with members of older etcd releases.
//!
//! The baseline is the oldest release that must be able to apply this member's proposals. While it
//! is old, the member proposes only entries that have the same effect on that release.
//!
//! A request that needs a newer release is rejected. These take another form:
//!
//! | Baseline before | Request | Form |
//! |---|---|---|
//! | 3.1 | linearizable read | preceded by a read through the log |
//! | 3.4 | lease checkpoint | not proposed |
//! | 3.5 | member attributes, cluster version | v2 request |
//! | 3.5 | password | plain text, which each member hashes |
//! | 3.5 | `AuthStatus` | served locally after a ReadIndex |
//! | 3.7 | range at a past revision in a write transaction | read first, and left out of the entry |
//!
//! Architecture invariant: no other module of the member names a release.

mod encoding;
pub(crate) mod gate;
mod historical_ranges;
mod membership_repair;
mod rollback;
mod v2_requests;

use std::sync::atomic::{AtomicU32, Ordering};

use membership::Version;

pub(crate) use gate::catch_up_without_proposing;
pub(crate) use historical_ranges::txn_for_baseline;
pub(crate) use membership_repair::repair_members;
pub(crate) use rollback::{log_closing_rollback, log_upgrade};
pub(crate) use v2_requests::V2Requests;

use crate::Member;

/// The oldest release that must be able to apply this member's proposals.
pub(crate) struct Baseline {
    minor: AtomicU32,
    /// The minor cluster version, whose rules apply to entries. A single member's baseline is ahead
    /// of it until the member has raised it.
    cluster_minor: AtomicU32,
    /// The release that this member reports, which the baseline never exceeds.
    release: Version,
}

impl Baseline {
    pub fn new(initial: Version, cluster: Version, release: Version) -> Self {
        Self {
            minor: AtomicU32::new(initial.minor),
            cluster_minor: AtomicU32::new(cluster.minor),
            release: release.cluster(),
        }
    }

    pub fn get(&self) -> Version {
        Version::new(self.release.major, self.minor.load(Ordering::Acquire), 0)
    }

    /// Returns whether the baseline is older than the release that Stele implements.
    pub fn is_old(&self) -> bool {
        self.get() < Version::RELEASE.cluster()
    }

    /// Returns whether the rules of a release before 3.5 apply, which leave some entries unchecked.
    pub fn has_unchecked_entries(&self) -> bool {
        self.cluster_minor.load(Ordering::Acquire) < Version::V3_5.minor
    }

    /// Returns whether requests must be checked before they are proposed.
    pub fn needs_checks(&self) -> bool {
        self.is_old() || self.has_unchecked_entries()
    }

    /// Returns whether all members take part in ReadIndex rounds.
    pub fn has_read_index(&self) -> bool {
        self.get() >= Version::V3_1
    }

    /// Returns whether all members can apply a lease checkpoint.
    pub fn has_lease_checkpoints(&self) -> bool {
        self.get() >= Version::V3_4
    }

    /// Returns whether all members take a password hash from the log.
    pub fn has_password_hashes(&self) -> bool {
        self.get() >= Version::V3_5
    }

    /// Returns the auth rules of the baseline.
    pub fn auth_rules(&self) -> auth::Rules {
        auth::Rules::of_minor(self.get().minor)
    }

    fn set(&self, cluster: Version) {
        self.minor.store(cluster.minor, Ordering::Release);
        self.cluster_minor.store(cluster.minor, Ordering::Release);
    }
}

/// Returns whether [`member_api::Requirement::Overview`] needs no login in `release`. Only
/// `--act-as-release` decides this, never the cluster version.
pub(crate) fn has_open_overview(release: Version) -> bool {
    release < Version::V3_5
}

/// Returns whether the pairs of a `keys_only` read have their leases in `release`.
pub(crate) fn keys_only_keeps_leases(release: Version) -> bool {
    release.cluster() <= Version::V3_6
}

/// Returns whether `release` responds to pre-votes.
pub(crate) fn has_pre_vote(release: Version) -> bool {
    release >= Version::V3_1
}

/// Returns whether a cluster version has a storage version. The initial placeholder has none.
pub(crate) fn has_storage_version(cluster: Version) -> bool {
    cluster >= Version::V3_5
}

/// Returns whether an upgrade must be followed by a snapshot: etcd 3.6 and later cannot replay the
/// v2 requests that its releases up to 3.5 log.
pub(crate) fn upgrade_needs_snapshot(from: Version, to: Version) -> bool {
    from < Version::V3_6 && to >= Version::V3_6
}

/// Moves the baseline to the cluster version. Must be called whenever that may have changed.
pub(crate) fn update_baseline(member: &Member) {
    if let Some(version) = member.membership().agreed_version() {
        member.log.baseline().set(version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_member_checks_requests_until_it_has_raised_the_cluster_version() {
        let baseline = Baseline::new(Version::RELEASE, Version::V3_4, Version::RELEASE);
        assert!(!baseline.is_old() && baseline.needs_checks());
        baseline.set(Version::RELEASE);
        assert!(!baseline.needs_checks());
    }
}
