//! Storage backend: a member's ten buckets in one bbolt file, with in-memory write buffers on top.
//!
//! The apply thread writes through [`Writer`] and does not wait for the file. Its changes
//! accumulate in an open batch. A batch is sealed, which makes it immutable, only at an entry
//! boundary and together with the position of that entry. The commit thread writes sealed batches
//! to the file, many per commit. Readers see a merged view of the current entry, the open batch,
//! the sealed batches and the latest committed state of the file.
//!
//! **Architecture invariants:**
//!
//! * Data and its position (consistent index, term, conf state) reach the file in one commit: only
//!   [`Writer::end_entry`] advances the position, and only complete entries are sealed.
//! * Threads that serve clients never take a lock that is held during I/O, whether by a commit or
//!   by defragmentation.
//! * This crate does not interpret keys.

#![allow(clippy::disallowed_methods)] // This crate owns a thread and times the batch interval.

mod bucket;
mod chunks;
mod committer;
mod config;
mod control;
mod crc;
mod defrag;
mod defrag_tracker;
mod error;
mod file;
mod handle;
mod hash;
mod layer;
mod layers;
mod ledger;
mod merge;
mod open;
mod pacer;
mod position;
mod readers;
mod records;
mod replace;
mod shared;
mod snapshot;
mod tap;
mod ticket;
mod view;
mod writer;

pub use bbolt::{Additions, Demand, FreeRuns, Room, Tail};
pub use bucket::Bucket;
pub use chunks::Chunks;
pub use config::{Config, Observer};
pub use crc::Crc32c;
pub use defrag::remove_orphaned_files;
pub use disk::{if_cached, may_wait};
pub use error::Error;
pub use handle::{Backend, MaintenanceGuard, Op, Visitor};
pub use hash::hash_database;
pub use ledger::FileUsage;
pub use open::{open, read_position};
pub use pacer::Pacer;
pub use position::{CONF_STATE, Position};
pub use records::{Records, Source, SourceError};
pub use shared::CancelDefragGuard;
pub use snapshot::SnapshotImage;
pub use tap::{EntryWrites, Tap};
pub use ticket::Ticket;
pub use view::View;
pub use writer::Writer;
