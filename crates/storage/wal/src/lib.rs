//! Write-ahead log (WAL) and `.snap` files, byte-compatible with etcd.
//!
//! A member appends Raft entries and hard states to 64 MB segments and syncs them before it
//! acknowledges anything. After a crash it replays them. `docs/internals/wal-format.md` describes
//! the format and its life cycle.
//!
//! * [`Wal`] is the writer, used by one thread. [`Wal::append`] and [`Wal::sync`] are separate so
//!   that several appends can share one sync; [`Wal::save`] does both, as in etcd.
//! * [`Wal::open`], [`read_only`], [`verify`] and [`valid_snapshots`] read a log. [`Scan`] reads
//!   single records, for tools.
//! * A [`Reader`] reads entries back from the log that is being written, on any thread.
//! * [`snap::Snapshotter`] reads and writes `.snap` files and receives databases from a leader.
//! * [`purge`] deletes files that are no longer needed.
//!
//! **Architecture invariants.** This crate has no Raft logic: it stores records in the order in
//! which it receives them. All file access goes through [`disk::Fs`]. File content can neither
//! cause a panic nor an allocation larger than the file. After a failed write or sync, a [`Wal`]
//! rejects all operations, because the disk state is unknown.

// This crate times syncs for metrics, runs the pipeline thread, and puts a timestamp into the names
// of broken directories. None of this affects what is replayed.
#![allow(clippy::disallowed_methods)]

mod appender;
mod error;
mod frame;
mod locations;
mod names;
mod observe;
mod options;
mod pipeline;
pub mod purge;
mod reader;
mod repair;
mod replay;
mod scan;
pub mod snap;
mod wal;
mod zero_fill;

pub use api::walpb::Snapshot as WalSnapshot;
pub use error::Error;
pub use locations::{Located, Reader};
pub use names::exists;
pub use names::{SET_ASIDE_PREFIX, is_set_aside};
pub use observe::{NoObserver, Observer, SnapTimes};
pub use options::{Options, Preallocation, SEGMENT_SIZE};
pub use repair::repair;
pub use replay::{
    Recovered, newest_snapshot, peek_metadata, read_only, snapshots_after, valid_snapshots, verify,
};
pub use scan::{LogRecord, Scan};
pub use wal::{Retained, Wal};
