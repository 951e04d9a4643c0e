//! Watch: delivers the store's events to watchers. The rules are in `docs/internals/watch.md`.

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
