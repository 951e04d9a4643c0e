//! Liveness monitor: detects a member that keeps its connection open but has stopped responding.
//!
//! HTTP/2 keepalive pings cannot do this in time: gRPC allows one ping in 10 s, which is longer
//! than many leases live. The monitor sends a health check instead, and only while a request is
//! waiting on a silent connection. After a GOAWAY no health check can be sent, so silence alone
//! decides.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use primitives::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::Status;
use crate::options::Options;
use crate::transport::body::RequestBody;
use crate::transport::connection::Connection;

/// Time without any received bytes after which a monitored connection is probed.
const IDLE_BEFORE_PROBE: Duration = Duration::from_secs(1);
/// The monitor's polling interval. The probe timeout is counted in these steps, so that a pause of
/// the client's own process is not blamed on the member.
const PROBE_STEP: Duration = Duration::from_millis(250);
/// Steps of `PROBE_STEP` without a response after which the member counts as stalled.
const PROBE_STEPS: u32 = 4;
/// How long calls avoid a member that could not serve one.
const AVOIDANCE: Duration = Duration::from_secs(5);
/// Maximum extra time for which a stalled download is awaited.
const MAX_DOWNLOAD_GAP: Duration = Duration::from_secs(10);
/// Any response proves liveness, including an error from a server without this service.
const PROBE_METHOD: &str = "/grpc.health.v1.Health/Check";
/// An empty gRPC message with its length prefix.
const PROBE_REQUEST: &[u8] = &[0; 5];

/// Whether the member at the other end of one connection responds.
pub(crate) struct Liveness {
    last_read: Mutex<Instant>,
    /// When a full send buffer last had room again.
    last_drain: Mutex<Instant>,
    /// When the member last responded that it cannot serve.
    refused: Mutex<Option<Instant>>,
    /// An urgent request was sent and nothing has arrived since.
    is_urgent: AtomicBool,
    /// A response is overdue. The balancer prefers other connections until bytes arrive.
    suspect: AtomicBool,
    /// A probe timed out. Each receiver is a request that would move to another member.
    stalled: watch::Sender<bool>,
    demand: Notify,
}

impl Liveness {
    pub(crate) fn new() -> Self {
        Self {
            last_read: Mutex::new(Instant::now()),
            last_drain: Mutex::new(Instant::now()),
            refused: Mutex::default(),
            is_urgent: AtomicBool::new(false),
            suspect: AtomicBool::new(false),
            stalled: watch::Sender::new(false),
            demand: Notify::new(),
        }
    }

    /// Records that bytes arrived.
    pub(crate) fn record_read(&self) {
        *self.last_read.lock() = Instant::now();
        self.is_urgent.store(false, Ordering::Relaxed);
        if self.suspect.swap(false, Ordering::Relaxed) {
            self.stalled.send_replace(false);
        }
    }

    /// Records that a blocked write has continued.
    pub(crate) fn record_drain(&self) {
        *self.last_drain.lock() = Instant::now();
    }

    /// Returns when bytes last arrived or an upload last advanced. A server with a large window sends
    /// nothing during an upload.
    pub(crate) fn last_progress(&self) -> Instant {
        self.last_read().max(*self.last_drain.lock())
    }

    /// Records a request that cannot wait for [`IDLE_BEFORE_PROBE`].
    pub(crate) fn expect_response(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
    }

    /// Records a call's failure, which may show that the member is cut off or stuck.
    pub(crate) fn record_failure(&self, status: &Status, deadline: Option<Instant>) {
        use api::Error::{NoLeader, Timeout, TimeoutConnLost};
        let is_refusal =
            status.code == api::Code::DeadlineExceeded && !crate::retry::has_passed(deadline);
        if is_refusal || matches!(status.etcd(), Some(NoLeader | Timeout | TimeoutConnLost)) {
            *self.refused.lock() = Some(Instant::now());
        }
    }

