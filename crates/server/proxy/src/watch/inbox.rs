//! The queue from the feeds to one client's session. A feed never waits for it.

use std::collections::VecDeque;
use std::sync::Arc;

use api::etcdserverpb as pb;
use primitives::Mutex;
use tokio::sync::Notify;

use super::batch::Batch;

/// Queued bytes at which an inbox rejects further events.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// The same while the proxy is short of memory for responses.
const MAX_QUEUED_BYTES_WHEN_FULL: usize = 64 << 10;
/// The accounted size of a queue entry, excluding its events.
const ENTRY_BYTES: usize = size_of::<Entry>();

/// A message from a feed to a subscriber.
#[derive(Clone)]
pub(super) enum Update {
    Events(Arc<Batch>),
    /// The member's periodic progress notification.
    Notification(pb::ResponseHeader),
    /// The response to a progress request.
    Progress(pb::ResponseHeader),
    /// The subscription has ended after delivering all events up to this revision.
    Unsubscribed(i64),
}

struct Entry {
    route: i64,
    update: Update,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Inbox {
    queue: Mutex<Queue>,
    filled: Notify,
}

#[derive(Default)]
struct Queue {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Inbox {
    /// Queues an update for a watcher, or returns `false` if the inbox is full. `Unsubscribed` is always accepted: there
    /// is one per subscription.
    pub fn push(&self, route: i64, update: Update) -> bool {
        let mut queue = self.queue.lock();
        let previous = queue.entries.back().map(|entry| &entry.update);
        // Watchers of one stream share a batch, so it is counted once and admitted for all of them.
        let (bytes, always_fits) = match (&update, previous) {
            (Update::Events(new), Some(Update::Events(old))) if Arc::ptr_eq(new, old) => (0, true),
            (Update::Events(batch), _) => (batch.size(), false),
            (update, _) => (0, matches!(update, Update::Unsubscribed(_))),
        };
        let limit = match &update {
            Update::Events(batch) if batch.is_pool_full() => MAX_QUEUED_BYTES_WHEN_FULL,
            _ => MAX_QUEUED_BYTES,
        };
        if queue.bytes >= limit && !always_fits {
            return false;
        }
        let bytes = bytes + ENTRY_BYTES;
        queue.bytes += bytes;
        queue.entries.push_back(Entry {
            route,
            update,
            bytes,
        });
        drop(queue);
        self.filled.notify_one();
        true
    }

    /// Returns the next update and the route of its watcher. Cancel-safe.
    pub async fn next(&self) -> (i64, Update) {
        loop {
            if let Some(next) = self.pop() {
                return next;
            }
            self.filled.notified().await;
        }
    }

    fn pop(&self) -> Option<(i64, Update)> {
        let mut queue = self.queue.lock();
        let entry = queue.entries.pop_front()?;
        queue.bytes -= entry.bytes;
        Some((entry.route, entry.update))
    }
}
