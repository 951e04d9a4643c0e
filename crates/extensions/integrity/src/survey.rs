//! Survey rules: how a member judges its own data from its peers' reports. All are pure functions
//! of one survey.

use std::collections::BTreeMap;
use std::fmt;

use go_compat::Hex;
use member::extension::{Condition, Fingerprint};

use crate::routes::IntegrityReport;

/// One member's report.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub id: u64,
    /// Checksum of each span, by the index of its last entry.
    digests: BTreeMap<u64, u32>,
    /// `None` if the member runs etcd.
    pub condition: Option<Condition>,
    /// The latest fingerprint, and then some earlier ones. Empty if the member runs etcd.
    pub fingerprints: Vec<Fingerprint>,
}

impl Report {
    pub fn new(id: u64, report: IntegrityReport) -> Self {
        Self {
            id,
            digests: report.digests.into_iter().collect(),
            condition: report.condition,
            fingerprints: report
                .fingerprint
                .into_iter()
                .chain(report.earlier)
                .collect(),
        }
    }

    /// Whether both have the same digest for every span that both know.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let mut digests = self.digests.iter();
        digests.all(|(span, sum)| other.digests.get(span).is_none_or(|theirs| theirs == sum))
    }

    /// Whether the member votes and knows of no fault.
    pub fn is_healthy(&self) -> bool {
        matches!(self.condition, None | Some(Condition::Healthy))
    }

    pub fn has_diverged(&self) -> bool {
        matches!(
            self.condition,
            Some(Condition::Diverged | Condition::Stopping)
        )
    }
}

/// A span for which members have different digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mismatch {
    /// Index of the span's last entry.
    pub index: u64,
    /// The digest of each member that has one.
    digests: Vec<(u64, u32)>,
    /// Every voter has reported, so no majority can form later.
    pub is_final: bool,
}

impl Mismatch {
    /// Each member's digest, as `member=digest`.
    pub fn digests(&self) -> String {
        let one = |(id, sum): &(u64, u32)| format!("{}={sum:08x}", Hex(*id));
        self.digests.iter().map(one).collect::<Vec<_>>().join(" ")
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index;
        let digests = self.digests();
        write!(
            f,
            "members changed different data with the entries up to {index}; digests: {digests}"
        )
    }
}

/// The next step of a quarantined member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    /// Keep voting.
    Stay,
    /// Report [`Condition::Stopping`], then survey again.
    Announce,
    /// Shut down.
    Stop,
}

/// What a member and its reachable peers reported at about the same time.
#[derive(Clone, Debug)]
pub(super) struct Survey {
    /// This member's report, taken before the peers were queried.
    pub own: Report,
    pub peers: Vec<Report>,
    /// All voters, reachable or not.
    pub voters: Vec<u64>,
}

impl Survey {
    fn all(&self) -> impl Iterator<Item = &Report> + Clone {
        std::iter::once(&self.own).chain(&self.peers)
    }

    fn voting(&self) -> impl Iterator<Item = &Report> + Clone {
        self.all().filter(|report| self.voters.contains(&report.id))
    }

    /// The first span in which a majority of the voters contradicts `member`.
    ///
    /// The majority must agree on every span it has in common, not just on this one: members that differ from each other are
    /// no evidence against a third. Neither is a span that changed nothing, on which diverged members agree by chance.
    pub fn contradiction(&self, member: &Report) -> Option<u64> {
        let is_contradicted = |span: &u64, own: &u32| {
            let differs = |report: &&Report| {
                let theirs = report.digests.get(span);
                !report.has_diverged() && theirs.is_some_and(|sum| sum != own && *sum != 0)
            };
            has_quorum(
                &self.voting().filter(differs).collect::<Vec<_>>(),
                &self.voters,
            )
        };
        let mut digests = member.digests.iter();
        digests
            .find(|(span, own)| is_contradicted(span, own))
            .map(|(span, _)| *span)
    }

    /// The first span in which a peer differs from this member, and this member is not part of a majority.
    pub fn mismatch(&self) -> Option<Mismatch> {
        let (span, _) = self.own.digests.iter().find(|(span, own)| {
            let differs = |peer: &Report| peer.digests.get(span).is_some_and(|sum| sum != *own);
            let equal = self
                .voting()
                .filter(|voter| voter.digests.get(span) == Some(own));
            self.peers.iter().any(differs) && equal.count() <= self.voters.len() / 2
        })?;
        let digest = |report: &Report| Some((report.id, *report.digests.get(span)?));
        Some(Mismatch {
            index: *span,
            digests: self.all().filter_map(digest).collect(),
            is_final: self.voting().filter_map(digest).count() == self.voters.len(),
        })
    }

    /// Returns whether the voters that do not consider themselves diverged are too few for a
    /// majority. The verdicts then depend on each other, and none of them is proof.
    pub fn verdicts_conflict(&self) -> bool {
        let is_diverged = |voter: &&Report| voter.condition == Some(Condition::Diverged);
        let diverged = self.voting().filter(is_diverged).count();
        diverged > 1 && self.voters.len() - diverged <= self.voters.len() / 2
    }

