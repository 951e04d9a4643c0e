//! Downgrade API: moves the cluster to the previous minor release.

use api::etcdserverpb as pb;
use api::membershippb::DowngradeInfoSetRequest;
use apply::Op;
use member_api::{Downgrade, State as _};
use membership::{DowngradeError, Version};
use pb::downgrade_request::DowngradeAction;

use crate::Member;

impl Downgrade for Member {
    /// Validates, enables or cancels a downgrade. The response carries the current cluster version.
    async fn downgrade(
        &self,
        request: pb::DowngradeRequest,
    ) -> Result<pb::DowngradeResponse, api::Error> {
        let action = DowngradeAction::try_from(request.action);
        match action.map_err(|_| api::Error::UnknownMethod)? {
            DowngradeAction::Validate => {
                self.downgrade_target(&request.version).await?;
            }
            DowngradeAction::Enable => self
                .begin_downgrade(&request.version)
                .await
                .inspect_err(|error| tracing::warn!(%error, "reject downgrade request"))?,
            // Cancelling without a downgrade in progress succeeds, because scripts may rely on
            // that. etcd also hides all other failures.
            DowngradeAction::Cancel => {
                if let Err(error) = self.cancel_downgrade().await {
                    tracing::warn!(%error, "failed to cancel downgrade");
                    if error != api::Error::NoInflightDowngrade {
                        return Err(error);
                    }
                }
            }
        }
        let version = self
            .membership()
            .version()
            .ok_or(DowngradeError::VersionUnavailable)?;
        Ok(pb::DowngradeResponse {
            header: Some(self.header()),
            version: version.short(),
        })
    }
}

impl Member {
    /// Parses the target version and checks that the cluster can be downgraded to it now.
    async fn downgrade_target(&self, text: &str) -> Result<Version, api::Error> {
        Version::parse_target(text).map_err(|_| DowngradeError::WrongFormat)?;
        self.linearizable().await?;
        let membership = self.membership();
        let running = membership.downgrade();
        Ok(membership::check_downgrade_target(
            text,
            membership.version(),
            &running,
        )?)
    }

    async fn begin_downgrade(&self, text: &str) -> Result<(), api::Error> {
        let target = self.downgrade_target(text).await?;
        self.propose(Op::DowngradeInfoSet(DowngradeInfoSetRequest {
            enabled: true,
            ver: target.to_string(),
        }))
        .await
        .map(|_| ())
    }

    /// Cancels the downgrade in progress. The cluster version then rises again to the lowest member
    /// version.
    pub(crate) async fn cancel_downgrade(&self) -> Result<(), api::Error> {
        self.linearizable().await?;
        if !self.membership().downgrade().is_enabled() {
            return Err(DowngradeError::NoInflight.into());
        }
        self.propose(Op::DowngradeInfoSet(DowngradeInfoSetRequest::default()))
            .await
            .map(|_| ())
    }
}
