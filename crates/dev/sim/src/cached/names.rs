//! Durability of directory entries.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use disk::parent;
use primitives::Rng;

use super::pages::Survival;

/// How to roll back a directory change.
#[derive(Debug)]
enum Undo {
    /// Removes an entry that was created.
    Remove(PathBuf),
    /// Restores a removed entry, which is parked at `kept` until the removal is durable.
    Restore { kept: PathBuf, to: PathBuf },
    /// Reverts a rename, and restores the entry that it replaced, if any.
    Rename {
        from: PathBuf,
        to: PathBuf,
        replaced: Option<PathBuf>,
    },
}

/// The directory changes that are not durable yet, in order.
#[derive(Debug)]
pub(super) struct Names {
    /// The directory in which removed files are parked.
    removed: PathBuf,
    next: u64,
    /// Each change with the directory whose sync makes it durable.
    changes: Vec<(PathBuf, Undo)>,
}

impl Names {
    pub(super) fn new(removed: PathBuf) -> Self {
        Self {
            removed,
            next: 0,
            changes: Vec::new(),
        }
    }

    pub(super) fn created(&mut self, path: &Path) {
        let undo = Undo::Remove(path.to_path_buf());
        self.changes.push((parent(path), undo));
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let kept = self.park(path)?;
        let to = path.to_path_buf();
        self.changes
            .push((parent(path), Undo::Restore { kept, to }));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        // Fail on a missing source before changing anything.
        fs::symlink_metadata(from)?;
        let replaced = if to.exists() {
            Some(self.park(to)?)
        } else {
            None
        };
        move_to(from, to)?;
        self.rebase(from, to);
        let undo = Undo::Rename {
            from: from.to_path_buf(),
            to: to.to_path_buf(),
            replaced,
        };
        self.changes.push((parent(to), undo));
        Ok(())
    }

    /// Updates the recorded paths after `old` was renamed to `new`.
    fn rebase(&mut self, old: &Path, new: &Path) {
        for (dir, undo) in &mut self.changes {
            if dir.as_path() == old {
                *dir = new.to_path_buf();
            }
            rebase(dir, old, new);
            undo.rebase(old, new);
        }
    }

    fn park(&mut self, path: &Path) -> io::Result<PathBuf> {
        let kept = self.removed.join(self.next.to_string());
        self.next += 1;
        move_to(path, &kept)?;
        Ok(kept)
    }

    /// Makes the changes to `dir` durable. Returns the inodes of the files that are now permanently
    /// deleted.
    pub(super) fn sync(&mut self, dir: &Path) -> io::Result<Vec<u64>> {
        let mut gone = Vec::new();
        let settled = |(changed, _): &mut (PathBuf, Undo)| changed.as_path() == dir;
        for (_, undo) in self.changes.extract_if(.., settled) {
            let kept = match undo {
                Undo::Remove(_) => None,
                Undo::Restore { kept, .. } => Some(kept),
                Undo::Rename { replaced, .. } => replaced,
            };
            if let Some(kept) = kept {
                delete(&kept, &mut gone)?;
            }
        }
        Ok(gone)
    }

    /// Simulates a power failure: each directory keeps a prefix of its unsynced changes. Returns
    /// the inodes of the deleted files.
    pub(super) fn lose(&mut self, survival: Survival, rng: &mut Rng) -> io::Result<Vec<u64>> {
        let mut counts: BTreeMap<PathBuf, usize> = BTreeMap::new();
        for (dir, _) in &self.changes {
            *counts.entry(dir.clone()).or_default() += 1;
        }
        let mut lost: BTreeMap<PathBuf, usize> = counts
            .into_iter()
            .map(|(dir, count)| (dir, count - survival.prefix(count, rng)))
            .collect();
        let mut gone = Vec::new();
        while let Some((dir, undo)) = self.changes.pop() {
            match lost.get_mut(&dir) {
                Some(left) if *left > 0 => {
                    *left -= 1;
                    self.undo(undo, &mut gone)?;
                }
                _ => {}
            }
        }
        for kept in fs::read_dir(&self.removed)? {
            delete(&kept?.path(), &mut gone)?;
        }
        Ok(gone)
    }

    fn undo(&mut self, undo: Undo, gone: &mut Vec<u64>) -> io::Result<()> {
        match undo {
            Undo::Remove(path) => delete(&path, gone),
            Undo::Restore { kept, to } => move_to(&kept, &to),
            Undo::Rename { from, to, replaced } => {
                // The entry may already have been lost with its directory.
                if to.exists() && parent(&from).exists() {
                    move_to(&to, &from)?;
                    self.rebase(&to, &from);
                }
                replaced.map_or(Ok(()), |replaced| move_to(&replaced, &to))
            }
        }
    }
}

impl Undo {
    /// Updates the paths after an ancestor directory was renamed.
    fn rebase(&mut self, old: &Path, new: &Path) {
        match self {
            Self::Remove(path) | Self::Restore { to: path, .. } => rebase(path, old, new),
            Self::Rename { from, to, .. } => {
                rebase(from, old, new);
                rebase(to, old, new);
            }
        }
    }
}

/// Rewrites `path` if it lies strictly below the renamed directory `old`. `old` itself is kept,
/// because earlier changes refer to that name.
fn rebase(path: &mut PathBuf, old: &Path, new: &Path) {
    if path.as_path() != old
        && let Ok(rest) = path.strip_prefix(old)
    {
        *path = new.join(rest);
    }
}

fn move_to(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Deletes a file or directory tree if it exists, and appends the files' inodes to `gone`.
fn delete(path: &Path, gone: &mut Vec<u64>) -> io::Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            delete(&entry?.path(), gone)?;
        }
        return fs::remove_dir(path);
    }
    gone.push(metadata.ino());
    fs::remove_file(path)
}
