//! `etcdutl recover`: finds the copy that holds the most after a lost quorum.

mod advice;
mod apply;
mod backup_end;
mod identity;
mod keep;
mod loss;
mod origin;

pub use data_dir::recovery::Method;
use data_dir::recovery::{self, Remnant};

pub use self::advice::Step;
pub use self::backup_end::{BackupEnd, Newer};
pub use self::identity::Identity;
use self::origin::own_history;
use crate::Error;
use crate::check::{Data, Survivor};
use crate::restrictions::Restrictions;

/// An assessment of what is left of a cluster.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The data directories. It is never empty.
    pub survivors: Vec<Survivor>,
    /// The backup, if one was given.
    pub backup: Option<BackupEnd>,
    /// What the operator has said about the first member of the recovered cluster.
    pub identity: Identity,
    /// The best way to a working cluster.
    pub method: Method,
}

impl Recovery {
    /// Chooses the method that keeps the most entries. Without `survivors`, the backup is restored
    /// into a new directory.
    pub fn assess(
        survivors: Vec<Survivor>,
        backup: Option<BackupEnd>,
        identity: Identity,
    ) -> Result<Self, Error> {
        let compared = backup.as_ref().filter(|end| !end.supersedes_directories);
        origin::check_comparable(&survivors, compared)?;
        let mut recovery = Self {
            survivors,
            backup,
            identity,
            method: Method::Backup,
        };
        recovery.method = recovery.best_method().ok_or_else(|| {
            let problems = recovery.survivors.iter().map(|survivor| {
                format!(
                    "\n  {}: {}",
                    survivor.dir.display(),
                    survivor.problems.join("; ")
                )
            });
            let problems: String = problems.collect();
            Error::Other(format!(
                "no directory has usable data; pass --backup, or restore a snapshot:{problems}"
            ))
        })?;
        if let Some(problem) = recovery.restored().and_then(|end| end.problem.as_ref()) {
            return Err(Error::Other(format!(
                "the backup holds the most, but cannot be restored: {problem}"
            )));
        }
        if recovery.survivors.is_empty() {
            recovery.add_new_directory();
        }
        recovery.check_identity()?;
        Ok(recovery)
    }

    /// Returns the backup if the method restores it.
    fn restored(&self) -> Option<&BackupEnd> {
        let backup = self.backup.as_ref();
        backup.filter(|_| self.method == Method::Backup)
    }

    /// Returns whether the directories belong to an earlier history than the backup.
    fn is_superseded(&self) -> bool {
        let backup = self.backup.as_ref();
        backup.is_some_and(|end| end.supersedes_directories)
    }

    /// Returns the authentication and the alarms of the recovered cluster.
    fn restrictions(&self) -> Restrictions {
        let data = match (self.method, self.restored()) {
            (_, Some(end)) if !end.lacks_key() => return end.restrictions,
            (Method::Force(at) | Method::Database(at), _) => self.survivors[at].data.as_ref(),
            _ => self.newest_data(),
        };
        data.map(|data| data.restrictions).unwrap_or_default()
    }

    fn newest_data(&self) -> Option<&Data> {
        let data = self.survivors.iter().filter_map(|s| s.data.as_ref());
        data.max_by_key(|data| data.committed)
    }

    fn best_method(&self) -> Option<Method> {
        if self.is_superseded() {
            return Some(Method::Backup);
        }
        recovery::best_method(&self.remnants(), self.backup_index())
    }

    fn remnants(&self) -> Vec<Remnant> {
        self.survivors.iter().map(Survivor::remnant).collect()
    }

    fn backup_index(&self) -> Option<u64> {
        self.backup.as_ref().map(|it| it.manifest.end.index)
    }

    /// Returns the directory that knows the newest membership.
    fn best_informed(&self) -> Option<&Survivor> {
        recovery::best_informed(&self.remnants()).map(|at| &self.survivors[at])
    }

    /// Returns the directories on which current members start.
    fn startable(&self) -> impl Iterator<Item = &Survivor> {
        let positions = recovery::startable(&self.remnants());
        positions.into_iter().map(|at| &self.survivors[at])
    }

    /// Returns the index of the last entry that a method keeps, and a revision that it reaches.
    fn kept_by(&self, method: Method) -> (u64, i64) {
        let data = match method {
            Method::Force(at) | Method::Database(at) => self.survivors[at].data.as_ref(),
            Method::Restart | Method::Backup => self.newest_data(),
        };
        let revision = match &self.backup {
            Some(backup) if method == Method::Backup => backup.manifest.end.revision,
            _ => data.map_or(0, |data| data.revision),
        };
        (method.kept(&self.remnants(), self.backup_index()), revision)
    }

    /// Returns the number of entries that some directory has, and the method does not keep.
    pub fn discarded_entries(&self) -> u64 {
        self.count_after_kept(|survivor| survivor.last)
    }

    /// Returns by how much the highest `index` of a directory exceeds the entries that are kept.
    fn count_after_kept(&self, index: impl Fn(&Survivor) -> u64) -> u64 {
        let comparable = self.survivors.iter().filter(|_| !self.is_superseded());
        let last = comparable.map(index).max().unwrap_or(0);
        last.saturating_sub(self.kept_by(self.method).0)
    }
}
