//! The Maintenance service.

use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;
use member_api::{Frontend, Requirement};
use pb::alarm_request::AlarmAction;
use tonic::Status;

use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
    /// Gets, raises or disarms alarms. An unknown action is rejected; it crashes etcd.
    pub(super) async fn alarm(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::AlarmResponse, Status> {
        let request: pb::AlarmRequest = self.receive(call, tally).await?;
        if AlarmAction::try_from(request.action).is_err() {
            return Err(Error::UnknownMethod.into());
        }
        let need = if request.action == AlarmAction::Get as i32 {
            Requirement::Overview
        } else {
            Requirement::Root
        };
        self.member.authorize(&call.caller(), need).await?;
        Ok(self.member.alarm(request).await?)
    }

    pub(super) async fn status(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::StatusResponse, Status> {
        let pb::StatusRequest {} = self.receive_with(call, tally, |_| Needs::Nothing).await?;
        self.member
            .authorize(&call.caller(), Requirement::Overview)
            .await?;
        Ok(self.member.status())
    }

    pub(super) async fn defragment(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::DefragmentResponse, Status> {
        // etcd's learners reject this request, so they can only be shrunk by a restart.
        let pb::DefragmentRequest {} = self.receive_with(call, tally, |_| Needs::LocalData).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        self.member
            .defragment(call.deadline(tally.started()))
            .await?;
        Ok(pb::DefragmentResponse { header: None })
    }

    pub(super) async fn hash(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::HashResponse, Status> {
        let pb::HashRequest {} = self.receive_with(call, tally, |_| Needs::Voter).await?;
        let caller = call.caller();
        let started = Instant::now();
        let read = || self.member.hash();
        let hash = self.member.read_as(&caller, Requirement::Root, read);
        let hash = hash.await?;
        self.metrics
            .mvcc
            .hash_duration
            .observe(started.elapsed().as_secs_f64());
        Ok(pb::HashResponse {
            header: Some(self.member.header()),
            hash,
        })
    }

    pub(super) async fn hash_kv(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::HashKvResponse, Status> {
        let request: pb::HashKvRequest = self.receive_with(call, tally, |_| Needs::Voter).await?;
        let caller = call.caller();
        let started = Instant::now();
        let read = || self.member.hash_kv(request.revision);
        let response = self.member.read_as(&caller, Requirement::Root, read);
        let response = response.await?;
        self.metrics
            .mvcc
            .hash_rev_duration
            .observe(started.elapsed().as_secs_f64());
        Ok(response)
    }

    pub(super) async fn move_leader(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MoveLeaderResponse, Status> {
        let request: pb::MoveLeaderRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        self.member.move_leader(request.target_id).await?;
        Ok(pb::MoveLeaderResponse { header: None })
    }

    pub(super) async fn downgrade(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::DowngradeResponse, Status> {
        let request: pb::DowngradeRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        Ok(self.member.downgrade(request).await?)
    }
}
