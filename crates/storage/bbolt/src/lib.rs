//! The bbolt file format and its transactions: one B+tree file with nested buckets, a single
//! writer, and any number of readers with snapshot isolation. Files are interchangeable with Go's
//! bbolt. `docs/internals/bbolt-format.md` describes the format.
//!
//! * [`Db`] is a shared handle. [`Db::read`] returns a [`ReadTx`] on the last committed state. A
//!   read transaction is owned, `Send` and `Sync`, and neither blocks the writer nor is blocked by
//!   it. [`Db::write`] returns the single [`WriteTx`].
//! * Every read returns a `Result`, because file content is untrusted. A corrupt page causes
//!   [`Error::Corrupt`] when it is accessed, never a panic or an out-of-bounds read.
//! * A commit is durable when [`WriteTx::commit`] returns. After a failed write or sync, the
//!   database rejects all further writes ([`Error::Poisoned`]).
//!
//! Architecture invariant: this crate knows nothing about the data that etcd stores in the file.
//!
//! A write transaction copies the pages on the path to each change into in-memory nodes (`changes`,
//! `nodes`). The commit merges and splits these nodes (`spill`) and assigns each part pages that no
//! live state references (`freelist`). It then writes those pages, syncs, and writes one of the two
//! meta pages (`commit`). `space` is the only module that creates slices from the memory mapping.

mod branches;
mod bucket;
mod bulk;
mod changes;
mod check;
mod commit;
mod cursor;
mod db;
mod encode;
mod error;
mod format;
mod freelist;
mod growth;
mod inspect;
mod leaves;
mod lookups;
mod multi_get;
mod new_leaf;
mod nodes;
mod open;
mod options;
mod page;
mod prefetch;
mod raw;
mod read;
mod scan;
mod space;
mod spill;
mod split;
mod stats;
mod surgery;
mod sweep;
mod walk;
mod write;

pub use bucket::{Bucket, BucketNames};
pub use bulk::BulkLoader;
pub use check::{CheckError, Findings};
pub use commit::CommitStats;
pub use cursor::{Cursor, Item};
pub use db::{Db, Stats};
pub use error::Error;
pub use format::{MAX_KEY_LEN, MAX_VALUE_LEN};
pub use growth::{Additions, Demand, FreeRuns, Room, Tail};
pub use inspect::{PageInfo, PageKind};
pub use leaves::Leaves;
pub use options::Options;
pub use raw::{MetaFields, RawItem, RawPage, page_size};
pub use read::ReadTx;
pub use scan::Order;
pub use stats::BucketStats;
pub use surgery::{abandon_freelist, revert_last_transaction};
pub use write::{BucketMut, WriteTx};
