//! Continuous backups: their format, the stores that hold them, the writer and the readers.
//!
//! The backups of one cluster form a *history*: a log of increments, with a full copy from time to
//! time. Each is a list of compressed pieces and a manifest, which is written last and names its
//! predecessor by hash. `docs/internals/backup-format.md` has the format.
//!
//! * [`store`] reaches a directory or an S3 bucket.
//! * [`write`](mod@write) has the decisions of the member that writes.
//! * [`History`] and [`Line`] determine from a listing alone what can be restored.
//! * [`read`] restores, verifies and searches.
//!
//! **Architecture invariants:**
//!
//! * Objects are never overwritten with different content, and no decision relies on a lock or a
//!   conditional put.
//! * The writer takes time, randomness and its store as arguments, so the simulator runs it.
//! * The writer needs no private key, and manifests reveal neither keys nor values.

mod catalog;
mod encryption;
mod error;
mod format;
mod line;
pub mod read;
pub mod store;
pub mod write;

pub use catalog::{Entry, History};
pub use encryption::{Identities, Recipients};
pub use error::Error;
pub use format::{
    ClockReading, Dating, Digest, FORMAT, Id, Kind, Manifest, Name, Origin, Point, Time,
    format_time,
};
pub use line::{Gap, Line, Plan, Span, Target};
