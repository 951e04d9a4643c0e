//! Vetting: keeps a member from following a cluster that was bootstrapped again with its IDs.
//!
//! A majority that has lost its volumes, and starts with the original flags, has the old member IDs,
//! cluster ID and terms. Its leader would replace the survivor's log and database, and no Raft message
//! shows the difference. The member list does: a member that has published its client URLs never loses
//! them, but the new cluster has never seen the survivor run. A peer that lists a published member
//! without client URLs *denies* it. etcd serves the same list, so the peers may run any release.
//!
//! A peer that lags denies it too, so a denial alone rejects little:
//!
//! * The peer gets no vote, unless no quorum exists without the member.
//! * The peer is not followed, unless so many voters know the member that the rest is no quorum.
//! * Its own vote is [delayed](crate::suspicion), if it has published itself.
//! * Its other messages are dropped only if a quorum denies the member, and so does not need it, or if
//!   the peer has been part of such a quorum with a lasting leader.
//!
//! A stream is vetted when it opens, because it leads to one process for its whole life. Its messages
//! wait meanwhile, and a later change of leader costs nothing. A peer that does not respond passes,
//! unless it is already suspected.
//!
//! A survivor that cannot dial the new leader, or that had never published itself, therefore
//! follows it as etcd does. One that was paused as the leader sends to the new members until it
//! steps down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::raftpb::MessageType;
use bytes::Bytes;
use futures_util::future::join_all;
use go_compat::Hex;
use http::Request;
use membership::Member;
use primitives::Mutex;

use crate::PeerUrl;
use crate::client::{self, HttpPool, MAX_RESPONSE_BYTES};
use crate::link::Link;
use crate::shared::TransportContext;
use crate::suspicion::Suspects;

/// How long a verdict is reused at least. No cluster can be wiped and bootstrapped in this time.
const MIN_LIFETIME: Duration = Duration::from_millis(250);
/// How many times longer than its request a verdict is reused, so that a slow link is rarely held up.
const LIFETIME_PER_REQUEST: u32 = 10;
/// A request that fails after this long is not repeated until a stream opens. The peer may reach this
/// member through a firewall that drops the other direction.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
/// Interval between two log lines about an ignored leader.
const REMINDER_INTERVAL: Duration = Duration::from_mins(1);

/// What a peer's member list says about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opinion {
    /// It has published itself.
    Knows,
    /// It was listed by name, and has never run.
    Denies,
    /// The list does not tell, for example because the peer has applied nothing yet.
    Undecided,
}

impl Opinion {
    /// Returns the opinion about member `id` of a peer that lists these `members`.
    pub fn of(members: &[Member], id: u64) -> Self {
        match members.iter().find(|it| it.id == id) {
            Some(it) if !it.client_urls.is_empty() => Self::Knows,
            Some(it) if !it.name.is_empty() => Self::Denies,
            _ => Self::Undecided,
        }
    }
}

/// What becomes of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It passes, and so do all later ones on its connection.
    Trusted,
    Passed,
    Rejected,
}

/// The state of the vetting of all peers.
#[derive(Default)]
pub(crate) struct Vetting {
    /// The voters whose last response was a denial, until a stream from them ends.
    deniers: Mutex<BTreeSet<u64>>,
    suspects: Mutex<Suspects>,
    /// When an ignored leader was last logged.
    logged_at: Mutex<Option<Instant>>,
}

/// The last verdict on one peer. The lock is held across a request, so that concurrent messages share it.
#[derive(Default)]
pub(crate) struct LastVerdict(tokio::sync::Mutex<Option<Verdict>>);

#[derive(Clone, Copy)]
struct Verdict {
    denies: bool,
    /// Whether the peer could lead a cluster of voters that do not know this member, once that matters.
    may_be_foreign: Option<bool>,
    /// `None` after a slow failure.
    expires_at: Option<Instant>,
}

/// What a message claims about its sender.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Leader,
    Candidate,
    Voter,
    Follower,
}

