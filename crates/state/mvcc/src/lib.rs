//! The MVCC key-value store: index, transactions, reads at a revision, compaction, hashes and event
//! history.
//!
//! [`Store`] can be read from any thread; [`Writer`] belongs to the apply thread. The in-memory
//! index holds every change of every key since the last compaction. The records are in the
//! backend's `key` bucket, and the current values of live keys are also cached in memory, up to a
//! budget. `docs/internals/data-formats.md` specifies the records and the hashes.
//!
//! **Architecture invariants:**
//!
//! * The same sequence of transactions and compactions produces the same records and results on
//!   every member. No decision depends on time, randomness or configuration.
//! * No lock that a reader or the writer needs is held during I/O, or for more than a bounded
//!   number of steps.
//! * This crate is independent of gRPC and Raft. It treats a lease as an opaque ID in a record.

mod browse;
mod changes;
mod collector;
mod compaction;
mod compaction_batch;
mod compaction_pass;
mod compaction_records;
mod corrupt;
mod count_cache;
mod crc;
mod create_order;
mod deferral;
mod deferred;
mod error;
mod event;
mod export;
mod hash;
mod hash_scan;
mod history;
mod history_plan;
mod image;
mod index;
mod key_order;
mod maintenance;
mod marks;
mod observer;
mod op_counts;
mod options;
mod pair_cursor;
mod partition;
mod pins;
pub mod quota;
mod read;
mod record;
mod restore;
mod revision;
mod rows;
mod scrubber;
mod seen_records;
mod shortlist;
mod span;
mod state;
mod store;
mod superseded;
mod testing;
mod txn;
mod writer;

pub use backend::if_cached;
pub use browse::{Browser, Change, Child, KeyRanges, Page, child_prefix};
pub use compaction::{
    CompactionJob, FINISHED as FINISHED_COMPACTION, SCHEDULED as SCHEDULED_COMPACTION,
};
pub use corrupt::{CorruptList, CorruptRecord, Corruption, Expected};
pub use deferral::Deferral;
pub use deferred::DeferredRange;
pub use error::Error;
pub use event::{Event, EventBatch, EventKind, EventSink};
pub use export::{ExportVisitor, compacted_revision};
pub use hash::{CompactionHash, HashKv, Hashes};
pub use history::History;
pub use image::{Image, Verifier};
pub use index::{KeyMeta, Location, Usage};
pub use maintenance::Maintenance;
pub use observer::Observer;
pub use op_counts::OpCounts;
pub use options::{RangeOptions, RangeResult, SortOrder, SortTarget};
pub use pair_cursor::PairCursor;
pub use pins::{Hold, Pins, Space};
pub use record::{Parsed as StoredRecord, parse as parse_record};
pub use revision::{Revision, RevisionKey};
pub use scrubber::Scrubber;
pub use store::{Config, Stats, Store};
pub use txn::{TxnOutcome, WriteTxn};
pub use writer::{Restored, Writer, open, open_read_only};
