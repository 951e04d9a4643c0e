//! `etcdutl check`: verifies a data directory and explains the result.
//!
//! An [`Inspection`] reads the directory once, and changes nothing. `facts` describes what it has
//! found, `damage` compares the files with each other, and `outlook` asks for the plan of a start.
//! `etcdutl recover` compares several inspections.

mod content;
mod damage;
mod facts;
mod log;
mod outlook;
mod repair;
mod v2;

use std::path::{Path, PathBuf};
use std::time::Duration;

use data_dir::{DataDir, LocalState, SnapshotFile};
use disk::RealFs;
use membership::{Membership, Version};
use v2store::Cluster;

use crate::files::{self, Database};
use crate::{Error, Interrupt, pages};
pub(crate) use content::Content;
use damage::RESTORE_OR_REPLACE;
use log::Log;
pub use repair::Repair;
use v2::V2Summary;

/// Maximum number of page errors that a problem lists.
const MAX_SHOWN_ERRORS: usize = 5;

/// Everything that was read from the directory of a stopped member.
#[allow(clippy::struct_excessive_bools)] // They are independent facts.
pub struct Inspection {
    /// The directory, as the operator has named it.
    pub dir: PathBuf,
    /// The paths of its files.
    pub dirs: DataDir,
    /// The paths at which its member runs. They differ from `dirs` for data that was set aside.
    pub live: DataDir,
    /// Whether a WAL was found.
    pub has_wal: bool,
    /// Whether there is a `member` directory, but no WAL was found.
    pub lacks_wal: bool,
    /// The members after the committed entries. It is empty unless the files show them.
    pub members: Membership,
    /// What would stop etcd, but not Stele, from working on the directory.
    pub warnings: Vec<String>,
    /// The problems that were found.
    pub problems: Vec<Problem>,
    /// The problems for a recovery: without those that a start repairs, and without advice that
    /// assumes a quorum.
    pub summary: Vec<String>,
    pub(crate) state: LocalState,
    pub(crate) log: Log,
    /// Whether an entry after the database, committed or not, enables authentication.
    pub(crate) log_enables_auth: bool,
    /// The database, unless it is missing or corrupt.
    pub(crate) content: Option<Content>,
    /// Whether there is a database, but it is corrupt.
    pub(crate) has_corrupt_database: bool,
    /// The `.snap` file at which the WAL starts.
    file: Option<SnapshotFile>,
    /// The v2 store, unless a database shows release 3.6 or later.
    v2: Option<V2Summary>,
    /// The members after all entries, if a conf change is not known to be committed.
    pending: Option<Membership>,
}

/// A problem in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Description of the problem and how to resolve it.
    pub description: String,
    /// The repair that `--repair` would apply, if there is one.
    pub repair: Option<Repair>,
    effect: Effect,
}

/// What a problem means for a start, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// The plan of the start takes it into account.
    Planned,
    /// The start repairs it.
    Repaired,
    /// The member withholds some or all of its data.
    Withholds,
    /// The member may fail, or run on inconsistent data.
    Unknown,
    /// The server exits.
    Fails,
}

impl Effect {
    fn of(self, description: impl Into<String>) -> Problem {
        Problem {
            description: description.into(),
            repair: None,
            effect: self,
        }
    }
}

/// Warns of a file that may be too large for etcd. A data directory does not record its quota.
fn quota_warning(size: u64) -> Option<String> {
    (size >= apply::Quota::new(0).limit()?).then(|| {
        format!(
            "The database has {size} bytes, which exceeds the default quota. etcd raises NOSPACE on it \
             unless --quota-backend-bytes is larger, even if most pages are free; 'etcdutl defrag' removes those."
        )
    })
}

