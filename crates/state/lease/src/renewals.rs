//! The leader's decision on a renewal.
//!
//! A *round* is a heartbeat that a quorum answers while this member leads one term. It shows that
//! any successor is elected after the round was sent, and a successor restarts every lease with its
//! TTL plus an [`extension`]. The rule is therefore: **a renewal is acknowledged once a round is
//! answered that was sent no earlier than the renewal's arrival, less a *window*.** No window exceeds
//! the extension, so no lease ends early as long as the leader's clock runs.
//!
//! A *fresh* round is one that was sent after the arrival. Only that shows that no successor had
//! granted the lease by then, so a lease is never reported as gone on the strength of the window.
//!
//! An etcd follower answers a round only between its syncs, which can outlast the window. But a
//! renewal that it forwards shows that it had not voted in a later term when the client sent it.
//! With at most three members, no learner and no pending membership change, it forms a quorum with
//! the leader, which then needs no round, except during a handover. The request does not name its
//! sender, so a removed etcd member that still runs counts too.

use std::time::Duration;

use crate::changes::Changes;
use crate::{Error, Lessor, Renewal};

/// The longest [`Window::Short`]. An etcd successor with the default flags extends leases by this much.
const MAX_SHORT_WINDOW: Duration = Duration::from_secs(1);

/// Returns the time that a new leader adds to every lease.
pub fn extension(election_timeout: Duration) -> Duration {
    2 * election_timeout
}

/// How long before a renewal's arrival the round that confirms it may have been sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Window {
    /// Two election timeouts. An etcd leader that is cut off renews for about as long.
    #[default]
    Full,
    /// One election timeout, but at most a second. It replaces [`Self::Closed`] in a mixed cluster:
    /// an etcd follower forwards one renewal at a time, so a round for each would lose its leases.
    Short,
    /// The round must be fresh, and the rule needs no clock.
    Closed,
}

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
    /// Its window.
    pub window: Window,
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
    /// The earliest round within their window, unless they need no round.
    recent_round: Option<Stamp>,
    /// The earliest fresh round, unless they need no round.
    fresh_round: Option<Stamp>,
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

/// The result for one lease of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The renewal is acknowledged with this result.
    Final(Outcome),
    /// The renewal must be repeated on its own, so that its wait delays no other.
    RenewAlone,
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

    /// Notes that a quorum has answered a round of `term`.
    pub fn round_answered(&mut self, term: u64, round: Stamp) {
        self.answered = self.answered.max((term, round));
    }

    /// Returns whether `round` or a later one was answered in the term of `arrival`.
    pub fn is_answered(&self, arrival: &Arrival, round: Stamp) -> bool {
        let (term, answered) = self.answered;
        term == arrival.term && answered >= round
    }

    /// Notes the arrival of renewals. Their first decision must follow at once.
    pub fn arrive(&self, situation: &Situation, now: Duration) -> Arrival {
        let fresh = self.begun + 1;
        let within = |window| fresh.min(now.saturating_sub(window).as_nanos() as Stamp);
        let recent = match situation.window {
            _ if situation.is_transferring => fresh,
            Window::Full => within(extension(situation.election_timeout)),
            Window::Short => within(situation.election_timeout.min(MAX_SHORT_WINDOW)),
            Window::Closed => fresh,
        };
        let needs_round = !situation.has_quorum || situation.is_transferring;
        Arrival {
            term: situation.term,
            committed: situation.committed,
            recent_round: needs_round.then_some(recent),
            fresh_round: needs_round.then_some(fresh),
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
        let is_unanswered = |round: &Stamp| !self.is_answered(arrival, *round);
        if let Some(round) = arrival.recent_round.filter(is_unanswered) {
            return Decision::Wait(Need::Round(round));
        }
        if let Some(index) = self.changes.pending(id, present.applied, arrival.committed) {
            return Decision::Wait(Need::Apply(index));
        }
        let seems_gone = matches!(renewal, Ok(Renewal::Expired) | Err(_));
        if seems_gone && let Some(round) = arrival.fresh_round.filter(is_unanswered) {
            return Decision::Wait(Need::Round(round));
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
