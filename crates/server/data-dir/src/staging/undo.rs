//! The undo of a replacement. It is another replacement, by a copy of the kept files, so it deletes
//! and overwrites no data.

use std::io;
use std::path::{Path, PathBuf};

use disk::{Fs, LockKind, OpenOptions};

use super::{Kept, Replacement, volumes};
use crate::paths::resolve;
use crate::{DataDir, Error};

/// The files that a replacement has kept, and the directories that they came from.
#[derive(Debug)]
pub struct Undo {
    /// The member's directories.
    pub live: DataDir,
    kept: DataDir,
}

impl Undo {
    /// Locates the data directory of the kept `member` directory. If the member has a separate
    /// `wal_dir`, its old WAL must be named as `kept_wal`.
    pub fn new(
        member: &Path,
        kept_wal: Option<&Path>,
        wal_dir: Option<&Path>,
    ) -> Result<Self, Error> {
        let refuse = |reason| Err(Error::CannotUndo(member.to_owned(), reason));
        let root = disk::parent(member);
        let live = match kept_wal {
            Some(_) => DataDir::new(&root, wal_dir),
            None => DataDir::for_replacement(&root, wal_dir),
        };
        let name = Path::new(member.file_name().unwrap_or_default());
        let mut kept = volumes::layout(&live, &live.root, name);
        if !Kept::is_name_for(&live.member, &kept.member) {
            return refuse("expected a kept directory, such as DATA_DIR/member.before-recovery");
        }
        if kept_wal.is_some() != live.has_separate_wal() {
            return refuse(
                "a separate --wal-dir and the kept WAL directory must be passed together",
            );
        }
        if let Some(dir) = kept_wal {
            dir.clone_into(&mut kept.wal);
        }
        Ok(Self { live, kept })
    }

    /// Puts a copy of the kept files in place. Returns what [`Replacement::finish`] does.
    pub fn run(&self, fs: &dyn Fs) -> Result<Vec<PathBuf>, Error> {
        self.live.require_volumes()?;
        self.check(fs)?;
        self.ensure_stopped(fs)?;
        let replacement = Replacement::begin(fs, &self.live, Kept::Undone)?;
        volumes::copy_data(fs, &self.kept, replacement.staged())?;
        replacement.finish()
    }

    /// Detects a member by the lock on its database, because its WAL may be in an unknown place.
    fn ensure_stopped(&self, fs: &dyn Fs) -> Result<(), Error> {
        let path = self.live.db();
        let file = fs.open(&path, OpenOptions::write());
        match file.and_then(|file| file.try_lock(LockKind::FlockExclusive)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(Error::Running(path)),
            _ => Ok(()),
        }
    }

    /// Returns whether a volume that the replacement did not see has the only WAL or database.
    fn has_new_volume(&self, fs: &dyn Fs) -> bool {
        let Self { live, kept } = self;
        let attached = live.attached_dirs();
        let is_new = |live: &Path, kept: &Path| attached.contains(&live) && !kept.is_symlink();
        let has_new_link = live.linked_db().is_some() && !kept.db().is_symlink();
        let has_new_database = has_new_link || is_new(&live.snap, &kept.snap);
        (is_new(&live.wal, &kept.wal) && !kept.has_log(fs))
            || (has_new_database && !kept.has_database(fs))
    }

    /// The files from before a recovery may be damaged, or lack either the WAL or the database.
    fn check(&self, fs: &dyn Fs) -> Result<(), Error> {
        let Self { live, kept } = self;
        let refuse = |reason| Err(Error::CannotUndo(kept.member.clone(), reason));
        if let Some(link) = kept.links().into_iter().find(|it| !it.target.exists()) {
            return Err(Error::BrokenLink(link));
        }
        if !kept.member.is_dir() {
            return refuse("it does not exist");
        }
        if !kept.has_log(fs) && !kept.has_database(fs) {
            return refuse("it has neither a WAL nor a database");
        }
        if !live.member.is_dir() {
            return refuse(
                "no member directory is beside it; use the path in the report's Undo line",
            );
        }
        if self.has_new_volume(fs) {
            return refuse(
                "a volume has been linked or mounted since the recovery; detach it during the undo",
            );
        }
        let had_log = live.has_separate_wal() || Kept::V2.names(&live.member, &kept.member);
        if had_log && !live.has_log(fs) {
            return refuse("the member's current WAL was not found; is it elsewhere (--wal-dir)?");
        }
        // A recovery links to the kept WAL directory, which is empty if the WAL was lost.
        let is_linked = resolve(&kept.member.join("wal")) == resolve(&kept.wal);
        let may_be_lost = is_linked && Kept::BeforeRecovery.names(&live.member, &kept.member);
        if had_log && !may_be_lost && !kept.has_log(fs) {
            return refuse("the kept WAL was not found");
        }
        if resolve(&kept.wal) == resolve(&live.wal) {
            return refuse("the kept WAL directory is the member's current one");
        }
        Ok(())
    }
}
