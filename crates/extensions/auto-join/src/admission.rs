//! The admission of an empty member by a running one.
//!
//! A joiner asks the leader, or else the voter with the lowest ID, among those that have the flag.
//! After a linearizable read, that member takes these steps:
//!
//! 1. It checks that a learner slot is free, and that no learner is joining.
//! 2. It calls the joiner back. If a member has the joiner's name and peer URL, the call goes to
//!    that member's URL, and must find an empty process with the joiner's ID.
//! 3. It waits until that member's old ID has been silent for long enough, repeats the call, the
//!    read and the checks, and removes the old ID. It does not if step 4 would then fail
//!    `--strict-reconfig-check`.
//! 4. It adds the joiner as a learner, under the reserved ID and with its name.
//!
//! A member that dies between steps 3 and 4 leaves an ordinary join. Once the joiner has published
//! itself and completed a linearizable read, it repeats the request to be promoted.

use data_dir::peer::{Status, shares_url};
use futures_util::future::select_ok;
use go_compat::{Hex, parse_url_list, quote};
use member::extension::{MemberView, Peers, Reconfigure};
use membership::{Member, Membership};
use peer_transport::ClientError;

use crate::credentials::Credentials;
use crate::protocol::{JoinRequest, STATUS_ROUTE, parse_status};

/// For how many election timeouts an old ID must be silent before it is removed.
pub(crate) const SILENT_ELECTIONS: u32 = 3;
/// How often per election timeout the old ID is checked meanwhile.
const CHECKS_PER_ELECTION: u32 = 10;
/// Ratio of the election timeout to the head start of a peer URL over the next.
const HEAD_STARTS_PER_ELECTION: u32 = 10;

/// Handles join requests, one at a time.
pub(crate) struct Admission {
    pub view: MemberView,
    pub peers: Peers,
    pub reconfigure: Reconfigure,
    pub credentials: Credentials,
    pub turn: tokio::sync::Mutex<()>,
}

/// The members that matter to a joiner.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The member that the joiner replaces.
    pub old: Option<Member>,
    /// The other learners.
    learners: Vec<Member>,
}

/// Checks that the membership has room for a joiner.
pub(crate) fn plan(membership: &Membership, joiner: &JoinRequest) -> Result<Plan, String> {
    let mut old = None;
    for member in membership.members() {
        let id = Hex(member.id);
        let has_name = member.name == joiner.name;
        match (shares_url(member, &joiner.peer_urls), has_name) {
            (false, false) => {}
            (true, true) if old.is_none() => old = Some(member.clone()),
            (true, _) => {
                let name = quote(&member.name);
                return Err(format!(
                    "member {id} has this peer URL, but the name {name}"
                ));
            }
            (false, true) => {
                return Err(format!("member {id} has this name, but another peer URL"));
            }
        }
    }
    if old.as_ref().is_some_and(|old| !old.is_learner) && membership.voters().count() <= 2 {
        return Err("the other voters are no quorum".to_owned());
    }
    let is_other_learner = |member: &&Member| member.is_learner && Some(*member) != old.as_ref();
    let learners: Vec<Member> = membership
        .members()
        .filter(is_other_learner)
        .cloned()
        .collect();
    if learners.len() >= membership.settings().max_learners {
        let ids: Vec<String> = learners.iter().map(|it| Hex(it.id).to_string()).collect();
        return Err(format!(
            "no learner slot is free (learners: [{}])",
            ids.join(", ")
        ));
    }
    Ok(Plan { old, learners })
}

fn validate(joiner: &JoinRequest, cluster_id: u64) -> Result<(), String> {
    if joiner.cluster_id != cluster_id {
        return Err("cluster ID mismatch".to_owned());
    }
    if !membership::is_valid_member_id(joiner.id) || joiner.name.is_empty() {
        return Err("the request lacks a valid ID or a name".to_owned());
    }
    let urls = joiner.peer_urls.iter().map(String::as_str);
    parse_url_list(urls)
        .map(drop)
        .map_err(|error| error.to_string())
}

impl Admission {
    /// Adds the joiner as a learner or promotes it. Every step can be repeated after a failure.
    /// `is_verified` says whether the request has come with a verified certificate.
    pub async fn admit(&self, joiner: &JoinRequest, is_verified: bool) -> Result<(), String> {
        validate(joiner, self.view.cluster_id)?;
        if !is_verified {
            self.confirm_quorum().await?;
            self.credentials.check_open(&self.view)?;
        }
        let Ok(_turn) = self.turn.try_lock() else {
            return Err("another member is joining".to_owned());
        };
        self.confirm_quorum().await?;
        let known = self.view.membership().member(joiner.id).cloned();
        match known {
            None if joiner.has_caught_up || self.view.membership().is_removed(joiner.id) => {
                Err("the member was removed".to_owned())
            }
            None => self.add(joiner).await,
            Some(known) if known.is_learner && joiner.has_caught_up => self.promote(&known).await,
            Some(_) => Ok(()),
        }
    }

    /// Succeeds if a quorum has responded, and the local membership is current.
    async fn confirm_quorum(&self) -> Result<(), String> {
        let confirmed = self.view.linearizable().await;
        confirmed.map_err(|error| format!("no quorum responds: {error}"))
    }

