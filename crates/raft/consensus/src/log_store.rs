//! Durable storage for the Raft log.

use api::raftpb::{Entry, HardState, Snapshot};
use wal::Wal;
use wal::snap::Snapshotter;

use crate::Retained;
use crate::StoreError;

/// The durable log. Used by one thread at a time, and never again after an error, because the disk
/// state is then unknown.
pub trait LogStore: Send {
    /// Writes entries, then the hard state. The entries extend the log or overwrite its tail.
    fn append(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<(), StoreError>;
    /// Makes everything written durable.
    fn sync(&mut self) -> Result<(), StoreError>;
    /// Durably writes the snapshot file and its WAL record.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError>;
    /// Releases the log before `index`, which is no longer needed.
    fn release_to(&mut self, index: u64) -> Result<(), StoreError>;
    /// Exempts entries from [`Self::release_to`], as far as disk space allows.
    fn retain(&mut self, _retained: Retained) {}
    /// Returns a handle with which other threads read durable entries back.
    fn reader(&self) -> wal::Reader {
        wal::Reader::default()
    }
    /// Reports that the state machine has reached `index`, so databases received for earlier
    /// snapshots can be deleted.
    fn release_received(&mut self, _index: u64) -> Result<(), StoreError> {
        Ok(())
    }
    /// Performs work that would otherwise delay an append. Called when no job is queued.
    fn idle(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// etcd's WAL segments and `.snap` files.
pub struct WalStore {
    wal: Wal,
    snapshotter: Snapshotter,
}

impl WalStore {
    /// Creates a store that appends to `wal`.
    pub fn new(wal: Wal, snapshotter: Snapshotter) -> Self {
        Self { wal, snapshotter }
    }
}

impl LogStore for WalStore {
    fn append(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<(), StoreError> {
        Ok(self.wal.append(hard_state, entries)?)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(self.wal.sync()?)
    }

    /// Writes the file first, because a WAL record implies that the file exists.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
        // Old etcd releases start from the newest file even if the WAL has no record of it, so the
        // WAL must already show its index as committed.
        if self.wal.is_tagged() {
            self.wal.sync()?;
        }
        self.snapshotter.save(snapshot)?;
        // The file is durable, but no WAL record refers to it yet.
        failpoint::pass!(raftBeforeWALSaveSnaphot);
        Ok(self.wal.save_snapshot(&wal::snap::record_of(snapshot))?)
    }

    fn release_to(&mut self, index: u64) -> Result<(), StoreError> {
        self.wal.release_to(index);
        Ok(())
    }

    fn retain(&mut self, retained: Retained) {
        self.wal.retain(retained);
    }

    fn reader(&self) -> wal::Reader {
        self.wal.reader()
    }

    fn release_received(&mut self, index: u64) -> Result<(), StoreError> {
        if let Err(error) = self.snapshotter.release_db_before(index) {
            tracing::warn!(%error, "failed to remove databases of earlier snapshots");
        }
        Ok(())
    }

    fn idle(&mut self) -> Result<(), StoreError> {
        self.wal.cut_if_full()?;
        Ok(())
    }
}
