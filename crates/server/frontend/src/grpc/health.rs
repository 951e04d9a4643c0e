//! The standard gRPC health service. It reports on this server, not on the cluster.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::health::health_check_response::ServingStatus;
use api::health::{HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse};
use member_api::Frontend;
use tonic::{Code, Status};

use super::call::Call;
use super::services::{Needs, ResponseSender, Services, single_message};
use super::tally::Tally;

/// The only known service name, which stands for the whole server.
const SERVER: &str = "";
/// How often a watch of a learner's health checks for its promotion.
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<F: Frontend> Services<F> {
    pub(super) async fn health_check(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<HealthCheckResponse, Status> {
        let request: HealthCheckRequest =
            self.receive_with(call, tally, |_| Needs::Nothing).await?;
        if request.service != SERVER {
            return Err(Status::new(Code::NotFound, "unknown service"));
        }
        Ok(health_response(self.serving()))
    }

    fn serving(&self) -> ServingStatus {
        let serves = *self.member.serving().borrow();
        serving_status(serves, self.member.is_learner())
    }

    pub(super) async fn health_list(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<HealthListResponse, Status> {
        let HealthListRequest {} = self.receive_with(call, tally, |_| Needs::Nothing).await?;
        Ok(HealthListResponse {
            statuses: [(SERVER.to_owned(), health_response(self.serving()))].into(),
        })
    }

    /// Streams the current status and every change, including `NOT_SERVING` at shutdown.
    pub(super) async fn health_watch(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let request: HealthCheckRequest = single_message(&mut call, &out.tally).await?;
        if request.service != SERVER {
            out.send(&health_response(ServingStatus::ServiceUnknown))
                .await;
            self.stop.cancelled().await;
            return Err(Error::Stopped.into());
        }
        let mut serving = self.member.serving();
        let mut last = None;
        loop {
            // Read first: a new member knows its role only by the time that it serves.
            let serves = *serving.borrow_and_update();
            let is_learner = self.member.is_learner();
            let now = serving_status(serves, is_learner);
            if last.replace(now) != Some(now) {
                out.send(&health_response(now)).await;
            }
            tokio::select! {
                Ok(()) = serving.changed() => {}
                () = tokio::time::sleep(PROMOTION_POLL_INTERVAL), if is_learner => {}
                () = self.stop.cancelled() => break,
            }
        }
        if last != Some(ServingStatus::NotServing) {
            out.send(&health_response(ServingStatus::NotServing)).await;
        }
        Err(Error::Stopped.into())
    }
}

/// A learner rejects almost all calls, so load balancers must avoid it.
fn serving_status(serves: bool, is_learner: bool) -> ServingStatus {
    if serves && !is_learner {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn health_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status as i32,
    }
}
