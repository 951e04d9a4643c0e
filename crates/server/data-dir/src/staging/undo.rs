//! The undo of a replacement. It is another replacement, by a copy of the kept files, so it deletes
//! and overwrites no data.

use std::path::{Path, PathBuf};

use disk::Fs;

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
        let live = DataDir::new(&disk::parent(member), wal_dir);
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
        let replacement = Replacement::begin(fs, &self.live, Kept::Undone)?;
        volumes::copy_data(fs, &self.kept, replacement.staged())?;
        replacement.finish()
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
        let had_log = live.has_separate_wal() || Kept::V2.names(&live.member, &kept.member);
        if had_log && !live.has_log(fs) {
            return refuse("the member's current WAL was not found; is it elsewhere (--wal-dir)?");
        }
        if had_log && !kept.has_log(fs) {
            return refuse("the kept WAL was not found");
        }
        if resolve(&kept.wal) == resolve(&live.wal) {
            return refuse("the kept WAL directory is the member's current one");
        }
        Ok(())
    }
}
