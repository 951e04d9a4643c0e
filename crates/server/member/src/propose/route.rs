//! Test of the route to the leader after an outage.
//!
//! The stream on which a follower sends may then be in TCP's retransmission backoff, and time out with all that was written
//! to it, although heartbeats arrive on the other stream. A forwarded write is never sent again, so writes wait for a
//! ReadIndex round, which is.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::Member;

/// What is known about the route to the leader.
#[derive(Debug, Default)]
pub(crate) struct Route {
    is_untested: AtomicBool,
}

impl Route {
    /// Returns whether no leader has responded since one was lost.
    pub fn is_untested(&self) -> bool {
        self.is_untested.load(Ordering::Acquire)
    }

    /// Records that the member has lost its leader.
    pub fn lose(&self) {
        self.is_untested.store(true, Ordering::Release);
    }
}

impl Member {
    /// Records that the member has a leader again after an `outage`. A transfer or a quick election
    /// needs no test.
    pub(crate) fn on_route_found(&self, outage: Duration) {
        let can_test = self.node.leader() != self.id && self.proposer.baseline.has_read_index();
        if can_test && outage >= self.limits.election_timeout / 2 {
            self.test_route();
        } else {
            self.on_route_confirmed();
        }
    }

    /// Records that the leader has responded.
    pub(crate) fn on_route_confirmed(&self) {
        if self.awaits_route_test() {
            let proposer = &self.proposer;
            proposer.route.is_untested.store(false, Ordering::Release);
            proposer.availability_changed.notify_waiters();
        }
    }

    /// Repeats a test that has failed. Called periodically.
    pub(crate) fn retest_route(&self) {
        if self.awaits_route_test() && self.reads.is_idle() {
            self.test_route();
        }
    }

    fn awaits_route_test(&self) -> bool {
        self.proposer.route.is_untested() && self.node.leader() != 0
    }

    fn test_route(&self) {
        self.reads.request_round();
        self.read_rounds
            .start(self.reads.begin_round(self.runtime.now()));
    }
}
