//! The Inspect service, which etcd does not have.

use std::time::Instant;

use api::stelepb::{TopRequest, TopResponse, UsageRequest, UsageResponse};
use http::Response;
use member_api::{Caller, Frontend, Requirement};
use tonic::Status;

use super::body::ResponseBody;
use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;
use super::validate;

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

    pub(super) async fn stored_range(&self, call: Box<Call>) -> Response<ResponseBody> {
        self.unary_body(call, async |call, tally| {
            let request = self.receive_with(call, tally, Needs::of_range).await?;
            validate::range(&request)?;
            // A quarantine lets the member's own requests pass.
            let read = || self.member.begin_range(&Caller::Root, request);
            let caller = call.caller();
            let partial = self.member.read_as(&caller, Requirement::Root, read);
            self.body(partial.await?, tally, Some(call))
        })
        .await
    }
}
