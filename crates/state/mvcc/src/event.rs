//! Events, the key changes that watchers receive.

use std::sync::Arc;

use api::RawKv;
use bytes::Bytes;

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was put.
    Put,
    /// The key was deleted.
    Delete,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The type of the change.
    pub kind: EventKind,
    /// The key, sharing memory with `kv`.
    pub key: Bytes,
    /// The stored pair. For a deletion it holds only the key and the deletion's revision.
    pub kv: RawKv,
    /// Whether this put created the key.
    pub create: bool,
    /// The previous pair, if it was in memory. `None` does not imply that there was none: unless
    /// `create` is set, call [`crate::Store::locate`] with the previous revision.
    pub prev: Option<RawKv>,
    /// The sub-revision: the index of this change within its transaction.
    pub sub: i64,
}

/// Receives the store's changes in order.
pub trait EventSink: Send + Sync {
    /// Receives the events of a transaction. Called on the apply thread, in revision order, just
    /// before the revision becomes visible to readers, so that a progress notification cannot
    /// overtake its events.
    fn on_events(&self, revision: i64, events: Arc<[Event]>);
    /// Reports that revisions below `revision` can no longer be read.
    fn compacted(&self, revision: i64);
    /// Reports that the store has the contents of another database. Earlier events may not be in it.
    fn restored(&self);
    /// Returns whether [`Event::prev`] is worth a read of the database.
    fn wants_previous(&self) -> bool {
        false
    }
}

/// A chunk of the event history.
#[derive(Clone, Debug, Default)]
pub struct EventBatch {
    /// Complete transactions in order, with their revisions.
    pub transactions: Vec<(i64, Arc<[Event]>)>,
    /// The revision at which the next read continues.
    pub next: i64,
    /// The store revision at the time of the read. `next` exceeds it exactly if no events are left.
    pub current: i64,
}
