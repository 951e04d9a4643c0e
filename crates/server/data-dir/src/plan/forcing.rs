//! Whether a member with data and `--auto-join` obeys `--force-new-cluster`.
//!
//! A member reports `forcing` before it asks its peers, and then `starting` until it has published
//! itself in the forced cluster. It waits for every peer that is `starting`, and for a `forcing`
//! one that ranks first: complete logs, then higher commit indexes, then lower IDs. Of several
//! survivors that reach each other, one therefore forces, and the others see it lead.
//!
//! A forced start records that the flag is spent before it sends a message, and fails if it cannot.
//! A crash therefore repeats the forcing only while nothing has joined.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use membership::{Member, Membership};

use super::{Evidence, Listing, Plan, Question};
use crate::Survey;
use crate::peer::{Status, Survivor, View, shares_url};

/// Returns the step that must come before any forcing, or `None` if the member forces now.
pub(super) fn step(survey: &Survey, listing: &Listing, evidence: &Evidence) -> Option<Plan> {
    let (id, cluster_id) = survey.ids?;
    let Some(contents) = &survey.contents else {
        return Some(Plan::ReadContents);
    };
    // It would become an empty cluster that knows none of the members with data.
    if contents.committed == 0 {
        return Some(Plan::IgnoreForce("this member has received no entries yet"));
    }
    let own = Survivor {
        cluster_id,
        id,
        applied: contents.committed,
        is_catching_up: survey.state.gap.is_some(),
    };
    let members = contents.members.iter().flat_map(Membership::members);
    let (stored, others): (Vec<Member>, Vec<Member>) = members.cloned().partition(|it| it.id == id);
    let roster = Roster::new(listing.peers.clone(), &others);
    // The flags alone do not prove a copy, because a restart works with outdated ones.
    let original = stored.first().filter(|it| {
        let has_peers = !others.is_empty() && survey.state.removed_id() != Some(id);
        has_peers && !shares_url(it, &listing.own_urls)
    });
    let ask = |reason: &str| {
        Some(Plan::Ask(Question {
            peers: roster.peers.iter().chain(original).cloned().collect(),
            announced: Status::Forcing(own),
            reason: format!("not forcing a new cluster yet: {reason}"),
        }))
    };
    let statuses = evidence.statuses.as_deref();
    if original.is_some() && !is_original(own, listing, statuses.unwrap_or_default()) {
        // A copy that ignored the flag would act as the original in the original's cluster.
        return ask("this member may be a copy").filter(|_| !evidence.is_overdue);
    }
    if survey.record().is_some_and(|it| it.is_force_spent) {
        return Some(Plan::IgnoreForce("the previous start had it too"));
    }
    match statuses.map(|statuses| judge(own, &roster, statuses, evidence.is_overdue)) {
        None => ask("it has not asked its peers yet"),
        Some(Verdict::Wait(reason)) => ask(reason),
        Some(Verdict::Ignore(reason)) => Some(Plan::IgnoreForce(reason)),
        Some(Verdict::Force) => None,
    }
}

/// Returns whether the member has reached itself at its stored peer URL, or a peer lists it at the
/// advertised one, as it does after a `member update` that the member itself has missed.
fn is_original(own: Survivor, listing: &Listing, statuses: &[Option<Status>]) -> bool {
    statuses.iter().flatten().any(|status| match status {
        Status::Running(view) if view.cluster_id == own.cluster_id => {
            let listed = view.member(own.id);
            listed.is_some_and(|it| shares_url(it, &listing.own_urls))
        }
        _ => *status == Status::Forcing(own),
    })
}

/// What the member does with the flag, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Force,
    Ignore(&'static str),
    Wait(&'static str),
}

/// What a member knows of its cluster before any peer has responded.
struct Roster {
    /// The peers to ask.
    peers: Vec<Member>,
    /// The presumed number of voters, including this member.
    voters: usize,
    /// The IDs of the peers that do not count among them.
    learners: Vec<u64>,
}

impl Roster {
    /// Combines the other members in `--initial-cluster` with those in the data directory. Either
    /// list may be outdated, and they may spell the URL of one member differently.
    fn new(listed: Vec<Member>, stored: &[Member]) -> Self {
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
fn judge(own: Survivor, roster: &Roster, statuses: &[Option<Status>], is_overdue: bool) -> Verdict {
    let peers = Witnesses::of(own, statuses);
    if let Some(reason) = peers.objection(own, roster, is_overdue) {
        return Verdict::Ignore(reason);
    }
    // Only members without newer writes can follow, so the member with the most must force.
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
            view.is_leader() || is_overdue && is_voter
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
mod tests;
