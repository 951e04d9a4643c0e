//! `etcdutl recover`: finds the copy that holds the most after a lost quorum.

mod advice;
mod apply;
mod identity;
mod keep;
mod origin;

use backup::{Id, Manifest, Target};

pub use self::advice::Step;
pub use self::identity::Identity;
use self::origin::own_history;
use crate::Error;
use crate::backups::{Backups, Source};
use crate::check::{Data, Survivor};

/// Where the data of the recovered cluster comes from. Numbers are positions among the survivors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// A quorum is intact, and only has to be started.
    Restart,
    /// This directory becomes a single-member cluster, with its database and its committed entries.
    Force(usize),
    /// The database of this directory is restored without its WAL.
    Database(usize),
    /// The backup is restored.
    Backup,
}

/// The newest moment of a backup.
#[derive(Clone, Debug)]
pub struct BackupEnd {
    /// How to read it, with its history chosen.
    pub source: Source,
    /// The manifest that ends there.
    pub manifest: Manifest,
    /// The target that selects it.
    pub target: Target,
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

impl BackupEnd {
    /// Finds the newest restorable moment in the history that `survivors` wrote to.
    pub fn find(
        mut source: Source,
        survivors: &[Survivor],
        interrupt: &crate::Interrupt,
    ) -> Result<Self, Error> {
        let mut backups = Backups::open(&source, interrupt)?;
        // Raft indexes can be compared only within one history.
        let own: Vec<Id> = survivors.iter().filter_map(own_history).collect();
        if source.history.is_empty() && !own.is_empty() {
            backups
                .histories
                .retain(|history| own.contains(&history.id));
            if backups.histories.is_empty() {
                return Err(Error::Other(format!(
                    "{} does not have history {}, which the data directories belong to",
                    source.url, own[0]
                )));
            }
        }
        let history = &backups.histories[backups.select(&[Target::Latest])?];
        let has_data = survivors.iter().any(|survivor| survivor.data.is_some());
        if has_data && !own.contains(&history.id) {
            tracing::warn!(
                history = %history.id,
                "no directory names this history as its own; the comparison is wrong if the cluster was restored since"
            );
        }
        let line = backups.line(history)?;
        let end = match line.spans().last() {
            Some(span) => span.last,
            None => {
                return Err(Error::Other(format!(
                    "history {} has no complete full copy",
                    history.id
                )));
            }
        };
        if source.history.is_empty() {
            source.history = history.id.to_string();
        }
        Ok(Self {
            manifest: Manifest::read(backups.reader.store.as_ref(), &end)?,
            target: Target::Time(end.time),
            source,
        })
    }
}

impl Recovery {
    /// Chooses the method that keeps the most entries.
    pub fn assess(
        survivors: Vec<Survivor>,
        backup: Option<BackupEnd>,
        identity: Identity,
    ) -> Result<Self, Error> {
        origin::check_comparable(&survivors, backup.as_ref())?;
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
        recovery.check_identity()?;
        Ok(recovery)
    }

    /// Returns the directories on which a member can start.
    fn intact(&self) -> impl Iterator<Item = (&Survivor, &Data)> {
        let intact = self
            .survivors
            .iter()
            .filter(|survivor| survivor.problems.is_empty());
        intact.filter_map(|survivor| Some((survivor, survivor.data.as_ref()?)))
    }

    fn best_method(&self) -> Option<Method> {
        let directories = self
            .survivors
            .iter()
            .enumerate()
            .rev()
            .filter_map(|(at, survivor)| {
                survivor
                    .data
                    .as_ref()
                    .filter(|data| !data.is_suspect && data.applied > 0)?;
                Some(if survivor.problems.is_empty() {
                    Method::Force(at)
                } else {
                    Method::Database(at)
                })
            });
        // A directory wins a tie with the backup, because it needs no revision bump.
        let rank = |method: &Method| (self.kept_by(*method).0, matches!(method, Method::Force(_)));
        let best = directories
            .chain(self.backup.as_ref().map(|_| Method::Backup))
            .max_by_key(rank);
        // A quorum has every committed entry, unless its directories are old copies.
        let newest = self.intact().map(|(survivor, _)| survivor.last).max();
        let is_complete = best.is_some_and(|best| newest >= Some(self.kept_by(best).0));
        if self.has_quorum() && is_complete {
            Some(Method::Restart)
        } else {
            best
        }
    }

    fn has_quorum(&self) -> bool {
        let Some((_, newest)) = self.intact().max_by_key(|(_, data)| data.applied) else {
            return false;
        };
        let voters = newest.members.iter().filter(|member| !member.is_learner);
        let present = voters.clone().filter(|voter| {
            self.intact()
                .any(|(survivor, _)| survivor.member_id == voter.id)
        });
        present.count() > voters.count() / 2
    }

    /// Returns the index of the last entry that a method keeps, and a revision that it reaches.
    fn kept_by(&self, method: Method) -> (u64, i64) {
        let data = |at: usize| self.survivors[at].data.as_ref();
        let kept = match method {
            Method::Restart => self
                .intact()
                .map(|(survivor, data)| (survivor.last, data.revision))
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
        let last = self.survivors.iter().map(|survivor| survivor.last).max();
        last.unwrap_or(0)
            .saturating_sub(self.kept_by(self.method).0)
    }
}
