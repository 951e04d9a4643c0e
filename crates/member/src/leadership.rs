//! Who leads, as far as answers depend on it: why a request took too long, and whether this member may speak for the
//! cluster.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use consensus::LeadershipChange;
use service::State as _;

use super::Member;

/// How often it is looked whether the leader is still the leader while it is asked something.
const LOOK: Duration = Duration::from_millis(50);

/// What was last heard of leaders.
#[derive(Debug, Default)]
pub(crate) struct Leadership(Mutex<Times>);

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// When this member was last elected.
    elected: Option<Instant>,
    /// Since when no leader is known.
    lost: Option<Instant>,
}

impl Leadership {
    fn lock(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    /// Leader, role or term changed.
    pub(crate) fn note_leadership(&self, change: &LeadershipChange) {
        let now = self.runtime.now();
        let mut times = self.leadership.lock();
        if change.now.leader != change.before.leader {
            self.note_leader(change.now.leader);
            if change.now.leader == self.id {
                times.elected = Some(now);
            }
        }
        times.lost = match change.now.leader {
            0 => times.lost.or(Some(now)),
            _ => None,
        };
    }

    /// Why a proposal that was made at `started` was not applied in time, as etcd tells it: without a leader from the
    /// beginning to the end it was never accepted, which is the deadline of the wait itself.
    pub(crate) fn why_late(&self, started: Instant) -> api::Error {
        let times = *self.leadership.lock();
        let elections = 2 * self.limits.election_timeout;
        let during_election = times
            .elected
            .is_some_and(|elected| started < elected && elected < started + elections);
        if during_election {
            return api::Error::TimeoutLeaderFail;
        }
        let leader = self.node.leader();
        let connected = if leader == 0 {
            let never = times.lost.is_some_and(|lost| lost <= started);
            if never {
                return api::Error::DeadlineExceeded;
            }
            true
        } else if leader == self.id {
            self.quorum_since(started)
        } else {
            self.connected_since(leader, started)
        };
        if connected {
            api::Error::Timeout
        } else {
            api::Error::TimeoutConnLost
        }
    }

    fn connected_since(&self, id: u64, since: Instant) -> bool {
        let active = self.network.active_since(id);
        active.is_some_and(|active| active < since)
    }

    fn quorum_since(&self, since: Instant) -> bool {
        let voters: Vec<u64> = self.membership().voters().map(|voter| voter.id).collect();
        let connected = voters
            .iter()
            .filter(|id| **id == self.id || self.connected_since(**id, since))
            .count();
        connected > voters.len() / 2
    }

    /// The answer of the present leader, or `None` as soon as it leads no more: it may never answer, and somebody waits.
    pub(crate) async fn while_it_leads<T>(&self, asked: impl Future<Output = T>) -> Option<T> {
        let leader = self.node.leader();
        let gone = async {
            while self.node.leader() == leader && !self.is_stopping() {
                self.runtime.sleep(LOOK).await;
            }
        };
        tokio::select! {
            biased;
            answer = asked => Some(answer),
            () = gone => None,
        }
    }

    /// Whether this member leads now, as a quorum confirms. A leader that was cut off or stopped for a while believes
    /// for some time that it still does; it must neither renew leases nor let them expire.
    ///
    /// The answer is about this moment and must not be kept: in a virtual machine that was stopped, the clock was, too, so that
    /// nothing here tells how old it is.
    pub(crate) async fn still_leads(&self) -> bool {
        let term = self.node.term();
        if !self.is_leader() {
            return false;
        }
        if let Err(error) = self.linearizable().await {
            tracing::warn!(%error, "Failed to check current member's leadership");
            return false;
        }
        // It may have been another one that was confirmed.
        self.is_leader() && self.node.term() == term
    }
}
