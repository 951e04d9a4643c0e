//! The plan of a start: whether a member may start, whether it forces a new cluster, whether it
//! votes, and whether it gives up its data.
//!
//! [`plan`] reads no file, clock or network. The server executes its result, `etcdutl check` prints
//! it, and the model check calls it. It has two rules, and only the operator can overrule them:
//!
//! * A member never votes with a log that may lack acknowledged entries.
//! * A member sets data aside only on proof that its cluster has it.
//!
//! A *gap* means that the log may lack entries or votes that the member has acknowledged. The
//! marker `incomplete-log` records it until the member has caught up. A start finds one in these
//! cases:
//!
//! * The log ends before the database, unless a leader sent that database.
//! * There is no log, although the peers know the member's ID as started.
//! * The log is a sole voter's, although a peer reports another voter or leader.
//!
//! The bootstrap completes the survey as it opens the files, because reading a long WAL twice would
//! slow down every restart.

mod forcing;
mod proof;
mod removal;

use membership::{Member, Membership};

use crate::peer::{Status, View};
use crate::{Gap, LogSurvey, Survey};

/// What the operator asks of a start.
#[derive(Clone, Debug, Default)]
pub struct Intent {
    /// `--force-new-cluster`, until the plan has said to ignore it.
    pub force: bool,
    /// `--integrity-report-only`, with which no marker keeps the member from starting or voting.
    pub report_only: bool,
    /// `--auto-join`.
    pub auto_join: Option<Listing>,
}

/// Who a member with `--auto-join` and its peers are, according to its flags.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// `--name`.
    pub name: String,
    /// `--initial-advertise-peer-urls`.
    pub own_urls: Vec<String>,
    /// The other members in `--initial-cluster`, without IDs.
    pub peers: Vec<Member>,
}

impl Listing {
    fn refuse(&self, owner: &str) -> Refusal {
        let owner = owner.to_owned();
        let name = self.name.clone();
        Refusal::OtherMember { owner, name }
    }
}

/// The responses to the last [`Question`].
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The status of each peer, which is `None` without a response. `None` before any question.
    pub statuses: Option<Vec<Option<Status>>>,
    /// Whether peers that restart along with this member have had the time to respond.
    pub is_overdue: bool,
}

impl Evidence {
    /// Returns the views of the running peers, of any cluster.
    fn views(&self) -> impl Iterator<Item = &View> {
        let statuses = self.statuses.iter().flatten().flatten();
        statuses.filter_map(|status| match status {
            Status::Running(view) => Some(view),
            _ => None,
        })
    }

    /// Returns the views of the running peers that have the cluster ID of the surveyed member.
    fn own_views(&self, survey: &Survey) -> impl Iterator<Item = &View> {
        let own = survey.ids.map(|(_, cluster_id)| cluster_id);
        self.views()
            .filter(move |view| own.is_none_or(|id| id == view.cluster_id))
    }
}

/// The next step of a start. After each step, the start asks for the plan again. Without
/// `--auto-join`, the only step is [`Plan::Run`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Add [`Survey::contents`].
    ReadContents,
    /// Replace the [`Evidence`].
    Ask(Question),
    /// Record that `--force-new-cluster` is spent, for this reason, and clear [`Intent::force`].
    IgnoreForce(&'static str),
    /// Set the data of this removed member aside, and survey again.
    SetAside(u64),
    /// Agree with the peers on a place in a cluster, and continue with a new log.
    FindPlace,
    /// Open the files and run the member.
    Run(Run),
}

/// A request for the status of peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The members to ask.
    pub peers: Vec<Member>,
    /// The status that this member reports meanwhile.
    pub announced: Status,
    /// Why the earlier responses, if there are any, do not suffice.
    pub reason: String,
}

/// How a member runs. The start acts in the order of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// A gap that the survey has revealed. It must be durable before the log is changed, because
    /// the next start may not see it any more.
    pub found: Option<Gap>,
    /// Whether to force a new cluster.
    pub forces: bool,
    /// Whether to vote, once the log is new or open. A member that votes has no gap any more.
    pub vote: Vote,
}

/// Whether a member takes part in elections after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Vote {
    /// It votes and campaigns.
    Allowed,
    /// It waits until a leader has brought its log up to date.
    AfterCatchUp,
}

/// Why a member must not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory belongs to another member.
    OtherMember {
        /// The name of that member.
        owner: String,
        /// The name of this one.
        name: String,
    },
    /// It has shut down on corrupt data, for this reason.
    Diverged(String),
    /// Its log ends before its database, and no other voter can send the missing entries. As a
    /// leader it would reuse their indexes for entries that its database would skip as applied.
    ShortLog,
    /// Its peers have removed it, but they are on the other side of a fork and lack its last writes.
    Forked {
        /// The index of the last entry that both sides have.
        fork: u64,
        /// See [`Contents::last_write`](crate::Contents::last_write).
        last_write: u64,
    },
}

