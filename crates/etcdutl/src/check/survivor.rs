//! What a data directory offers to a recovery.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use data_dir::recovery::Remnant;
use data_dir::{DataDir, Vote};
use disk::RealFs;
use membership::{Change, Member, MemberLog, Membership};

use super::outlook::{Effect, marked_corruption};
use super::{Findings, Inspection, Log, Problem, inspect};
use crate::restrictions::{Login, Restrictions};
use crate::{Error, Interrupt};

/// The data directory of a stopped member.
#[derive(Clone, Debug, Default)]
pub struct Survivor {
    /// The directory.
    pub dir: PathBuf,
    /// Its separate WAL directory, if it has one.
    pub wal_dir: Option<PathBuf>,
    /// Whether a WAL was found.
    pub has_wal: bool,
    /// Whether it has a `member` directory, but no WAL was found.
    pub lacks_wal: bool,
    /// The ID of its member, or 0 without a WAL.
    pub member_id: u64,
    /// The ID of its cluster, or 0 without a WAL.
    pub cluster_id: u64,
    /// The index of the last entry in the WAL or the database, committed or not.
    pub last: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// The data directories inside it, if it has no data of its own.
    pub nested: Vec<PathBuf>,
    /// Its content, unless its database is missing or corrupt.
    pub data: Option<Data>,
    /// The members of the cluster after the committed entries, if the files show them.
    pub members: Vec<Member>,
    /// Each member that was ever added, by ID, after the committed entries. Empty unless the files
    /// show all of them.
    pub standings: BTreeMap<u64, Standing>,
    /// The voters after all entries, if a conf change is not known to be committed.
    pub pending_voters: Option<Vec<u64>>,
    /// Whether its member votes after a start; `None` if it should not be started.
    pub vote: Option<Vote>,
    /// What is wrong with it.
    pub problems: Vec<String>,
}

/// The last step of a member's life in the cluster: its addition or its removal.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// Whether the member was removed.
    pub is_removed: bool,
    /// The index of the step's entry, or a later one if the WAL no longer has it.
    pub since: u64,
}

/// Returns the standing of each member and removed member after entry `committed`.
fn standings(members: &Membership, log: &MemberLog, committed: u64) -> BTreeMap<u64, Standing> {
    let standing = |id| {
        let is_removed = members.is_removed(id);
        let is_step = |change: &Change| match change {
            Change::Add { member, .. } => member.id == id && !is_removed,
            Change::Remove(removed) => *removed == id && is_removed,
            Change::Promote(_) | Change::Update { .. } => false,
        };
        let since = log.last_change(committed, is_step).unwrap_or(committed);
        (id, Standing { is_removed, since })
    };
    let ids = members.members().map(|it| it.id).chain(members.removed());
    ids.map(standing).collect()
}

/// The content of a data directory whose database is intact.
#[derive(Clone, Debug)]
pub struct Data {
    /// The membership in the database, with the repairs that a start would make.
    pub membership: Membership,
    /// Its authentication and alarms.
    pub restrictions: Restrictions,
    /// The revision of the database.
    pub revision: i64,
    /// The index of the last entry in the database.
    pub applied: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// Whether the member has found its own data to be corrupt.
    pub is_suspect: bool,
    /// Whether `--force-new-cluster` works on the directory.
    pub can_force: bool,
}

impl Survivor {
    fn at(dir: &Path, wal_dir: Option<&Path>) -> Self {
        let dirs = DataDir::new(dir, wal_dir);
        Self {
            // The operator's spelling, unless commands could not use it.
            dir: if dirs.root == dir {
                dir.to_path_buf()
            } else {
                dirs.root
            },
            wal_dir: wal_dir.map(|_| dirs.wal),
            ..Self::default()
        }
    }

    /// Describes a directory that does not exist.
    pub fn missing(dir: &Path, wal_dir: Option<&Path>) -> Self {
        Self {
            problems: vec!["The directory does not exist".to_owned()],
            ..Self::at(dir, wal_dir)
        }
    }

    /// Returns the facts that decide the method of a recovery.
    pub fn remnant(&self) -> Remnant {
        let ids = |is_learner| {
            let members = self.members.iter().filter(|it| it.is_learner == is_learner);
            members.map(|it| it.id).collect()
        };
        let data = self.data.as_ref();
        Remnant {
            member_id: self.member_id,
            last: self.last,
            committed: self.committed,
            applied: data.map_or(0, |data| data.applied),
            voters: ids(false),
            learners: ids(true),
            pending_voters: self.pending_voters.clone(),
            vote: self.vote,
            can_force: data.is_some_and(|data| data.can_force),
            is_suspect: data.is_some_and(|data| data.is_suspect),
        }
    }

