//! Replacement of a stopped member's files. The old ones stay, unchanged, under another name.

use std::io;
use std::path::{Path, PathBuf};

use disk::{Fs, LockKind, OpenOptions};

use super::{clear, lock, volumes};
use crate::files::{self, create, remove_tree, rename, sync};
use crate::paths::{first_free, is_unused, resolve, with_suffix};
use crate::{DataDir, Error, unused_name};

/// The reason for a replacement, which decides what is replaced and names the old files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// All files from before a recovery.
    BeforeRecovery,
    /// All files from before the migration of v2 keys.
    V2,
    /// All files from before an [undo](super::Undo).
    Undone,
    /// Only the WAL, from before a repair.
    OldLog,
}

impl Kept {
    pub(super) fn suffix(self) -> &'static str {
        match self {
            Self::BeforeRecovery => ".before-recovery",
            Self::V2 => ".v2",
            Self::Undone => ".undone",
            Self::OldLog => ".old",
        }
    }

    /// Returns an unused name next to `dir` for its old content.
    pub fn name_for(self, dir: &Path) -> PathBuf {
        if self != Self::OldLog {
            return unused_name(dir, self.suffix());
        }
        let mut names = (1..u32::MAX).map(|n| with_suffix(dir, &format!("{}.{n}", self.suffix())));
        names.find(|name| is_unused(name)).unwrap_or_default()
    }

    /// Returns whether `path` holds the old content of `dir`.
    pub(super) fn is_name_for(dir: &Path, path: &Path) -> bool {
        let all = [Self::BeforeRecovery, Self::V2, Self::Undone, Self::OldLog];
        all.iter().any(|kept| kept.names(dir, path))
    }

    /// Returns whether `path` holds the old content of `dir` for this reason.
    pub fn names(self, dir: &Path, path: &Path) -> bool {
        let number = path
            .extension()
            .and_then(|end| end.to_str()?.parse::<u32>().ok());
        let stem = number.map_or_else(|| path.to_owned(), |_| path.with_extension(""));
        stem == with_suffix(dir, self.suffix())
    }
}

/// A replacement in progress. Dropping it removes what it has staged.
#[derive(Debug)]
pub struct Replacement<'f> {
    fs: &'f dyn Fs,
    kept: Kept,
    staged: DataDir,
    /// The `member` directory, if it is replaced.
    member: Option<PathBuf>,
    /// The WAL directory, if it is replaced by itself.
    wal: Option<PathBuf>,
    /// The member's directories, if links or mount points keep them from being replaced as a whole.
    spread: Option<DataDir>,
    _lock: std::fs::File,
}

impl<'f> Replacement<'f> {
    /// Completes or undoes a replacement that was cut short while it moved files. A tool calls this
    /// before it reads the files that it is going to replace. If it completes one, it returns what
    /// [`Replacement::finish`] would have.
    pub fn settle(fs: &dyn Fs, dirs: &DataDir) -> Result<Option<Vec<PathBuf>>, Error> {
        if dirs.require_settled(fs).is_ok() {
            return Ok(None);
        }
        dirs.require_volumes()?;
        ensure_stopped(fs, &dirs.wal)?;
        let root = dirs.replacement_dir();
        let _lock = lock(fs, &root, &dirs.root)?;
        let kept = volumes::settle(fs, dirs)?;
        volumes::remove_staged(fs, dirs)?;
        remove_tree(fs, &root)?;
        Ok(kept)
    }

