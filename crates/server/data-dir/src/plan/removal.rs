//! Whether the cluster has removed a member with `--auto-join`, and what then becomes of its data.

use membership::{Member, Membership};

use super::{Evidence, Listing, Plan, Question, Refusal};
use crate::peer::{Status, View, shares_url};
use crate::{Fork, Survey};

/// Returns the next step of a member with data, or `None` if it restarts from that data.
pub(super) fn step(
    survey: &Survey,
    listing: &Listing,
    evidence: &Evidence,
) -> Result<Option<Plan>, Refusal> {
    let Some(id) = survey.member_id() else {
        return Ok(None);
    };
    let ask = |announced| {
        Ok(Some(Plan::Ask(Question {
            peers: listing.peers.clone(),
            announced,
            reason: "this member was removed, and keeps its data until a peer with --auto-join has a leader"
                .to_owned(),
        })))
    };
    if evidence.statuses.is_none() {
        let cluster_id = survey.ids.map(|(_, cluster_id)| cluster_id);
        return ask(Status::Starting { cluster_id });
    }
    let views = || evidence.own_views(survey);
    let is_rejected = views().any(|it| it.removed.contains(&id));
    let is_removed = is_rejected || survey.state.removed_id() == Some(id);
    let strangers = || views().filter(|it| it.is_leader() && it.member(id).is_none());
    if !is_removed && strangers().next().is_none() {
        return Ok(None);
    }
    let Some(contents) = &survey.contents else {
        return Ok(Some(Plan::ReadContents));
    };
    let members = contents.members.as_ref();
    if !is_removed && !strangers().any(|leader| is_left_behind(members, leader)) {
        return Ok(None);
    }
    let is_own = |other| other == id || members.is_some_and(|it| it.member(other).is_some());
    let mut own = survey.state.forks.clone();
    own.retain(|fork| members.is_none_or(|it| fork.has_happened(it, contents.committed)));
    let forks = views().filter_map(|peer| fork_between(&own, is_own, peer));
    let last_write = contents.last_write;
    if let Some(fork) = forks.min().filter(|fork| *fork < last_write) {
        return Err(Refusal::Forked { fork, last_write });
    }
    // The stored removal outlasts a forcing that was undone, and then the cluster still needs this
    // member's vote. If the peer merely lags, the member is rejected again and starts over.
    let has_leader = |peer: &View| peer.can_admit() && peer.leader != id;
    let is_listed = views().any(|it| has_leader(it) && it.member(id).is_some());
    let is_intact = survey.ids.is_some() && members.is_some_and(|it| it.local().is_some());
    if is_listed && is_intact && !is_rejected && strangers().next().is_none() {
        return Ok(None);
    }
    // Without a leader the member could not join anyway, and its data may be the best that is left.
    // A peer without `--auto-join` admits nobody and reports no forks, so the operator must add the member.
    let is_added = |it: &Member| it.id != id && shares_url(it, &listing.own_urls);
    let can_join =
        |peer: &View| has_leader(peer) || peer.lacks_flag && peer.members.iter().any(is_added);
    if evidence.views().any(can_join) {
        return Ok(Some(Plan::SetAside(id)));
    }
    ask(Status::Removed)
}

/// Returns whether the cluster of a `leader` that does not know this member was forced from a log
/// without it. A leader that merely lags has removed only members that had left before this one came.
fn is_left_behind(own: Option<&Membership>, leader: &View) -> bool {
    own.is_some_and(|own| {
        own.local().is_some() && own.members().any(|it| leader.removed.contains(&it.id))
    })
}

/// Returns the index after which the logs of this member and of a `peer` differ, if they do.
///
/// IDs are never reused, so a log that still has a member cannot contain the fork that removed it.
fn fork_between(own: &[Fork], is_own: impl Fn(u64) -> bool, peer: &View) -> Option<u64> {
    let cuts_own = |fork: &&Fork| fork.removed.iter().any(|id| is_own(*id));
    let cuts_peer = |fork: &Fork| fork.removed.iter().any(|id| peer.member(*id).is_some());
    let theirs: Vec<&Fork> = peer.forks.iter().filter(cuts_own).collect();
    // A peer that has joined by hand knows no older forks, so its list alone proves nothing. One that
    // was forced as a member of this side has them all.
    let is_other_side = theirs.iter().any(|fork| !is_own(fork.by));
    let is_missing = |fork: &&Fork| is_other_side || cuts_peer(fork);
    let ours = own.iter().filter(|it| !peer.forks.contains(it));
    let all = ours.filter(is_missing).chain(theirs.iter().copied());
    all.map(|fork| fork.index).min()
}
