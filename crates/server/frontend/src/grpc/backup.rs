//! The Backup service, which etcd does not have.

use api::stelepb as pb;
use member_api::{Backup, Frontend, Requirement};
use tonic::Status;

use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
    fn backup(&self) -> Result<&dyn Backup, api::Error> {
        self.settings
            .backup
            .as_deref()
            .ok_or(api::Error::UnknownMethod)
    }

    /// Needs no quorum, because operators ask for the backup when the cluster is down.
    pub(super) async fn backup_status(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::BackupStatusResponse, Status> {
        let pb::BackupStatusRequest {} =
            self.receive_with(call, tally, |_| Needs::LocalData).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        Ok(self.backup()?.status().await?)
    }

    pub(super) async fn backup_now(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::BackupStatusResponse, Status> {
        // The call proposes nothing, so a learner can serve it too.
        let request: pb::BackupNowRequest = self
            .receive_with(call, tally, |_| {
                if self.member.is_learner() {
                    Needs::LocalData
                } else {
                    Needs::Cluster
                }
            })
            .await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        Ok(self.backup()?.back_up(request.full).await?)
    }
}