    /// Returns the paths of its files.
    pub fn dirs(&self) -> DataDir {
        DataDir::new(&self.dir, self.wal_dir.as_deref())
    }

    /// Checks a directory without changing it. Fails only if that is impossible, as when a member
    /// runs on it.
    pub fn read(
        dir: &Path,
        wal_dir: Option<&Path>,
        timeout: Option<Duration>,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let dirs = DataDir::new(dir, wal_dir);
        let found = inspect(&dirs, timeout, interrupt)?;
        let (has_wal, effect) = (dirs.has_log(&RealFs), found.report.worst_effect());
        let data = found
            .findings
            .as_ref()
            .map(|findings| Data::new(findings, &found));
        let problems = found
            .report
            .problems
            .iter()
            .filter(|problem| problem.effect != Effect::Repaired);
        let mut problems: Vec<String> = problems.map(summary).collect();
        if data.is_none() && problems.is_empty() {
            problems.push("There is no database".to_owned());
        }
        let log = match found.findings {
            Some(findings) => findings.log,
            // Without its database, a WAL still shows which entries existed.
            None if has_wal => Log::read(&RealFs, &dirs.wal, interrupt)?,
            None => Log::default(),
        };
        let is_vacant = data.is_none() && !has_wal;
        let nested = is_vacant.then(|| dirs.nested_data_dirs());
        let nested = nested.unwrap_or_default();
        let hint = |dir: &PathBuf| format!("Did you mean {}?", dir.display());
        problems.extend(nested.first().map(hint));
        let applied = data.as_ref().map_or(0, |data| data.applied);
        let (members, pending) = found.replayed.map(|it| (it.members, it.pending)).unzip();
        let committed = applied.max(log.commit.min(log.last_index()));
        // Otherwise the entries between the database and the WAL are missing.
        let exact = members.as_ref().filter(|_| applied >= log.snapshot().index);
        Ok(Self {
            nested,
            committed,
            standings: exact
                .map(|it| standings(it, &log.members, committed))
                .unwrap_or_default(),
            has_wal,
            lacks_wal: !has_wal && dirs.member.exists(),
            member_id: log.member_id,
            cluster_id: log.cluster_id,
            last: applied.max(log.last_index()),
            data,
            members: members
                .iter()
                .flat_map(Membership::members)
                .cloned()
                .collect(),
            pending_voters: pending.flatten().map(|members| members.conf_state().voters),
            vote: match effect {
                None | Some(Effect::Repaired | Effect::Withholds) => {
                    has_wal.then_some(Vote::Allowed)
                }
                Some(Effect::CatchesUp) => Some(Vote::AfterCatchUp),
                Some(Effect::Excluded | Effect::Unknown | Effect::Fails) => None,
            },
            problems,
            ..Self::at(dir, wal_dir)
        })
    }
}

/// Returns a problem without its advice, which assumes a cluster with a quorum.
fn summary(problem: &Problem) -> String {
    let sentences = problem
        .description
        .trim_end_matches('.')
        .split(". ")
        .enumerate();
    let kept = sentences.filter(|(at, sentence)| *at == 0 || sentence.contains("--wal-dir"));
    kept.map(|(_, sentence)| sentence)
        .collect::<Vec<_>>()
        .join(". ")
}

impl Data {
    fn new(findings: &Findings, found: &Inspection) -> Self {
        let (log, applied) = (&findings.log, findings.content.position.index);
        let mut restrictions = findings.content.restrictions;
        if restrictions.login == Login::None
            && found.replayed.as_ref().is_some_and(|it| it.enables_auth)
        {
            restrictions.login = Login::Password;
        }
        Self {
            membership: findings.review.members.clone(),
            restrictions,
            revision: findings.content.revision(),
            applied,
            committed: applied.max(log.commit.min(log.last_index())),
            is_suspect: !marked_corruption(&findings.dirs.local_state(&RealFs), applied).is_empty(),
            can_force: applied <= log.last_index()
                && found.report.worst_effect() < Some(Effect::Unknown),
        }
    }
}
