//! The decision of a member with data and `--force-new-cluster`, from one round of its peers' responses.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use membership::Member;

use crate::protocol::{Status, Survivor, View, shares_url};

/// The state of `--force-new-cluster` in one start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Force {
    Unset,
    Armed,
    Ignored,
}

/// What the member does with the flag, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Force,
    Ignore(&'static str),
    Wait(&'static str),
}

/// What a member knows of its cluster before any peer has responded.
pub(crate) struct Roster {
    /// The peers to ask.
    pub peers: Vec<Member>,
    /// The presumed number of voters, including this member.
    voters: usize,
    /// The IDs of the peers that do not count among them.
    learners: Vec<u64>,
}

impl Roster {
    /// Combines the other members in `--initial-cluster` with those in the data directory. Either
    /// list may be outdated, and they may spell the URL of one member differently.
    pub fn new(listed: Vec<Member>, stored: &[Member]) -> Self {
        let is_unlisted = |it: &&Member| !listed.iter().any(|l| shares_url(l, &it.peer_urls));
        let unlisted: Vec<Member> = stored.iter().filter(is_unlisted).cloned().collect();
        let stored_voters = stored.iter().filter(|it| !it.is_learner).count();
        let learners = unlisted.iter().filter(|it| it.is_learner);
        Self {
            voters: listed.len().max(stored_voters) + 1,
            learners: learners.map(|it| it.id).collect(),
            peers: [listed, unlisted].concat(),
        }
    }
}

/// The peers that have responded for the member's own cluster.
#[derive(Default)]
struct Witnesses<'a> {
    running: Vec<&'a View>,
    forcing: Vec<Survivor>,
    is_any_starting: bool,
}

/// Decides from the status of each peer in the `roster`, which is `None` without a response. Once the
/// decision `is_overdue`, such members count as lost.
pub(crate) fn judge(
    own: Survivor,
    roster: &Roster,
    statuses: &[Option<Status>],
    is_overdue: bool,
) -> Verdict {
    let peers = Witnesses::of(own, statuses);
    if let Some(reason) = peers.objection(own, roster, is_overdue) {
        return Verdict::Ignore(reason);
    }
    // The others set their data aside, so the member with the most must force.
    let rank = |it: &Survivor| (it.is_catching_up, Reverse(it.applied), it.id);
    // A peer that has just started may not have replayed its membership yet.
    let is_alone = peers.running.is_empty() && peers.forcing.is_empty();
    if peers.is_any_starting {
        Verdict::Wait("a peer is starting, and may have forced one")
    } else if peers.forcing.iter().any(|it| rank(it) < rank(&own)) {
        Verdict::Wait("a peer with the same flag decides first")
    } else if !is_overdue && (statuses.contains(&None) || !is_alone) {
        Verdict::Wait("peers may be restarting")
    } else {
        Verdict::Force
    }
}

impl<'a> Witnesses<'a> {
    fn of(own: Survivor, statuses: &'a [Option<Status>]) -> Self {
        let is_peer = |cluster_id, id| cluster_id == own.cluster_id && id != own.id;
        let mut peers = Self::default();
        for status in statuses.iter().flatten() {
            match status {
                Status::Running(it) if is_peer(it.cluster_id, it.id) => peers.running.push(it),
                Status::Forcing(it) if is_peer(it.cluster_id, it.id) => peers.forcing.push(*it),
                Status::Starting { cluster_id } => {
                    peers.is_any_starting |= cluster_id.is_none_or(|id| id == own.cluster_id);
                }
                _ => {}
            }
        }
        peers
    }

