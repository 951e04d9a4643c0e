//! Renewals on the leader: the waits that a decision asks for.
//!
//! A wait ends with the request timeout, with two exceptions. The wait for a round ends after one
//! election timeout if no quorum has answered any round for three. The wait for a committed grant
//! or revocation ends after a second once the WAL has that entry.

use std::time::Instant;

use api::Error;
use consensus::Status;
use lease::{Arrival, Decision, Need, Outcome, Situation, Verdict, Window};

use crate::Member;
use crate::leases::{BatchDecision, Patience};
use crate::tasks::leases::clear_checkpoint;

/// The kind of member that has received a renewal from its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Stele,
    Etcd,
}

/// A renewal or a batch that has arrived at the leader.
struct Attempt {
    arrival: Arrival,
    deadline: Instant,
    patience: Patience,
    has_waited: bool,
}

impl Attempt {
    /// Returns the error for an attempt that must go to the next leader.
    fn give_up(&self) -> Error {
        if self.has_waited {
            let error = Error::LeaderChanged;
            tracing::warn!(%error, "Failed to check current member's leadership");
        }
        Error::NotPrimaryLessor
    }
}

impl Member {
    /// Returns a verdict for each lease. Fails with `NotPrimaryLessor` if this member does not lead.
    pub(crate) async fn renew_batch_as_leader(
        &self,
        ids: &[i64],
        deadline: Instant,
    ) -> Result<Vec<Verdict>, Error> {
        failpoint::pass_async!(beforeCheckpointInLeaseRenew);
        let mut attempt = self.begin_attempt(Origin::Stele, deadline);
        loop {
            match self
                .leases
                .decide_batch(ids, &attempt.arrival, self.applied())
            {
                BatchDecision::Final(verdicts) => return Ok(verdicts),
                BatchDecision::Wait(need) => self.wait_for(need, ids[0], &mut attempt).await?,
                BatchDecision::NotLeader => return Err(attempt.give_up()),
            }
        }
    }

    /// Renews one lease. Fails with `NotPrimaryLessor` if this member does not lead.
    pub(crate) async fn renew_alone_as_leader(
        &self,
        id: i64,
        origin: Origin,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        failpoint::pass_async!(beforeCheckpointInLeaseRenew);
        let mut attempt = self.begin_attempt(origin, deadline);
        loop {
            match self
                .leases
                .decide_alone(id, &attempt.arrival, self.applied())
            {
                Decision::Final(outcome) => return Ok(outcome),
                Decision::Wait(need) => self.wait_for(need, id, &mut attempt).await?,
                Decision::NotLeader => return Err(attempt.give_up()),
            }
        }
    }

    fn begin_attempt(&self, origin: Origin, deadline: Instant) -> Attempt {
        let status = self.log.status();
        let is_sole_voter = self.log.committed_as_sole_voter().is_some();
        let origin_completes_quorum =
            origin == Origin::Etcd && self.is_quorum_with_any_peer(&status);
        let situation = Situation {
            term: status.term,
            committed: status.committed,
            has_quorum: is_sole_voter || origin_completes_quorum,
            window: self.renewal_window(),
            is_transferring: status.transferee != 0,
            election_timeout: self.limits.election_timeout,
        };
        Attempt {
            arrival: self.leases.arrive(&situation),
            deadline,
            patience: Patience::default(),
            has_waited: false,
        }
    }

    fn renewal_window(&self) -> Window {
        if self.limits.fast_renewals {
            Window::Full
        } else if self.network.has_etcd_peer() {
            Window::Short
        } else {
            Window::Closed
        }
    }

    /// Returns whether this member and any other one form a quorum. A forwarded renewal does not name
    /// its sender.
    fn is_quorum_with_any_peer(&self, status: &Status) -> bool {
        let membership = self.membership();
        let are_all_voters = membership.members().all(|member| !member.is_learner);
        let is_settled = membership.local().is_some() && !status.has_uncommitted_change;
        membership.members().count() <= 3 && are_all_voters && is_settled
    }

    async fn wait_for(&self, need: Need, id: i64, attempt: &mut Attempt) -> Result<(), Error> {
        self.check_lease_deadline(attempt.deadline)?;
        attempt.has_waited = true;
        match need {
            Need::Round(round) if self.log.baseline().has_read_index() => {
                let patience = &mut attempt.patience;
                self.leases
                    .wait_for_round(round, &attempt.arrival, patience)
                    .await?;
            }
            Need::Round(_) => Box::pin(self.confirm_through_log()).await,
            Need::Apply(index) => Box::pin(self.wait_for_entry(id, index)).await?,
            Need::Clearing(term) => {
                let is_cleared = Box::pin(clear_checkpoint(self, term, id)).await;
                if !is_cleared {
                    self.wait_before_lease_retry(attempt.deadline).await?;
                }
            }
            Need::Promotion | Need::Expiry | Need::Checkpoint => {
                self.wait_before_lease_retry(attempt.deadline).await?;
            }
        }
        Ok(())
    }

    /// Takes the place of a round while a member runs etcd 3.0, which answers none.
    async fn confirm_through_log(&self) {
        let term = self.log.term();
        let round = self.leases.begin_round();
        if self.confirm_leadership().await && self.log.term() == term {
            self.leases.round_answered(term, round);
        }
    }
}
