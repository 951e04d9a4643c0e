//! Recording of calls in the [`member_api::ActivityRecorder`]. A request's key and user are looked up
//! only if it is sampled or slow.

use std::time::{Duration, Instant};

use member_api::method::Method;
use member_api::{FinishedRequest, Frontend};
use metrics::slowlog::Breakdown;
use prost::encoding::decode_varint;
use watch::Origin;

use super::call::Call;
use super::services::Services;
use super::tally::Tally;

/// Calls that take longer count as slow, unless `--warning-unary-request-duration` is shorter.
const SLOW_THRESHOLD: Duration = Duration::from_millis(100);

impl<F: Frontend> Services<F> {
    /// Records a call with a single request message.
    #[inline]
    pub(super) fn record_call(
        &self,
        call: &Call,
        tally: &Tally,
        finished: Instant,
        took: Duration,
    ) {
        let Some(activity) = self.settings.activity.as_deref() else {
            return;
        };
        let took = match call.method {
            // These wait for other clients.
            Method::Lock | Method::Campaign => Duration::ZERO,
            _ => took,
        };
        let weight = activity.sample(finished, call.request.len() + tally.sent_bytes(), took);
        let is_slow = took > SLOW_THRESHOLD.min(self.settings.warning_unary_duration)
            && activity.admit_slow();
        if weight.is_some() || is_slow {
            self.record_selected(call, tally, finished, took, weight, is_slow);
        }
    }

    #[cold]
    fn record_selected(
        &self,
        call: &Call,
        tally: &Tally,
        finished: Instant,
        took: Duration,
        weight: Option<f64>,
        is_slow: bool,
    ) {
        let Some(activity) = self.settings.activity.as_deref() else {
            return;
        };
        let user = self.member.user_name(&call.caller());
        let request = FinishedRequest {
            method: name(call.method),
            key: first_key(call.method, &call.request).unwrap_or_default(),
            user: user.as_deref(),
            client: call.remote,
            finished,
            took,
            received: call.request.len(),
            sent: tally.sent_bytes(),
            is_watch: false,
        };
        if let Some(weight) = weight {
            activity.record(&request, weight);
        }
        if is_slow {
            // Only these methods always leave their own breakdown if they succeed.
            let has_phases = request.sent > 0
                && matches!(
                    call.method,
                    Method::Range | Method::Put | Method::DeleteRange | Method::Txn
                );
            let parts = Breakdown::peek(tally.started()).filter(|_| has_phases);
            let phases = parts.map(|parts| [parts.queue, parts.raft, parts.sync, parts.apply]);
            activity.record_slow(&request, phases.unwrap_or_default());
        }
    }

    /// Records a server-streaming call that has just finished.
    pub(super) fn record_stream(&self, call: &Call, tally: &Tally) {
        let now = Instant::now();
        self.record_call(call, tally, now, now - tally.started());
    }

    /// Returns the client of a stream. The user is resolved once, because a token may expire while
    /// the stream is open.
    pub(super) fn origin(&self, call: &Call) -> Origin {
        Origin {
            address: call.remote,
            user: self.member.user_name(&call.caller()),
        }
    }

    /// Records a keep-alive that arrived at `at`.
    #[inline]
    pub(super) fn record_keep_alive(
        &self,
        origin: &Origin,
        at: Instant,
        received: usize,
        sent: usize,
    ) {
        let Some(activity) = self.settings.activity.as_deref() else {
            return;
        };
        if let Some(weight) = activity.sample(at, received + sent, Duration::ZERO) {
            let request = FinishedRequest {
                received,
                ..stream_message(Method::LeaseKeepAlive, origin, at, sent)
            };
            activity.record(&request, weight);
        }
    }

    /// Records a watch response whose encoding began at `started`. It counts towards the prefix of
    /// its first event.
    #[inline]
    pub(super) fn record_events(
        &self,
        origin: &Origin,
        events: &watch::Events,
        started: Instant,
        sent: usize,
    ) {
        let Some(activity) = self.settings.activity.as_deref() else {
            return;
        };
        if let Some(weight) = activity.sample(started, sent, Duration::ZERO) {
            let request = FinishedRequest {
                key: events.iter().next().map_or(&[], |event| &event.key),
                took: started.elapsed(),
                is_watch: true,
                ..stream_message(Method::Watch, origin, started, sent)
            };
            activity.record(&request, weight);
        }
    }
}

fn stream_message(
    method: Method,
    origin: &Origin,
    at: Instant,
    sent: usize,
) -> FinishedRequest<'_> {
    FinishedRequest {
        method: name(method),
        key: &[],
        user: origin.user.as_deref(),
        client: origin.address,
        finished: at,
        took: Duration::ZERO,
        received: 0,
        sent,
        is_watch: false,
    }
}

/// Returns a method's name, with its service where the name alone is unclear.
fn name(method: Method) -> &'static str {
    match method {
        Method::HealthCheck => "HealthCheck",
        Method::HealthList => "HealthList",
        _ => method.info().name,
    }
}

/// Returns the first key in an encoded request, or the name of a lock or an election.
fn first_key(method: Method, request: &[u8]) -> Option<&[u8]> {
    match method {
        Method::Range
        | Method::RangeStream
        | Method::Put
        | Method::DeleteRange
        | Method::Lock
        | Method::Unlock
        | Method::Campaign
        | Method::Leader => field(request, 1..=1),
        Method::Txn => {
            // The key of the first range, put or delete in either branch, or of the first compare.
            let operation = || field(field(field(request, 2..=3)?, 1..=3)?, 1..=1);
            operation().or_else(|| field(field(request, 1..=1)?, 3..=3))
        }
        _ => None,
    }
}

/// Returns the first length-delimited field of a message that has one of these numbers.
fn field(mut message: &[u8], numbers: std::ops::RangeInclusive<u64>) -> Option<&[u8]> {
    loop {
        let tag = decode_varint(&mut message).ok()?;
        let value = decode_varint(&mut message).ok()?;
        match tag & 7 {
            0 => {}
            2 => {
                let (content, rest) = message.split_at_checked(value.try_into().ok()?)?;
                if numbers.contains(&(tag >> 3)) {
                    return Some(content);
                }
                message = rest;
            }
            _ => return None,
        }
    }
}