    /// Returns when the member last could not serve a call, if that was recent.
    pub(crate) fn recent_refusal(&self) -> Option<Instant> {
        self.refused.lock().filter(|at| at.elapsed() < AVOIDANCE)
    }

    pub(crate) fn last_read(&self) -> Instant {
        *self.last_read.lock()
    }

    /// Waits for a stalled download for twice as long as it has run, and returns whether it resumed. The
    /// gap may be in the client's own link, and then a download that started over would never finish.
    pub(crate) async fn resumes_download(&self, began: Instant) -> bool {
        let last_read = self.last_read();
        sleep((2 * last_read.duration_since(began)).min(MAX_DOWNLOAD_GAP)).await;
        self.last_read() > last_read
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed)
    }

    /// Steers new requests away from this connection until the member responds again.
    pub(crate) fn mark_suspect(&self) {
        self.suspect.store(true, Ordering::Relaxed);
        self.demand.notify_one();
    }

    /// Monitors the connection while the receiver exists. The value is true during a stall.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        let receiver = self.stalled.subscribe();
        self.demand.notify_one();
        receiver
    }

    fn is_in_demand(&self) -> bool {
        self.stalled.receiver_count() > 0 || self.is_suspect()
    }

    /// Waits until a monitored connection has been silent for [`IDLE_BEFORE_PROBE`], or is found
    /// silent after an urgent request.
    async fn silence(&self) {
        loop {
            while !self.is_in_demand() {
                self.demand.notified().await;
            }
            let monitored = Instant::now();
            loop {
                sleep(PROBE_STEP).await;
                if !self.is_in_demand() {
                    break;
                }
                let silence = monitored.max(self.last_read()).elapsed();
                if silence >= IDLE_BEFORE_PROBE || self.is_urgent.load(Ordering::Relaxed) {
                    return;
                }
            }
        }
    }

    /// Unless bytes arrive, marks the connection suspect after one step and stalled after the last.
    async fn await_bytes(&self, since: Instant) {
        for step in 1..=PROBE_STEPS {
            sleep(PROBE_STEP).await;
            if self.last_read() > since {
                break;
            }
            self.suspect.store(true, Ordering::Relaxed);
            if step == PROBE_STEPS {
                self.stalled.send_replace(true);
            }
        }
    }

    /// Times each silence while a probe is pending, because the member can hang after other bytes.
    async fn time_probe(&self, sent: Instant) -> Infallible {
        self.await_bytes(sent).await;
        loop {
            self.silence().await;
            self.await_bytes(Instant::now()).await;
        }
    }
}

/// Probes a connection whenever it is silent while requests wait. It does not keep the connection
/// open.
pub(super) async fn monitor(liveness: Arc<Liveness>, connection: Weak<Connection>) {
    loop {
        liveness.silence().await;
        let headers = Options::default().headers(None, None);
        let body = RequestBody::One(Some(Bytes::from_static(PROBE_REQUEST)));
        let sent = Instant::now();
        let send = |connection: Arc<Connection>| connection.send(PROBE_METHOD, headers, body);
        let Some(probe) = connection.upgrade().map(send) else {
            return;
        };
        let response = async {
            // A probe that could not be sent proves nothing, so other bytes must arrive.
            let has_failed = probe.await.is_err();
            while has_failed && liveness.last_read() <= sent {
                sleep(PROBE_STEP).await;
            }
        };
        tokio::select! {
            () = response => {}
            never = liveness.time_probe(sent) => match never {},
        }
        liveness.stalled.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn long_download_outlasts_a_gap_but_a_short_one_does_not_wait() {
        let liveness = Liveness::new();
        assert!(!liveness.resumes_download(Instant::now()).await);
        let mut resumes =
            std::pin::pin!(liveness.resumes_download(liveness.last_read() - PROBE_STEP));
        assert!(resumes.as_mut().now_or_never().is_none());
        liveness.record_read();
        assert!(resumes.await);
    }
}