    /// Checks that no member runs on `old`, and removes what an interrupted replacement has left.
    pub fn begin(fs: &'f dyn Fs, old: &DataDir, kept: Kept) -> Result<Self, Error> {
        ensure_stopped(fs, &old.wal)?;
        old.require_settled(fs)?;
        if kept != Kept::OldLog {
            old.require_volumes()?;
            warn_of_links(old);
        }
        let root = old.replacement_dir();
        let mut replacement = Self {
            fs,
            kept,
            _lock: lock(fs, &root, &old.root)?,
            staged: old.moved_to(&root),
            member: (kept != Kept::OldLog).then(|| old.member.clone()),
            wal: None,
            spread: None,
        };
        clear(fs, &root)?;
        let is_spread = !old.attached_dirs().is_empty() || old.linked_db().is_some();
        let needs_journal = match kept {
            // An undo or a recovery must never leave the database of one log beside another log.
            Kept::Undone => true,
            Kept::BeforeRecovery => is_spread || old.has_separate_wal(),
            Kept::V2 => is_spread,
            Kept::OldLog => false,
        };
        if needs_journal {
            replacement.staged = volumes::staged(old);
            replacement.spread = Some(old.clone());
            return volumes::stage(fs, old).map(|()| replacement);
        }
        if kept == Kept::OldLog || old.has_separate_wal() {
            // The new WAL must be on the disk that a link leads to.
            let mut dir = old.wal.clone();
            if dir.is_symlink() || dir.file_name().is_none() {
                dir = resolve(&dir);
            }
            replacement.staged.wal = stage_log(fs, &dir)?;
            replacement.wal = Some(dir);
        }
        create(fs, &replacement.staged.snap)?;
        Ok(replacement)
    }

    /// Returns the directories to fill.
    pub fn staged(&self) -> &DataDir {
        &self.staged
    }

    /// Swaps the staged files in, durably. Returns where the old ones are, `member` first and a
    /// separate WAL last.
    pub fn finish(mut self) -> Result<Vec<PathBuf>, Error> {
        if let Some(live) = &self.spread {
            return volumes::swap(self.fs, live, self.kept);
        }
        let fs = self.fs;
        let staged = &self.staged;
        let mut kept = Vec::new();
        // The database goes first: a migrated one is still correct with the old WAL, while the new
        // WAL lacks entries that the old database needs.
        if let Some(member) = &self.member {
            sync(fs, &staged.snap)?;
            sync(fs, &staged.member)?;
            kept.extend(swap(fs, &staged.member, member, self.kept)?);
        }
        match self.wal.take() {
            Some(dir) if staged.wal.starts_with(&dir) => {
                kept.push(swap_files(fs, &staged.wal, &dir)?);
            }
            Some(dir) => kept.extend(swap(fs, &staged.wal, &dir, self.kept)?),
            None => {}
        }
        Ok(kept)
    }
}

impl Drop for Replacement<'_> {
    fn drop(&mut self) {
        if let Some(live) = &self.spread {
            // The next run needs the staged files to settle the moves.
            if live.require_settled(self.fs).is_err() {
                return;
            }
            if let Err(error) = volumes::remove_staged(self.fs, live) {
                tracing::warn!(%error, "failed to remove unfinished data");
            }
        }
        let wal = self.wal.as_ref().map(|_| &self.staged.wal);
        for dir in wal.into_iter().chain([&self.staged.root]) {
            if let Err(error) = self.fs.remove_dir_all(dir) {
                tracing::warn!(path = %dir.display(), %error, "failed to remove unfinished data");
            }
        }
    }
}

fn warn_of_links(dirs: &DataDir) {
    for link in dirs.outside_links() {
        tracing::warn!(
            path = %link.path.display(),
            volume = %link.target.display(),
            hint = "if this directory is a copy, its original changes too; copy with 'cp -aL'",
            "replacing files outside the data directory"
        );
    }
}

/// Creates the staging directory for the WAL in `dir`: next to it, or inside if `dir` is a mount
/// point or its parent is not writable. A rename fails in exactly those cases.
fn stage_log(fs: &dyn Fs, dir: &Path) -> Result<PathBuf, Error> {
    let inside = dir.join("staging.tmp");
    let beside = with_suffix(dir, ".staging.tmp");
    remove_tree(fs, &inside)?;
    remove_tree(fs, &beside)?;
    create(fs, &inside)?;
    if fs.rename(&inside, &beside).is_err() {
        return Ok(inside);
    }
    sync(fs, dir)?;
    sync(fs, &disk::parent(dir))?;
    Ok(beside)
}

/// Replaces the directory `name` with `new`, and returns the name of its previous content, if any.
fn swap(fs: &dyn Fs, new: &Path, name: &Path, kept: Kept) -> Result<Option<PathBuf>, Error> {
    let old = fs.exists(name).then(|| kept.name_for(name));
    // `name` must exist at all times: a member that starts and finds nothing would bootstrap a new
    // cluster. Renaming `new` to `old` first makes the exchange the last step, so after a crash the
    // previous content already has its final name.
    rename(fs, new, old.as_deref().unwrap_or(name))?;
    sync(fs, &disk::parent(new))?;
    if let Some(old) = &old
        && fs.exchange(old, name).is_err()
    {
        // Not every file system supports an atomic exchange.
        rename(fs, old, new)?;
        rename(fs, name, old)?;
        rename(fs, new, name).inspect_err(|_| drop(rename(fs, old, name)))?;
    }
    sync(fs, &disk::parent(name)).map(|()| old)
}

