//! The slow path of a LeaseKeepAlive stream, which moves messages between the client and the
//! member's [`KeepAlive`].

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use in_flight::{Charge, InFlight};
use member_api::{Frontend, KeepAlive, KeepAliveReply};
use tonic::{Code, Status};

use super::call::Call;
use super::services::{ResponseSender, Services};
use super::wake_gated::WakeGated;

/// Maximum number of requests without a response.
const MAX_PENDING_REQUESTS: usize = 4096;
/// Number of those that do not depend on free memory.
const GUARANTEED_PENDING_REQUESTS: usize = 256;
/// Minimum age of a stream that a shutdown ends. Go's `KeepAliveOnce` opens a stream for one renewal, and does not
/// repeat it after `server stopped`.
const MIN_AGE_AT_STOP: Duration = Duration::from_millis(500);

/// The requests without a response.
#[derive(Default)]
struct Pending {
    /// Their lengths on the wire, in bytes.
    lengths: VecDeque<usize>,
    charge: Option<Charge>,
}

impl Pending {
    fn has_room(&self) -> bool {
        let count = self.lengths.len();
        count < GUARANTEED_PENDING_REQUESTS
            || (count < MAX_PENDING_REQUESTS && !InFlight::requests().is_overdrawn())
    }

    /// Charges the memory of the renewals. That of a single one counts as part of the stream.
    fn account(&mut self, renewals: &impl KeepAlive) {
        if self.lengths.len() > 1 {
            let charge = self
                .charge
                .get_or_insert_with(|| InFlight::requests().charge(0));
            charge.set(renewals.bytes());
        } else if self.lengths.is_empty() && self.charge.take().is_some() {
            self.lengths = VecDeque::new();
        }
    }
}

impl<F: Frontend> Services<F> {
    /// Sends one response per request, in order. An unknown lease yields TTL 0, not an error.
    pub(super) async fn lease_keep_alive(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let caller = call.caller();
        let origin = self.origin(&call);
        let leaves_if_stuck = call.requires_leader() && call.fails_over();
        let mut renewals = self.member.lease_keep_alive(&caller, leaves_if_stuck);
        let earliest_end = out.tally.started() + MIN_AGE_AT_STOP;
        let mut stopped = pin!(async {
            self.stop.cancelled().await;
            // Boxed, to keep the future of every stream small.
            Box::pin(tokio::time::sleep_until(earliest_end.into())).await;
        });
        let mut stopped = WakeGated::new(stopped.as_mut());
        let mut pending = Pending::default();
        let boundary = call.messages.boundary_flag();
        // How the stream ends after the pending requests, once that is known.
        let mut end = None;
        loop {
            let reply = poll_fn(|cx| {
                // An inline response would overtake those of the pending requests.
                boundary.clear();
                renewals.poll_reply(cx)
            });
            tokio::select! {
                biased;
                () = &mut stopped, if end.is_none() && pending.has_room() => end = Some(Err(Error::Stopped.into())),
                message = call.messages.next(), if end.is_none() && pending.has_room() => match message {
                    Ok(Some((pb::LeaseKeepAliveRequest { id }, length))) => {
                        renewals.push(id);
                        pending.lengths.push_back(length);
                    }
                    last => end = Some(last.map(drop).inspect_err(|status| self.record_failure(status))),
                },
                reply = reply, if !pending.lengths.is_empty() => {
                    let length = pending.lengths.pop_front().unwrap_or_default();
                    self.respond(reply, length, &origin, &out).await?;
                }
                else => return end.unwrap_or(Ok(())),
            }
            pending.account(&renewals);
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

    /// Sends the response to a request of `length` bytes.
    async fn respond(
        &self,
        KeepAliveReply { id, result }: KeepAliveReply,
        length: usize,
        origin: &watch::Origin,
        out: &ResponseSender,
    ) -> Result<(), Status> {
        out.tally.received(length);
        // An error ends the stream, whose audit record names this lease.
        let request = pb::LeaseKeepAliveRequest { id };
        let response = result.inspect_err(|_| out.tally.audit(|entry| entry.request(&request)))?;
        if response.ttl > 0 {
            self.metrics.lease.renewed();
        }
        let sent = out.send(&response).await;
        self.record_keep_alive(origin, Instant::now(), length, sent);
        Ok(())
    }
}
