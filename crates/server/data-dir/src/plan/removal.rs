//! Whether the cluster has removed a member with `--auto-join`, and what then becomes of its data.
//!
//! [`step`] is the table of cases. The other functions establish whether the member was removed, and
//! `proof` whether the cluster has its writes.
//!
//! A restarted member that learns of its removal before it has published itself starts over, so the
//! outcome does not depend on which member boots first.

use membership::{Member, Membership};

use super::{Evidence, Listing, Plan, Question, Refusal, proof};
use crate::peer::{Status, View, shares_url};
use crate::{Contents, Survey};

/// Why a removed member waits while no peer could admit it.
const NO_LEADER: &str =
    "this member was removed, and keeps its data until a peer with --auto-join has a leader";
/// Why a removed member waits although it could join.
const NO_PROOF: &str = "this member was removed, and keeps its data because no peer can prove that \
    the cluster has its writes. To join anyway, stop it, move its data away, and start it again; \
    to keep its writes instead, see 'etcdutl recover'";

/// What suggests that a member was removed.
#[derive(Clone, Copy)]
enum Sign {
    /// Only its own marker, which outlasts a forcing that was undone.
    Marker,
    /// Only a leader that does not know it, and that may merely lag.
    Stranger,
    /// A peer that lists it as removed, or both of the other signs.
    Proof,
}

/// What the sign amounts to, once the member's data has been read.
#[derive(Clone, Copy)]
enum Standing {
    /// The sign has another explanation.
    Member,
    /// It was removed, but the cluster lists it again and needs its vote. If the peer that says so
    /// merely lags, the member is rejected again and starts over.
    Reinstated,
    Removed,
}

/// Returns the next step of a member with data, or `None` if it restarts from that data.
pub(super) fn step(
    survey: &Survey,
    listing: &Listing,
    evidence: &Evidence,
) -> Result<Option<Plan>, Refusal> {
    let Some(id) = survey.member_id() else {
        return Ok(None);
    };
    if evidence.statuses.is_none() {
        let cluster_id = survey.ids.map(|(_, cluster_id)| cluster_id);
        return Ok(Some(ask(
            listing,
            Status::Starting { cluster_id },
            NO_LEADER,
        )));
    }
    let peers: Vec<&View> = evidence.own_views(survey).collect();
    let Some(sign) = find_sign(id, survey, &peers) else {
        return Ok(None);
    };
    let Some(contents) = &survey.contents else {
        return Ok(Some(Plan::ReadContents));
    };
    let standing = weigh(sign, id, survey, contents, &peers);
    let last_write = contents.last_write;
    let fork = proof::first_fork_without_writes(id, survey, contents, &peers);
    let is_admitter = |peer: &&View| admits(peer, id, listing);
    let can_join = evidence.views().any(|peer| is_admitter(&peer));
    let mut witnesses = peers.iter().copied().filter(is_admitter);
    let is_proven =
        last_write == 0 || witnesses.any(|it| proof::has_writes(it, id, survey, contents));
    let wait = |reason| Ok(Some(ask(listing, Status::Removed, reason)));
    match (standing, fork) {
        (Standing::Member, _) | (Standing::Reinstated, None) => Ok(None),
        (_, Some(fork)) => Err(Refusal::Forked { fork, last_write }),
        // Until the member can join, its data may be the best that is left.
        (Standing::Removed, None) if !can_join => wait(NO_LEADER),
        // The peer that has the proof may respond later.
        (Standing::Removed, None) if !is_proven => wait(NO_PROOF),
        (Standing::Removed, None) => Ok(Some(Plan::SetAside(id))),
    }
}

fn ask(listing: &Listing, announced: Status, reason: &str) -> Plan {
    Plan::Ask(Question {
        peers: listing.peers.clone(),
        announced,
        reason: reason.to_owned(),
    })
}

fn find_sign(id: u64, survey: &Survey, peers: &[&View]) -> Option<Sign> {
    let is_rejected = peers.iter().any(|peer| peer.removed.contains(&id));
    let is_marked = survey.state.removed_id() == Some(id);
    let has_stranger = peers.iter().any(|peer| is_stranger(peer, id));
    match (is_rejected, is_marked, has_stranger) {
        (true, _, _) | (false, true, true) => Some(Sign::Proof),
        (false, true, false) => Some(Sign::Marker),
        (false, false, true) => Some(Sign::Stranger),
        (false, false, false) => None,
    }
}

fn weigh(sign: Sign, id: u64, survey: &Survey, contents: &Contents, peers: &[&View]) -> Standing {
    let members = contents.members.as_ref();
    let is_intact = survey.ids.is_some() && members.is_some_and(|it| it.local().is_some());
    let lists_it = |peer: &&View| has_other_leader(peer, id) && peer.member(id).is_some();
    let has_left_it = |peer: &&View| is_stranger(peer, id) && is_left_behind(members, peer);
    match sign {
        Sign::Marker if is_intact && peers.iter().any(lists_it) => Standing::Reinstated,
        Sign::Stranger if !peers.iter().any(has_left_it) => Standing::Member,
        Sign::Marker | Sign::Stranger | Sign::Proof => Standing::Removed,
    }
}

/// Returns whether a `peer` is a leader that does not know member `id`.
fn is_stranger(peer: &View, id: u64) -> bool {
    peer.is_leader() && peer.member(id).is_none()
}

/// Returns whether a `peer` is a voter with `--auto-join` whose leader is not member `id`.
fn has_other_leader(peer: &View, id: u64) -> bool {
    peer.can_admit() && peer.leader != id
}

/// Returns whether member `id` could join through a `peer` under a new ID. A peer without
/// `--auto-join` admits no member and reports no forks, so the operator must have added the member.
fn admits(peer: &View, id: u64, listing: &Listing) -> bool {
    let is_added = |it: &Member| it.id != id && shares_url(it, &listing.own_urls);
    has_other_leader(peer, id) || peer.lacks_flag && peer.members.iter().any(is_added)
}

/// Returns whether the cluster of a `leader` that does not know this member was forced from a log
/// without it. A leader that merely lags has removed only members that had left before this one came.
fn is_left_behind(own: Option<&Membership>, leader: &View) -> bool {
    own.is_some_and(|own| {
        own.local().is_some() && own.members().any(|it| leader.removed.contains(&it.id))
    })
}
