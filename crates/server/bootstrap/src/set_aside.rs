//! Inspection of a data directory that is not open, and setting aside the data of a removed member.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use backend::SnapshotImage;
use disk::Fs;
use go_compat::Hex;
use prost::Message as _;

use super::DataDir;

/// The start of the name that `member` gets when it is set aside.
pub(super) const PREFIX: &str = "member.removed-";

impl DataDir {
    /// Returns whether there is a WAL.
    pub fn has_log(&self, fs: &dyn Fs) -> bool {
        wal::exists(fs, &self.wal)
    }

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

    /// Returns a directory that [`DataDir::set_aside`] has left, if there is one.
    pub fn find_set_aside(&self, fs: &dyn Fs) -> io::Result<Option<PathBuf>> {
        if !fs.exists(&self.root) {
            return Ok(None);
        }
        let names = fs.read_dir(&self.root)?.into_iter().map(|entry| entry.name);
        let first = names.filter(|name| name.starts_with(PREFIX)).min();
        Ok(first.map(|name| self.root.join(name)))
    }

    /// Renames the directories of member `id`, and returns the new path of `member`. That one moves
    /// last, so that a marker in it can make the next start finish an interrupted call.
    pub fn set_aside(&self, fs: &dyn Fs, id: u64) -> io::Result<PathBuf> {
        if !self.wal.starts_with(&self.member) && fs.exists(&self.wal) {
            rename_aside(fs, &self.wal, id)?;
        }
        rename_aside(fs, &self.member, id)
    }
}

/// Appends `.removed-ID` to the name of a directory, and a number if that name is taken.
fn rename_aside(fs: &dyn Fs, dir: &Path, id: u64) -> io::Result<PathBuf> {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(format!(".removed-{}", Hex(id)));
    let (mut target, mut number) = (dir.with_file_name(&name), 1);
    while fs.exists(&target) {
        number += 1;
        let mut numbered = name.clone();
        numbered.push(format!("-{number}"));
        target.set_file_name(numbered);
    }
    fs.rename(dir, &target)?;
    fs.sync_dir(&disk::parent(dir))?;
    Ok(target)
}
