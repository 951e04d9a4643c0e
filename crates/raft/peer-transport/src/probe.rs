//! Peer prober: periodically checks a peer's health and clock drift.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use go_compat::{GoDuration, Hex};
use http::{Request, StatusCode};
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::client;
use crate::link::Link;

/// Interval between status reports while the peer is healthy.
const HEALTHY_REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between status reports while the peer is unhealthy, and before the first report.
const UNHEALTHY_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Clock drift above which a warning is logged.
const MAX_CLOCK_DRIFT: Duration = Duration::from_secs(1);
/// Timeout of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 4096;
/// The pool name in log lines. etcd probes over both of its connection pools; Stele has one.
const ROUND_TRIPPER: &str = "ROUND_TRIPPER_RAFT_MESSAGE";

/// The results of the probes so far.
#[derive(Debug)]
struct Status {
    /// Why the last probe failed; an empty string before the first probe.
    failure: Option<String>,
    /// Round-trip time, smoothed over about eight probes.
    round_trip: Duration,
    /// Absolute difference between the local clock and the peer's.
    clock_drift: Duration,
}

impl Status {
    fn record(&mut self, elapsed: Duration, sent: SystemTime, remote_time: SystemTime) {
        self.failure = None;
        self.round_trip = if self.round_trip.is_zero() {
            elapsed
        } else {
            self.round_trip * 7 / 8 + elapsed / 8
        };
        let local_time = sent + elapsed;
        let difference = local_time
            .duration_since(remote_time)
            .unwrap_or_else(|behind| behind.duration());
        self.clock_drift = difference.saturating_sub(self.round_trip / 2);
    }
}

/// Probes a peer until its link is closed.
pub(crate) async fn run(link: Arc<Link>) {
    let stop = link.stop.clone();
    tokio::select! {
        () = probe(&link) => {}
        () = stop.cancelled() => {}
    }
}

async fn probe(link: &Link) {
    let interval = link.shared.config.probe_interval;
    let mut ticks = interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut status = Status {
        failure: Some(String::new()),
        round_trip: Duration::ZERO,
        clock_drift: Duration::ZERO,
    };
    let mut check = std::pin::pin!(sleep(UNHEALTHY_REPORT_INTERVAL));
    loop {
        tokio::select! {
            _ = ticks.tick() => match probe_once(link).await {
                Ok((elapsed, sent, remote_time)) => status.record(elapsed, sent, remote_time),
                Err(error) => status.failure = Some(error),
            },
            () = &mut check => {
                let delay = report(link, &status);
                check.as_mut().reset(Instant::now() + delay);
            }
        }
    }
}

/// Sends one probe. Returns its duration, its start time and the peer's time.
async fn probe_once(link: &Link) -> Result<(Duration, SystemTime, SystemTime), String> {
    let url = link.picker.pick().ok_or("peer has no URL")?;
    let request = Request::new(client::full(Bytes::new()));
    let start = Instant::now();
    let sent = SystemTime::now();
    let response = link
        .shared
        .http
        .fetch(
            &url,
            "/raft/probing",
            request,
            PROBE_TIMEOUT,
            MAX_RESPONSE_BYTES,
        )
        .await
        .map_err(|error| error.to_string())?;
    let elapsed = start.elapsed();
    if response.status() != StatusCode::OK {
        return Err(format!("unexpected http status {}", response.status()));
    }
    let body: Value = serde_json::from_slice(response.body()).map_err(|error| error.to_string())?;
    let remote_time = body
        .get("Now")
        .and_then(Value::as_str)
        .and_then(go_compat::parse_rfc3339)
        .and_then(|nanos| u64::try_from(nanos).ok())
        .map(|nanos| SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos));
    Ok((
        elapsed,
        sent,
        remote_time.ok_or("missing timestamp in the response")?,
    ))
}

/// Logs any problem and reports the round-trip time. Returns the delay until the next report.
fn report(link: &Link, status: &Status) -> Duration {
    let id = Hex(link.id);
    let rtt = GoDuration(status.round_trip);
    let delay = if let Some(error) = &status.failure {
        tracing::warn!(
            "round-tripper-name" = ROUND_TRIPPER,
            "remote-peer-id" = %id,
            rtt = %rtt,
            error,
            "prober detected unhealthy status"
        );
        UNHEALTHY_REPORT_INTERVAL
    } else {
        HEALTHY_REPORT_INTERVAL
    };
    if status.clock_drift > MAX_CLOCK_DRIFT {
        tracing::warn!(
            "round-tripper-name" = ROUND_TRIPPER,
            "remote-peer-id" = %id,
            "clock-drift" = %GoDuration(status.clock_drift),
            rtt = %rtt,
            "prober found high clock drift"
        );
    }
    link.shared.observer.round_trip(link.id, status.round_trip);
    delay
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_drift_discounts_half_the_round_trip() {
        let mut status = Status {
            failure: Some(String::new()),
            round_trip: Duration::ZERO,
            clock_drift: Duration::ZERO,
        };
        let sent = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        let elapsed = Duration::from_millis(80);
        // The peer's clock is correct, and it responded halfway through the round trip.
        status.record(elapsed, sent, sent + elapsed / 2);
        assert_eq!(
            (status.round_trip, status.clock_drift),
            (elapsed, Duration::ZERO)
        );
        assert_eq!(status.failure, None);
        status.record(elapsed, sent, sent + Duration::from_secs(5));
        assert_eq!(status.clock_drift, Duration::from_millis(5000 - 80 - 40));
        status.record(Duration::from_millis(160), sent, sent);
        assert_eq!(status.round_trip, Duration::from_millis(90));
    }
}
