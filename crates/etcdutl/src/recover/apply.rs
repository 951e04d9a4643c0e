//! `etcdutl recover --apply`: turns one data directory into a single-member cluster.
//!
//! The new `member` directory is built next to the old one and swapped in at the end. The old one
//! stays, unchanged, under another name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup::read::Leases;
use data_dir::{DataDir, Kept, Marker, OtherFiles, Replacement};
use disk::{Fs, OpenOptions};
use membership::{Member, Membership};

use super::advice::{DATABASE_BUMP, initial_cluster};
use super::{Method, Recovery};
use crate::backups::{Backups, Bump};
use crate::check::Inspection;
use crate::{Error, Interrupt, Progress, Restore, snapshot_file};

impl Recovery {
    /// Prepares the directory of the first member. Returns where its old content is kept, if it had
    /// any: the former `member` directory, and the places on other volumes that it links to.
    pub fn apply(&mut self, interrupt: &Interrupt) -> Result<Vec<PathBuf>, Error> {
        let live = self.home().live.clone();
        // A missing WAL would otherwise show as an unknown member.
        live.require_volumes()?;
        if live.has_separate_wal() {
            let advice = "--apply cannot replace a separate WAL directory; run the commands that recover prints without it";
            return Err(Error::Other(advice.to_owned()));
        }
        let Some(first) = self.first_member() else {
            return Err(Error::Other(format!(
                "{} does not say which member it belongs to; pass --name and --initial-advertise-peer-urls",
                self.home().dir.display()
            )));
        };
        let fs = live.file_system_to_create();
        let replacement = Replacement::begin(fs.as_ref(), &live, Kept::BeforeRecovery)?;
        self.build(&fs, replacement.staged(), &first, interrupt)?;
        interrupt.check()?;
        let kept = replacement.finish()?;
        // Data that was set aside inside `member` may have moved with it.
        for data in &mut self.set_aside {
            if let (Some(kept), Ok(name)) = (kept.first(), data.dir.strip_prefix(&live.member))
                && !data.dir.exists()
            {
                data.dir = kept.join(name);
            }
        }
        Ok(kept)
    }

    /// Writes the data directory `new`.
    fn build(
        &self,
        fs: &Arc<dyn Fs>,
        new: &DataDir,
        first: &Member,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let old = &self.home().dirs;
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
        match (self.method, &self.backup) {
            (Method::Backup, Some(backup)) => {
                let mut backups = Backups::open(&backup.source, interrupt)?;
                let leases = Leases::Keep;
                let others = OtherFiles::Reject;
                let bump = Bump::Automatic;
                backups.restore_data_dir(backup.target, leases, &restore, others, bump)?;
            }
            (Method::Database(_), _) => {
                restore.run(interrupt)?;
                old.copy_marker(fs.as_ref(), Marker::BackupHistory, new)?;
                new.end_backup_history(fs.as_ref())?;
            }
            (Method::Force(_), _) => {
                if fs.exists(&old.snap) && !self.home().has_corrupt_database {
                    copy_files(fs.as_ref(), &old.snap, &new.snap, interrupt)?;
                }
                copy_files(fs.as_ref(), &old.wal, &new.wal, interrupt)?;
                old.copy_markers(fs.as_ref(), new)?;
                force(fs, new, self.home())?;
            }
            _ => {
                let reason = "the directories form a quorum and need no change";
                return Err(Error::Other(reason.to_owned()));
            }
        }
        Ok(())
    }
}

/// Copies the files of a directory durably, except temporary ones and broken links.
fn copy_files(fs: &dyn Fs, from: &Path, to: &Path, interrupt: &Interrupt) -> Result<(), Error> {
    disk::create_dir_durably(fs, to, 0o700).map_err(Error::file("mkdir", to))?;
    let mut entries = fs.read_dir(from).map_err(Error::file("open", from))?;
    entries.retain(|entry| !entry.is_dir && !entry.name.contains("tmp"));
    entries.retain(|entry| fs.exists(&from.join(&entry.name)));
    let open = |path: &Path, how| fs.open(path, how).map_err(Error::file("open", path));
    for entry in entries {
        let from = from.join(&entry.name);
        let to = to.join(&entry.name);
        let source = open(&from, OpenOptions::read())?;
        let target = open(&to, OpenOptions::create())?;
        let len = source.len().map_err(Error::file("stat", &from))?;
        let progress = Progress::new(interrupt, "copying", len);
        snapshot_file::each_chunk(source.as_ref(), &from, len, |offset, chunk| {
            let written = target.write_all_at(chunk, offset);
            written.map_err(Error::file("write", &to))?;
            progress.reached(offset)
        })?;
        target.sync_all().map_err(Error::file("sync", &to))?;
    }
    fs.sync_dir(to).map_err(Error::file("sync", to))
}

/// Does what a start with `--force-new-cluster` does.
fn force(fs: &Arc<dyn Fs>, dirs: &DataDir, old: &Inspection) -> Result<(), Error> {
    let applied = old.applied();
    let empty = Membership::new(old.log.settings());
    let content = old.content.as_ref().filter(|_| applied > 0);
    let members = content.map_or(&empty, |it| &it.review.members);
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
    dirs.force_new_cluster(fs.as_ref(), &mut wal, &mut log, members, applied)?;
    Ok(wal.close()?)
}
