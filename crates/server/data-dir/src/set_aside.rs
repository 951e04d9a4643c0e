//! Setting aside the data of a removed member.

use std::path::{Path, PathBuf};

use disk::Fs;
use go_compat::Hex;
use wal::{SET_ASIDE_PREFIX, is_set_aside};

use crate::layout::LOST_AND_FOUND;
use crate::paths::{first_free, with_suffix};
use crate::{DataDir, Error, Marker, files};

impl DataDir {
    /// Returns a directory that [`DataDir::set_aside`] has left, if there is one.
    pub fn find_set_aside(&self, fs: &dyn Fs) -> Result<Option<PathBuf>, Error> {
        let dirs = [&self.root, &self.member].into_iter();
        for dir in dirs.filter(|dir| fs.exists(dir)) {
            let entries = files::list(fs, dir)?;
            if let Some(first) = entries.iter().find(|entry| is_set_aside(&entry.name)) {
                return Ok(Some(dir.join(&first.name)));
            }
        }
        Ok(None)
    }

    /// Moves the files of member `id`, and returns the new path of those in `member`. The marker of
    /// auto-join moves last, so that the next start finishes an interrupted call.
    pub fn set_aside(&self, fs: &dyn Fs, id: u64) -> Result<PathBuf, Error> {
        let last = self.marker(Marker::AutoJoin);
        if self.has_separate_wal() && fs.exists(&self.wal) {
            move_aside(fs, &self.wal, id, &last)?;
        }
        let mut links = self.outside_links();
        let moved = move_aside(fs, &self.member, id, &last)?;
        links.retain(|link| !link.path.is_symlink());
        for link in links {
            tracing::warn!(
                path = %link.path.display(),
                volume = %link.target.display(),
                hint = "stop the member, move the new data to an unused path on that volume, and link it again",
                "a link was set aside with the old data, so the new data is not on its volume"
            );
        }
        Ok(moved)
    }
}

/// Appends `.removed-ID` to the name of a directory. A link or a mount point must stay for the new
/// member, so its content moves into a subdirectory `removed-ID`, `last` at the end.
fn move_aside(fs: &dyn Fs, dir: &Path, id: u64, last: &Path) -> Result<PathBuf, Error> {
    let suffix = format!("{SET_ASIDE_PREFIX}{}", Hex(id));
    let beside = with_suffix(dir, &format!(".{suffix}"));
    let sibling = first_free(&beside, '-', |path| !fs.exists(path));
    if !dir.is_symlink() && fs.rename(dir, &sibling).is_ok() {
        let parent = disk::parent(dir);
        fs.sync_dir(&parent).map_err(Error::file("sync", &parent))?;
        return Ok(sibling);
    }
    let mut entries = files::list(fs, dir)?;
    entries.retain(|it| !is_set_aside(&it.name) && it.name != LOST_AND_FOUND);
    entries.sort_by_key(|it| dir.join(&it.name) == last);
    let has_room = |path: &Path| entries.iter().all(|it| !fs.exists(&path.join(&it.name)));
    let target = first_free(&dir.join(suffix), '-', has_room);
    files::create(fs, &target)?;
    for entry in entries {
        files::move_entry(fs, &entry.name, dir, &target)?;
    }
    Ok(target)
}
