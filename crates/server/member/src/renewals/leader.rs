//! Renewals on the leader: its rounds, and the waits that a decision asks for.
//!
//! A round begins at once if none is in flight, and otherwise when that one is answered. Each tick
//! allows one more, so rounds overlap on a slow link, and are still shared under load.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use api::raftpb::{Entry, EntryType};
use consensus::{Role, Status};
use lease::{Arrival, Decision, Need, Outcome, Present, Situation, Stamp};
use member_api::State as _;

use super::{Mode, Outcomes};
use crate::Member;
use crate::propose::waiter::{Slot, WakeBatch};
use crate::tasks::leases;

/// The state machine, and the batches that wait for a round. Its lock is taken after the lessor's.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    machine: lease::Renewals,
    waiting: Vec<(Stamp, Arc<Slot<()>>)>,
    /// Whether a round has begun since the last tick, and is not answered yet.
    is_open: bool,
}

impl Rounds {
    /// Returns a round for the caller to send, unless one is open.
    fn open(&mut self, now: Duration) -> Option<Stamp> {
        let was_open = std::mem::replace(&mut self.is_open, true);
        (!was_open).then(|| self.machine.begin_round(now))
    }

    fn wake_up_to(&mut self, round: Stamp, wakes: &mut WakeBatch) {
        for (_, slot) in self.waiting.extract_if(.., |(needed, _)| *needed <= round) {
            slot.complete((), wakes);
        }
    }
}

impl Member {
    /// Renews leases on this member. Fails with `NotPrimaryLessor` if it does not lead.
    pub(crate) async fn renew_as_leader(
        &self,
        ids: &[i64],
        mode: Mode,
        deadline: Instant,
    ) -> Result<Outcomes, Error> {
        failpoint::pass_async!(beforeCheckpointInLeaseRenew);
        let (arrival, mut has_waited) = (self.arrive(mode), false);
        loop {
            match self.decide(ids, &arrival, mode) {
                Ok(outcomes) => return Ok(outcomes),
                Err(Some(need)) => self.wait_for(need, ids[0], &arrival, deadline).await?,
                Err(None) => break,
            }
            has_waited = true;
        }
        if has_waited {
            let error = Error::LeaderChanged;
            tracing::warn!(%error, "Failed to check current member's leadership");
        }
        Err(Error::NotPrimaryLessor)
    }

    /// Renews a lease that arrived `at`, if this member is the sole voter and nothing must be awaited.
    pub(crate) fn renew_as_sole_voter(&self, id: i64, at: Instant) -> Option<Outcome> {
        let (term, now) = (self.node.term(), at.saturating_duration_since(self.epoch));
        let situation = Situation {
            term,
            committed: self.node.read_index_now()?,
            has_quorum: true,
            is_mixed: false,
            is_transferring: false,
            election_timeout: self.limits.election_timeout,
        };
        let (led_term, applied) = (Some(term), self.applied());
        let (mut lessor, rounds) = (self.lessor(), self.renewals.rounds.lock());
        let arrival = rounds.machine.arrive(&situation, now);
        match rounds.machine.decide(
            &mut lessor,
            id,
            &arrival,
            &Present {
                led_term,
                applied,
                now,
            },
        ) {
            Decision::Final(outcome) => Some(outcome),
            _ => None,
        }
    }

    fn arrive(&self, mode: Mode) -> Arrival {
        let status = self.node.status();
        let has_quorum = self.node.read_index_now().is_some()
            || (mode == Mode::AloneFromEtcd && self.is_quorum_with_any_peer(&status));
        let situation = Situation {
            term: status.term,
            committed: status.committed,
            has_quorum,
            is_mixed: self.network.is_etcd(None),
            is_transferring: status.transferee != 0,
            election_timeout: self.limits.election_timeout,
        };
        let now = self.now();
        self.renewals.rounds.lock().machine.arrive(&situation, now)
    }

    /// Returns whether this member and any other one form a quorum. A forwarded renewal does not name
    /// its sender.
    fn is_quorum_with_any_peer(&self, status: &Status) -> bool {
        let membership = self.membership();
        membership.members().count() <= 3
            && membership.members().all(|member| !member.is_learner)
            && membership.local().is_some()
            && !status.has_uncommitted_change
    }