    async fn add(&self, joiner: &JoinRequest) -> Result<(), String> {
        let first = plan(&self.view.membership(), joiner)?;
        for learner in &first.learners {
            if self.is_joining(learner).await {
                return Err(format!("member {} is joining first", Hex(learner.id)));
            }
        }
        let urls = first
            .old
            .as_ref()
            .map_or(&joiner.peer_urls, |old| &old.peer_urls);
        self.call_back(urls, joiner).await?;
        if let Some(old) = &first.old {
            self.observe_silence(old.id).await?;
            let possible = self.reconfigure.check_replacement(old.id).await;
            possible.map_err(|error| format!("cannot add a learner: {error}"))?;
            self.call_back(urls, joiner).await?;
            self.confirm_quorum().await?;
            if plan(&self.view.membership(), joiner)? != first {
                return Err("the membership has changed".to_owned());
            }
            let removed = self.reconfigure.remove(old.id).await;
            removed.map_err(|error| format!("cannot remove member {}: {error}", Hex(old.id)))?;
            tracing::warn!(
                "removed-member-id" = %Hex(old.id),
                "new-member-id" = %Hex(joiner.id),
                name = joiner.name,
                "removed the old ID of a member that has lost its data"
            );
        }
        self.add_learner(joiner, first.old.is_some()).await
    }

    /// Adds the joiner. A replacement keeps its turn while `--strict-reconfig-check` waits for fresh
    /// connections, so that no second one begins meanwhile.
    async fn add_learner(&self, joiner: &JoinRequest, is_replacement: bool) -> Result<(), String> {
        let learner = Member {
            id: joiner.id,
            ..Member::new(&joiner.name, &joiner.peer_urls, "", None)
        };
        let runtime = &self.view.runtime;
        let pause = self.view.intervals.promotion;
        let deadline = runtime.now() + self.view.intervals.stable_connection + pause;
        while let Err(error) = self.reconfigure.add_learner(learner.clone()).await {
            if !is_replacement || error != api::Error::Unhealthy || runtime.now() >= deadline {
                return Err(format!("cannot add a learner: {error}"));
            }
            runtime.sleep(pause).await;
        }
        tracing::info!("learner-id" = %Hex(joiner.id), name = joiner.name, "added a learner that asked to join");
        Ok(())
    }

    async fn promote(&self, learner: &Member) -> Result<(), String> {
        // The learner's own status decides, so that a request cannot promote an operator's learner.
        let status = status_at(&self.view, &self.peers, &learner.peer_urls).await;
        if !matches!(status, Ok(Status::Running(it)) if it.id == learner.id && it.is_joining) {
            return Err("the learner does not confirm the request at its peer URL".to_owned());
        }
        let promoted = self.reconfigure.promote(learner.id).await;
        promoted.map_err(|error| format!("cannot promote the learner: {error}"))?;
        tracing::info!("promoted-member-id" = %Hex(learner.id), "promoted a learner that has caught up");
        Ok(())
    }

    /// Returns whether a learner is on its way to become a voter.
    async fn is_joining(&self, learner: &Member) -> bool {
        match status_at(&self.view, &self.peers, &learner.peer_urls).await {
            Ok(Status::Running(view)) => view.is_joining,
            Ok(Status::Empty(vacancy)) => vacancy.id == Some(learner.id),
            Ok(Status::Starting { .. } | Status::Forcing(_)) => true,
            Ok(Status::Removed) | Err(_) => false,
        }
    }

    /// Succeeds if the process at `urls` is the joiner, and is empty.
    async fn call_back(&self, urls: &[String], joiner: &JoinRequest) -> Result<(), String> {
        match status_at(&self.view, &self.peers, urls).await {
            Ok(Status::Empty(it)) if it.id == Some(joiner.id) && it.name == joiner.name => Ok(()),
            Ok(_) => Err("another process responds at the peer URL".to_owned()),
            Err(error) => Err(format!("the peer URL cannot be reached: {error}")),
        }
    }

    /// Succeeds if member `id` shows no sign of life for [`SILENT_ELECTIONS`]. It may run elsewhere.
    async fn observe_silence(&self, id: u64) -> Result<(), String> {
        let pause = self.view.limits.election_timeout / CHECKS_PER_ELECTION;
        for _ in 0..SILENT_ELECTIONS * CHECKS_PER_ELECTION {
            self.view.runtime.sleep(pause).await;
            let is_connected = self.peers.active_since(id).is_some();
            if id == self.view.id || id == self.view.leader() || is_connected {
                return Err(format!("member {} still responds", Hex(id)));
            }
        }
        Ok(())
    }
}

/// Requests the status of the process at a member's URLs.
async fn status_at(
    view: &MemberView,
    peers: &Peers,
    urls: &[String],
) -> Result<Status, ClientError> {
    let (_, status) = locate(view, peers, urls).await?;
    Ok(status)
}

/// Returns a URL at which a member responds, and the status there. Each URL has only a head start
/// over the next, because it may drop all packets.
pub(crate) async fn locate(
    view: &MemberView,
    peers: &Peers,
    urls: &[String],
) -> Result<(String, Status), ClientError> {
    if urls.is_empty() {
        return Err(ClientError::NoResponse);
    }
    let parse = |url: &str, response| {
        let status = parse_status(response)?.ok_or(ClientError::NoResponse)?;
        Ok((url.to_owned(), status))
    };
    let election = view.limits.election_timeout;
    let timeout = view.intervals.peer_request.max(election);
    let mut queries = Vec::new();
    for (turn, url) in (0..).zip(urls.chunks(1)) {
        queries.push(Box::pin(async move {
            if turn > 0 {
                view.runtime
                    .sleep(election / HEAD_STARTS_PER_ELECTION * turn)
                    .await;
            }
            peers
                .request(url, STATUS_ROUTE.request(""), timeout, parse)
                .await
        }));
    }
    let (first, _) = select_ok(queries).await?;
    Ok(first)
}
