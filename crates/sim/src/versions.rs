//! Downgrades: operators take the cluster one release down and up again, and members' storage must follow.

use api::etcdserverpb::DowngradeRequest;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use cluster::{Downgrade, Version, VersionDecision};
use service::Downgrade as _;

use crate::world::World;

/// What a cluster has agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Agreed {
    cluster: Option<Version>,
    downgrade: Downgrade,
    storage: Option<Version>,
}

impl World {
    /// An operator enables a downgrade to the previous release, or cancels it.
    pub fn ask_downgrade(&mut self, member: usize, begin: bool) {
        let target = process::server_version().cluster().previous_minor();
        let action = if begin {
            DowngradeAction::Enable
        } else {
            DowngradeAction::Cancel
        };
        let request = DowngradeRequest {
            action: action as i32,
            version: target.map(|target| target.to_string()).unwrap_or_default(),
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

    fn agreed(&self) -> Vec<Agreed> {
        let agreed = self.running().map(|(_, process)| {
            let storage = process.member.storage_version().parse().ok();
            let membership = process.member.membership();
            Agreed {
                cluster: membership.version(),
                downgrade: membership.downgrade(),
                storage,
            }
        });
        agreed.collect()
    }

    /// Whether all running members agree on the versions, storage has followed, and nothing is left to decide.
    pub fn agrees_on_versions(&self) -> bool {
        let (agreed, own) = (self.agreed(), Some(process::server_version()));
        agreed.iter().all(|one| {
            let next = cluster::decide_cluster_version(one.cluster, own, &one.downgrade);
            *one == agreed[0]
                && one.storage == one.cluster
                && !matches!(next, VersionDecision::Set(_))
        })
    }

    /// Whether the cluster works at its members' release, and no downgrade is enabled.
    pub fn is_at_its_release(&self) -> bool {
        let own = Some(process::server_version().cluster());
        let is_settled = |one: &Agreed| one.cluster == own && !one.downgrade.is_enabled();
        self.agrees_on_versions() && self.agreed().iter().all(is_settled)
    }
}
