//! The slow path of a LeaseKeepAlive stream.
//!
//! A renewal may take several round trips between members, and a stream may carry thousands of
//! leases. All requests that have arrived are therefore renewed as one batch.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use futures_util::{FutureExt as _, StreamExt as _};
use in_flight::{Charge, InFlight};
use member_api::{Caller, Frontend};
use tonic::{Code, Status};

use super::call::Call;
use super::frame::Messages;
use super::services::{ResponseSender, Services};
use super::wake_gated::WakeGated;

/// Maximum number of requests in a batch.
const MAX_BATCH_REQUESTS: usize = 4096;
/// Maximum number of a batch's leases that are renewed individually at a time. A follower of an etcd
/// leader needs a connection for each, so the peer transport must keep this many idle connections.
const MAX_CONCURRENT_RENEWALS: usize = 32;
/// Maximum time between a renewal and its response. A client counts the TTL from the response, and
/// would overestimate the life of its lease.
const MAX_RENEWAL_AGE: Duration = Duration::from_millis(500);
/// Minimum age of a stream that a shutdown ends. Go's `KeepAliveOnce` opens a stream for one renewal, and does not
/// repeat it after `server stopped`.
const MIN_AGE_AT_STOP: Duration = Duration::from_millis(500);
/// Memory that a batch uses for each request, and for each individual renewal.
const BYTES_PER_REQUEST: usize = 64;
const BYTES_PER_RENEWAL: usize = 2048;
/// Number of requests in a batch that do not depend on free memory.
const GUARANTEED_BATCH_REQUESTS: usize = 256;

/// A request to renew one lease.
#[derive(Clone, Copy)]
struct Request {
    id: i64,
    /// Its length on the wire, in bytes.
    length: usize,
}

/// Requests that are renewed together.
#[derive(Default)]
struct Batch {
    requests: Vec<Request>,
    /// How the stream ends after these requests, if it does.
    end: Option<Result<(), Status>>,
    charge: Option<Charge>,
}

impl Batch {
    /// Waits for a request, and adds those that have arrived with it.
    async fn read(&mut self, messages: &mut Messages) {
        let mut next = Some(messages.next::<pb::LeaseKeepAliveRequest>().await);
        while let Some(message) = next {
            match message {
                Ok(Some((pb::LeaseKeepAliveRequest { id }, length))) => {
                    self.requests.push(Request { id, length });
                }
                end => self.end = Some(end.map(drop)),
            }
            let count = self.requests.len();
            let has_room = count < GUARANTEED_BATCH_REQUESTS
                || (count < MAX_BATCH_REQUESTS && !InFlight::requests().is_overdrawn());
            if self.end.is_some() || !has_room {
                break;
            }
            next = messages.next().now_or_never();
        }
        // An inline response would overtake those of this batch.
        messages.clear_boundary();
        let count = self.requests.len();
        if count > 1 {
            let renewals = count.min(MAX_CONCURRENT_RENEWALS);
            let bytes = count * BYTES_PER_REQUEST + renewals * BYTES_PER_RENEWAL;
            self.charge = Some(InFlight::requests().charge(bytes));
        }
    }

    /// Empties the batch. Only a single request's memory is kept for the next one.
    fn clear(&mut self) {
        if self.requests.len() > 1 {
            self.requests = Vec::new();
            self.charge = None;
        }
        self.requests.clear();
    }
}

/// Sends the responses of one stream.
struct Responder<'a, F> {
    services: &'a Services<F>,
    caller: Caller,
    origin: watch::Origin,
    /// Whether the client requires a leader, and reopens the stream on another member.
    leaves_if_stuck: bool,
    out: ResponseSender,
}

impl<F: Frontend> Services<F> {
    /// Sends one response per request, in order. An unknown lease yields TTL 0, not an error.
    pub(super) async fn lease_keep_alive(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let responder = Responder {
            services: &self,
            caller: call.caller(),
            origin: self.origin(&call),
            leaves_if_stuck: call.requires_leader() && call.fails_over(),
            out,
        };
        let earliest_end = responder.out.tally.started() + MIN_AGE_AT_STOP;
        let mut stopped = pin!(async {
            self.stop.cancelled().await;
            // Boxed, to keep the future of every stream small.
            Box::pin(tokio::time::sleep_until(earliest_end.into())).await;
        });
        let mut stopped = WakeGated::new(stopped.as_mut());
        let mut batch = Batch::default();
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => return Err(Error::Stopped.into()),
                () = batch.read(&mut call.messages) => {}
            }
            match batch.requests[..] {
                [] => {}
                [request] => responder.renew_one(request).await?,
                // Boxed, to keep the future of every stream small.
                _ => Box::pin(responder.renew_all(&batch.requests)).await?,
            }
            if let Some(end) = batch.end.take() {
                return end.inspect_err(|status| self.record_failure(status));
            }
            batch.clear();
        }
    }

    /// Counts a stream failure, unless the client canceled the stream.
    fn record_failure(&self, status: &Status) {
        if status.code() != Code::Cancelled {
            let failures = &self.metrics.server.stream_failures;
            failures
                .with_label_values(&["receive", "lease-keepalive"])
                .inc();
        }
    }
}

