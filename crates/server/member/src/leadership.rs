//! Leadership tracking: classifies request timeouts, and confirms that this member is still the
//! leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::LeadershipChange;
use member_api::State as _;
use primitives::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::Member;

/// How often to check for a leader change while a forwarded request is in flight.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// First delay between the campaigns of [`Member::campaign_until_elected`]. It doubles each time.
const FIRST_CAMPAIGN_DELAY: Duration = Duration::from_millis(50);

/// Receives a member's view of the leadership. A stopped member knows no leader.
pub type LeaderReceiver = watch::Receiver<consensus::Leadership>;

/// The current leadership, and the times of its most recent changes.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    times: Mutex<Times>,
    current: watch::Sender<consensus::Leadership>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// When this member was last elected.
    elected: Option<Instant>,
    /// Number of leader changes since startup. Losing the leader is not counted, but its return is.
    changes: u64,
    /// Set while there is no leader.
    lost: Option<Loss>,
    /// A leader that this member followed, and that another has replaced without a loss of quorum.
    replaced: Option<consensus::Leadership>,
    /// While the log has uncommitted entries, the commit index and when it was first seen.
    awaiting_commit: Option<(u64, Instant)>,
}

/// The loss of a leader.
#[derive(Clone, Copy, Debug)]
struct Loss {
    former: consensus::Leadership,
    at: Instant,
    /// Whether the leader was given up before the election timeout, which etcd would have awaited.
    is_early: bool,
}

impl Leadership {
    fn lock(&self) -> MutexGuard<'_, Times> {
        self.times.lock()
    }

    /// Returns the number of leader changes since startup.
    pub fn changes(&self) -> u64 {
        self.lock().changes
    }

    /// Returns, once, the leader that was replaced before `term`.
    pub fn take_replaced_before(&self, term: u64) -> Option<consensus::Leadership> {
        self.lock().replaced.take_if(|former| former.term < term)
    }

    /// Samples the progress of the commit index for [`Self::commit_stalled_since`].
    pub fn observe_commit(&self, status: &consensus::Status, now: Instant) {
        let since = self.commit_stalled_since(status.committed).unwrap_or(now);
        self.lock().awaiting_commit =
            (status.last_index > status.committed).then_some((status.committed, since));
    }

    /// Returns since when entries have waited for the commit index to advance from `committed`.
    pub fn commit_stalled_since(&self, committed: u64) -> Option<Instant> {
        let (index, since) = self.lock().awaiting_commit?;
        (index == committed).then_some(since)
    }

    /// Reports to the subscribers that the member has stopped.
    pub fn end(&self) {
        self.current.send_modify(|current| {
            current.role = consensus::Role::Follower;
            current.leader = 0;
        });
    }
}

impl Member {
    /// Handles a change of leader, role or term.
    pub(crate) fn on_leadership_change(&self, change: &LeadershipChange) {
        if change.new_leader() {
            self.on_new_leader(change);
        } else if change.now.leader != change.before.leader {
            self.leadership.lock().lost = Some(self.loss_of(change.before));
            self.log.on_route_lost();
        }
        self.log.notify_availability();
        self.leases.wake_renewals();
        self.leadership.current.send_replace(change.now);
    }

    fn loss_of(&self, former: consensus::Leadership) -> Loss {
        Loss {
            former,
            at: self.runtime.now(),
            is_early: self.log.has_or_expects_leader(),
        }
    }

    fn on_new_leader(&self, change: &LeadershipChange) {
        let now = self.runtime.now();
        let leader = change.now.leader;
        let mut times = self.leadership.lock();
        if leader == self.id {
            times.elected = Some(now);
        }
        let loss = times.lost.take();
        let loss = loss.unwrap_or_else(|| self.loss_of(change.before));
        let former = loss.former;
        let outage = now.saturating_duration_since(loss.at);
        // etcd would not have given up a leader that is back so soon.
        let is_back = loss.is_early
            && (former.leader, former.term) == (leader, change.now.term)
            && outage < self.limits.election_timeout;
        times.changes += u64::from(!is_back);
        // A longer outage than one repeated election means that the quorum was lost.
        let is_failover = outage <= 2 * self.limits.election_timeout
            && ![0, self.id, leader].contains(&former.leader);
        times.replaced = (is_failover && self.limits.fast_failover).then_some(former);
        drop(times);
        self.log.on_route_found(outage);
    }

    /// Subscribes to changes of leader, role and term.
    pub fn watch_leadership(&self) -> LeaderReceiver {
        self.leadership.current.subscribe()
    }

    /// Campaigns without waiting for the election timeout, until any leader is known or that
    /// timeout takes over.
    pub fn campaign_until_elected(self: &Arc<Self>) {
        self.spawn(|member| async move {
            let mut delay = FIRST_CAMPAIGN_DELAY;
            while delay < member.limits.election_timeout
                && member.log.leader() == 0
                && member.log.campaign().is_ok()
            {
                member.runtime.sleep(delay).await;
                delay *= 2;
            }
        });
    }

    /// Returns etcd's error for a proposal made at `started` that timed out. Its outcome is unknown.
    pub(crate) fn timeout_error(&self, started: Instant) -> api::Error {
        let times = *self.leadership.lock();
        let elections = 2 * self.limits.election_timeout;
        let during_election = times
            .elected
            .is_some_and(|elected| started < elected && elected < started + elections);
        if during_election {
            return api::Error::TimeoutLeaderFail;
        }
        let leader = self.log.leader();
        let connected = if leader == 0 {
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

    /// Awaits a request to the current leader. Returns `None` as soon as the leader changes,
    /// because the old one may never respond and a client is waiting.
    pub(crate) async fn unless_leader_changes<T>(
        &self,
        request: impl Future<Output = T>,
    ) -> Option<T> {
        let leader = self.log.leader();
        let leader_changed = async {
            while self.log.leader() == leader && !self.is_stopping() {
                self.runtime.sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            response = request => Some(response),
            () = leader_changed => None,
        }
    }

    /// Confirms with a quorum that this member is the leader, and has applied everything that is
    /// committed. A leader that was partitioned or paused believes for a while that it still leads.
    ///
    /// The result must not be cached: pausing a virtual machine also pauses its clock, so the
    /// member cannot measure how old the result is.
    pub(crate) async fn confirm_leadership(&self) -> bool {
        let term = self.log.term();
        let still_leads = || self.is_leader() && self.log.term() == term;
        if !still_leads() {
            return false;
        }
        // A deposed leader may never finish the round.
        let deposed = self.log.wait_until(|| !still_leads());
        let outcome = tokio::select! {
            biased;
            outcome = self.linearizable() => outcome,
            () = deposed => Err(api::Error::LeaderChanged),
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "Failed to check current member's leadership");
            return false;
        }
        // The ReadIndex round may have confirmed another leader.
        still_leads()
    }
}
