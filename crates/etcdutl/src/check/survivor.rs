//! What a data directory offers to a recovery.

use std::path::{Path, PathBuf};
use std::time::Duration;

use membership::{Member, Membership};

use super::{Findings, Log, Repair, inspect};
use crate::files::{self, Layout};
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
    /// The ID of its member, or 0 without a WAL.
    pub member_id: u64,
    /// The ID of its cluster, or 0 without a WAL.
    pub cluster_id: u64,
    /// The index of the last entry in the WAL or the database, committed or not.
    pub last: u64,
    /// Its content, unless its database is missing or corrupt.
    pub data: Option<Data>,
    /// Why no member should start on it as it is.
    pub problems: Vec<String>,
}

/// The content of a data directory whose database is intact.
#[derive(Clone, Debug)]
pub struct Data {
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// The membership in the database, with the repairs that a start would make.
    pub membership: Membership,
    /// The revision of the database.
    pub revision: i64,
    /// The index of the last entry in the database.
    pub applied: u64,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// Whether the member has found its own data to be corrupt.
    pub is_suspect: bool,
}

impl Survivor {
    /// Checks a directory without changing it. Fails only if that is impossible, as when a member
    /// runs on it.
    pub fn read(
        dir: &Path,
        wal_dir: Option<&Path>,
        timeout: Option<Duration>,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let (report, findings) = inspect(dir, wal_dir, timeout, interrupt)?;
        // A start truncates a torn tail by itself.
        let problems = report
            .problems
            .into_iter()
            .filter(|p| p.repair != Some(Repair::TruncateWal));
        // The advice after the first sentence assumes a cluster with a quorum.
        let summary = |text: &str| {
            let sentences = text.trim_end_matches('.').split(". ").enumerate();
            let kept =
                sentences.filter(|(at, sentence)| *at == 0 || sentence.contains("--wal-dir"));
            kept.map(|(_, sentence)| sentence)
                .collect::<Vec<_>>()
                .join(". ")
        };
        let mut problems: Vec<String> = problems
            .map(|problem| summary(&problem.description))
            .collect();
        if findings.is_none() && problems.is_empty() {
            problems.push("There is no database".to_owned());
        }
        let (fs, layout) = (files::real(), Layout::new(dir, wal_dir));
        let has_wal = wal::exists(fs.as_ref(), &layout.wal);
        let data = findings.as_ref().map(|findings| Data::new(dir, findings));
        let log = match findings {
            Some(findings) => findings.log,
            // Without its database, a WAL still shows which entries existed.
            None if has_wal => Log::read(fs.as_ref(), &layout.wal, interrupt)?,
            None => Log::default(),
        };
        Ok(Self {
            has_wal,
            member_id: log.member_id,
            cluster_id: log.cluster_id,
            last: log
                .last_index()
                .max(data.as_ref().map_or(0, |data| data.applied)),
            dir: dir.to_path_buf(),
            wal_dir: wal_dir.map(Path::to_path_buf),
            data,
            problems,
        })
    }
}

impl Data {
    fn new(dir: &Path, findings: &Findings) -> Self {
        let (log, applied) = (&findings.log, findings.content.position.index);
        Self {
            membership: findings.review.members.clone(),
            members: findings.cluster.members.clone(),
            revision: findings.content.revision(),
            applied,
            committed: applied.max(log.commit.min(log.last_index())),
            is_suspect: !super::marked_problems(dir).is_empty(),
        }
    }
}