impl<F: Frontend> Responder<'_, F> {
    /// Awaits a renewal. With `leaves_if_stuck`, fails once the renewal has taken an election
    /// timeout and the member is stuck, so that the client tries another member. A stream whose renewals
    /// succeed must stay open: its client may have no other endpoint, and cannot log in here again.
    async fn unless_stuck<T>(
        &self,
        renewal: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, Error> {
        let stuck = async {
            loop {
                tokio::time::sleep(self.services.settings.election_timeout).await;
                if self.services.member.is_stuck() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            renewed = renewal => Ok(renewed),
            // After `no leader`, Go's client would stop renewing the leases that require one.
            () = stuck, if self.leaves_if_stuck => Err(Error::Timeout),
        }
    }

    async fn renew_one(&self, request: Request) -> Result<(), Status> {
        let member = &self.services.member;
        // The header reflects the state before the renewal.
        let header = member.header();
        let ttl = self
            .unless_stuck(pin!(member.lease_renew(&self.caller, request.id)))
            .await
            .flatten();
        self.respond(header, request, ttl).await
    }

    async fn renew_all(&self, mut requests: &[Request]) -> Result<(), Status> {
        while !requests.is_empty() {
            requests = &requests[self.renew_prefix(requests).await?..];
        }
        Ok(())
    }

    /// Renews the leases, and responds until a renewal has waited too long for earlier ones. Returns
    /// the number of responses, which is at least one.
    async fn renew_prefix(&self, requests: &[Request]) -> Result<usize, Status> {
        let member = &self.services.member;
        let header = member.header();
        let ids: Vec<i64> = requests.iter().map(|request| request.id).collect();
        let mut ttls = self
            .unless_stuck(pin!(member.lease_renew_batch(&self.caller, &ids)))
            .await?;
        let batch_renewed = Instant::now();
        ttls.resize(ids.len(), 0);
        let is_left = |(id, ttl): (i64, &i64)| (*ttl == 0).then_some(id);
        let left: Vec<i64> = ids.into_iter().zip(&ttls).filter_map(is_left).collect();
        let mut individual = futures_util::stream::iter(left)
            .map(|id| async move { (member.lease_renew(&self.caller, id).await, Instant::now()) })
            .buffered(MAX_CONCURRENT_RENEWALS);
        for (sent, (request, ttl)) in requests.iter().zip(ttls).enumerate() {
            let (ttl, renewed) = match ttl {
                1.. => (Ok(ttl), batch_renewed),
                ..0 => (Ok(0), batch_renewed),
                0 => self
                    .unless_stuck(pin!(individual.next()))
                    .await?
                    .ok_or(Error::Stopped)?,
            };
            if sent > 0 && matches!(ttl, Ok(1..)) && renewed.elapsed() > MAX_RENEWAL_AGE {
                return Ok(sent);
            }
            self.respond(header, *request, ttl).await?;
        }
        Ok(requests.len())
    }

    async fn respond(
        &self,
        header: pb::ResponseHeader,
        request: Request,
        ttl: Result<i64, Error>,
    ) -> Result<(), Status> {
        let Request { id, length } = request;
        self.out.tally.received(length);
        if ttl.is_err() {
            // The error ends the stream, whose audit record names this lease.
            let request = pb::LeaseKeepAliveRequest { id };
            self.out.tally.audit(|entry| entry.request(&request));
        }
        let (header, ttl) = (Some(header), ttl?);
        if ttl > 0 {
            self.services.metrics.lease.renewed();
        }
        let response = pb::LeaseKeepAliveResponse { header, id, ttl };
        let sent = self.out.send(&response).await;
        self.services
            .record_keep_alive(&self.origin, Instant::now(), length, sent);
        Ok(())
    }
}
