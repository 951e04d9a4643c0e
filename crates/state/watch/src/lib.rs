//! Watch: delivers the store's events to watchers. The rules are in `docs/internals/watch.md`.

mod catch_up;
mod command;
mod dispatcher;
mod history;
mod hub;
mod hub_state;
mod index;
mod item;
mod listing;
mod log;
mod queue;
mod range;
mod response;
mod sorted_runs;
mod spec;
mod stats;
mod stream;
#[cfg(test)]
mod tests;
mod tree;
mod turns;
mod unsynced;
mod watcher;

pub use history::{History, HistoryChunk, HistoryError};
pub use hub::{Config, Hub, ManualDriver};
pub use item::{Body, Events, Filters, WatchItem};
pub use listing::Origin;
pub use log::{LogLimits, Revision};
pub use mvcc::{Event, EventKind};
pub use queue::StreamConfig;
pub use range::KeyRange;
pub use response::Previous;
pub use spec::WatchSpec;
pub use stats::StatsSnapshot;
pub use stream::{Busy, StreamControl, StreamReceiver};
