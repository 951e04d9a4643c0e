//! `etcdutl recover`: finds the copy that holds the most after a lost quorum.
//!
//! `origin` checks that the copies can be compared, and [`data_dir::recovery`] chooses the method.
//! `loss` and `set_aside` account for the choice, `advice` prints its commands, and `apply` does
//! the first of them, with the state that `source` provides.

mod advice;
mod apply;
mod backup_end;
mod identity;
mod loss;
mod origin;
mod service_user;
mod set_aside;
mod source;
pub(crate) mod undo;
pub(crate) mod words;

use backend::Position;
pub use data_dir::recovery::Method;
use data_dir::recovery::{Remnant, best_method};
use membership::Version;

pub use self::advice::Step;
pub use self::apply::Continuation;
pub use self::backup_end::{BackupEnd, Newer};
pub use self::identity::Identity;
pub use self::set_aside::SetAside;
use crate::check::{Content, Inspection};
use crate::restrictions::{Login, Restrictions};
use crate::{Bump, Error, Interrupt};

/// The value of `--backup` that leaves the backups out.
pub const NO_BACKUP: &str = "none";

/// The operator's choices.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The first member.
    pub identity: Identity,
    /// `--bump-revision`.
    pub bump: Bump,
    /// Whether `--backup` is [`NO_BACKUP`].
    pub ignores_backups: bool,
}

/// An assessment of what is left of a cluster.
pub struct Recovery {
    /// The directories that the operator has named. It is never empty.
    pub survivors: Vec<Inspection>,
    /// The data that was set aside inside them. It is reported, but never chosen.
    pub set_aside: Vec<SetAside>,
    /// The backup, if one was given.
    pub backup: Option<BackupEnd>,
    /// The best way to a working cluster.
    pub method: Method,
    /// What the method loses.
    pub lost: String,
    /// Where the cluster continues, once the recovery has been applied.
    pub continuation: Option<Continuation>,
    /// The last entry that the method keeps.
    kept: Position,
    /// The facts of each survivor that has taken part in the choice.
    remnants: Vec<Remnant>,
    options: Options,
}

impl Recovery {
    /// Chooses the method that keeps the most entries. Without `survivors`, the backup is restored
    /// into a new directory.
    pub fn assess(
        survivors: Vec<Inspection>,
        backup: Option<BackupEnd>,
        options: Options,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        // A repeated command must recognize its own result.
        let is_included = |end: &&BackupEnd| {
            !survivors.is_empty()
                && survivors
                    .iter()
                    .all(|it| origin::was_recovered_from(it, end))
        };
        let offered = backup.as_ref().filter(|end| !is_included(end));
        let compared = offered.filter(|end| !end.supersedes_directories);
        origin::check_comparable(&survivors, compared)?;
        let remnants: Vec<Remnant> = survivors.iter().map(Inspection::remnant).collect();
        let last = offered.map(BackupEnd::position);
        let method = match (offered, compared) {
            (Some(_), None) => Method::Backup,
            _ => best_method(&remnants, last).ok_or_else(|| no_usable_data(&survivors))?,
        };
        let mut recovery = Self {
            kept: method.kept(&remnants, last),
            set_aside: SetAside::find(&survivors),
            lost: String::new(),
            continuation: None,
            survivors,
            backup,
            method,
            remnants,
            options,
        };
        if let Some(problem) = recovery.restored().and_then(|end| end.problem.as_ref()) {
            let message = format!("the backup holds the most, but cannot be restored: {problem}");
            return Err(Error::Other(message));
        }
        if recovery.survivors.is_empty() {
            recovery.add_new_directory();
        }
        recovery.compare_set_aside(interrupt)?;
        recovery.lost = recovery.loss();
        Ok(recovery)
    }

