//! The method of a recovery: how the directories of stopped members become a working cluster again
//! (docs/recovering/quorum.md).
//!
//! [`best_method`] reads no file. `etcdutl recover` executes its result, and the model check calls
//! it. The caller must have checked that all copies come from one log.

use backend::Position;

use crate::Vote;

/// What is left in the directory of a stopped member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Remnant {
    /// The ID of its member, or 0 without a WAL.
    pub member_id: u64,
    /// The index of the last entry in the WAL or the database, committed or not.
    pub last: u64,
    /// The term of the last entry in the WAL.
    pub last_term: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// The term of that entry, or a lower one if the WAL does not show it.
    pub committed_term: u64,
    /// The index of the last entry in the database, or 0 if that is missing or unreadable.
    pub applied: u64,
    /// The term of that entry, or 0 if the database does not record it.
    pub applied_term: u64,
    /// The voters after the committed entries, if the files show them.
    pub voters: Vec<u64>,
    /// The learners at the same point.
    pub learners: Vec<u64>,
    /// The voters after all entries, if a conf change is not known to be committed.
    pub pending_voters: Option<Vec<u64>>,
    /// The vote in the [plan](crate::plan) of a start, or `None` if the member does not run.
    pub vote: Option<Vote>,
    /// Whether the WAL can be replayed on the database. Without a database, that needs a complete WAL.
    pub can_force: bool,
    /// Whether the member has found its own data to be corrupt.
    pub is_suspect: bool,
}

impl Remnant {
    /// Returns whether a new cluster can be built on the database, or on the WAL alone.
    pub fn is_usable(&self) -> bool {
        (self.applied > 0 || (self.can_force && self.committed > 0)) && !self.is_suspect
    }
}

/// Where the data of the recovered cluster comes from. Numbers are positions among the remnants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Method {
    /// The [`startable`] members can elect a leader, and only have to be started.
    Restart,
    /// The database of this directory, with all entries of its WAL, committed or not.
    Force(usize),
    /// The database of this directory, whose WAL is missing or unusable.
    Database(usize),
    /// The backup.
    Backup,
}

impl Method {
    /// Returns the last entry that the method keeps. `backup` is the last in the backup.
    pub fn kept(self, remnants: &[Remnant], backup: Option<Position>) -> Position {
        let end_of_log = |it: &Remnant| Position {
            index: it.last,
            term: it.last_term,
        };
        let kept = match self {
            Self::Restart => leader(remnants).map(end_of_log),
            Self::Force(at) => remnants.get(at).map(end_of_log),
            Self::Database(at) => remnants.get(at).map(|it| Position {
                index: it.applied,
                term: it.applied_term,
            }),
            Self::Backup => backup,
        };
        kept.unwrap_or_default()
    }
}

/// Returns the method that keeps every write that may have been acknowledged, as far as a copy has
/// it, or `None` if no copy is usable. `backup` is the last entry in the backup, if there is one.
pub fn best_method(remnants: &[Remnant], backup: Option<Position>) -> Option<Method> {
    let kept = |method: Method| method.kept(remnants, backup);
    let usable = remnants.iter().enumerate().filter(|(_, it)| it.is_usable());
    // A complete log wins a tie. So does a voter, because the voters could elect a leader beside a
    // recovered learner.
    let sources = usable.rev().map(|(at, it)| {
        if it.can_force {
            let is_complete = it.vote == Some(Vote::Allowed);
            let is_voter = it.voters.contains(&it.member_id);
            (Method::Force(at), Some((is_complete, is_voter)))
        } else {
            (Method::Database(at), None)
        }
    });
    let sources = sources.chain(backup.map(|_| (Method::Backup, None)));
    let committed = sources.clone().map(|(method, _)| match method {
        Method::Force(at) => remnants[at].committed,
        other => kept(other).index,
    });
    let committed = committed.max().unwrap_or(0);
    // Raft's order of logs. Old databases record no term, so the committed entries come first.
    let best = sources.max_by_key(|(method, tie_break)| {
        let Position { index, term } = kept(*method);
        (index >= committed, term, index, *tie_break)
    });
    // A quorum has every acknowledged entry, unless its directories are old copies.
    let is_safe = best.is_none() || !has_outdated_quorum(remnants);
    match leader(remnants) {
        Some(leader) if is_safe && leader.last >= committed => Some(Method::Restart),
        _ => best.map(|(method, _)| method),
    }
}