    /// Returns the outcomes, or else what the whole batch needs. That is `None` for another leader.
    fn decide(&self, ids: &[i64], arrival: &Arrival, mode: Mode) -> Result<Outcomes, Option<Need>> {
        let status = self.node.status();
        let (mut lessor, rounds) = (self.lessor(), self.renewals.rounds.lock());
        let present = Present {
            led_term: (status.role == Role::Leader).then_some(status.term),
            applied: self.applied(),
            now: self.now(),
        };
        let mut result = Ok(Outcomes::new());
        // Every lease is extended, even if the first one shows that all must wait.
        for id in ids {
            match (
                rounds.machine.decide(&mut lessor, *id, arrival, &present),
                &mut result,
            ) {
                (_, Err(_)) => {}
                (Decision::Final(outcome), Ok(outcomes)) => outcomes.push(Some(outcome)),
                (Decision::Wait(need), Ok(outcomes))
                    if mode == Mode::Batch && !matches!(need, Need::Promotion | Need::Round(_)) =>
                {
                    outcomes.push(None);
                }
                (Decision::Wait(need), _) => result = Err(Some(need)),
                (Decision::NotLeader, _) => result = Err(None),
            }
        }
        result
    }

    async fn wait_for(
        &self,
        need: Need,
        id: i64,
        arrival: &Arrival,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.check_lease_deadline(deadline)?;
        match need {
            Need::Round(round) if self.proposer.baseline.has_read_index() => {
                self.wait_for_round(round, arrival).await?;
            }
            Need::Round(_) => Box::pin(self.confirm_through_log()).await,
            Need::Apply(index) => Box::pin(self.wait_for_entry(id, index)).await?,
            Need::Clearing(term) if Box::pin(leases::clear_checkpoint(self, term, id)).await => {}
            _ => self.wait_before_lease_retry(deadline).await?,
        }
        Ok(())
    }

    /// Waits until `round` is answered, or until the next tick.
    ///
    /// Both come from the consensus thread. If that is blocked for two election timeouts, the followers
    /// have given up on this leader. The wait then fails, so that the client renews at another member.
    async fn wait_for_round(&self, round: Stamp, arrival: &Arrival) -> Result<(), Error> {
        let (slot, mut wait) = Slot::new();
        let begun = {
            let mut rounds = self.renewals.rounds.lock();
            if rounds.machine.is_confirmed(arrival) || self.is_stopping() {
                return Ok(());
            }
            rounds.waiting.push((round, Arc::clone(&slot)));
            rounds.open(self.now())
        };
        self.send_round(begun);
        // A single timer would also expire if the whole process had merely been suspended.
        for _ in 0..2 {
            let woken = self
                .runtime
                .timeout(self.limits.election_timeout, &mut wait);
            if woken.await.is_some() {
                return Ok(());
            }
        }
        let waiting = &mut self.renewals.rounds.lock().waiting;
        waiting.retain(|(_, other)| !Arc::ptr_eq(other, &slot));
        Err(Error::Timeout)
    }

    /// Takes the place of a round while a member runs etcd 3.0, which answers none.
    async fn confirm_through_log(&self) {
        let (term, now) = (self.node.term(), self.now());
        let round = self.renewals.rounds.lock().machine.begin_round(now);
        if self.confirm_leadership().await && self.node.term() == term {
            self.on_round_answered(term, round);
        }
    }

    fn send_round(&self, round: Option<Stamp>) {
        if let Some(round) = round {
            self.node.confirm_leadership(round);
        }
    }

    /// Wakes the batches that a round has confirmed, and begins the next one for the others.
    pub(crate) fn on_round_answered(&self, term: u64, round: Stamp) {
        let mut wakes = WakeBatch::default();
        let mut rounds = self.renewals.rounds.lock();
        rounds.is_open &= !rounds.machine.round_answered(term, round);
        rounds.wake_up_to(round, &mut wakes);
        let next = (!rounds.waiting.is_empty()).then(|| rounds.open(self.now()));
        drop(rounds);
        self.send_round(next.flatten());
    }

    /// Lets the waiting batches decide again, at a tick, a change of leader or a stop. They then
    /// check their deadlines, and ask for another round.
    pub(crate) fn wake_renewals(&self) {
        let mut wakes = WakeBatch::default();
        let mut rounds = self.renewals.rounds.lock();
        rounds.is_open = false;
        rounds.wake_up_to(Stamp::MAX, &mut wakes);
    }

    /// Counts a tick. The leader of a mixed cluster always keeps a round under way, because one that
    /// began only with a renewal would outlast the slack if a follower's syncs are slow.
    pub(crate) fn tick_renewals(&self) {
        self.wake_renewals();
        if self.is_leader() && self.network.is_etcd(None) {
            let round = self.renewals.rounds.lock().open(self.now());
            self.send_round(round);
        }
    }

    /// Notes the grants and revocations among the entries that this leader is about to replicate.
    pub(crate) fn note_lease_changes(&self, entries: &[Entry]) {
        let mut rounds = self.renewals.rounds.lock();
        for entry in entries {
            let is_request = entry.r#type == EntryType::Normal as i32;
            let lease = is_request.then(|| apply::changed_lease(&entry.data));
            rounds.machine.appended(entry.index, lease.flatten());
        }
    }
}
