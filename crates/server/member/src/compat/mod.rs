//! Compatibility with members of older etcd releases (docs/internals/old-releases.md).
//!
//! The baseline is the oldest release that must be able to apply this member's proposals. While it
//! is old, the member proposes only entries that have the same effect on that release.

mod encoding;
mod gate;
mod historical_ranges;
mod rollback;
mod v2_requests;

use std::sync::atomic::{AtomicU32, Ordering};

use membership::Version;

pub(crate) use rollback::log_closing_rollback;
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

    fn set(&self, cluster: Version) {
        self.minor.store(cluster.minor, Ordering::Release);
        self.cluster_minor.store(cluster.minor, Ordering::Release);
    }
}

impl Member {
    /// Returns whether [`service::Requirement::Overview`] needs no login, as in releases before 3.5.
    /// Only `--act-as-release` decides this, never the cluster version.
    pub fn has_open_overview(&self) -> bool {
        self.release < Version::V3_5
    }

    /// Moves the baseline to the cluster version. Must be called whenever that may have changed.
    pub(crate) fn update_baseline(&self) {
        if let Some(version) = self.membership().agreed_version() {
            self.proposer.baseline.set(version);
        }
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