/// Returns whether members that lack a committed entry could elect a leader among themselves. Raft
/// rules that out, so the directories are copies from different moments.
fn has_outdated_quorum(remnants: &[Remnant]) -> bool {
    let Some(newest) = best_informed(remnants).map(|at| &remnants[at]) else {
        return false;
    };
    let lacks_entry =
        |it: &&Remnant| it.last < newest.committed || it.last_term < newest.committed_term;
    let started = startable(remnants).into_iter().map(|at| &remnants[at]);
    let outdated = started.filter(|it| lacks_entry(it) && it.vote == Some(Vote::Allowed));
    // A candidate counts the votes by its own membership, which may be an earlier one.
    outdated.clone().any(|candidate| {
        let grants_vote = |it: &&Remnant| {
            candidate.voters.contains(&it.member_id)
                && (it.last_term, it.last) <= (candidate.last_term, candidate.last)
        };
        grants_vote(&candidate)
            && outdated.clone().filter(grants_vote).count() > candidate.voters.len() / 2
    })
}

/// Returns the position of the directory that knows the newest membership.
pub fn best_informed(remnants: &[Remnant]) -> Option<usize> {
    let is_informed = |at: &usize| remnants[*at].voters.len() + remnants[*at].learners.len() > 0;
    let informed = (0..remnants.len()).filter(is_informed);
    informed.max_by_key(|at| remnants[*at].committed)
}

/// Returns the positions of the directories on which current members start: the newest copy of each.
pub fn startable(remnants: &[Remnant]) -> Vec<usize> {
    let informed = best_informed(remnants).map(|at| &remnants[at]).into_iter();
    let members = informed.flat_map(|it| it.voters.iter().chain(&it.learners));
    let newest = members.filter_map(|id| {
        let runs = |at: &usize| remnants[*at].member_id == *id && remnants[*at].vote.is_some();
        let copies = (0..remnants.len()).rev().filter(runs);
        copies.max_by_key(|at| remnants[*at].last)
    });
    let mut newest: Vec<usize> = newest.collect();
    newest.sort_unstable();
    newest
}

/// Returns the member that a restart makes the leader, if it gives a quorum with a voter whose data
/// can be trusted.
fn leader(remnants: &[Remnant]) -> Option<&Remnant> {
    let voters = &remnants[best_informed(remnants)?].voters;
    let started = startable(remnants).into_iter().map(|at| &remnants[at]);
    let campaigns =
        |it: &&Remnant| it.vote == Some(Vote::Allowed) && voters.contains(&it.member_id);
    let mut candidates = started.clone().filter(campaigns);
    let leader = candidates
        .clone()
        .max_by_key(|it| (it.last, it.committed))?;
    // No member votes for a shorter log.
    let running = started.filter(|it| it.last <= leader.last);
    // A member that has lost its volume votes for no one.
    let running = running.filter(|it| it.applied > 0 || it.vote == Some(Vote::Allowed));
    let running = running.filter_map(|it| Some((it.member_id, it.vote?)));
    let running: Vec<_> = running.collect();
    let is_elected = can_elect(voters, leader.pending_voters.as_deref(), &running);
    (is_elected && candidates.any(|it| !it.is_suspect)).then_some(leader)
}