    /// Whether this quarantined member shuts down. `configurations` has the voters as each reachable member lists them,
    /// because a member that cannot apply entries does not learn of membership changes.
    ///
    /// A member reports its quarantine before it surveys its peers. Of several members that shut down, the last one to survey
    /// has therefore counted none of the others, and the quorum that it counted remains. The same argument, applied to the
    /// announcement, keeps two voters from stopping at once.
    pub fn exit(&self, configurations: &[Vec<u64>]) -> Exit {
        let healthy: Vec<&Report> = self.peers.iter().filter(|peer| peer.is_healthy()).collect();
        let votes_in = |voters: &&Vec<u64>| voters.contains(&self.own.id);
        let mut as_voter = configurations.iter().filter(votes_in);
        let is_voter = as_voter.clone().next().is_some();
        if configurations.is_empty() || !as_voter.all(|voters| has_quorum(&healthy, voters)) {
            return Exit::Stay;
        }
        let is_stopping = |report: &&Report| report.condition == Some(Condition::Stopping);
        let rivals = self.peers.iter().filter(is_stopping).map(|peer| peer.id);
        let first_rival = rivals
            .filter(|id| is_voter && self.voters.contains(id))
            .min();
        match first_rival {
            None if is_stopping(&&self.own) => Exit::Stop,
            Some(rival) if rival < self.own.id => Exit::Stay,
            _ => Exit::Announce,
        }
    }

    /// Returns the voters that are in better condition than this member, the healthy ones first. There are none if too
    /// few members vote to elect one: this member would give up a leadership that no other can take.
    pub fn successors(&self) -> Vec<u64> {
        let votes = |voter: &&Report| voter.condition != Some(Condition::CatchingUp);
        if self.voting().filter(votes).count() <= self.voters.len() / 2 {
            return Vec::new();
        }
        let is_quarantined = self.own.condition.is_some_and(Condition::is_quarantined);
        let is_better = |peer: &&Report| {
            let serves =
                peer.is_healthy() || is_quarantined && peer.condition == Some(Condition::Degraded);
            serves && self.voters.contains(&peer.id) && self.contradiction(peer).is_none()
        };
        let mut better: Vec<&Report> = self.peers.iter().filter(is_better).collect();
        better.sort_by_key(|peer| !peer.is_healthy());
        better.iter().map(|peer| peer.id).collect()
    }
}

/// Whether some of `reports` agree with each other and are a majority of `voters`.
fn has_quorum(reports: &[&Report], voters: &[u64]) -> bool {
    let voting = || reports.iter().filter(|report| voters.contains(&report.id));
    voting().any(|one| {
        // A member without digests agrees with everyone, so the pairs must be checked and not just agreement with `one`.
        let mut group = vec![one];
        for other in voting().filter(|other| other.id != one.id) {
            if group.iter().all(|member| member.agrees_with(other)) {
                group.push(other);
            }
        }
        group.len() > voters.len() / 2
    })
}

#[cfg(test)]
mod tests {
    use Condition::{Blocked, CatchingUp, Degraded, Diverged, Healthy, Stopping};

    use super::*;

    /// Member 1 surveys the others; the first `voters` members vote. A digest list stands for spans 1, 2 and so on.
    fn survey(voters: u64, members: &[(&[u32], Option<Condition>)]) -> Survey {
        let mut reports = members
            .iter()
            .zip(1..)
            .map(|((sums, condition), id)| Report {
                id,
                digests: (1..).zip(sums.iter().copied()).collect(),
                condition: *condition,
                fingerprints: Vec::new(),
            });
        Survey {
            own: reports.next().unwrap(),
            peers: reports.collect(),
            voters: (1..=voters).collect(),
        }
    }

    fn verdict(voters: u64, digests: &[&[u32]]) -> (Option<u64>, Option<u64>) {
        let members: Vec<_> = digests.iter().map(|sums| (*sums, Some(Healthy))).collect();
        let survey = survey(voters, &members);
        let mismatch = survey.mismatch().map(|mismatch| mismatch.index);
        (survey.contradiction(&survey.own), mismatch)
    }

    fn exit(voters: u64, conditions: &[Option<Condition>]) -> Exit {
        let members: Vec<_> = conditions
            .iter()
            .map(|condition| (&[][..], *condition))
            .collect();
        let survey = survey(voters, &members);
        survey.exit(std::slice::from_ref(&survey.voters))
    }

