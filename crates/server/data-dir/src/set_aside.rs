//! Setting aside the data of a removed member.

use std::io;
use std::path::{Path, PathBuf};

use disk::Fs;
use go_compat::Hex;
use wal::{SET_ASIDE_PREFIX, is_set_aside};

use crate::layout::LOST_AND_FOUND;
use crate::paths::first_free;
use crate::{DataDir, Marker};

impl DataDir {
    /// Returns a directory that [`DataDir::set_aside`] has left, if there is one.
    pub fn find_set_aside(&self, fs: &dyn Fs) -> io::Result<Option<PathBuf>> {
        for dir in [&self.root, &self.member]
            .into_iter()
            .filter(|dir| fs.exists(dir))
        {
            let names = fs.read_dir(dir)?.into_iter().map(|entry| entry.name);
            if let Some(first) = names.filter(|name| is_set_aside(name)).min() {
                return Ok(Some(dir.join(first)));
            }
        }
        Ok(None)
    }

    /// Moves the files of member `id`, and returns the new path of those in `member`. The marker of
    /// auto-join moves last, so that the next start finishes an interrupted call.
    pub fn set_aside(&self, fs: &dyn Fs, id: u64) -> io::Result<PathBuf> {
        let last = self.marker(Marker::AutoJoin);
        if self.has_separate_wal() && fs.exists(&self.wal) {
            move_aside(fs, &self.wal, id, &last)?;
        }
        move_aside(fs, &self.member, id, &last)
    }
}

/// Appends `.removed-ID` to the name of a directory. A link or a mount point must stay for the new
/// member, so its content moves into a subdirectory `removed-ID`, `last` at the end.
fn move_aside(fs: &dyn Fs, dir: &Path, id: u64, last: &Path) -> io::Result<PathBuf> {
    let suffix = format!("{SET_ASIDE_PREFIX}{}", Hex(id));
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let sibling = first_free(
        &dir.with_file_name(format!("{name}.{suffix}")),
        '-',
        |path| !fs.exists(path),
    );
    if !dir.is_symlink() && fs.rename(dir, &sibling).is_ok() {
        fs.sync_dir(&disk::parent(dir))?;
        return Ok(sibling);
    }
    let mut names: Vec<String> = fs
        .read_dir(dir)?
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    names.retain(|name| !is_set_aside(name) && name != LOST_AND_FOUND);
    names.sort_by_key(|name| dir.join(name) == last);
    let target = first_free(&dir.join(suffix), '-', |path| {
        names.iter().all(|name| !fs.exists(&path.join(name)))
    });
    disk::create_dir_durably(fs, &target, 0o700)?;
    for name in names {
        fs.rename(&dir.join(&name), &target.join(&name))?;
        fs.sync_dir(&target)?;
        fs.sync_dir(dir)?;
    }
    Ok(target)
}
