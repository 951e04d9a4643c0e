//! Whether a cluster has the writes of a member that it has removed.
//!
//! A quorum that removes a member has all its acknowledged writes, and a forcing may not. Not every
//! forcing leaves a record, because etcd writes none and a volume can be full. The absence of a
//! [`Fork`] therefore proves nothing.
//!
//! Nor do IDs alone, if they are derived from the flags: a second bootstrap or a restore repeats them.

use membership::Member;

use crate::peer::View;
use crate::{Contents, Fork, Survey};

/// Returns whether a `peer` proves that its cluster has every write of member `id` that a client may
/// have seen acknowledged. The peer must have replayed its log.
pub(super) fn has_writes(peer: &View, id: u64, survey: &Survey, contents: &Contents) -> bool {
    let members = contents.members.as_ref();
    let is_known = |other: u64| other != id && members.is_some_and(|it| it.member(other).is_some());
    // The member may have been forced itself, and would then have removed all those that it knew.
    let is_unforced = members.is_none_or(|it| it.removed().all(|other| other == id));
    let was_beside = |others: &[u64]| is_unforced || others.iter().any(|it| is_known(*it));
    // No other history has an ID that was chosen at random. A peer without the flag records nothing,
    // and is a witness only once the operator has added this member to its cluster.
    let has_chosen_id = survey.record().is_some_and(|it| it.has_chosen_id);
    let is_own_history = peer.lacks_flag || has_chosen_id && peer.removed.contains(&id);
    // A forcing leaves only one of the earlier members.
    let has_no_fork =
        is_own_history && peer.members.iter().filter(|it| is_known(it.id)).count() > 1;
    // The member's own cluster has every publication that the member has applied.
    let is_published = |own: &Member| !own.client_urls.is_empty();
    let may_have_run = members.is_none_or(|it| it.member(id).is_some_and(is_published));
    let mut removals = peer
        .removals
        .iter()
        .filter(|it| it.had_run || !may_have_run);
    let was_removed_by_quorum = removals.any(|it| it.id == id && was_beside(&it.remaining));
    let has_kept_writes = |fork: &Fork| {
        let is_own_past = was_beside(&[fork.by]) || was_beside(&fork.removed);
        fork.removed.contains(&id) && is_own_past && keeps_last_write(fork, contents)
    };
    peer.member(id).is_none()
        && (has_no_fork || was_removed_by_quorum || peer.forks.iter().any(has_kept_writes))
}

fn keeps_last_write(fork: &Fork, contents: &Contents) -> bool {
    fork.keeps(contents.last_write, contents.last_write_term)
}

/// Returns the index of the earliest recorded fork that separates member `id` from one of its `peers`,
/// and that lacks its last write.
pub(super) fn first_fork_without_writes(
    id: u64,
    survey: &Survey,
    contents: &Contents,
    peers: &[&View],
) -> Option<u64> {
    let members = contents.members.as_ref();
    let is_own = |other| other == id || members.is_some_and(|it| it.member(other).is_some());
    let mut own = survey.state.forks.clone();
    own.retain(|fork| members.is_none_or(|it| fork.has_happened(it, contents.committed)));
    let forks = peers
        .iter()
        .flat_map(|peer| forks_between(&own, is_own, peer));
    let lossy = forks.filter(|fork| !keeps_last_write(fork, contents));
    lossy.map(|fork| fork.index).min()
}

/// Returns the forks after which the logs of this member and of a `peer` differ.
///
/// IDs are never reused, so a log that still has a member cannot contain the fork that removed it.
fn forks_between<'a>(
    own: &'a [Fork],
    is_own: impl Fn(u64) -> bool,
    peer: &'a View,
) -> Vec<&'a Fork> {
    let cuts_own = |fork: &&Fork| fork.removed.iter().any(|id| is_own(*id));
    let cuts_peer = |fork: &Fork| fork.removed.iter().any(|id| peer.member(*id).is_some());
    let theirs: Vec<&Fork> = peer.forks.iter().filter(cuts_own).collect();
    // A peer that has joined by hand knows no older forks, so its list alone proves nothing. One that
    // was forced as a member of this side has them all.
    let is_other_side = theirs.iter().any(|fork| !is_own(fork.by));
    let is_missing = |fork: &&Fork| is_other_side || cuts_peer(fork);
    let ours = own.iter().filter(|it| !peer.forks.contains(it));
    ours.filter(is_missing).chain(theirs).collect()
}
