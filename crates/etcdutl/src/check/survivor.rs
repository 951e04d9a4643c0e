//! What a data directory offers to a recovery.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb::InternalRaftRequest;
use api::raftpb::{Entry, EntryType};
use membership::{Member, Membership, Replay, Settings};
use prost::Message as _;
use wal::{LogRecord, Scan};

use super::{Findings, Log, Repair, inspect};
use crate::files::{self, Layout};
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
    /// Why no member should start on it as it is.
    pub problems: Vec<String>,
}

/// The content of a data directory whose database is intact.
#[derive(Clone, Debug)]
pub struct Data {
    /// The members of the cluster, after the committed entries.
    pub members: Vec<Member>,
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
}

impl Survivor {
    /// Describes a directory that does not exist.
    pub fn missing(dir: &Path, wal_dir: Option<&Path>) -> Self {
        Self {
            dir: dir.to_path_buf(),
            wal_dir: wal_dir.map(Path::to_path_buf),
            problems: vec!["The directory does not exist".to_owned()],
            ..Self::default()
        }
    }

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
        let is_vacant = data.is_none() && !has_wal;
        let nested = is_vacant.then(|| layout.nested_data_dirs());
        let nested = nested.unwrap_or_default();
        let hint = |dir: &PathBuf| format!("Did you mean {}?", dir.display());
        problems.extend(nested.first().map(hint));
        Ok(Self {
            nested,
            committed: match &data {
                Some(data) => data.committed,
                None => log.commit.min(log.last_index()),
            },
            has_wal,
            lacks_wal: !has_wal && dir.join("member").exists(),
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
        let mut data = Self {
            membership: findings.review.members.clone(),
            members: findings.cluster.members.clone(),
            restrictions: findings.content.restrictions,
            revision: findings.content.revision(),
            applied,
            committed: applied.max(log.commit.min(log.last_index())),
            is_suspect: !super::marked_problems(dir).is_empty(),
        };
        if data.committed > applied {
            data.replay(findings);
        }
        data
    }

    /// Adds what the entries after the database change about the members and the login. A killed
    /// member has not saved its last changes.
    fn replay(&mut self, findings: &Findings) {
        let fs = files::real();
        // The report names a WAL that cannot be read.
        let Ok(mut scan) = Scan::from_index(fs.as_ref(), &findings.layout.wal, self.applied) else {
            return;
        };
        let mut entries: Vec<Entry> = Vec::new();
        while let Ok(Some(record)) = scan.next() {
            let LogRecord::Entry(entry) = record else {
                continue;
            };
            // An entry replaces those at and after its index.
            entries.truncate(entries.partition_point(|kept| kept.index < entry.index));
            if (self.applied + 1..=self.committed).contains(&entry.index)
                && (membership::is_read_at_startup(&entry) || enables_auth(&entry))
            {
                entries.push(entry);
            }
        }
        if self.restrictions.login == Login::None && entries.iter().any(enables_auth) {
            self.restrictions.login = Login::Password;
        }
        // The members of the v2 store already come from the WAL.
        if findings.v2.is_none() {
            let mut replay = self.start_replay();
            for entry in &entries {
                replay.apply(entry);
            }
            self.members = replay.finish().members().cloned().collect();
        }
    }

    /// Returns the membership from which a start would replay the log.
    pub(crate) fn start_replay(&self) -> Replay {
        let stored = &self.membership;
        let settings = Settings {
            max_learners: usize::MAX,
            ..stored.settings()
        };
        let members = stored.members().cloned();
        Replay::after(&Membership::of(
            settings,
            members,
            stored.removed(),
            stored.version(),
        ))
    }
}

fn enables_auth(entry: &Entry) -> bool {
    entry.r#type == EntryType::Normal as i32
        && InternalRaftRequest::decode(entry.data.clone())
            .is_ok_and(|request| request.auth_enable.is_some())
}
