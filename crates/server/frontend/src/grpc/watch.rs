//! The Watch service: forwards a client's requests to the watch hub. `events` encodes the
//! responses.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;
use http::Response;
use member_api::{AuditEntry, Caller, Frontend, Requirement};
use pb::watch_request::RequestUnion;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status};
use watch::{StreamConfig, StreamControl};

use super::body::ResponseBody;
use super::call::Call;
use super::events::WatchResponses;
use super::services::Services;
use super::tally::Tally;
use super::trace;

/// Maximum number of traced watchers per stream.
const MAX_SPANS: usize = 64;
/// Number of consecutive checks, an election timeout apart, after which a stuck member interrupts a
/// stream. One would not do: a member is briefly stuck while a large entry crosses a slow link.
const MAX_STUCK_CHECKS: u32 = 3;
/// How often a stopping member checks whether a stream's catch-up has got far enough.
const FINISH_INTERVAL: Duration = Duration::from_millis(10);

impl<F: Frontend> Services<F> {
    /// Serves a watch stream.
    pub(super) fn watch_stream(self: Arc<Self>, call: Box<Call>) -> Response<ResponseBody> {
        let opened = match self.open_stream(&call) {
            Ok(opened) => opened,
            Err(rejection) => return *rejection,
        };
        let services = &opened.services;
        let tally = &opened.tally;
        let (control, receiver) = services.member.watch_hub().stream(StreamConfig::default());
        let origin = services.origin(&call);
        control.set_origin(origin.clone());
        let responses = WatchResponses::new(services, tally, receiver, origin);
        // The holder of a token may be unable to resume: it needs a new login, or a token that is still valid.
        let can_resume = call.fails_over() && !matches!(call.caller(), Caller::Token(_));
        let failover = (call.requires_leader() && can_resume)
            .then(|| Box::pin(Arc::clone(services).interrupt_while_stuck(control.clone())));
        let requests =
            Box::pin(Arc::clone(services).handle_watch_requests(*call, control, Arc::clone(tally)));
        let work = Box::pin(opened.run(async move {
            // The checks run beside the requests, because a stuck member can hang in authorizing one.
            match failover {
                Some(failover) => tokio::select! {
                    result = requests => result,
                    never = failover => match never {},
                },
                None => requests.await,
            }
        }));
        Response::new(ResponseBody::from_feed(work, Box::new(responses)))
    }

    /// Makes the client of a stuck member resume its watchers at its next endpoint. New streams are
    /// still accepted, because that may be this member again.
    async fn interrupt_while_stuck(self: Arc<Self>, control: StreamControl) -> Infallible {
        let mut checks = 0;
        loop {
            tokio::time::sleep(self.settings.election_timeout).await;
            // Without a leader, the stream must end with `no leader` instead.
            let is_stuck = self.member.is_stuck() && self.member.has_leader();
            checks = if is_stuck {
                MAX_STUCK_CHECKS.min(checks + 1)
            } else {
                0
            };
            if checks == MAX_STUCK_CHECKS {
                control.interrupt();
            }
        }
    }

