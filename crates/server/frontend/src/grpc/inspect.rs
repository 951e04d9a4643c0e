//! The Inspect service, which etcd does not have.

use std::time::Instant;

use api::stelepb::{TopRequest, TopResponse, UsageRequest, UsageResponse};
use member_api::{Frontend, Requirement};
use tonic::Status;

use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
    pub(super) async fn top(&self, call: &mut Call, tally: &Tally) -> Result<TopResponse, Status> {
        let request: TopRequest = self.receive_with(call, tally, |_| Needs::LocalData).await?;
        let caller = call.caller();
        let read = || self.top_lists(request);
        let top = self.member.read_as(&caller, Requirement::Root, read);
        Ok(top.await?)
    }

    async fn top_lists(&self, request: TopRequest) -> Result<TopResponse, api::Error> {
        let activity = self
            .settings
            .activity
            .as_ref()
            .ok_or(api::Error::UnknownMethod)?;
        let slow_watchers = self.member.slow_watchers(activity.limit(&request)).await?;
        Ok(TopResponse {
            header: Some(self.member.header()),
            slow_watchers,
            ..activity.report(Instant::now(), &request)
        })
    }

    pub(super) async fn usage(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<UsageResponse, Status> {
        let request: UsageRequest = self.receive_with(call, tally, |_| Needs::LocalData).await?;
        let caller = call.caller();
        self.member.authorize(&caller, Requirement::Root).await?;
        Ok(self.member.usage(&caller, request).await?)
    }
}
