//! `etcdutl recover --apply`: turns one data directory into a single-member cluster.
//!
//! The new `member` directory is built next to the old one and swapped in at the end. The old one
//! stays, unchanged, under another name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup::read::Leases;
use data_dir::{DataDir, Kept, Marker, OtherFiles, Replacement};
use disk::{Fs, OpenOptions};
use membership::Member;

use super::advice::{DATABASE_BUMP, initial_cluster};
use super::{Method, Recovery};
use crate::backups::{Backups, Bump};
use crate::check::Data;
use crate::{Error, Interrupt, Progress, Restore};

/// Buffer size for copying.
const CHUNK_BYTES: usize = 1 << 20;

impl Recovery {
    /// Prepares the directory of the first member. Returns where its old content is kept, if it had
    /// any.
    pub fn apply(&self, interrupt: &Interrupt) -> Result<Option<PathBuf>, Error> {
        let home = &self.survivors[self.home()];
        let old = home.dirs();
        if old.has_separate_wal() {
            let advice = "--apply cannot replace a separate WAL directory; run the commands that recover prints without it";
            return Err(Error::Other(advice.to_owned()));
        }
        let Some(first) = self.first_member() else {
            return Err(Error::Other(format!(
                "{} does not say which member it belongs to; pass --name and --initial-advertise-peer-urls",
                home.dir.display()
            )));
        };
        let fs = old.file_system_to_create();
        let replacement = Replacement::begin(fs.as_ref(), &old, Kept::BeforeRecovery)?;
        self.build(&fs, &old, replacement.staged(), &first, interrupt)?;
        interrupt.check()?;
        Ok(replacement.finish()?.pop())
    }

    /// Writes the data directory `new`.
    fn build(
        &self,
        fs: &Arc<dyn Fs>,
        old: &DataDir,
        new: &DataDir,
        first: &Member,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let restore = Restore {
            snapshot: old.db(),
            data_dir: new.root.clone(),
            wal_dir: Some(new.wal.clone()),
            name: first.name.clone(),
            initial_cluster: initial_cluster([first]),
            initial_cluster_token: self.token(),
            initial_advertise_peer_urls: first.peer_urls.join(","),
            skip_hash_check: true,
            initial_memory_map_size: 0,
            bump_revision: DATABASE_BUMP,
        };
        let home = &self.survivors[self.home()];
        match (self.method, &self.backup, &home.data) {
            (Method::Backup, Some(backup), _) => {
                let mut backups = Backups::open(&backup.source, interrupt)?;
                backups.restore_data_dir(
                    backup.target,
                    Leases::Keep,
                    &restore,
                    OtherFiles::Reject,
                    Bump::Automatic,
                )?;
            }
            (Method::Database(_), ..) => {
                restore.run(interrupt)?;
                old.copy_marker(fs.as_ref(), Marker::BackupHistory, new)?;
                new.end_backup_history(fs.as_ref())?;
            }
            (Method::Force(_), _, Some(data)) => {
                copy_files(fs.as_ref(), &old.snap, &new.snap, interrupt)?;
                copy_files(fs.as_ref(), &old.wal, &new.wal, interrupt)?;
                old.copy_markers(fs.as_ref(), new)?;
                force(fs, new, data)?;
            }
            _ => {
                return Err(Error::Other(
                    "the directories form a quorum and need no change".to_owned(),
                ));
            }
        }
        Ok(())
    }
}

/// Copies the files of a directory durably, except temporary ones.
fn copy_files(fs: &dyn Fs, from: &Path, to: &Path, interrupt: &Interrupt) -> Result<(), Error> {
    disk::create_dir_durably(fs, to, 0o700).map_err(Error::file("mkdir", to))?;
    let entries = fs.read_dir(from).map_err(Error::file("open", from))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    for entry in entries
        .iter()
        .filter(|entry| !entry.is_dir && !entry.name.contains("tmp"))
    {
        let (from, to) = (from.join(&entry.name), to.join(&entry.name));
        let source = fs
            .open(&from, OpenOptions::read())
            .map_err(Error::file("open", &from))?;
        let target = fs
            .open(&to, OpenOptions::create())
            .map_err(Error::file("open", &to))?;
        let len = source.len().map_err(Error::file("stat", &from))?;
        let progress = Progress::new(interrupt, "copying", len);
        for offset in (0..len).step_by(CHUNK_BYTES) {
            let chunk = &mut buffer[..(len - offset).min(CHUNK_BYTES as u64) as usize];
            source
                .read_exact_at(chunk, offset)
                .map_err(Error::file("read", &from))?;
            target
                .write_all_at(chunk, offset)
                .map_err(Error::file("write", &to))?;
            progress.reached(offset)?;
        }
        target.sync_all().map_err(Error::file("sync", &to))?;
    }
    fs.sync_dir(to).map_err(Error::file("sync", to))
}

/// Does what a start with `--force-new-cluster` does.
fn force(fs: &Arc<dyn Fs>, dirs: &DataDir, data: &Data) -> Result<(), Error> {
    let applied = data.applied;
    let start = wal::newest_snapshot(fs.as_ref(), &dirs.wal)?.unwrap_or_default();
    if start.index > applied {
        let advice = "the member has not installed its last snapshot; start it with --force-new-cluster instead";
        return Err(Error::Other(advice.to_owned()));
    }
    let options = wal::Options {
        applied,
        ..wal::Options::for_tools()
    };
    let (mut wal, mut log) = wal::Wal::open(Arc::clone(fs), &dirs.wal, &start, options)?;
    dirs.force_new_cluster(fs.as_ref(), &mut wal, &mut log, &data.membership, applied)?;
    Ok(wal.close()?)
}
