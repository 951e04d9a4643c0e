//! WAL writer options.

use std::sync::Arc;

use api::raftpb::Entry;

use crate::observe::{NoObserver, Observer};

/// Size at which a segment is cut, in bytes. A decimal 64 MB, as in etcd.
pub const SEGMENT_SIZE: u64 = 64_000_000;

/// When the next segment is preallocated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Preallocation {
    /// A thread preallocates the next segment while the current one is in use.
    #[default]
    Background,
    /// The next segment is created when it is needed, without a thread. For tools that write a
    /// short log.
    OnDemand,
}

/// Options for writing a WAL.
#[derive(Clone, Debug)]
pub struct Options {
    /// Size at which a segment is cut, in bytes.
    pub segment_size: u64,
    /// When the next segment is preallocated.
    pub preallocation: Preallocation,
    /// Skips all syncs (`--unsafe-no-fsync`). A machine crash can then lose acknowledged writes.
    pub no_sync: bool,
    /// Deletes released segments while disk space is short; see [`crate::purge::make_room`].
    pub makes_room: bool,
    /// Receives durations and sizes.
    pub observer: Arc<dyn Observer>,
    /// Index of the last entry applied to the database. A log that ends before it is stale, and
    /// opening it fails.
    pub applied: u64,
    /// Opens a log that ends before `applied` nevertheless.
    pub accepts_stale: bool,
    /// Size of the entries, in bytes, above which replay discards the data of the oldest committed
    /// ones. See [`crate::Recovered::discarded_to`].
    pub max_replay_bytes: usize,
    /// Selects the entries whose data replay never discards.
    pub is_always_needed: fn(&Entry) -> bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_size: SEGMENT_SIZE,
            preallocation: Preallocation::default(),
            no_sync: false,
            makes_room: false,
            observer: Arc::new(NoObserver),
            applied: 0,
            accepts_stale: false,
            max_replay_bytes: usize::MAX,
            is_always_needed: |_| true,
        }
    }
}

impl Options {
    /// Returns options for a tool that writes a log once and exits: no thread and no segments
    /// prepared in advance.
    pub fn for_tools() -> Self {
        Self {
            preallocation: Preallocation::OnDemand,
            ..Self::default()
        }
    }
}
