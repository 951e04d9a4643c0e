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
    /// The release that this member reports, which the baseline never exceeds.
    release: Version,
}

impl Baseline {
    pub fn new(initial: Version, release: Version) -> Self {
        Self {
            minor: AtomicU32::new(initial.minor),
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
}

impl Member {
    /// Moves the baseline to the cluster version. Must be called whenever that may have changed.
    pub(crate) fn update_baseline(&self) {
        if let Some(version) = self.membership().agreed_version() {
            let minor = &self.proposer.baseline.minor;
            minor.store(version.minor, Ordering::Release);
        }
    }
}