    /// Handles requests until the client cancels the stream. A client that only half-closes it
    /// continues to receive events.
    async fn handle_watch_requests(
        self: Arc<Self>,
        mut call: Call,
        control: StreamControl,
        tally: Arc<Tally>,
    ) -> Result<(), Status> {
        let mut ticks = ticker(self.settings.watch_progress_interval);
        let mut half_closed = false;
        let mut has_start_revision = false;
        let mut spans = Vec::new();
        let caller = call.caller();
        loop {
            let request = tokio::select! {
                request = next_request(&control, &mut call), if !half_closed => request,
                _ = ticks.tick() => {
                    control.tick_progress();
                    continue;
                }
                () = self.stop.cancelled() => break,
            };
            match request {
                Ok(Some((request, length))) => {
                    tally.received(length);
                    let entry = self.audit(|| call.audited());
                    let denial = tokio::select! {
                        biased;
                        denial = self.denial_reason(&caller, &request, entry) => denial,
                        // The token's login may never be applied here, and a denial would be final.
                        () = self.stop.cancelled() => break,
                    };
                    if let Some(reason) = denial {
                        // Reject through the hub, so that responses to earlier requests are sent
                        // first.
                        control.reject(reason).map_err(|_| Error::Stopped)?;
                        continue;
                    }
                    if let Some(RequestUnion::CreateRequest(create)) = &request.request_union {
                        has_start_revision |= create.start_revision > 0;
                        if spans.len() < MAX_SPANS {
                            spans.extend(trace::watch(&tally, create));
                        }
                    }
                    submit_request(&control, request)?;
                }
                Ok(None) => half_closed = true,
                Err(status) if status.code() == Code::Cancelled => {
                    return Err(Error::WatchCanceled.into());
                }
                Err(status) => {
                    let failures = &self.metrics.server.stream_failures;
                    failures.with_label_values(&["receive", "watch"]).inc();
                    return Err(status);
                }
            }
        }
        if has_start_revision {
            match finish_catch_ups(&control).await {}
        }
        Err(Error::Stopped.into())
    }

    /// Returns the rejection reason if the caller may not read the keys of a new watcher. The
    /// permission is checked only at creation, which `entry` records.
    async fn denial_reason(
        &self,
        caller: &Caller,
        request: &pb::WatchRequest,
        entry: Option<Box<dyn AuditEntry>>,
    ) -> Option<String> {
        let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
            return None;
        };
        // The hub rejects a negative revision for every caller, regardless of permissions.
        if create.start_revision < 0 {
            return None;
        }
        let need = Requirement::Watch(&create.key, &create.range_end);
        let error = self.member.authorize(caller, need).await.err();
        if let Some(entry) = entry {
            entry.request(create);
            entry.finish(error.clone().map(Status::from).as_ref());
        }
        let error = error?;
        let code = error.code();
        let text = error.text();
        Some(format!("rpc error: code = {code:?} desc = {text}"))
    }
}

/// Has the hub end the stream of a stopping member as soon as that is safe.
///
/// During a catch-up, `created` and full batches carry the store's revision. A client that resumes
/// from there would skip the rest, which etcd delivers during its grace period.
async fn finish_catch_ups(control: &StreamControl) -> Infallible {
    loop {
        control.finish();
        tokio::time::sleep(FINISH_INTERVAL).await;
    }
}

/// Reads the next request once the hub can accept it. This applies backpressure to a client that
/// does not read its responses.
async fn next_request(
    control: &StreamControl,
    call: &mut Call,
) -> Result<Option<(pb::WatchRequest, usize)>, Status> {
    control.ready().await;
    call.messages.next().await
}

fn submit_request(control: &StreamControl, request: pb::WatchRequest) -> Result<(), Status> {
    let submitted = match request.request_union {
        Some(RequestUnion::CreateRequest(create)) => control.create(create.into()),
        Some(RequestUnion::CancelRequest(cancel)) => control.cancel(cancel.watch_id),
        Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})) => control.progress(),
        None => {
            tracing::info!("not supported request type on a watch stream");
            Ok(())
        }
    };
    // The stream was ready and has no other sender, so an error means that the hub has shut down.
    submitted.map_err(|_| Error::Stopped.into())
}

/// Returns a ticker with up to 10% jitter per stream, so that clients do not all get progress
/// notifications at once.
fn ticker(interval: Duration) -> tokio::time::Interval {
    let period = interval + interval.mul_f64(fastrand() / 10.0);
    let mut ticker = tokio::time::interval_at(Instant::now() + period, period);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticker
}

/// Returns a low-quality random number between 0 and 1.
fn fastrand() -> f64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0) as f64 / u64::MAX as f64
}
