//! Staging directories for `migrate-v2` and `backup`, and the swap with the old data.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use disk::{Fs, LockKind, OpenOptions};

use crate::Error;
use crate::files::{Layout, chown_like, replace};

/// The suffix of staging directories.
const STAGING_SUFFIX: &str = ".migrating";

/// A staged member directory. Dropping it before [`Staging::finish`] removes it.
#[derive(Debug)]
pub(super) struct Staging<'f> {
    fs: &'f dyn Fs,
    /// The staged directories.
    pub layout: Layout,
    /// Each staging directory with its final path.
    moves: Vec<(PathBuf, PathBuf)>,
    /// The path whose owner the new files get.
    owner: PathBuf,
    is_new: bool,
    finished: bool,
}

impl<'f> Staging<'f> {
    /// Stages a replacement for the directories of `old`, which will be kept under other names.
    pub fn replacing(fs: &'f dyn Fs, old: &Layout, wal_dir: Option<&Path>) -> Result<Self, Error> {
        ensure_stopped(fs, old)?;
        let member = old.root.join("member");
        let mut moves = vec![(with_suffix(&member, STAGING_SUFFIX), member.clone())];
        // Swap the database first: it is still correct with the old WAL, while the new WAL lacks
        // entries that the old database needs.
        moves.extend(wal_dir.map(|dir| (with_suffix(dir, STAGING_SUFFIX), dir.to_path_buf())));
        Self::begin(fs, &old.root, member, moves, false)
    }

    /// Stages in `dir`, which must be missing or empty. The files get the owner of `owner`'s member
    /// directory.
    pub fn new(
        fs: &'f dyn Fs,
        dir: &Path,
        wal_dir: Option<&Path>,
        owner: &Layout,
    ) -> Result<Self, Error> {
        let is_empty = fs.read_dir(dir).is_ok_and(|entries| entries.is_empty());
        if fs.exists(dir) && !is_empty {
            return Err(Error::DataDirInUse(dir.to_path_buf()));
        }
        if let Some(dir) = wal_dir.filter(|dir| fs.exists(dir)) {
            return Err(Error::WalDirExists(dir.to_path_buf()));
        }
        let member = dir.join("member");
        let mut moves = vec![(with_suffix(&member, STAGING_SUFFIX), member)];
        moves.extend(wal_dir.map(|dir| (with_suffix(dir, STAGING_SUFFIX), dir.to_path_buf())));
        Self::begin(fs, dir, owner.root.join("member"), moves, true)
    }

    fn begin(
        fs: &'f dyn Fs,
        root: &Path,
        owner: PathBuf,
        moves: Vec<(PathBuf, PathBuf)>,
        is_new: bool,
    ) -> Result<Self, Error> {
        let member = &moves[0].0;
        let staging = Self {
            fs,
            layout: Layout {
                root: root.to_path_buf(),
                snap: member.join("snap"),
                wal: moves
                    .get(1)
                    .map_or_else(|| member.join("wal"), |(dir, _)| dir.clone()),
            },
            moves,
            owner,
            is_new,
            finished: false,
        };
        // A killed run may have left staging directories behind.
        staging.remove();
        disk::create_dir_durably(fs, &staging.layout.snap, 0o700)
            .map_err(Error::file("mkdir", &staging.layout.snap))?;
        Ok(staging)
    }

    /// Moves the staged directories into place. Returns the new paths of the replaced directories,
    /// if any.
    pub fn finish(mut self) -> Result<Vec<PathBuf>, Error> {
        if self.is_new {
            chown_like(&self.layout.root, &self.owner)?;
        }
        for (staged, _) in &self.moves {
            chown_like(staged, &self.owner)?;
        }
        for dir in [&self.layout.snap, &disk::parent(&self.layout.snap)] {
            self.fs.sync_dir(dir).map_err(Error::file("sync", dir))?;
        }
        let mut kept = Vec::new();
        for (staged, name) in &self.moves {
            if self.is_new {
                self.fs
                    .rename(staged, name)
                    .map_err(Error::file("rename", name))?;
                let parent = disk::parent(name);
                self.fs
                    .sync_dir(&parent)
                    .map_err(Error::file("sync", &parent))?;
            } else {
                let old = unused_name(self.fs, name);
                replace(self.fs, staged, name, &old)?;
                kept.push(old);
            }
            self.finished = true;
        }
        Ok(kept)
    }

    fn remove(&self) {
        for (staged, _) in &self.moves {
            if let Err(error) = self.fs.remove_dir_all(staged) {
                tracing::warn!(path = %staged.display(), %error, "failed to remove unfinished data");
            }
        }
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.remove();
        }
    }
}

/// Returns an unused sibling path for the old content of `path`.
fn unused_name(fs: &dyn Fs, path: &Path) -> PathBuf {
    let first = with_suffix(path, ".v2");
    let others = (2..).map(|n| with_suffix(path, &format!(".v2.{n}")));
    let mut names = std::iter::once(first).chain(others);
    names.find(|name| !fs.exists(name)).unwrap_or_default()
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    // Removes a trailing slash.
    let path: PathBuf = path.components().collect();
    let mut name: OsString = path.into_os_string();
    name.push(suffix);
    PathBuf::from(name)
}

/// Fails if a member is running, detected by the locks on its WAL segments. Up to 2.3 there is no
/// other lock.
pub(crate) fn ensure_stopped(fs: &dyn Fs, layout: &Layout) -> Result<(), Error> {
    let entries = fs
        .read_dir(&layout.wal)
        .map_err(Error::file("open", &layout.wal))?;
    for entry in entries
        .iter()
        .filter(|entry| entry.name.strip_suffix(".wal").is_some())
    {
        let path = layout.wal.join(&entry.name);
        let file = fs
            .open(&path, OpenOptions::write())
            .map_err(Error::file("open", &path))?;
        match file.try_lock(LockKind::OpenFileWrite) {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(Error::Other(format!(
                    "another process has locked {}; stop the member first",
                    path.display()
                )));
            }
            other => other.map_err(Error::file("lock", &path))?,
        }
    }
    Ok(())
}