/// Checks the files in `dir`. Returns `Err` only if there are none, or the check could not run.
pub fn check(
    dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<Inspection, Error> {
    let found = Inspection::read(dir, wal_dir, timeout, interrupt)?;
    let dirs = &found.dirs;
    if found.has_wal || dirs.has_database(&RealFs) {
        return Ok(found);
    }
    let mut entries = std::fs::read_dir(&found.dir).map_err(Error::file("open", &found.dir))?;
    let reason = match found.nested().first().or(dirs.list_set_aside().first()) {
        Some(other) => format!("did you mean {}?", other.display()),
        None if entries.next().is_none() => "it is empty".to_owned(),
        None => {
            let snap = dirs.snap.display();
            let wal = dirs.wal.display();
            format!("there is no database in {snap} and no WAL in {wal}")
        }
    };
    let message = format!("{} is not a data directory: {reason}", dirs.root.display());
    Err(Error::Other(message))
}

impl Inspection {
    /// Describes a directory without reading it, as if it were empty.
    pub fn vacant(dir: &Path, wal_dir: Option<&Path>) -> Self {
        let (dirs, live) = DataDir::locate(dir, wal_dir);
        let named = DataDir::new(dir, None).root;
        let log = Log::default();
        Self {
            // The operator's spelling, unless commands could not use it.
            dir: if named == dir { dir.into() } else { named },
            dirs,
            live,
            has_wal: false,
            lacks_wal: false,
            members: Membership::new(log.settings()),
            warnings: Vec::new(),
            problems: Vec::new(),
            summary: Vec::new(),
            state: LocalState::default(),
            log,
            log_enables_auth: false,
            content: None,
            has_corrupt_database: false,
            file: None,
            v2: None,
            pending: None,
        }
    }

    /// Reads a data directory, or a directory that a member has set aside. Fails only if that is
    /// impossible, as when a member runs on it.
    pub fn read(
        dir: &Path,
        wal_dir: Option<&Path>,
        timeout: Option<Duration>,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let mut found = Self::vacant(dir, wal_dir);
        let dirs = &found.dirs.clone();
        found.require_directory()?;
        found.live.require_settled(&RealFs)?;
        found.state = dirs.local_state(&RealFs);
        found.has_wal = dirs.has_log(&RealFs);
        found.lacks_wal = !found.has_wal && dirs.member.exists();
        if found.has_wal {
            found.log = Log::read(&RealFs, &dirs.wal, interrupt)?;
            found.file = SnapshotFile::read(&RealFs, dirs, &found.log.snapshot());
        }
        let has_database = dirs.has_database(&RealFs);
        if has_database {
            match found.read_database(timeout, interrupt)? {
                Ok(content) => found.content = Some(content),
                Err(problem) => found.problems.push(problem),
            }
        }
        found.has_corrupt_database = has_database && found.content.is_none();
        if found.has_corrupt_database && found.has_wal && found.log.snapshot().index == 0 {
            // A recovery may rebuild the database from the WAL.
            found.replay();
        } else if found.content.is_some() || found.has_wal && !has_database {
            let content = found.content.as_ref();
            if content.is_none_or(|it| it.release == Version::V3_5) {
                // An unreadable v2 store must not prevent the report on the rest.
                found.v2 = V2Summary::read(dirs, content.map(|it| &it.stored)).ok();
            }
            found.replay();
            found.problems.extend(found.damage());
            found.problems.extend(found.planned_problems());
        }
        found.problems.splice(..0, found.marked_corruption());
        found.summary = found.summarize();
        Ok(found)
    }

    /// Returns the content of the database, or what is wrong with it.
    fn read_database(
        &mut self,
        timeout: Option<Duration>,
        interrupt: &Interrupt,
    ) -> Result<Result<Content, Problem>, Error> {
        let path = self.dirs.db();
        let database = match Database::open_until(files::real(), &path, timeout, interrupt) {
            Ok(database) => database,
            Err(Error::Database(bbolt::Error::Timeout)) => return Err(files::locked(&path)),
            Err(error @ Error::Database(bbolt::Error::Io { .. })) => return Err(error),
            Err(error) => {
                return Ok(Err(Effect::Fails.of(format!(
                    "The database {} cannot be opened: {error}. {RESTORE_OR_REPLACE}",
                    path.display()
                ))));
            }
        };
        let pages = pages::check_pages(&database, true, interrupt)?;
        if let count @ 1.. = pages.errors.len() {
            let mut shown = pages.errors[..count.min(MAX_SHOWN_ERRORS)].join("; ");
            shown.extend((count > MAX_SHOWN_ERRORS).then_some("; …"));
            return Ok(Err(Effect::Unknown.of(format!(
                "The database has {count} page errors ({shown}). {RESTORE_OR_REPLACE}"
            ))));
        }
        self.warnings.extend(pages.warning(&path));
        self.warnings.extend(quota_warning(database.tx.size()));
        let members = match Membership::load(self.log.settings(), &database) {
            Ok(members) => members,
            Err(error) => {
                let text = format!("The members in the database cannot be read: {error}.");
                return Ok(Err(Effect::Fails.of(text)));
            }
        };
        let content = Content::read(&database, members, self, interrupt);
        interrupt.check()?;
        Ok(content.map_err(|error| {
            let text =
                format!("The database contains invalid records: {error}. Restore a snapshot.");
            Effect::Unknown.of(text)
        }))
    }

    fn summarize(&self) -> Vec<String> {
        let without_advice = |problem: &Problem| {
            let mut sentences = problem.description.trim_end_matches('.').split(". ");
            let first = sentences.next().into_iter();
            let kept = first.chain(sentences.filter(|it| it.contains("--wal-dir")));
            kept.collect::<Vec<_>>().join(". ")
        };
        let lasting = self
            .problems
            .iter()
            .filter(|it| it.effect != Effect::Repaired);
        let mut summary: Vec<String> = lasting.map(without_advice).collect();
        if self.content.is_none() && summary.is_empty() {
            summary.push("There is no database".to_owned());
        }
        let hint = |dir: &PathBuf| format!("Did you mean {}?", dir.display());
        summary.extend(self.nested().first().map(hint));
        summary
    }

    /// Returns the data directories inside the directory, if it has no data of its own.
    pub fn nested(&self) -> Vec<PathBuf> {
        if self.has_wal || self.content.is_some() {
            return Vec::new();
        }
        self.dirs.nested_data_dirs()
    }

    /// Returns whether a removed member has set this data aside.
    pub fn is_set_aside(&self) -> bool {
        self.dirs.member != self.live.member
    }

    /// Returns the index of the last entry in the database, or 0 without an intact one.
    pub fn applied(&self) -> u64 {
        self.content.as_ref().map_or(0, |it| it.position.index)
    }

    /// Returns the index of the last entry that is known to be committed.
    pub fn committed(&self) -> u64 {
        let in_log = self.log.state.commit.min(self.log.last_index());
        self.applied().max(in_log)
    }

    /// Returns whether the member has been serving keys of the v2 API.
    pub(crate) fn serves_v2_keys(&self) -> bool {
        !self.log.is_tagged && self.v2.as_ref().is_some_and(|v2| v2.keys > 0)
    }

    /// Returns the authoritative membership of the database. Before 3.6, it comes from the WAL.
    fn cluster(&self) -> Option<Cluster> {
        let stored = self.content.as_ref().map(|it| (&it.review.members).into());
        self.v2.as_ref().map(|v2| v2.cluster.clone()).or(stored)
    }

    /// Returns the cluster version, if the files show it.
    pub(crate) fn cluster_version(&self) -> Option<Version> {
        self.members
            .version()
            .max(self.cluster().and_then(|it| it.version))
    }

    /// Fails if the directory is a file, or lies inside a data directory.
    fn require_directory(&self) -> Result<(), Error> {
        let root = &self.dirs.root;
        let db = self.dirs.db();
        files::must_exist(root)?;
        if !root.is_dir() || self.dirs.is_member_dir() && !self.is_set_aside() {
            return Err(Error::NoDataDir(root.clone()));
        }
        // Otherwise unreadable files would look like missing ones.
        match std::fs::metadata(&db) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                Err(Error::file("stat", &db)(error))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn file_at_the_default_quota_is_too_large_for_etcd() {
        assert_eq!(super::quota_warning((2 << 30) - 4096), None);
        assert!(super::quota_warning(2 << 30).unwrap().contains("NOSPACE"));
    }
}
