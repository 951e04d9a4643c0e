//! Test of the route to the leader after an outage.
//!
//! The stream on which a follower sends may then be in TCP's retransmission backoff, and time out with all that was written
//! to it, although heartbeats arrive on the other stream. A forwarded write is never sent again, so writes wait for a
//! ReadIndex round, which is.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use super::Log;

/// Delay between the end of a wait for a leader and the proposal. A process that resumes from a pause
/// finds the leader's heartbeat and the caller's cancellation at once, and the latter must win.
const CANCELLATION_DELAY: Duration = Duration::from_millis(1);

/// What is known about the route to the leader.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// Whether no leader has responded since one was lost.
    is_untested: AtomicBool,
    availability_changed: Notify,
}

impl Log {
    /// Returns whether there is a leader to which proposals may be sent.
    pub fn has_route(&self) -> bool {
        self.node.leader() != 0 && !self.route.is_untested.load(Ordering::Acquire)
    }

    /// Wakes the requests that wait for a leader, or for the member to be able to serve.
    pub fn notify_availability(&self) {
        self.route.availability_changed.notify_waiters();
    }

    /// Waits for a condition that [`Self::notify_availability`] signals.
    pub async fn wait_until(&self, condition: impl Fn() -> bool) {
        loop {
            let changed = self.route.availability_changed.notified();
            if condition() {
                return self.runtime.sleep(CANCELLATION_DELAY).await;
            }
            changed.await;
        }
    }

    /// Records that the member has lost its leader.
    pub fn on_route_lost(&self) {
        self.route.is_untested.store(true, Ordering::Release);
    }

    /// Records that the member has a leader again after an `outage`. A transfer or a quick election
    /// needs no test.
    pub fn on_route_found(&self, outage: Duration) {
        let can_test = self.node.leader() != self.member_id && self.baseline.has_read_index();
        if can_test && outage >= self.limits.election_timeout / 2 {
            self.reads.request_round();
        } else {
            self.on_route_confirmed();
        }
    }

    /// Records that the leader has responded.
    pub(super) fn on_route_confirmed(&self) {
        if self.awaits_route_test() {
            self.route.is_untested.store(false, Ordering::Release);
            self.notify_availability();
        }
    }

    /// Repeats a test that has failed. Called periodically.
    pub fn retest_route(&self) {
        if self.awaits_route_test() && self.reads.pending.is_idle() {
            self.reads.request_round();
        }
    }

    fn awaits_route_test(&self) -> bool {
        self.route.is_untested.load(Ordering::Acquire) && self.node.leader() != 0
    }
}
