//! Reclaiming of disk space at startup, in two steps. The first precedes all other writes, and frees
//! what no restart needs. The second follows the checks of the files, and takes a snapshot so that
//! the applied WAL segments can go too.
//!
//! That does not help in these cases, and the member exits until the operator makes room:
//!
//! * No segment has only entries that are in the database, or `--wal-dir` is on another volume than
//!   the full one.
//! * The start keeps its log: with `--max-wals=0` or `--force-new-cluster`, with v2 keys that could
//!   still be migrated, or with a cluster version before 3.6.
//! * The file system is copy-on-write, like Btrfs, and has no room to rewrite the entries that the
//!   database lacks.
//! * The last segment has no room for another 150 bytes, and no block can be freed.
//! * `--bootstrap-defrag-threshold-megabytes` starts a defragmentation that does not fit.

use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;

use api::raftpb::{Snapshot, SnapshotMetadata};
use data_dir::{AppliedLog, Run};
use disk::OpenOptions;
use membership::Version;
use wal::Recovered;

use crate::files::Files;
use crate::lock::HANDOVER_TIMEOUT;
use crate::page_scan::open_failed;
use crate::{Boot, Bootstrap, DataDir, StartError};

/// Free disk space below which a start may fail before it reaches the WAL.
const MIN_FREE_BYTES: u64 = 16 << 20;

impl Bootstrap<'_> {
    /// Frees what a restart does not need, if the disk is full. This must precede all writes: a full
    /// XFS cannot create an empty file, and a full Btrfs cannot overwrite a page. Errors are
    /// only logged, because the start may succeed anyway.
    pub(super) fn reclaim_if_full(&self, dirs: &DataDir, forces: bool) {
        let fs = self.fs.as_ref();
        if wal::purge::is_short(fs, &dirs.snap, MIN_FREE_BYTES)
            && wal::exists(fs, &dirs.wal)
            && dirs.local_state(fs).diverged.is_none()
            && let Err(error) = self.reclaim(dirs, forces)
        {
            tracing::warn!(%error, "failed to free disk space");
        }
    }

    fn reclaim(&self, dirs: &DataDir, forces: bool) -> Result<(), Box<dyn Error>> {
        let fs = self.fs.as_ref();
        let options = bbolt::Options {
            read_only: true,
            lock_timeout: Some(HANDOVER_TIMEOUT),
            ..bbolt::Options::default()
        };
        // Its lock keeps other servers out of the directory.
        let database = bbolt::Db::open(Arc::clone(self.fs), &dirs.db(), options)?;
        let position = backend::read_position(&database.read()?)?;
        backend::remove_orphaned_files(fs, &dirs.snap);
        let start = wal::newest_snapshot(fs, &dirs.wal)?.unwrap_or_default();
        if !forces {
            self.remove_unrecorded_databases(dirs, start.index);
        }
        let options = wal::Options {
            preallocation: wal::Preallocation::OnDemand,
            makes_room: self.config.max_wals > 0,
            applied: position.map_or(0, |position| position.index),
            max_replay_bytes: 0,
            is_always_needed: |_| false,
            ..self.log.clone()
        };
        // Opening the WAL frees its preallocated space and its spare segments.
        wal::Wal::open(Arc::clone(self.fs), &dirs.wal, &start, options)?;
        Ok(())
    }

    /// Deletes the received databases that would take the room of the next transfer. `start` is the
    /// index of the newest snapshot.
    pub(super) fn remove_unrecorded_databases(&self, dirs: &DataDir, start: u64) {
        let fs = self.fs.as_ref();
        if let Err(error) = wal::purge::unrecorded_databases(fs, &dirs.snap, &dirs.wal, start) {
            tracing::error!(%error, "failed to remove orphaned .snap.db file");
        }
    }
}

impl Files<'_> {
    /// Takes a snapshot now if [`data_dir::snapshots_before_raft`] says so, and schedules one for the
    /// running member if the log is still too long. Returns whether it has taken one.
    pub(super) fn shorten_log(
        &self,
        boot: &mut Boot,
        log: &mut Recovered,
        run: Run,
        has_v2_keys: bool,
    ) -> Result<bool, StartError> {
        let applied = boot.backend.position().unwrap_or_default();
        let has_file = self.has_snap_file();
        let survey = AppliedLog {
            applied,
            frees_segment_at: boot.wal.frees_segment_at(),
            has_file,
            oldest_release: boot.oldest_release,
            has_v2_keys,
            lists_member: boot.membership.local().is_some(),
        };
        let is_due = data_dir::snapshots_before_raft(&survey, log, &self.state, run);
        if is_due {
            save_snapshot(boot, applied)?;
            log.hard_state.commit = log.hard_state.commit.max(applied.index);
        } else if log.discarded_bytes > self.memory.raft_log() && survey.lists_member {
            // A snapshot keeps the next start from reading a long log again.
            boot.snapshot_at.get_or_insert(applied.index);
        }
        let next = applied.index.saturating_add(1);
        // A start on a full volume may have left out the file, without which etcd 3.6 cannot start.
        let needs_file = !has_file && !is_due && boot.oldest_release <= Version::V3_6;
        let has_room = || !wal::purge::is_short(self.fs, &self.dirs.snap, MIN_FREE_BYTES);
        let wanted = boot.wal.wants_snapshot_at().map(|index| index.max(next));
        let wanted = wanted.or((needs_file && has_room()).then_some(next));
        boot.snapshot_at = boot.snapshot_at.or(wanted.filter(|_| survey.lists_member));
        Ok(is_due)
    }

    /// Returns whether the log's snapshot needs no new file. One that this user may not read cannot
    /// be rewritten either, whereas one that a crash has torn can.
    fn has_snap_file(&self) -> bool {
        let name = wal::snap::file_name(self.snapshot.term, self.snapshot.index);
        let open = || {
            self.fs
                .open(&self.dirs.snap.join(name), OpenOptions::read())
        };
        self.snapshot.index == 0
            || self.file.is_some()
            || open().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }
}

/// Saves a snapshot at the database's position, which opening the database has made durable. Raft
/// keeps the earlier entries that are in memory, so that followers need no snapshot for them.
fn save_snapshot(boot: &mut Boot, at: backend::Position) -> Result<(), StartError> {
    // The database replaces the log here, so it must have been validated.
    let scanned = boot.backend.scan();
    scanned.map_err(|error| open_failed(&boot.dirs.db(), &error))?;
    let members = v2store::Cluster::from(&boot.membership);
    let snapshot = Snapshot {
        data: members.to_document().into(),
        metadata: SnapshotMetadata {
            conf_state: boot.membership.conf_state(),
            index: at.index,
            term: at.term,
        },
    };
    let saved = boot
        .wal
        .save_snapshot_on_full_disk(&snapshot, &boot.snapshotter);
    saved.map_err(|error| StartError::fatal("failed to save snapshot", error))?;
    tracing::info!("snapshot-index" = at.index, "saved snapshot to disk");
    Ok(())
}
