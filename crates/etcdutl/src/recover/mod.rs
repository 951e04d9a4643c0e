//! `etcdutl recover`: finds the copy that holds the most after a lost quorum.
//!
//! `origin` checks that the copies can be compared, and [`data_dir::recovery`] chooses the method.
//! `loss` and `set_aside` account for the choice, `advice` prints its commands, and `apply` does
//! the first of them.

mod advice;
mod apply;
mod backup_end;
mod identity;
mod keep;
mod loss;
mod origin;
mod service_user;
mod set_aside;
pub(crate) mod undo;

pub use data_dir::recovery::Method;
use data_dir::recovery::{Remnant, best_method};
use membership::Version;

pub use self::advice::Step;
pub use self::backup_end::{BackupEnd, Newer};
pub use self::identity::Identity;
pub use self::set_aside::SetAside;
use crate::check::{Content, Inspection};
use crate::restrictions::{Login, Restrictions};
use crate::{Error, Interrupt};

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
    /// The index of the last entry that the method keeps.
    kept: u64,
    /// The facts of each survivor that has taken part in the choice.
    remnants: Vec<Remnant>,
    identity: Identity,
}

impl Recovery {
    /// Chooses the method that keeps the most entries. Without `survivors`, the backup is restored
    /// into a new directory.
    pub fn assess(
        survivors: Vec<Inspection>,
        backup: Option<BackupEnd>,
        identity: Identity,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let compared = backup.as_ref().filter(|end| !end.supersedes_directories);
        origin::check_comparable(&survivors, compared)?;
        let remnants: Vec<Remnant> = survivors.iter().map(Inspection::remnant).collect();
        let last = backup.as_ref().map(|end| end.manifest.end.index);
        let method = match (&backup, compared) {
            (Some(_), None) => Method::Backup,
            _ => best_method(&remnants, last).ok_or_else(|| no_usable_data(&survivors))?,
        };
        let mut recovery = Self {
            kept: method.kept(&remnants, last),
            set_aside: SetAside::find(&survivors),
            lost: String::new(),
            survivors,
            backup,
            method,
            remnants,
            identity,
        };
        if let Some(problem) = recovery.restored().and_then(|end| end.problem.as_ref()) {
            let message = format!("the backup holds the most, but cannot be restored: {problem}");
            return Err(Error::Other(message));
        }
        if recovery.survivors.is_empty() {
            recovery.add_new_directory();
        }
        recovery.check_identity()?;
        recovery.compare_set_aside(interrupt)?;
        recovery.lost = recovery.loss();
        Ok(recovery)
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
        (self.restored()).map_or(stored, |end| end.manifest.end.revision)
    }

    /// Returns the authentication and the alarms of the recovered cluster.
    fn restrictions(&self) -> Restrictions {
        let readable = self.restored().filter(|end| !end.lacks_key());
        let stored = self.content().map(|content| content.restrictions);
        let logged = self.home().log_enables_auth.then(|| Restrictions {
            login: Login::Password,
            ..Restrictions::default()
        });
        (readable.map(|end| end.restrictions).or(stored).or(logged)).unwrap_or_default()
    }

    /// Returns whether the recovered cluster accepts learners, which came with release 3.4.
    fn has_learners(&self) -> bool {
        let restored = self.restored().and_then(|end| end.cluster_version);
        let version = restored.or_else(|| self.home().cluster_version());
        // A new cluster of any release has the lowest version at first.
        version.is_none_or(|it| it >= Version::V3_4 || it <= Version::MIN_CLUSTER)
    }

    /// Returns the number of entries that some directory has, and the method does not keep.
    pub fn discarded_entries(&self) -> u64 {
        self.count_after_kept(|remnant| remnant.last)
    }

    /// Returns by how much the highest `index` of a directory exceeds the entries that are kept.
    fn count_after_kept(&self, index: impl Fn(&Remnant) -> u64) -> u64 {
        let comparable = self.remnants.iter().filter(|_| !self.is_superseded());
        let last = comparable.map(index).max().unwrap_or(0);
        last.saturating_sub(self.kept)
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
