//! Inspection of a data directory that is not open, and setting aside the data of a removed member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use backend::SnapshotImage;
use disk::Fs;
use go_compat::Hex;
use membership::{Membership, Settings, Version};
use prost::Message as _;
use wal::{SET_ASIDE_PREFIX, is_set_aside};

use crate::layout::LOST_AND_FOUND;
use crate::paths::first_free;
use crate::{DataDir, Marker, members_after};

impl DataDir {
    /// Returns whether there is a database that has applied an entry, or that cannot be read.
    pub fn has_applied_entries(&self, fs: &Arc<dyn Fs>) -> bool {
        let is_unused = || {
            let view =
                SnapshotImage::open(Arc::clone(fs), &self.db()).and_then(|image| image.view());
            view.is_ok_and(|view| view.position().is_none_or(|at| at.index == 0))
        };
        self.has_database(fs.as_ref()) && !is_unused()
    }

    /// Returns the member ID and the cluster ID in the WAL, if they can be read.
    pub fn stored_ids(&self, fs: &dyn Fs) -> Option<(u64, u64)> {
        let metadata = wal::peek_metadata(fs, &self.wal).ok()??;
        let metadata = Metadata::decode(&metadata[..]).ok()?;
        Some((metadata.node_id, metadata.cluster_id))
    }

    /// Returns the consistent index of the database, if it can be read.
    pub fn stored_index(&self, fs: &Arc<dyn Fs>) -> Option<u64> {
        let image = SnapshotImage::open(Arc::clone(fs), &self.db()).ok()?;
        Some(image.view().ok()?.position()?.index)
    }

    /// Returns the name of member `id` in the database, if it can be read.
    pub fn stored_name(&self, fs: &Arc<dyn Fs>, id: u64) -> Option<String> {
        let (members, _) = self.applied_members(fs, id)?;
        Some(members.local()?.name.clone())
    }

    /// Returns the membership of member `id` after all entries in its WAL, committed or not, if the
    /// database can be read.
    pub fn stored_members(&self, fs: &Arc<dyn Fs>, id: u64) -> Option<Membership> {
        let (members, applied) = self.applied_members(fs, id)?;
        let entries = self.entries_after(fs.as_ref(), applied, membership::is_read_at_startup);
        Some(members_after(&members, &entries, applied, u64::MAX))
    }

    /// Returns the membership in the database, and its consistent index.
    fn applied_members(&self, fs: &Arc<dyn Fs>, id: u64) -> Option<(Membership, u64)> {
        let image = SnapshotImage::open(Arc::clone(fs), &self.db()).ok()?;
        let view = image.view().ok()?;
        let settings = Settings {
            local_id: id,
            cluster_id: 0,
            max_learners: usize::MAX,
            server_version: api::RELEASE.parse::<Version>().ok()?,
        };
        let applied = view.position().map_or(0, |at| at.index);
        Some((Membership::load(settings, &view).ok()?, applied))
    }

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