/// Decides the next step of a start.
///
/// Opening the log takes the survey from [`LogSurvey::Unread`] to a later stage, at which the start
/// asks again. That can add a gap or a refusal, and changes nothing else in a [`Plan::Run`].
pub fn plan(survey: &Survey, intent: &Intent, evidence: &Evidence) -> Result<Plan, Refusal> {
    if let Some(listing) = &intent.auto_join {
        let step = match survey.log {
            LogSurvey::Unread => auto_join_step(survey, intent.force, listing, evidence)?,
            _ => None,
        };
        let owner = stored_name(survey).filter(|name| *name != listing.name);
        if let Some(owner) = owner {
            return Err(listing.refuse(owner));
        }
        if let Some(step) = step {
            return Ok(step);
        }
    }
    run(survey, intent, evidence).map(Plan::Run)
}

/// Returns the step that must precede the run of a member with `--auto-join`, if there is one.
fn auto_join_step(
    survey: &Survey,
    force: bool,
    listing: &Listing,
    evidence: &Evidence,
) -> Result<Option<Plan>, Refusal> {
    // A directory in which no member has run belongs to none, so a wrong `--name` can be corrected.
    let record = survey.state.join.as_ref();
    let record = record.filter(|it| !survey.is_empty || !it.is_unused());
    if let Some(record) = record.filter(|it| it.name != listing.name) {
        // A start without `--auto-join` can rename the member, and leaves the record alone.
        if survey.contents.is_none() {
            return Ok(Some(Plan::ReadContents));
        } else if stored_name(survey).is_none() {
            return Err(listing.refuse(&record.name));
        }
    }
    Ok(match (survey.is_empty, force) {
        (true, true) => Some(Plan::IgnoreForce("the data directory is empty")),
        // An earlier start was interrupted while it set the data aside.
        (true, false) => Some(
            survey
                .state
                .removed_id()
                .map_or(Plan::FindPlace, Plan::SetAside),
        ),
        (false, true) if survey.ids.is_some() => forcing::step(survey, listing, evidence),
        (false, _) => removal::step(survey, listing, evidence)?,
    })
}

/// Returns the member's name in its data, if that has been read.
fn stored_name(survey: &Survey) -> Option<&str> {
    let members = match &survey.log {
        LogSurvey::Open { logged, .. } => logged,
        _ => survey.contents.as_ref()?.members.as_ref()?,
    };
    Some(members.local()?.name.as_str()).filter(|name| !name.is_empty())
}

/// Decides whether a member that keeps its directory may run, and whether it votes.
fn run(survey: &Survey, intent: &Intent, evidence: &Evidence) -> Result<Run, Refusal> {
    let state = &survey.state;
    let is_overruled = intent.force || intent.report_only;
    let is_sole_voter =
        matches!(survey.log, LogSurvey::Open { is_sole_voter, .. } if is_sole_voter);
    let found = match &survey.log {
        LogSurvey::Unread => None,
        LogSurvey::New { has_run } => has_run.then_some(Gap::LostVolume),
        // In a forced cluster, no other voter is left.
        LogSurvey::EndsEarly {
            has_other_voter, ..
        } if !has_other_voter || intent.force => return Err(Refusal::ShortLog),
        // A database from a leader may be ahead of its snapshot, and then nothing is lost.
        LogSurvey::EndsEarly { applied, .. } => {
            (state.snapshot_ahead != Some(*applied)).then_some(Gap::ShortLog)
        }
        // A sole voter would elect itself before any heartbeat could reveal an old copy.
        LogSurvey::Open { logged, .. } => {
            let mut peers = evidence.own_views(survey);
            let is_old = peers.any(|peer| reveals_old_copy(peer, logged, survey));
            (is_old && is_sole_voter && !is_overruled).then_some(Gap::LostVolume)
        }
    };
    if !intent.report_only
        && let Some(reason) = state.diverged.clone()
    {
        return Err(Refusal::Diverged(reason));
    }
    let vote = match state.gap.max(found) {
        // With a lost volume, a member may replay a time when it was the only voter.
        Some(Gap::ShortLog) if is_sole_voter => Vote::Allowed,
        Some(_) if !is_overruled => Vote::AfterCatchUp,
        _ => Vote::Allowed,
    };
    Ok(Run {
        found,
        forces: intent.force,
        vote,
    })
}

/// Returns whether a `peer` proves that the cluster has gained a voter since the log of a sole voter
/// ended. `own` is the membership after that log.
fn reveals_old_copy(peer: &View, own: &Membership, survey: &Survey) -> bool {
    let local = own.local_id();
    // A peer that names a removed member lags, or was left behind by a forced cluster.
    let members = peer.members.iter().map(|it| it.id);
    let mut named = members.chain([peer.id, peer.leader]);
    // One that knows only other members was forced before it had received the log.
    let is_stranger = !peer.members.is_empty() && peer.member(local).is_none();
    if !own.is_last_voter(local) || is_stranger || named.any(|id| own.is_removed(id)) {
        return false;
    }
    // A forcing that has removed nobody leaves no trace in the log.
    let mut forks = survey.state.forks.iter();
    let was_forced_alone = forks.any(|it| it.by == local && it.removed.is_empty())
        || survey.record().is_some_and(|it| it.was_forced_alone);
    let is_other = |id| id != 0 && id != local;
    let has_other_voter = peer
        .members
        .iter()
        .any(|it| !it.is_learner && is_other(it.id));
    is_other(peer.leader) || !was_forced_alone && has_other_voter
}

#[cfg(test)]
mod tests;