    /// Returns the backup history that a directory has written to, unless the backups were compared
    /// or explicitly left out.
    fn forgotten_history(&self) -> Option<backup::Id> {
        let is_forgotten = self.backup.is_none() && !self.options.ignores_backups;
        let own = self.survivors.iter().find_map(origin::own_history);
        own.filter(|_| is_forgotten)
    }

    /// Fails if the cluster has backups that may hold later writes, and the operator has not decided
    /// about them.
    pub fn require_backups(&self) -> Result<(), Error> {
        let Some(id) = self.forgotten_history() else {
            return Ok(());
        };
        let url = origin::recorded_url(&self.survivors);
        let url = url.as_deref().unwrap_or("the members' --backup-url");
        Err(Error::Other(format!(
            "this cluster writes backups (history {id}), which may have later writes; pass --backup with {url}, \
             or --backup={NO_BACKUP} to recover without them"
        )))
    }

    /// Returns the backup if the method restores it.
    fn restored(&self) -> Option<&BackupEnd> {
        let backup = self.backup.as_ref();
        backup.filter(|_| self.method == Method::Backup)
    }

    /// Returns whether the directories belong to an earlier history than the backup.
    fn is_superseded(&self) -> bool {
        self.backup.iter().any(|end| end.supersedes_directories)
    }

    /// Returns the database that the method uses, or else the newest one.
    fn content(&self) -> Option<&Content> {
        let survivor = if let Method::Force(at) | Method::Database(at) = self.method {
            self.survivors.get(at)
        } else {
            let intact = self.survivors.iter().filter(|it| it.content.is_some());
            intact.max_by_key(|it| it.committed())
        };
        survivor?.content.as_ref()
    }

    /// Returns a revision that the recovered cluster reaches.
    fn revision(&self) -> i64 {
        let stored = self.content().map_or(0, Content::revision);
        self.restored()
            .map_or(stored, |end| end.manifest.end.revision)
    }

    /// Returns the authentication and the alarms of the recovered cluster.
    fn restrictions(&self) -> Restrictions {
        let readable = self.restored().filter(|end| !end.lacks_key());
        let stored = self.content().map(|content| content.restrictions);
        let logged = self.home().log_enables_auth.then(|| Restrictions {
            login: Login::Password,
            ..Restrictions::default()
        });
        readable
            .map(|end| end.restrictions)
            .or(stored)
            .or(logged)
            .unwrap_or_default()
    }

    /// Returns whether the recovered cluster accepts learners, which came with release 3.4.
    fn has_learners(&self) -> bool {
        let restored = self.restored().and_then(|end| end.cluster_version);
        let version = restored.or_else(|| self.home().cluster_version());
        // A new cluster of any release has the lowest version at first.
        version.is_none_or(|it| it >= Version::V3_4 || it <= Version::MIN_CLUSTER)
    }

    /// Returns the number of entries that some directory has, and the method does not keep. Those
    /// that a later leader has overruled do not count, because they were never acknowledged.
    pub fn discarded_entries(&self) -> u64 {
        self.count_after_kept(|remnant| {
            if remnant.last_term < self.kept.term {
                remnant.committed
            } else {
                remnant.last
            }
        })
    }

    /// Returns by how much the highest `index` of a directory exceeds the entries that are kept.
    fn count_after_kept(&self, index: impl Fn(&Remnant) -> u64) -> u64 {
        let comparable = self.remnants.iter().filter(|_| !self.is_superseded());
        let last = comparable.map(index).max().unwrap_or(0);
        last.saturating_sub(self.kept.index)
    }
}

fn no_usable_data(survivors: &[Inspection]) -> Error {
    let describe = |it: &Inspection| format!("{}: {}", it.dir.display(), it.summary.join("; "));
    let mut lines: Vec<String> = survivors.iter().map(describe).collect();
    lines.extend(SetAside::find(survivors).iter().map(SetAside::to_string));
    Error::Other(format!(
        "no directory has usable data; pass --backup, or restore a snapshot:\n  {}",
        lines.join("\n  ")
    ))
}
