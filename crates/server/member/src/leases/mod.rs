//! The lease state of a member: the lessor, the leader's [`rounds`], and the follower's [`queue`].
//!
//! [`Leases`] knows nothing of clients or the membership. The module `renewals` supplies those, and
//! does the waiting and the forwarding that its decisions ask for.
//!
//! Architecture invariant: no guard of the lessor leaves this module, so no caller can hold the lock
//! that apply needs. The state machine shares the lessor, and alone changes which leases and keys exist.

mod expiry;
mod lookup;
mod queue;
mod rounds;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::raftpb::{Entry, EntryType};
use lease::{Arrival, Decision, Lessor, Need, Outcome, Present, Situation, Verdict, Window};
use primitives::Mutex;

pub(crate) use self::queue::Batch;
use self::queue::Queue;
pub(crate) use self::rounds::Patience;
use self::rounds::Rounds;
use crate::Runtime;
use crate::log::Log;

/// The decision on the renewals of a batch.
#[derive(Debug)]
pub(crate) enum BatchDecision {
    /// There is a verdict for each lease.
    Final(Vec<Verdict>),
    /// The whole batch must wait.
    Wait(Need),
    /// It must go to the next leader.
    NotLeader,
}

/// A member's leases, and the renewals that wait in it.
pub(crate) struct Leases {
    lessor: Arc<Mutex<Lessor>>,
    /// Locked after the lessor.
    rounds: Mutex<Rounds>,
    queue: Queue,
    log: Arc<Log>,
    runtime: Arc<dyn Runtime>,
    /// The origin of the lessor's clock.
    epoch: Instant,
    election_timeout: Duration,
}

impl Leases {
    pub fn new(
        lessor: Arc<Mutex<Lessor>>,
        log: Arc<Log>,
        runtime: Arc<dyn Runtime>,
        epoch: Instant,
        election_timeout: Duration,
    ) -> Self {
        Self {
            lessor,
            rounds: Mutex::default(),
            queue: Queue::default(),
            log,
            runtime,
            epoch,
            election_timeout,
        }
    }

    fn now(&self) -> Duration {
        self.runtime.since(self.epoch)
    }

    /// Restarts all leases if this member leads `term`, and returns whether it does.
    pub fn promote(&self, term: u64) -> bool {
        // Check the role under the lessor lock. A loss of leadership is published before the lessor
        // is demoted, so a demotion cannot slip in between the check and the promotion and be
        // undone.
        let mut lessor = self.lessor.lock();
        let leads = self.log.led_term() == Some(term);
        if leads {
            lessor.promote(term, self.now(), lease::extension(self.election_timeout));
            self.rounds.lock().quorum_heard_at = self.now();
        }
        leads
    }

    /// Stops the timers of all leases, because this member no longer leads.
    pub fn demote(&self) {
        self.lessor.lock().demote();
    }

    /// Notes the grants and revocations among the entries that this leader is about to replicate.
    pub fn note_changes(&self, entries: &[Entry]) {
        let mut rounds = self.rounds.lock();
        for entry in entries {
            let is_request = entry.r#type == EntryType::Normal as i32;
            let lease = is_request.then(|| apply::changed_lease(&entry.data));
            rounds.machine.appended(entry.index, lease.flatten());
        }
    }

    /// Notes the arrival of renewals at the leader. Their first decision must follow at once.
    pub fn arrive(&self, situation: &Situation) -> Arrival {
        let now = self.now();
        self.rounds.lock().machine.arrive(situation, now)
    }

    fn present(&self, applied: u64) -> Present {
        Present {
            led_term: self.log.led_term(),
            applied,
            now: self.now(),
        }
    }

    /// Decides a renewal that waits for whatever it needs.
    pub fn decide_alone(&self, id: i64, arrival: &Arrival, applied: u64) -> Decision {
        let mut lessor = self.lessor.lock();
        let rounds = self.rounds.lock();
        let present = self.present(applied);
        rounds.machine.decide(&mut lessor, id, arrival, &present)
    }

    /// Decides a batch, which waits only for the promotion and for a round.
    pub fn decide_batch(&self, ids: &[i64], arrival: &Arrival, applied: u64) -> BatchDecision {
        let mut lessor = self.lessor.lock();
        let rounds = self.rounds.lock();
        let present = self.present(applied);
        let mut verdicts = Vec::with_capacity(ids.len());
        let mut shared_need = None;
        // Every lease is extended, even if the first one shows that all must wait.
        for id in ids {
            match rounds.machine.decide(&mut lessor, *id, arrival, &present) {
                Decision::Final(outcome) => verdicts.push(Verdict::Final(outcome)),
                Decision::Wait(need @ (Need::Promotion | Need::Round(_))) => {
                    shared_need = Some(need);
                }
                Decision::Wait(_) => verdicts.push(Verdict::RenewAlone),
                Decision::NotLeader => return BatchDecision::NotLeader,
            }
        }
        match shared_need {
            Some(need) => BatchDecision::Wait(need),
            None => BatchDecision::Final(verdicts),
        }
    }

    /// Renews a lease that arrived `at`, if this member is the sole voter and nothing must be awaited.
    pub fn renew_as_sole_voter(&self, id: i64, at: Instant, applied: u64) -> Option<Outcome> {
        let situation = Situation {
            term: self.log.term(),
            committed: self.log.committed_as_sole_voter()?,
            has_quorum: true,
            window: Window::Closed,
            is_transferring: false,
            election_timeout: self.election_timeout,
        };
        let present = Present {
            led_term: Some(situation.term),
            applied,
            now: at.saturating_duration_since(self.epoch),
        };
        let mut lessor = self.lessor.lock();
        let rounds = self.rounds.lock();
        let arrival = rounds.machine.arrive(&situation, present.now);
        match rounds.machine.decide(&mut lessor, id, &arrival, &present) {
            Decision::Final(outcome) => Some(outcome),
            Decision::Wait(_) | Decision::NotLeader => None,
        }
    }
}