impl Claim {
    fn of(kind: i32) -> Self {
        use MessageType::{
            MsgApp, MsgHeartbeat, MsgPreVote, MsgPreVoteResp, MsgReadIndexResp, MsgSnap,
            MsgTimeoutNow, MsgVote, MsgVoteResp,
        };
        match MessageType::try_from(kind) {
            Ok(MsgApp | MsgHeartbeat | MsgSnap | MsgTimeoutNow | MsgReadIndexResp) => Self::Leader,
            Ok(MsgVote | MsgPreVote) => Self::Candidate,
            Ok(MsgVoteResp | MsgPreVoteResp) => Self::Voter,
            _ => Self::Follower,
        }
    }
}

/// Vets a stream that has just opened. Returns whether its messages need no further vetting.
pub(crate) async fn stream_opened(link: &Link) -> bool {
    *link.last_verdict.0.lock().await = None;
    let voters = link.shared.voters_once_published();
    voters.is_empty() || ask_sender(link, &voters).await == Some(Opinion::Knows)
}

/// Stops counting a peer, which may have stopped, towards a quorum of deniers.
pub(crate) fn stream_closed(link: &Link) {
    let vetting = &link.shared.vetting;
    vetting.deniers.lock().remove(&link.id);
    vetting.suspects.lock().end_leadership(link.id);
}

/// Vets a message of this `kind` on a connection that is not trusted.
pub(crate) async fn admit(link: &Link, kind: i32) -> Admission {
    let shared = &link.shared;
    let voters = shared.voters_once_published();
    let claim = Claim::of(kind);
    if voters.is_empty() {
        return Admission::Trusted;
    } else if claim == Claim::Follower && !is_outsider(link, &voters) {
        return Admission::Passed;
    }
    let mut last = link.last_verdict.0.lock().await;
    last.take_if(|it| it.expires_at.is_some_and(|at| at <= Instant::now()));
    let verdict = match *last {
        Some(verdict) => verdict,
        None => judge(link, &voters).await,
    };
    let verdict = last.insert(verdict);
    let is_rejected = match claim {
        _ if !verdict.denies => return Admission::Trusted,
        Claim::Follower => is_outsider(link, &voters),
        Claim::Voter => is_outsider(link, &voters) || is_vote_barred(link, &voters),
        Claim::Candidate => could_be_quorum(&voters, 1),
        Claim::Leader => is_foreign_leader(link, &voters, verdict).await,
    };
    track_leadership(link, &voters, claim == Claim::Leader && is_rejected);
    if is_rejected {
        Admission::Rejected
    } else {
        Admission::Passed
    }
}

/// Returns whether the peer belongs to a quorum that does without this member, or has done so.
fn is_outsider(link: &Link, voters: &[Member]) -> bool {
    let is_foreign = link.shared.vetting.suspects.lock().is_foreign(link.id);
    is_foreign || is_denied_by_quorum(&link.shared, voters)
}

fn is_vote_barred(link: &Link, voters: &[Member]) -> bool {
    let suspects = link.shared.vetting.suspects.lock();
    could_be_quorum(voters, 1) && suspects.bars_vote(link.id, Instant::now())
}

/// Records whether a denier's latest message shows it as the leader of a quorum of deniers.
fn track_leadership(link: &Link, voters: &[Member], is_ignored_leader: bool) {
    let vetting = &link.shared.vetting;
    if is_ignored_leader && is_denied_by_quorum(&link.shared, voters) {
        let deniers: Vec<u64> = vetting.deniers.lock().iter().copied().collect();
        let mut suspects = vetting.suspects.lock();
        suspects.ignore_leader(link.id, &deniers, Instant::now());
    } else {
        vetting.suspects.lock().end_leadership(link.id);
    }
}

async fn judge(link: &Link, voters: &[Member]) -> Verdict {
    let began = Instant::now();
    let opinion = ask_sender(link, voters).await;
    let took = began.elapsed();
    let lifetime = MIN_LIFETIME.max(LIFETIME_PER_REQUEST * took.min(SLOW_FAILURE));
    let is_cut_off = opinion.is_none() && took >= SLOW_FAILURE;
    // The last messages of a suspect that has just died must not pass.
    let is_suspect = || !is_cut_off && is_vote_barred(link, voters);
    Verdict {
        denies: opinion.map_or_else(is_suspect, |it| it == Opinion::Denies),
        may_be_foreign: None,
        expires_at: (!is_cut_off).then(|| Instant::now() + lifetime),
    }
}

