//! `etcdutl recover --apply`: turns one data directory into a single-member cluster.
//!
//! The new `member` directory is built next to the old one and swapped in at the end. The old one
//! stays, unchanged, under another name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::raftpb::{Entry, EntryType, HardState};
use backup::read::Leases;
use backup::write::MARKER_FILE;
use disk::{Fs, OpenOptions};
use membership::{Change, Member};
use prost::Message as _;

use super::advice::{DATABASE_BUMP, initial_cluster};
use super::keep::STAGING_DIR;
use super::{Method, Recovery, keep, origin};
use crate::backups::{Backups, Bump};
use crate::check::Data;
use crate::files::{self, Layout};
use crate::{Error, Interrupt, Progress, Restore};

/// The name of the finished `member` directory before the swap.
const FINISHED_DIR: &str = "member.recovered";
/// Buffer size for copying.
const CHUNK_BYTES: usize = 1 << 20;

impl Recovery {
    /// Prepares the directory of the first member. Returns where its old content is kept, if it had
    /// any.
    pub fn apply(&self, interrupt: &Interrupt) -> Result<Option<PathBuf>, Error> {
        let home = &self.survivors[self.home()];
        if home.wal_dir.is_some() {
            let advice = "--apply cannot replace a separate WAL directory; run the commands that recover prints without it";
            return Err(Error::Other(advice.to_owned()));
        }
        let Some(first) = self.first_member() else {
            return Err(Error::Other(format!(
                "{} does not say which member it belongs to; pass --name and --initial-advertise-peer-urls",
                home.dir.display()
            )));
        };
        let (fs, old) = (
            disk::for_member(&home.dir, None),
            Layout::new(&home.dir, None),
        );
        if fs.exists(&old.wal) {
            crate::legacy::ensure_stopped(fs.as_ref(), &old)?;
        }
        let (staging, finished) = (home.dir.join(STAGING_DIR), home.dir.join(FINISHED_DIR));
        // A killed run may have left it.
        fs.remove_dir_all(&staging)
            .map_err(Error::file("remove", &staging))?;
        if fs.exists(&finished) {
            return Err(Error::Other(format!(
                "{} is in the way; move it aside",
                finished.display()
            )));
        }
        let built = self
            .build(&fs, &old, &staging, &first, interrupt)
            .and_then(|()| {
                interrupt.check()?;
                fs.rename(&staging.join("member"), &finished)
                    .map_err(Error::file("rename", &finished))
            });
        if let Err(error) = fs.remove_dir_all(&staging) {
            tracing::warn!(path = %staging.display(), %error, "failed to remove a staging directory");
        }
        built?;
        swap(fs.as_ref(), &home.dir, &finished)
    }

    /// Writes the new data directory at `staging`.
    fn build(
        &self,
        fs: &Arc<dyn Fs>,
        old: &Layout,
        staging: &Path,
        first: &Member,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let restore = Restore {
            snapshot: old.db(),
            data_dir: staging.to_path_buf(),
            wal_dir: None,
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
                backups.restore_data_dir(backup.target, Leases::Keep, &restore, Bump::Automatic)?;
            }
            (Method::Database(_), ..) => restore.run(interrupt)?,
            (Method::Force(_), _, Some(data)) => {
                let new = Layout::new(staging, None);
                copy_files(fs.as_ref(), &old.snap, &new.snap, interrupt)?;
                copy_files(fs.as_ref(), &old.wal, &new.wal, interrupt)?;
                stand_alone(fs, &new, data)?;
            }
            _ => {
                return Err(Error::Other(
                    "the directories form a quorum and need no change".to_owned(),
                ));
            }
        }
        // A restore from the backup has written its own marker.
        if let Some(marker) = origin::marker(home).filter(|_| self.method != Method::Backup) {
            let path = staging.join("member").join(MARKER_FILE);
            files::write_durably(fs.as_ref(), &path, &marker.detached().encode())?;
        }
        files::chown_like(staging, &old.root.join("member"))
            .or_else(|_| files::chown_like(staging, &old.root))
    }
}

/// Makes `finished` the `member` directory of `root`, and returns the new name of the old one.
fn swap(fs: &dyn Fs, root: &Path, finished: &Path) -> Result<Option<PathBuf>, Error> {
    let member = root.join("member");
    if !fs.exists(&member) {
        fs.rename(finished, &member)
            .map_err(Error::file("rename", &member))?;
        return fs
            .sync_dir(root)
            .map(|()| None)
            .map_err(Error::file("sync", root));
    }
    let kept = keep::unused_name(&member);
    files::replace(fs, finished, &member, &kept).map(|()| Some(kept))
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

/// Does to the WAL what a start with `--force-new-cluster` does: replaces the uncommitted entries
/// by committed ones that remove all other members.
fn stand_alone(fs: &Arc<dyn Fs>, layout: &Layout, data: &Data) -> Result<(), Error> {
    let applied = data.applied;
    let start = wal::valid_snapshots(fs.as_ref(), &layout.wal)?
        .pop()
        .unwrap_or_default();
    if start.index > applied {
        let advice = "the member has not installed its last snapshot; start it with --force-new-cluster instead";
        return Err(Error::Other(advice.to_owned()));
    }
    let options = wal::Options {
        applied,
        ..wal::Options::for_tools()
    };
    let (mut wal, log) = wal::Wal::open(Arc::clone(fs), &layout.wal, &start, options)?;
    let mut replay = data.start_replay();
    let commit = log.hard_state.commit.max(applied);
    let committed = log.entries.iter().filter(|entry| entry.index <= commit);
    committed
        .clone()
        .filter(|entry| entry.index > applied)
        .for_each(|entry| replay.apply(entry));
    let members = replay.finish();
    let local = members
        .local()
        .ok_or_else(|| Error::Other("the member was removed from its cluster".to_owned()))?;
    let promotion = local.is_learner.then_some(Change::Promote(local.id));
    let removals = members.members().filter(|member| member.id != local.id);
    let changes = promotion
        .into_iter()
        .chain(removals.map(|member| Change::Remove(member.id)));
    // If the latest hard state was lost, the stored one has an older term than the last entries.
    let term = committed
        .map(|entry| entry.term)
        .fold(log.hard_state.term, u64::max);
    let entry = |(change, index): (Change, u64)| Entry {
        r#type: EntryType::ConfChange as i32,
        term,
        index,
        data: change.encode(0).encode_to_vec().into(),
    };
    let entries: Vec<Entry> = changes.zip(commit + 1..).map(entry).collect();
    let state = HardState {
        term,
        commit: commit + entries.len() as u64,
        ..log.hard_state
    };
    wal.save(Some(&state), &entries)?;
    Ok(wal.close()?)
}
