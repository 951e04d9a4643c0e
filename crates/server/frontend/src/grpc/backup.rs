//! The Backup service, which etcd does not have.

use api::stelepb as pb;
use service::{Frontend, Requirement};
use tonic::Status;

use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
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
        Ok(self.member.backup_status().await?)
    }

    pub(super) async fn backup_now(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::BackupStatusResponse, Status> {
        let request: pb::BackupNowRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        Ok(self.member.backup_now(request.full).await?)
    }
}
