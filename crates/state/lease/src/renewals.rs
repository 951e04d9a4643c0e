//! The leader's decision on a renewal.
//!
//! A *round* is a heartbeat that a quorum answers while this member leads one term. It shows that
//! any successor is elected after the round was sent, and a successor restarts every lease with its
//! TTL plus an election timeout. The rule is therefore: **a renewal is acknowledged once a round is
//! answered that was sent no earlier than the renewal's arrival, less a slack.**
//!
//! Among Stele members the slack is zero, and the rule needs no clock. An etcd follower forwards
//! the renewals of a stream one at a time, and answers a round only between its syncs, so a round
//! for each would cost its clients their leases. A mixed cluster thus has a slack, which the
//! successor's extra election timeout covers as long as the leader's clock runs.

use std::time::Duration;

use crate::changes::Changes;
use crate::{Error, Lessor, Renewal};

/// The longest slack. It is etcd's default election timeout, because a successor may have that one.
const MAX_SLACK: Duration = Duration::from_secs(1);

/// Names a round: the nanoseconds at which it began, raised so that each exceeds the previous one.
pub type Stamp = u64;

/// What a leader knows when renewals arrive.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    /// Its term.
    pub term: u64,
    /// Its commit index, which covers every grant and revocation that was acknowledged by now.
    pub committed: u64,
    /// Whether it is the only voter, or forms a quorum with the etcd member that has forwarded the
    /// renewal. That member had not left this term when the client sent it.
    pub has_quorum: bool,
    /// Whether a member is known to be etcd.
    pub is_mixed: bool,
    /// Whether it is handing over, so that a successor may serve clients at any moment.
    pub is_transferring: bool,
    /// Its election timeout.
    pub election_timeout: Duration,
}

/// What renewals that arrived together must wait for, whatever happens later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Arrival {
    term: u64,
    committed: u64,
    /// The earliest round that confirms them, unless they need none.
    round: Option<Stamp>,
}

/// The state of the member at a decision.
#[derive(Clone, Copy, Debug)]
pub struct Present {
    /// The term that it leads, if any.
    pub led_term: Option<u64>,
    /// Its applied index, which may be outdated.
    pub applied: u64,
    /// The time on the lessor's clock.
    pub now: Duration,
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The lease lasts for this many seconds.
    Renewed(i64),
    /// The lease does not exist.
    Gone,
}

/// What must happen before a renewal is decided again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The leader must apply the first entry of its term, and with it all earlier terms.
    Promotion,
    /// This round, or a later one, must be answered.
    Round(Stamp),
    /// This entry must be applied, because it grants or revokes the lease unless that is denied.
    Apply(u64),
    /// The lease has expired, and its revocation must be applied.
    Expiry,
    /// A checkpoint of the lease has been decided, and must be applied before it can be cleared.
    Checkpoint,
    /// The caller must propose a checkpoint of 0 in this term, or a successor would resume the lease
    /// with less than its TTL.
    Clearing(u64),
}

/// The decision on one renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The renewal is acknowledged with this result.
    Final(Outcome),
    /// It must wait.
    Wait(Need),
    /// It must go to the next leader.
    NotLeader,
}

/// The rounds and the recent entries of a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Renewals {
    changes: Changes,
    /// The last round that has begun.
    begun: Stamp,
    /// The term and the stamp of the last round that was answered.
    answered: (u64, Stamp),
}

impl Renewals {
    /// Notes an entry that this leader appends, and the lease that it asks to grant or revoke.
    pub fn appended(&mut self, index: u64, lease: Option<i64>) {
        self.changes.record(index, lease);
    }

    /// Returns the stamp of a round that the caller sends after this call.
    pub fn begin_round(&mut self, now: Duration) -> Stamp {
        self.begun = (now.as_nanos() as Stamp).max(self.begun + 1);
        self.begun
    }

    /// Notes that a quorum has answered a round of `term`. Returns whether no later one has begun.
    pub fn round_answered(&mut self, term: u64, round: Stamp) -> bool {
        self.answered = self.answered.max((term, round));
        round == self.begun
    }

    /// Returns whether renewals that arrived together need no further round.
    pub fn is_confirmed(&self, arrival: &Arrival) -> bool {
        let (term, answered) = self.answered;
        (arrival.round).is_none_or(|round| term == arrival.term && answered >= round)
    }

    /// Notes the arrival of renewals. Their first decision must follow at once.
    pub fn arrive(&self, situation: &Situation, now: Duration) -> Arrival {
        let mut round = Some(self.begun + 1);
        if situation.has_quorum && !situation.is_transferring {
            round = None;
        } else if situation.is_mixed && !situation.is_transferring {
            let slack = situation.election_timeout.min(MAX_SLACK);
            round = round.min(Some(now.saturating_sub(slack).as_nanos() as Stamp));
        }
        Arrival {
            term: situation.term,
            committed: situation.committed,
            round,
        }
    }

    /// Decides the renewal of lease `id`. Every call extends the lease unless it has expired: the
    /// first one so that it survives the wait, and the last one because clients count the TTL from
    /// the response.
    pub fn decide(
        &self,
        lessor: &mut Lessor,
        id: i64,
        arrival: &Arrival,
        present: &Present,
    ) -> Decision {
        if present.led_term != Some(arrival.term) {
            return Decision::NotLeader;
        }
        if lessor.term() != Some(arrival.term) {
            return Decision::Wait(Need::Promotion);
        }
        let renewal = lessor.renew(id, present.now);
        if let Some(round) = arrival.round.filter(|_| !self.is_confirmed(arrival)) {
            return Decision::Wait(Need::Round(round));
        }
        if let Some(index) = self.changes.pending(id, present.applied, arrival.committed) {
            return Decision::Wait(Need::Apply(index));
        }
        Decision::Wait(match renewal {
            Ok(Renewal::Renewed {
                ttl,
                clear_checkpoint: false,
            }) => return Decision::Final(Outcome::Renewed(ttl)),
            Ok(Renewal::Renewed { .. }) => Need::Clearing(arrival.term),
            Ok(Renewal::Checkpointing) => Need::Checkpoint,
            Ok(Renewal::Expired) => Need::Expiry,
            // A client that misses a lease must not find its keys afterwards.
            Err(Error::NotFound) if lessor.revoking() == Some(id) => {
                Need::Apply(present.applied + 1)
            }
            Err(_) => return Decision::Final(Outcome::Gone),
        })
    }
}
