//! Downgrades: operators enable and cancel them, and each member's storage version must follow.

use api::etcdserverpb::DowngradeRequest;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use member_api::Downgrade as _;
use member_api::State as _;
use membership::{Downgrade, Version, VersionDecision};

use crate::world::World;

/// One member's view of the cluster version, downgrade state and storage version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct VersionState {
    cluster: Option<Version>,
    downgrade: Downgrade,
    storage: Option<Version>,
}

impl World {
    /// Enables a downgrade to the previous release if `enable` is set, and cancels it otherwise.
    pub fn send_downgrade(&mut self, member: usize, enable: bool) {
        let target = Version::RELEASE.cluster().previous_minor();
        let action = if enable {
            DowngradeAction::Enable
        } else {
            DowngradeAction::Cancel
        };
        let request = DowngradeRequest {
            action: action as i32,
            version: target.map_or_default(|target| target.to_string()),
        };
        let is_downgraded = |(_, process): (usize, &crate::node::Process)| {
            process.member.membership().version() == target
        };
        if self.running().any(is_downgraded) {
            self.report.downgrades = 1;
        }
        self.call(member, async move |member| {
            drop(member.downgrade(request).await);
        });
    }

    fn version_states(&self) -> Vec<VersionState> {
        let states = self.running().map(|(_, process)| {
            let storage = process.member.versions().storage.parse().ok();
            let membership = process.member.membership();
            VersionState {
                cluster: membership.version(),
                downgrade: membership.downgrade(),
                storage,
            }
        });
        states.collect()
    }

    /// Returns whether all running members agree on the versions, their storage has followed, and
    /// no version change is pending.
    pub fn agrees_on_versions(&self) -> bool {
        let states = self.version_states();
        let own = Some(Version::RELEASE);
        states.iter().all(|state| {
            let next = membership::decide_cluster_version(state.cluster, own, &state.downgrade);
            *state == states[0]
                && state.storage == state.cluster
                && !matches!(next, VersionDecision::Set(_))
        })
    }

    /// Returns whether the cluster version is that of the members' release, and no downgrade is
    /// enabled.
    pub fn is_at_binary_version(&self) -> bool {
        let own = Some(Version::RELEASE.cluster());
        let is_settled =
            |state: &VersionState| state.cluster == own && !state.downgrade.is_enabled();
        self.agrees_on_versions() && self.version_states().iter().all(is_settled)
    }
}
