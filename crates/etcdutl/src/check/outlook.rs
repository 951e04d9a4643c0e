//! Prediction of a start: the members after the log is replayed, and this member's part in an
//! election. The rules are the server's own, from `data_dir`.

use api::etcdserverpb::InternalRaftRequest;
use api::raftpb::{Entry, EntryType};
use data_dir::{
    DataDir, Evidence, Intent, LocalState, LogSurvey, Plan, Refusal, Survey, Vote, members_after,
    plan,
};
use disk::RealFs;
use membership::Membership;
use prost::Message as _;

use super::{Log, Problem, Report};

/// What a problem means for a start, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// The start repairs it.
    Repaired,
    /// The member withholds some or all of its data.
    Withholds,
    /// The member does not vote until it has caught up.
    CatchesUp,
    /// Its cluster rejects the member, which can still force a new one.
    Excluded,
    /// The member may fail, or run on inconsistent data.
    Unknown,
    /// The server exits.
    Fails,
}

/// The state after the entries that a start replays. A killed member has not saved its last changes
/// in the database.
pub(super) struct Replayed {
    /// The members after the committed entries.
    pub members: Membership,
    /// The members after all entries, if a conf change is not known to be committed.
    pub pending: Option<Membership>,
    /// The number of committed entries.
    pub count: u64,
    /// Whether one of them enables authentication.
    pub enables_auth: bool,
}

impl Replayed {
    /// Replays `log` on the `members` after entry `applied`.
    pub fn read(dirs: &DataDir, log: &Log, members: &Membership, applied: u64) -> Self {
        let commit = log.commit.max(applied);
        let entries = if log.last_index() > applied {
            relevant_entries(dirs, applied)
        } else {
            Vec::new()
        };
        let (committed, rest) =
            entries.split_at(entries.partition_point(|entry| entry.index <= commit));
        let is_changing = rest
            .iter()
            .any(|entry| entry.r#type != EntryType::Normal as i32);
        Self {
            members: members_after(members, &entries, applied, commit),
            pending: is_changing.then(|| members_after(members, &entries, applied, u64::MAX)),
            count: commit - applied,
            enables_auth: committed.iter().any(enables_auth),
        }
    }

    fn is_sole_voter(&self) -> bool {
        self.members.is_last_voter(self.members.local_id())
    }

    /// Describes how a member that may vote gets a leader.
    fn election(&self) -> String {
        let is_voter = self.members.local().is_some_and(|own| !own.is_learner);
        let pending = self
            .pending
            .as_ref()
            .map_or(0, |members| members.voters().count());
        match self.members.voters().count().max(pending) {
            _ if !is_voter => "waits for a leader".to_owned(),
            1 => "becomes the leader".to_owned(),
            n => format!("needs {} of {n} voters to elect a leader", n / 2 + 1),
        }
    }
}

/// Returns the entries after `applied` that change the members or enable authentication.
fn relevant_entries(dirs: &DataDir, applied: u64) -> Vec<Entry> {
    // The report names a WAL that cannot be read.
    let (entries, _) = dirs.scan_log(&RealFs, applied, |entry| {
        entry.index > applied && (membership::is_read_at_startup(entry) || enables_auth(entry))
    });
    entries
}

fn enables_auth(entry: &Entry) -> bool {
    entry.r#type == EntryType::Normal as i32
        && InternalRaftRequest::decode(entry.data.clone())
            .is_ok_and(|request| request.auth_enable.is_some())
}

/// Returns the corruption that the member has recorded in marker files, for a database that has
/// `applied` entries.
pub(super) fn marked_corruption(state: &LocalState, applied: u64) -> Vec<Problem> {
    let stopped = state.diverged.as_ref().map(|reason| {
        let text = format!("This member shut down because its data is corrupt, and refuses to restart: {reason}. Remove it and re-add it.");
        Problem::new(Effect::Fails, text)
    });
    let quarantined = state.quarantined.as_ref().map(|reason| {
        let text = format!("This member is quarantined, so it votes but serves no data: {reason}. Remove it and re-add it.");
        Problem::new(Effect::Withholds, text)
    });
    let corrupt = state.is_corrupt(applied).then(|| {
        let text = "The database has corrupt records. Start the member so that a peer can repair them, or overwrite their keys \
                    and compact. etcd, and a restore from this database, would accept the corrupt bytes.";
        Problem::new(Effect::Withholds, text)
    });
    stopped.or(quarantined).into_iter().chain(corrupt).collect()
}

/// Returns the plan of a start without special flags.
pub(super) fn plain_start(state: &LocalState, log: LogSurvey) -> Result<Plan, Refusal> {
    let survey = Survey::of(state.clone(), log);
    plan(&survey, &Intent::default(), &Evidence::default())
}

impl Report {
    /// Adds what keeps the member out of elections.
    pub(super) fn check_vote(&mut self, state: &LocalState, replayed: &Replayed) {
        let own = replayed.members.local_id();
        if replayed.members.is_removed(own) {
            self.add(
                Effect::Unknown,
                "This member was removed from its cluster. Its data can no longer be used.",
            );
        } else if state.removed_id() == Some(own) {
            self.add(Effect::Excluded, "This member was removed from its cluster. A start with --auto-join sets its data aside.");
        }
        let log = LogSurvey::Open {
            is_sole_voter: replayed.is_sole_voter(),
            logged: (replayed.pending.as_ref().unwrap_or(&replayed.members)).clone(),
        };
        // The cause of a refusal is a problem of its own.
        if matches!(plain_start(state, log), Ok(Plan::Run(run)) if run.vote == Vote::AfterCatchUp) {
            self.add(
                Effect::CatchesUp,
                "This member may have lost acknowledged entries, so it does not vote until it has caught up. Start it with the \
                 other members; if they cannot elect a leader, see etcdutl recover.",
            );
        }
    }

    pub(super) fn worst_effect(&self) -> Option<Effect> {
        self.problems.iter().map(|problem| problem.effect).max()
    }

    /// Describes a start, unless v2 keys already prevent it.
    pub(super) fn predict_start(&mut self, replayed: Option<&Replayed>, has_database: bool) {
        const ADVICE: &str = "do not start this member until it is repaired";
        self.start = match (self.worst_effect(), replayed) {
            (Some(Effect::Fails), _) => format!("fails; {ADVICE}"),
            (Some(Effect::Unknown), _) | (_, None) => {
                format!("fails or runs on inconsistent data; {ADVICE}")
            }
            _ if !self.start.is_empty() => return,
            (Some(Effect::Excluded), _) => "is rejected by the other members".to_owned(),
            (Some(Effect::CatchesUp), _) => "waits for a leader without voting".to_owned(),
            (effect, Some(replayed)) => {
                let first = match (effect, replayed.count) {
                    (Some(Effect::Withholds), _) => "keeps the corrupt data".to_owned(),
                    (Some(_), _) => "truncates the WAL after its last complete record".to_owned(),
                    _ if !has_database => "rebuilds the database from the WAL".to_owned(),
                    (None, 0) => "has no entries to replay".to_owned(),
                    (None, 1) => "replays one entry".to_owned(),
                    (None, n) => format!("replays {n} entries"),
                };
                format!("{first}, then {}", replayed.election())
            }
        };
    }
}
