//! Withdrawal: a member serves no data while its keys differ from those of an agreeing majority of
//! the voters.
//!
//! The minority may be right, so this is a quarantine that changes no data and leads to no shutdown.
//! A withdrawn voter is no evidence against another, so a withdrawal always leaves a majority serving.
//!
//! A withdrawn member lets the other voters campaign first, and hands the leadership over once one
//! of them has caught up. It sends no snapshot, which would turn the minority into the majority.

use go_compat::Hex;
use member::extension::{Condition, Withdrawal};
use peer_transport::Opinion;

use crate::Integrity;
use crate::fingerprints::{Comparison, Difference};
use crate::survey::Survey;

/// What one survey has shown about this member and the voters.
struct Tally {
    voters: usize,
    is_voter: bool,
    /// The conclusive comparisons with the other voters, and their conditions.
    peers: Vec<(Comparison, Condition)>,
}

impl Tally {
    const fn is_majority(&self, count: usize) -> bool {
        count > self.voters / 2
    }

    /// Returns the differences from a majority of voters that serve and agree with each other.
    fn opposing_majority(&self) -> Option<Vec<Difference>> {
        let serving = self
            .peers
            .iter()
            .filter(|(_, condition)| matches!(condition, Condition::Healthy | Condition::Degraded));
        let differences: Vec<Difference> = serving.filter_map(|(it, _)| it.difference()).collect();
        let side_of = |one: &Difference| {
            let side = differences.iter().filter(|other| one.agrees_with(other));
            side.copied().collect::<Vec<_>>()
        };
        let mut sides = differences.iter().map(side_of);
        sides.find(|side| self.is_majority(side.len()))
    }

    /// Returns whether a majority of the voters had this member's keys at entry `since` or later.
    /// Withdrawn ones count, or a minority that the operator has made the majority could never return.
    fn is_confirmed(&self, since: u64) -> bool {
        let is_equal = |it: &Comparison| matches!(it, Comparison::Equal(index) if *index >= since);
        let equal = self.peers.iter().filter(|(it, _)| is_equal(it)).count();
        self.is_majority(equal + usize::from(self.is_voter))
    }
}

fn withdrawal(majority: &[Difference]) -> Withdrawal {
    let index = majority.iter().map(|it| it.own.index).max();
    let index = index.unwrap_or_default();
    let peers: Vec<String> = majority.iter().map(|it| Hex(it.peer).to_string()).collect();
    let peers = peers.join(", ");
    Withdrawal {
        reason: format!("its keys at entry {index} differ from those of the majority ({peers})"),
        index,
    }
}

impl Integrity {
    /// Starts or ends the withdrawal if the survey is conclusive.
    pub(crate) async fn evaluate_withdrawal(&self, survey: &Survey, generation: u64) {
        let voting = survey.peers.iter();
        let voting = voting.filter(|peer| survey.voters.contains(&peer.id));
        let peers = voting.filter_map(|peer| Some((self.compare_with(peer)?, peer.condition?)));
        let tally = Tally {
            voters: survey.voters.len(),
            is_voter: survey.voters.contains(&self.member.id),
            peers: peers.collect(),
        };
        let mut opposing = tally.opposing_majority();
        if let Some(majority) = &opposing
            && self.is_denied_by(majority).await
        {
            opposing = None;
        }
        self.powers.quarantine.update(|findings| {
            if findings.generation() != generation {
                return;
            }
            if let Some(Withdrawal { index, .. }) = findings.withdrawn {
                if tally.is_confirmed(index) {
                    tracing::info!("this member's keys are those of the majority again");
                    findings.withdrawn = None;
                }
            } else if !self.member.limits.report_only
                && let Some(majority) = opposing
            {
                let withdrawal = withdrawal(&majority);
                tracing::error!(
                    reason = withdrawal.reason,
                    "member has withdrawn because its data differs from the majority's"
                );
                findings.withdrawn = Some(withdrawal);
            }
        });
    }

    /// Returns whether a peer of the `majority` has never seen this member run. It may belong to a second
    /// bootstrap, whose survivor must stay recoverable. One that merely lags counts in a later survey.
    async fn is_denied_by(&self, majority: &[Difference]) -> bool {
        let timeout = self.member.intervals.peer_request;
        let own = self.member.membership().local().cloned();
        if own.is_none_or(|it| it.client_urls.is_empty()) {
            return false;
        }
        for peer in self.peers.all() {
            if majority.iter().any(|it| it.peer == peer.id)
                && let Ok(members) = self.peers.members(&peer.urls, timeout).await
                && Opinion::of(&members, self.member.id) == Opinion::Denies
            {
                return true;
            }
        }
        false
    }
}