    /// Returns why the cluster needs no recovery by this member.
    fn objection(&self, own: Survivor, roster: &Roster, is_overdue: bool) -> Option<&'static str> {
        let any = |test: &dyn Fn(&View) -> bool| self.running.iter().any(|view| test(view));
        let (present, others, voters) = self.count_voters(own.id, roster);
        // A voter names a dead leader until it campaigns, and a learner does so forever.
        let is_credible = |view: &View| {
            let is_voter = view.member(view.id).is_some_and(|it| !it.is_learner);
            view.leader == view.id || is_overdue && is_voter
        };
        if any(&|view| view.leader != 0 && view.leader != own.id && is_credible(view)) {
            Some("the cluster has another leader")
        } else if any(&|view| view.removed.contains(&own.id)) {
            Some("the cluster has removed this member")
        } else if present > voters / 2 {
            Some("the other members are a quorum")
        } else if present > 0 && present == others {
            // One of two voters is no quorum, but nothing is lost.
            Some("all other voters respond")
        } else if own.is_catching_up && (self.is_ahead_of(own) || any(&|view| view.lacks_flag)) {
            // A peer without `--auto-join` does not report how much it has.
            Some(
                "this member may have lost entries that a running peer has; force that peer instead",
            )
        } else if present == voters / 2 && others < voters && self.is_ahead_of(own) {
            Some("a peer has more data, and this member completes its quorum")
        } else {
            None
        }
    }

    /// Returns whether forcing would discard entries of a running peer whose log is complete.
    fn is_ahead_of(&self, own: Survivor) -> bool {
        let is_ahead = |view: &&View| !view.is_catching_up && view.applied > own.applied;
        self.running.iter().any(is_ahead)
    }

    /// Returns the numbers of peers that can vote, of voters other than `own`, and of all voters.
    /// Unless a running peer knows better, the `roster` gives the voters.
    fn count_voters(&self, own: u64, roster: &Roster) -> (usize, usize, usize) {
        let running = self.running.iter().map(|it| (it.id, it.is_catching_up));
        let forcing = self.forcing.iter().map(|it| (it.id, it.is_catching_up));
        let present: BTreeSet<u64> = running
            .chain(forcing)
            .filter_map(|(id, is_catching_up)| (!is_catching_up).then_some(id))
            .collect();
        let views = self.running.iter().filter(|it| it.member(own).is_some());
        let Some(newest) = views.max_by_key(|view| view.applied) else {
            let present = present.iter().filter(|id| !roster.learners.contains(id));
            return (present.count(), roster.voters - 1, roster.voters);
        };
        let voters = || newest.members.iter().filter(|it| !it.is_learner);
        (
            voters().filter(|it| present.contains(&it.id)).count(),
            voters().filter(|it| it.id != own).count(),
            voters().count(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(id: u64) -> Survivor {
        Survivor {
            cluster_id: 77,
            id,
            applied: 10,
            is_catching_up: false,
        }
    }

    /// Returns the status of member `id` of `voters`, which has no leader unless `change` sets one.
    fn running(id: u64, voters: u64, change: fn(&mut View)) -> Status {
        let member = |id| Member {
            id,
            ..Member::default()
        };
        let mut view = View {
            cluster_id: 77,
            id,
            members: (1..=voters).map(member).collect(),
            ..View::default()
        };
        change(&mut view);
        Status::Running(view)
    }

    /// Decides with one status for each listed peer, and no other stored member.
    fn judge_listed(own: Survivor, statuses: &[Option<Status>], is_overdue: bool) -> Verdict {
        let roster = Roster::new(vec![Member::default(); statuses.len()], &[]);
        judge(own, &roster, statuses, is_overdue)
    }

    /// Decides for member 2 of `listed`, after the grace period.
    fn verdict(listed: usize, responses: &[Status]) -> Verdict {
        let mut statuses: Vec<_> = responses.iter().cloned().map(Some).collect();
        statuses.resize(listed - 1, None);
        judge_listed(survivor(2), &statuses, true)
    }

    #[test]
    fn a_cluster_that_needs_no_recovery_is_not_forced() {
        let forcing = |id| Status::Forcing(survivor(id));
        for (listed, responses) in [
            (3, vec![running(1, 3, |it| it.leader = 3)]),
            (3, vec![running(1, 3, |it| it.removed = vec![2])]),
            (5, vec![running(1, 5, |_| {}), forcing(3), forcing(4)]),
            (3, vec![forcing(1), forcing(3)]),
            (3, vec![running(1, 0, |_| {}), running(3, 0, |_| {})]),
            (2, vec![running(1, 2, |_| {})]),
        ] {
            assert!(
                matches!(verdict(listed, &responses), Verdict::Ignore(_)),
                "{responses:?}"
            );
        }
    }

    #[test]
    fn peers_that_cannot_elect_a_leader_do_not_prevent_a_recovery() {
        let changes: [fn(&mut View); 4] = [
            |it| it.is_catching_up = true,
            |it| it.members[2].is_learner = true,
            |it| (it.cluster_id, it.leader) = (1, 3),
            |it| (it.id, it.leader) = (1, 2),
        ];
        for change in changes {
            let responses = [1, 3, 4].map(|id| running(id, 5, change));
            assert_eq!(verdict(5, &responses), Verdict::Force, "{responses:?}");
        }
    }

    #[test]
    fn a_dead_leader_that_a_peer_still_names_does_not_spend_the_flag() {
        let learner = running(4, 4, |it| (it.leader, it.members[3].is_learner) = (1, true));
        assert_eq!(verdict(4, &[learner]), Verdict::Force);
        let voter = [None, None, None, Some(running(4, 5, |it| it.leader = 1))];
        assert!(matches!(
            judge_listed(survivor(2), &voter, false),
            Verdict::Wait(_)
        ));
    }

    #[test]
    fn a_lagging_member_completes_the_quorum_of_a_newer_peer_instead_of_forcing() {
        let newer = |voters| running(1, voters, |it| it.applied = 11);
        assert!(matches!(verdict(3, &[newer(3)]), Verdict::Ignore(_)));
        assert_eq!(verdict(4, &[newer(4)]), Verdict::Force);
    }

    #[test]
    fn a_member_with_an_incomplete_log_leaves_the_forcing_to_a_newer_complete_peer() {
        let incomplete = Survivor {
            is_catching_up: true,
            ..survivor(2)
        };
        let forces = |voters, change| {
            let statuses = [Some(running(1, voters, change)), None];
            judge_listed(incomplete, &statuses, true) == Verdict::Force
        };
        assert!(!forces(3, |it| it.applied = 11));
        assert!(!forces(5, |it| it.applied = 11));
        assert!(!forces(3, |it| it.lacks_flag = true));
        assert!(forces(3, |it| it.applied = 10));
        assert!(forces(3, |it| (it.applied, it.is_catching_up) = (11, true)));
        let beside_it = running(1, 3, |it| (it.applied, it.is_catching_up) = (11, true));
        assert_eq!(verdict(3, &[beside_it]), Verdict::Force);
    }

    #[test]
    fn stored_members_are_asked_too_and_each_voter_counts_once() {
        let member = |host, id| Member {
            id,
            peer_urls: vec![format!("http://{host}{id}:2380")],
            is_learner: id == 5,
            ..Member::default()
        };
        let stored = [3, 4, 5].map(|id| member("m", id));
        for (listed, asked) in [
            (vec![], 3),
            (vec![member("m", 3)], 3),
            (vec![member("alias", 3), member("alias", 4)], 5),
        ] {
            let roster = Roster::new(listed, &stored);
            assert_eq!(roster.peers.len(), asked);
            let forces_beside = |ids: [u64; 2]| {
                let statuses = ids.map(|id| Some(Status::Forcing(survivor(id))));
                judge(survivor(2), &roster, &statuses, true) == Verdict::Force
            };
            assert!(!forces_beside([3, 4]));
            assert!(forces_beside([3, 5]));
        }
    }

    #[test]
    fn the_survivor_with_the_most_data_forces() {
        let beside = |id, applied| {
            verdict(
                5,
                &[Status::Forcing(Survivor {
                    applied,
                    ..survivor(id)
                })],
            )
        };
        assert_eq!(beside(1, 9), Verdict::Force);
        assert!(matches!(beside(3, 11), Verdict::Wait(_)));
    }

    #[test]
    fn only_one_of_several_survivors_forces() {
        let beside = |status| verdict(5, &[status]);
        assert_eq!(beside(Status::Forcing(survivor(3))), Verdict::Force);
        assert!(matches!(
            beside(Status::Forcing(survivor(1))),
            Verdict::Wait(_)
        ));
        let incomplete = Survivor {
            is_catching_up: true,
            ..survivor(1)
        };
        assert_eq!(beside(Status::Forcing(incomplete)), Verdict::Force);
        for cluster_id in [None, Some(77)] {
            assert!(matches!(
                beside(Status::Starting { cluster_id }),
                Verdict::Wait(_)
            ));
        }
    }

    #[test]
    fn only_a_peer_that_may_be_restarting_delays_the_recovery() {
        let early = |status| judge_listed(survivor(2), &[status], false);
        assert!(matches!(early(None), Verdict::Wait(_)));
        assert_eq!(early(Some(Status::Removed)), Verdict::Force);
    }
}