/// Returns whether a leader that denies this member may have been elected without any voter that
/// knows it. If not, that leader merely has not applied the member's publication yet.
async fn is_foreign_leader(link: &Link, voters: &[Member], verdict: &mut Verdict) -> bool {
    if let Some(known) = verdict.may_be_foreign {
        return known;
    }
    let shared = &link.shared;
    let others = voters
        .iter()
        .filter(|it| it.id != link.id && it.id != shared.config.id);
    let urls = others.filter_map(|it| PeerUrl::parse(it.peer_urls.first()?).ok());
    let requests: Vec<_> = urls.map(|url| ask(shared, url)).collect();
    let lists = join_all(requests).await;
    let knowing = lists
        .iter()
        .flatten()
        .filter(|it| Opinion::of(it, shared.config.id) == Opinion::Knows);
    let own = voters.iter().filter(|it| it.id == shared.config.id);
    let is_foreign = could_be_quorum(voters, knowing.count() + own.count());
    verdict.may_be_foreign = Some(is_foreign);
    // The requests may have taken longer than the verdict lasts, while messages have piled up.
    verdict.expires_at = verdict.expires_at.max(Some(Instant::now() + MIN_LIFETIME));
    if is_foreign {
        log_ignored_leader(link);
    }
    is_foreign
}

/// Returns whether the `voters` are a quorum without this many of them.
fn could_be_quorum(voters: &[Member], without: usize) -> bool {
    voters.len().saturating_sub(without) > voters.len() / 2
}

fn is_denied_by_quorum(shared: &TransportContext, voters: &[Member]) -> bool {
    let deniers = shared.vetting.deniers.lock();
    let others = voters.iter().filter(|it| !deniers.contains(&it.id));
    could_be_quorum(voters, others.count())
}

/// Requests the opinion of the peer behind a link, and records a denial.
async fn ask_sender(link: &Link, voters: &[Member]) -> Option<Opinion> {
    let url = link.picker.pick()?;
    let members = ask(&link.shared, url).await;
    let opinion_about = |id| members.as_ref().map(|it| Opinion::of(it, id));
    let opinion = opinion_about(link.shared.config.id);
    let suspects = &link.shared.vetting.suspects;
    match opinion.zip(opinion_about(link.id)) {
        Some((Opinion::Denies, Opinion::Knows)) => suspects.lock().suspect(link.id, Instant::now()),
        Some(_) => suspects.lock().clear(link.id),
        None => {}
    }
    let mut deniers = link.shared.vetting.deniers.lock();
    if opinion == Some(Opinion::Denies) && voters.iter().any(|it| it.id == link.id) {
        deniers.insert(link.id);
    } else {
        deniers.remove(&link.id);
    }
    opinion
}

/// Requests a peer's member list. Returns `None` without a usable response.
async fn ask(shared: &TransportContext, url: PeerUrl) -> Option<Vec<Member>> {
    // A pooled connection may lead to a process that has died, and its failure would let the peer pass.
    let http = HttpPool::new(Arc::clone(&shared.http.dialer), shared.http.dial_timeout);
    let request = Request::new(client::full(Bytes::new()));
    let timeout = shared.config.read_timeout;
    let response = http.fetch(&url, "/members", request, timeout, MAX_RESPONSE_BYTES);
    Member::list_from_json(response.await.ok()?.body()).ok()
}

fn log_ignored_leader(link: &Link) {
    let mut logged_at = link.shared.vetting.logged_at.lock();
    if logged_at.is_some_and(|at| at.elapsed() < REMINDER_INTERVAL) {
        return;
    }
    *logged_at = Some(Instant::now());
    tracing::error!(
        "local-member-id" = %link.shared.config.id_hex(),
        "remote-peer-id" = %Hex(link.id),
        cause = "the other members have probably lost their data, and bootstrapped a new cluster with the old IDs",
        "keep-this-data" = "stop all members, move the data of the others away, and run 'etcdutl recover' on this data directory alone",
        "discard-this-data" = "stop this member, move its data away, and start it on an empty directory",
        "ignoring a leader that has never seen this member run"
    );
}