/// What a withdrawal has changed outside the findings: the marker file and Raft's election timer.
pub(crate) struct Effects {
    /// The withdrawal that the marker file has, and the database that it belongs to. `None` if a write
    /// has failed.
    saved: Option<(Option<Withdrawal>, u64)>,
    avoids_leadership: bool,
}

impl Effects {
    /// Starts with the withdrawal that the member has read from its marker file, if any.
    pub fn new(integrity: &Integrity) -> Self {
        let findings = integrity.powers.quarantine.findings();
        let generation = findings.generation();
        let mut effects = Self {
            saved: Some((findings.withdrawn, generation)),
            avoids_leadership: false,
        };
        effects.update_raft(integrity);
        effects
    }

    /// Follows the findings.
    pub async fn update(&mut self, integrity: &Integrity) {
        self.update_raft(integrity);
        let quarantine = &integrity.powers.quarantine;
        let findings = quarantine.findings();
        let generation = findings.generation();
        let wanted = Some((findings.withdrawn, generation));
        if wanted != self.saved {
            let is_saved = quarantine.save_withdrawal().await;
            self.saved = wanted.filter(|_| is_saved);
        }
    }

    fn update_raft(&mut self, integrity: &Integrity) {
        let avoids = integrity.member.condition() == Condition::Withdrawn;
        if std::mem::replace(&mut self.avoids_leadership, avoids) != avoids {
            integrity.powers.transfer.avoid_leadership(avoids);
        }
    }
}

#[cfg(test)]
mod tests {
    use Condition::{Blocked, CatchingUp, Degraded, Healthy, Withdrawn};
    use member::extension::Fingerprint;

    use super::*;

    /// This member's fingerprint after an entry.
    const fn own(index: u64) -> Fingerprint {
        Fingerprint {
            index,
            term: 2,
            revision: index as i64,
            keys: index * 1000,
        }
    }

    /// A comparison with a peer whose hash differs in `bits`.
    const fn differs(index: u64, bits: u64) -> Comparison {
        let own = own(index);
        let theirs = Fingerprint {
            keys: own.keys ^ bits,
            ..own
        };
        Comparison::Different(Difference {
            peer: 0,
            own,
            theirs,
        })
    }

    fn tally(voters: usize, peers: &[(Comparison, Condition)]) -> Tally {
        Tally {
            voters,
            is_voter: true,
            peers: peers.to_vec(),
        }
    }

    fn withdraws(voters: usize, peers: &[(Comparison, Condition)]) -> bool {
        tally(voters, peers).opposing_majority().is_some()
    }

    #[test]
    fn only_a_serving_majority_that_agrees_causes_a_withdrawal() {
        let first = (differs(10, 1), Healthy);
        assert!(withdraws(3, &[first, (differs(10, 1), Degraded)]));
        assert!(withdraws(3, &[first, (differs(17, 1), Healthy)]));
        assert!(!withdraws(3, &[first, (differs(10, 2), Healthy)]));
        assert!(!withdraws(3, &[first, (differs(17, 2), Healthy)]));
        assert!(!withdraws(3, &[first, (Comparison::Equal(10), Healthy)]));
        assert!(!withdraws(2, &[first]));
        assert!(!withdraws(3, &[first]));
        assert!(!withdraws(4, &[first, first]));
        assert!(withdraws(
            5,
            &[(differs(10, 2), Healthy), first, first, first]
        ));
        for condition in [Withdrawn, CatchingUp, Blocked] {
            assert!(!withdraws(3, &[first, (differs(10, 1), condition)]));
        }
    }

    #[test]
    fn member_that_is_ahead_of_a_rolled_back_majority_withdraws() {
        let behind = |keys| {
            let theirs = Fingerprint {
                term: 3,
                keys,
                ..own(5)
            };
            let difference = Difference {
                peer: 0,
                own: own(40),
                theirs,
            };
            (Comparison::Different(difference), Healthy)
        };
        assert!(withdraws(3, &[behind(1), behind(1)]));
        assert!(!withdraws(3, &[behind(1), behind(2)]));
    }

    #[test]
    fn only_recent_agreement_of_a_majority_ends_a_withdrawal() {
        let equal = |index| (Comparison::Equal(index), Withdrawn);
        assert!(tally(3, &[equal(10)]).is_confirmed(10));
        assert!(tally(1, &[]).is_confirmed(10));
        assert!(!tally(3, &[equal(9)]).is_confirmed(10));
        assert!(!tally(3, &[]).is_confirmed(10));
        assert!(!tally(2, &[(differs(10, 1), Healthy)]).is_confirmed(10));
        assert!(!tally(5, &[equal(10)]).is_confirmed(10));
        let learner = Tally {
            is_voter: false,
            ..tally(3, &[equal(10)])
        };
        assert!(!learner.is_confirmed(10));
    }
}
