//! Checks of automatic defragmentation: one member at a time, the leader last, and only when all
//! voters have caught up and no reader has the file open. The checks use the true state of the processes, not their reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auto_defrag::Turn;
use member::Runtime as _;
use member_api::State as _;

use crate::world::World;

/// One in this many claims coincides with the start of a snapshot download.
const CLAIMS_PER_DOWNLOAD: u64 = 5;
/// How long such a download takes.
const DOWNLOAD_TIME: Duration = Duration::from_millis(600);

/// The flags for automatic defragmentation, and what has been observed of it.
#[derive(Debug, Default)]
pub(crate) struct Defrags {
    /// The check interval in milliseconds of each host that runs with `--auto-defrag`.
    pub intervals: BTreeMap<usize, u64>,
    /// `--auto-compact-on-nospace` of those hosts, in microseconds.
    pub nospace_retention: u64,
    /// The highest index that each host has ever applied.
    applied: BTreeMap<usize, u64>,
    claims: BTreeMap<usize, Claim>,
    /// Number of claims so far.
    count: u64,
}

/// The state of the cluster when a member claimed the turn.
#[derive(Debug)]
struct Claim {
    number: u64,
    incarnation: u64,
    is_held: bool,
    /// The term in which the member was the leader, if it was.
    leader_term: Option<u64>,
    voters: Vec<u64>,
    /// The highest index that any running member had applied.
    applied: u64,
    /// The other hosts that have been due ever since, with their incarnations.
    due: Vec<(usize, u64)>,
}

impl World {
    /// Restarts a member with this check interval, or without `--auto-defrag` for 0.
    pub fn set_auto_defrag(&mut self, member: usize, interval_millis: u64) {
        if interval_millis == 0 || self.hosts[member].is_etcd {
            self.defrags.intervals.remove(&member);
        } else {
            self.defrags.intervals.insert(member, interval_millis);
        }
        self.stop(member);
    }

    /// Observes a process after each of its work items.
    pub fn check_defrag(&mut self, member: usize) {
        let host = &self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        let defrags = &mut self.defrags;
        let turn = process.standard.defrag.turn();
        let applied = defrags.applied.entry(member).or_default();
        *applied = process.member.applied().max(*applied);
        defrags.claims.retain(|at, claim| {
            *at != member || turn != Turn::Idle && claim.incarnation == host.incarnation
        });
        if !defrags.claims.is_empty() && !process.standard.defrag.is_due() {
            for claim in defrags.claims.values_mut() {
                claim.due.retain(|(other, _)| *other != member);
            }
        }
        if turn != Turn::Idle && !defrags.claims.contains_key(&member) {
            self.defrags.count += 1;
            let claim = self.new_claim(member);
            self.defrags.claims.insert(member, claim);
            if turn == Turn::Claimed && self.defrags.count.is_multiple_of(CLAIMS_PER_DOWNLOAD) {
                self.download_snapshot(member);
            }
        }
        if turn == Turn::Held
            && let Some(claim) = self.defrags.claims.get_mut(&member)
            && !std::mem::replace(&mut claim.is_held, true)
        {
            let is_leader = claim.leader_term.is_some() && claim.voters.len() > 1;
            self.report.defrags += 1;
            self.report.leader_defrags += usize::from(is_leader);
            if let Some(problem) = self.problem_with_turn(member) {
                let violation = format!("member {member} defragments although {problem}");
                self.oracle.report_violation(violation);
            }
        }
    }

    /// Holds an image of a member's database for a while, and checks that the file is not rewritten
    /// meanwhile.
    fn download_snapshot(&self, member: usize) {
        let host = &self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        // This fails only after a disk fault.
        let Ok(image) = process.member.backend().snapshot() else {
            return;
        };
        let oracle = Arc::clone(&self.oracle);
        let metrics = Arc::clone(&host.metrics);
        let rewrites = metrics.own.auto_defrags.get();
        let download = process.executor.handle.sleep(DOWNLOAD_TIME);
        process.request(|_| async move {
            download.await;
            if metrics.own.auto_defrags.get() > rewrites {
                oracle.report_violation(format!("member {member} defragments during a download"));
            }
            drop(image);
            None
        });
    }

    fn leader_term(&self, member: usize) -> Option<u64> {
        let process = self.hosts[member].process.as_ref()?;
        process.member.is_leader().then(|| process.node.term())
    }

    fn new_claim(&self, member: usize) -> Claim {
        let applied = self.running().map(|(_, process)| process.member.applied());
        let due = self
            .running()
            .filter(|(at, process)| *at != member && process.standard.defrag.is_due());
        Claim {
            number: self.defrags.count,
            incarnation: self.hosts[member].incarnation,
            is_held: false,
            leader_term: self.leader_term(member),
            voters: self.oracle.conf_state().voters,
            applied: applied.max().unwrap_or(0),
            due: due
                .map(|(at, _)| (at, self.hosts[at].incarnation))
                .collect(),
        }
    }

    /// Returns why `member` must not have the turn that it has just taken.
    fn problem_with_turn(&self, member: usize) -> Option<String> {
        // A restored log or a diverged database breaks the guarantees of reads.
        if self.operators.has_tampered {
            return None;
        }
        let claim = &self.defrags.claims[&member];
        let voters = self.oracle.conf_state().voters;
        let is_voter_since = |host: usize, claim: &Claim| {
            let id = &self.hosts[host].id;
            claim.voters.contains(id) && voters.contains(id)
        };
        let runs = |host: usize, incarnation: u64| {
            self.hosts[host].process.is_some() && self.hosts[host].incarnation == incarnation
        };
        for (&other, rival) in &self.defrags.claims {
            // The claim of an unreachable learner may be overlooked.
            let (first, first_claim) = if rival.number < claim.number {
                (other, rival)
            } else {
                (member, claim)
            };
            if other != member
                && rival.is_held
                && runs(other, rival.incarnation)
                && is_voter_since(first, first_claim)
            {
                return Some(format!("member {other} has the turn"));
            }
        }
        let applied = |host| self.defrags.applied.get(&host).copied().unwrap_or(0);
        let mut hosts = 0..self.hosts.len();
        if let Some(other) =
            hosts.find(|at| is_voter_since(*at, claim) && applied(*at) < claim.applied)
        {
            return Some(format!(
                "member {other} has not applied entry {}",
                claim.applied
            ));
        }
        let is_leader =
            claim.leader_term.is_some() && claim.leader_term == self.leader_term(member);
        let mut due = claim.due.iter().filter(|_| is_leader);
        let (other, _) = due.find(|(at, start)| is_voter_since(*at, claim) && runs(*at, *start))?;
        Some(format!("it leads and member {other} is waiting"))
    }
}