/// Returns whether the `running` members elect a leader and keep it. `voters` are those after the
/// committed entries, and `pending` those after the conf changes that are not known to be
/// committed, if there are any.
pub fn can_elect(voters: &[u64], pending: Option<&[u64]>, running: &[(u64, Vote)]) -> bool {
    let count = |ids: &[u64], vote| {
        ids.iter()
            .filter(|id| running.contains(&(**id, vote)))
            .count()
    };
    let is_quorum = |ids: &[u64]| count(ids, Vote::Allowed) > ids.len() / 2;
    if let Some(pending) = pending {
        return is_quorum(voters) && is_quorum(pending);
    }
    // Each of two voters has every committed entry, so one that catches up elects the other.
    let counts = [Vote::Allowed, Vote::AfterCatchUp].map(|vote| count(voters, vote));
    is_quorum(voters) || (voters.len() == 2 && counts == [1, 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the intact directory of one of three voters.
    fn voter(member_id: u64, last: u64) -> Remnant {
        Remnant {
            member_id,
            last,
            committed: last,
            applied: last,
            voters: vec![1, 2, 3],
            vote: Some(Vote::Allowed),
            can_force: true,
            ..Remnant::default()
        }
    }

    #[allow(clippy::unnecessary_wraps)] // It is the argument of `best_method`.
    fn backup(index: u64, term: u64) -> Option<Position> {
        Some(Position { index, term })
    }

    #[test]
    fn the_log_that_raft_would_elect_is_kept_to_its_end() {
        let copy = |id, last_term, last| Remnant {
            last,
            last_term,
            voters: (1..=7).collect(),
            ..voter(id, 10 - id)
        };
        let copies = [copy(1, 2, 30), copy(2, 3, 14), copy(3, 3, 15)];
        assert_eq!(best_method(&copies, None), Some(Method::Force(2)));
        assert_eq!(Method::Force(2).kept(&copies, None).index, 15);
        assert_eq!(best_method(&copies, backup(15, 3)), Some(Method::Force(2)));
        assert_eq!(best_method(&copies, backup(16, 3)), Some(Method::Backup));
        assert_eq!(best_method(&copies, backup(12, 4)), Some(Method::Backup));
    }

    #[test]
    fn a_quorum_restarts_unless_another_copy_has_more() {
        let quorum = [voter(1, 10), voter(2, 12)];
        assert_eq!(best_method(&quorum, backup(12, 0)), Some(Method::Restart));
        assert_eq!(best_method(&quorum, backup(13, 0)), Some(Method::Backup));
        let removed = Remnant {
            vote: None,
            ..voter(3, 13)
        };
        let all = [voter(1, 10), voter(2, 12), removed];
        assert_eq!(best_method(&all, None), Some(Method::Force(2)));
    }

    #[test]
    fn two_copies_of_one_member_are_no_quorum() {
        let copies = [voter(1, 10), voter(1, 12)];
        assert_eq!(startable(&copies), [1]);
        assert_eq!(best_method(&copies, backup(12, 0)), Some(Method::Force(1)));
    }

    #[test]
    fn a_voter_is_forced_rather_than_a_learner_with_the_same_entries() {
        let copies = [voter(4, 10), voter(2, 10)];
        assert_eq!(best_method(&copies, None), Some(Method::Force(1)));
    }

    #[test]
    fn copies_from_different_moments_are_not_restarted_if_the_older_ones_are_a_quorum() {
        let method = |lasts: [u64; 3]| {
            let copies: Vec<_> = (1..).zip(lasts).map(|(id, last)| voter(id, last)).collect();
            best_method(&copies, None)
        };
        assert_eq!(method([10, 14, 12]), Some(Method::Force(1)));
        assert_eq!(method([10, 14, 14]), Some(Method::Restart));
    }

    #[test]
    fn a_copy_that_was_the_only_voter_is_not_restarted_beside_later_ones() {
        let sole = Remnant {
            voters: vec![1],
            ..voter(1, 7)
        };
        let copies = [sole, voter(2, 17), voter(3, 17)];
        assert_eq!(best_method(&copies, None), Some(Method::Force(1)));
    }

    #[test]
    fn a_long_log_of_an_earlier_term_counts_as_outdated() {
        let in_term = |term, remnant| Remnant {
            last_term: term,
            committed_term: term,
            ..remnant
        };
        let method = |second| {
            let with_tail = Remnant {
                last: 29,
                ..voter(1, 14)
            };
            let copies = [in_term(2, with_tail), second, in_term(3, voter(3, 22))];
            best_method(&copies, None)
        };
        assert_eq!(method(in_term(2, voter(2, 14))), Some(Method::Force(2)));
        assert_eq!(method(in_term(3, voter(2, 22))), Some(Method::Restart));
    }

    #[test]
    fn members_that_lag_behind_two_additions_are_restarted() {
        let among = |voters: u64, remnant| Remnant {
            voters: (1..=voters).collect(),
            ..remnant
        };
        let mut copies = [1, 4, 5].map(|id| among(5, voter(id, 20))).to_vec();
        copies.extend([among(4, voter(2, 12)), among(3, voter(3, 10))]);
        assert_eq!(best_method(&copies, None), Some(Method::Restart));
    }

    #[test]
    fn a_complete_wal_without_a_database_is_forced_if_it_has_the_most() {
        let copies = |can_force| {
            let bare = Remnant {
                applied: 0,
                can_force,
                ..voter(1, 12)
            };
            [voter(1, 10), bare]
        };
        assert_eq!(best_method(&copies(true), None), Some(Method::Force(1)));
        assert_eq!(best_method(&copies(false), None), Some(Method::Force(0)));
    }

    #[test]
    fn a_suspect_database_is_never_chosen() {
        let suspect = [Remnant {
            is_suspect: true,
            ..voter(1, 10)
        }];
        assert_eq!(best_method(&suspect, None), None);
        assert_eq!(best_method(&suspect, backup(5, 0)), Some(Method::Backup));
    }

    #[test]
    fn a_member_that_catches_up_counts_only_as_one_of_two_settled_voters() {
        let running = [(1, Vote::Allowed), (2, Vote::AfterCatchUp)];
        assert!(can_elect(&[1, 2], None, &running));
        assert!(!can_elect(&[1, 2], Some(&[1, 2]), &running));
        assert!(!can_elect(&[1, 2, 3], None, &running));
        assert!(!can_elect(&[2], None, &running));
    }

    #[test]
    fn a_pending_addition_needs_its_quorum_too() {
        assert!(!can_elect(&[1], Some(&[1, 2]), &[(1, Vote::Allowed)]));
    }
}