    #[test]
    fn only_a_majority_of_voters_contradicts_a_member() {
        assert_eq!(verdict(3, &[&[1, 2], &[1, 2], &[1, 9]]), (None, None));
        assert_eq!(verdict(3, &[&[1, 2], &[1, 9], &[1, 9]]), (Some(2), Some(2)));
        // The third voter is unreachable, or lags.
        assert_eq!(verdict(3, &[&[1, 2], &[1, 9]]), (None, Some(2)));
        assert_eq!(verdict(3, &[&[1, 2], &[1, 9], &[1]]), (None, Some(2)));
        assert_eq!(verdict(3, &[&[1, 2], &[1, 8], &[1, 9]]), (None, Some(2)));
        // Learners do not count.
        assert_eq!(verdict(1, &[&[2], &[9], &[9]]), (None, None));
        assert_eq!(verdict(2, &[&[2], &[9], &[9], &[9]]), (None, Some(1)));
    }

    #[test]
    fn members_that_differ_from_each_other_or_changed_nothing_are_no_majority() {
        assert_eq!(verdict(3, &[&[1, 2], &[8, 9], &[7, 9]]).0, None);
        assert_eq!(verdict(3, &[&[9, 2, 3], &[1, 9, 3], &[1, 2, 9]]).0, None);
        assert_eq!(verdict(3, &[&[2], &[0], &[0]]).0, None);
        let survey = survey(
            3,
            &[
                (&[2], Some(Healthy)),
                (&[9], Some(Diverged)),
                (&[9], Some(Healthy)),
            ],
        );
        assert_eq!(survey.contradiction(&survey.own), None);
    }

    #[test]
    fn a_voter_stops_only_while_healthy_voters_form_a_quorum_without_it() {
        let own = Some(Stopping);
        let healthy = Some(Healthy);
        assert_eq!(exit(3, &[own, healthy, healthy]), Exit::Stop);
        assert_eq!(exit(3, &[own, None, None]), Exit::Stop);
        assert_eq!(exit(3, &[Some(Diverged), healthy, healthy]), Exit::Announce);
        assert_eq!(exit(3, &[own, healthy]), Exit::Stay);
        assert_eq!(exit(2, &[own, healthy, healthy, healthy]), Exit::Stay);
        for other in [Degraded, CatchingUp, Blocked, Diverged, Stopping] {
            assert_eq!(exit(3, &[own, healthy, Some(other)]), Exit::Stay);
        }
        let disagreeing = survey(3, &[(&[], own), (&[1], healthy), (&[2], healthy)]);
        assert_eq!(disagreeing.exit(&[vec![1, 2, 3]]), Exit::Stay);
    }

    #[test]
    fn a_voter_that_was_added_meanwhile_counts_for_the_quorum() {
        let survey = survey(3, &[(&[], Some(Stopping)), (&[], None), (&[], None)]);
        assert_eq!(survey.exit(&[vec![1, 2, 3], vec![1, 2, 3, 4]]), Exit::Stay);
        assert_eq!(survey.exit(&[]), Exit::Stay);
    }

    #[test]
    fn of_two_voters_that_want_to_stop_the_one_with_the_higher_id_yields() {
        let stopping = (&[][..], Some(Stopping));
        let healthy = (&[][..], Some(Healthy));
        let mut survey = survey(5, &[stopping, stopping, healthy, healthy, healthy]);
        let voters = [survey.voters.clone()];
        assert_eq!(survey.exit(&voters), Exit::Announce);
        std::mem::swap(&mut survey.own, &mut survey.peers[0]);
        assert_eq!(survey.exit(&voters), Exit::Stay);
    }

    #[test]
    fn contradicted_learner_stops_regardless_of_quorum() {
        let mut survey = survey(1, &[(&[1], Some(Healthy)), (&[2], Some(Stopping))]);
        std::mem::swap(&mut survey.own, &mut survey.peers[0]);
        assert_eq!(survey.contradiction(&survey.own), Some(1));
        assert_eq!(survey.exit(&[vec![1]]), Exit::Stop);
        // It was promoted meanwhile.
        assert_eq!(survey.exit(&[vec![1, 2]]), Exit::Stay);
    }

    #[test]
    fn a_degraded_leader_yields_only_to_a_healthy_voter_that_can_be_elected() {
        let successors = |voters, peers: [Condition; 2]| {
            let conditions = [Degraded, peers[0], peers[1]];
            survey(voters, &conditions.map(|known| (&[][..], Some(known)))).successors()
        };
        assert_eq!(successors(3, [Degraded, Healthy]), [3]);
        assert!(successors(3, [Degraded, Degraded]).is_empty());
        assert_eq!(successors(5, [Healthy, Degraded]), [2]);
        assert!(successors(5, [Healthy, CatchingUp]).is_empty());
    }

    #[test]
    fn verdicts_that_leave_no_majority_conflict() {
        let diverged = (&[][..], Some(Diverged));
        let healthy = (&[][..], Some(Healthy));
        assert!(survey(3, &[diverged, diverged, healthy]).verdicts_conflict());
        assert!(!survey(5, &[diverged, diverged, healthy]).verdicts_conflict());
        assert!(!survey(2, &[diverged, healthy]).verdicts_conflict());
    }
}