/// Moves the files of the WAL directory `dir` into a subdirectory, whose path is returned, and
/// those of `new` into `dir`. The oldest segment goes first, so a start in between finds the end of
/// the old log, or refuses.
fn swap_files(fs: &dyn Fs, new: &Path, dir: &Path) -> Result<PathBuf, Error> {
    let name = format!("{}log", wal::SET_ASIDE_PREFIX);
    let old = first_free(&dir.join(name), '-', is_unused);
    create(fs, &old)?;
    for (from, to) in [(dir, old.as_path()), (new, dir)] {
        for file in files::list(fs, from)?.iter().filter(|it| !it.is_dir) {
            files::move_entry(fs, &file.name, from, to)?;
        }
    }
    remove_tree(fs, new)?;
    Ok(old)
}

/// Fails if a member is running, detected by the locks on its WAL segments. Up to 2.3 there is no
/// other lock.
fn ensure_stopped(fs: &dyn Fs, wal_dir: &Path) -> Result<(), Error> {
    if !fs.exists(wal_dir) {
        return Ok(());
    }
    let entries = files::list(fs, wal_dir)?;
    let paths = entries.iter().map(|entry| wal_dir.join(&entry.name));
    for path in paths.filter(|path| path.extension().is_some_and(|end| end == "wal")) {
        let file = fs.open(&path, OpenOptions::write());
        let file = file.map_err(Error::file("open", &path))?;
        match file.try_lock(LockKind::OpenFileWrite) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(Error::Running(path));
            }
            other => other.map_err(Error::file("lock", &path))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use disk::RealFs;
    use disk::testing::{Fault, OpKind, RecordingFs};

    use super::*;

    /// Swaps two directories while the renames with these numbers fail. Returns the result, and the
    /// name of the file in the directory that was to be replaced.
    fn swap_with_faults(failing: &[u64]) -> (Result<String, Error>, String) {
        let home = tempfile::tempdir().unwrap();
        let fs = &RecordingFs::new(home.path()).unwrap();
        let [new, old] = ["new", "old"].map(|name| {
            let dir = home.path().join(name);
            create(fs, &dir).unwrap();
            files::write(fs, &dir.join(name), b"").unwrap();
            dir
        });
        // A fault does not count the calls that an earlier one has failed.
        for (earlier, number) in (0..).zip(failing) {
            fs.fail(Fault {
                kind: OpKind::Rename,
                skip: number - earlier,
                errno: libc::EINVAL,
                forever: false,
            });
        }
        let file_in = |dir: &Path| fs.read_dir(dir).unwrap().remove(0).name;
        let kept = swap(fs, &new, &old, Kept::V2).map(|kept| file_in(&kept.unwrap()));
        (kept, file_in(&old))
    }

    #[test]
    fn directories_are_swapped_without_an_atomic_exchange() {
        let (kept, current) = swap_with_faults(&[1]);
        assert_eq!((&*kept.unwrap(), &*current), ("old", "new"));
    }

    #[test]
    fn a_failed_swap_leaves_the_old_directory_in_place() {
        for failing in [&[0][..], &[1, 2], &[1, 3], &[1, 4]] {
            let (kept, current) = swap_with_faults(failing);
            assert!(kept.is_err() && current == "old", "{failing:?}");
        }
    }

    #[test]
    fn files_of_a_member_that_locks_its_wal_are_not_replaced() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDir::new(home.path(), None);
        create(&RealFs, &dirs.wal).unwrap();
        let segment = RealFs.open(&dirs.wal.join("0-0.wal"), OpenOptions::create());
        let segment = segment.unwrap();
        segment.try_lock(LockKind::OpenFileWrite).unwrap();
        let begin = || Replacement::begin(&RealFs, &dirs, Kept::BeforeRecovery);
        assert!(matches!(begin(), Err(Error::Running(_))));
        drop(segment);
        begin().unwrap();
    }
}
