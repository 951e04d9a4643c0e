//! Watch: delivers the store's events to watchers.
//!
//! The dispatcher's *position* is the last revision that it has delivered to all *synced* watchers.
//! The others catch up from the event log or the store, and no thread waits for a watcher.
//!
//! This crate deals with queues, wake-ups and slow clients, and `mvcc` with revisions and bytes.
//! They are separate so that each can be tested against its own model.
//!
//! # What clients see
//!
//! * `created` is the first response for a watch ID, and its revision is the position. With start
//!   revision 0, the watcher receives exactly the events after it. Any other start revision is
//!   inclusive.
//! * A negative start revision, an empty range and a duplicate ID are rejected, in this order. The
//!   response has `created` and `canceled` set, ID -1 and a reason.
//! * The events of a revision are never split across responses, except by fragmentation.
//! * `prev_kv` is omitted if it was compacted before the watcher was created, if it was compacted
//!   later and is no longer available, or if its record is corrupt and cannot be repaired.
//! * A compacted watcher gets `canceled`, `compact_revision` and header revision 0.
//! * A progress request gets one response with ID -1 if the stream has watchers and all are synced
//!   and past their start revision, and none otherwise. Progress is queued after the events that it
//!   covers.

mod budget;
mod catch_up;
mod command;
mod dispatcher;
mod encoder;
mod history;
mod hub;
mod hub_state;
mod index;
mod item;
mod listing;
mod log;
mod previous;
mod queue;
mod range;
mod response;
mod revision;
mod sorted_runs;
mod spec;
mod stats;
mod stream;
mod testing;
#[cfg(test)]
mod tests;
mod tree;
mod turns;
mod unsynced;
mod watcher;

pub use encoder::{Encoder, Message};
pub use history::{History, HistoryChunk, HistoryError};
pub use hub::{Config, Hub, ManualDriver};
pub use item::{Body, Events, Filters, WatchItem};
pub use listing::Origin;
pub use log::LogLimits;
pub use mvcc::{Event, EventKind, Hold, Location};
pub use queue::StreamConfig;
pub use revision::{Revision, RevisionData};
pub use spec::WatchSpec;
pub use stats::StatsSnapshot;
pub use stream::{Busy, StreamControl, StreamReceiver};
