//! `etcdutl recover`: finds the copy that holds the most after a lost quorum.

mod advice;
mod apply;
mod backup_end;
mod identity;
mod keep;
mod loss;
mod origin;
mod quorum;

use data_dir::Vote;

pub use self::advice::Step;
pub use self::backup_end::{BackupEnd, Newer};
pub use self::identity::Identity;
use self::origin::own_history;
use crate::Error;
use crate::check::{Data, Survivor};
use crate::restrictions::Restrictions;

/// Where the data of the recovered cluster comes from. Numbers are positions among the survivors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// The members can elect a leader, and only have to be started.
    Restart,
    /// This directory becomes a single-member cluster, with its database and its committed entries.
    Force(usize),
    /// The database of this directory is restored without its WAL.
    Database(usize),
    /// The backup is restored.
    Backup,
}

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
        let directories = self
            .survivors
            .iter()
            .enumerate()
            .rev()
            .filter_map(|(at, survivor)| {
                let data = survivor
                    .data
                    .as_ref()
                    .filter(|data| !data.is_suspect && data.applied > 0)?;
                Some(if data.can_force {
                    Method::Force(at)
                } else {
                    Method::Database(at)
                })
            });
        // A directory wins a tie with the backup, because it needs no revision bump.
        let rank = |method: &Method| {
            let votes = match method {
                Method::Force(at) => Some(self.survivors[*at].vote == Some(Vote::Allowed)),
                _ => None,
            };
            (self.kept_by(*method).0, votes)
        };
        let best = directories
            .chain(self.backup.as_ref().map(|_| Method::Backup))
            .max_by_key(rank);
        // A quorum has every committed entry, unless its directories are old copies.
        let newest = self.kept_by(Method::Restart).0;
        let is_complete = best.is_none_or(|best| newest >= self.kept_by(best).0);
        if self.has_quorum() && is_complete {
            Some(Method::Restart)
        } else {
            best
        }
    }

    /// Returns the index of the last entry that a method keeps, and a revision that it reaches.
    fn kept_by(&self, method: Method) -> (u64, i64) {
        let data = |at: usize| self.survivors[at].data.as_ref();
        let kept = match method {
            Method::Restart => self
                .candidates()
                .map(|it| (it.last, it.data.as_ref().map_or(0, |data| data.revision)))
                .max(),
            Method::Force(at) => data(at).map(|data| (data.committed, data.revision)),
            Method::Database(at) => data(at).map(|data| (data.applied, data.revision)),
            Method::Backup => self
                .backup
                .as_ref()
                .map(|b| (b.manifest.end.index, b.manifest.end.revision)),
        };
        kept.unwrap_or_default()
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
