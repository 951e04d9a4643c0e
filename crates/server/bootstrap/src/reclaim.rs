//! Reclaiming of disk space at startup. Errors are only logged, because the start may succeed anyway.

use std::error::Error;
use std::sync::Arc;

use crate::lock::HANDOVER_TIMEOUT;
use crate::{Bootstrap, DataDir};

/// Free disk space below which a start may fail before it reaches the WAL.
const MIN_FREE_BYTES: u64 = 16 << 20;

impl Bootstrap<'_> {
    /// Frees what a restart does not need, if the disk is full. This must precede all writes: a full
    /// XFS cannot create an empty file, and a full Btrfs cannot overwrite a page.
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
