//! The dispatcher's state for each watcher and stream.
//!
//! # Header revisions during a catch-up
//!
//! etcd sends an unsynced watcher up to 1,000 matching revisions in one response of any size, with
//! the store's revision in the header. A client that resumes after the header revision therefore
//! skips events only if it is further behind than that. Stele ends a response earlier, to bound its
//! memory, and chooses the header so that such a client skips no more than with etcd:
//!
//! | Response | Header revision |
//! |---|---|
//! | Its batch reaches the position at which it was read | that position |
//! | It has 1,000 revisions, and ends where etcd's would | that position, as etcd's tests expect |
//! | Any other | the revision of its last event |
//!
//! A response of the second kind leaves the header ahead of the events. A graceful stop therefore
//! ends that watcher's stream only after a response has closed the gap, or with the grace period.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use api::KeyRange;

use crate::catch_up::{Cursor, MAX_BATCH_REVISIONS, Parts};
use crate::command::StreamId;
use crate::item::{Events, Filters};
use crate::queue::Queue;

slotmap::new_key_type! {
    /// A watcher's key in the dispatcher's table. It becomes stale when the watcher is removed.
    pub(crate) struct Handle;
}

/// The sync state of a watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// Receives revisions as they are dispatched.
    Synced,
    /// Unsynced and ready to be served.
    Waiting,
    /// Unsynced, with a history read in flight.
    ReadingHistory,
    /// Unsynced, and its stream's queue is full.
    Parked,
    /// Its next revision is compacted or corrupt. The ID stays in use until the client cancels it.
    Terminated,
}

/// One watcher.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub stream: StreamId,
    pub id: i64,
    pub queue: Arc<Queue>,
    pub range: KeyRange,
    /// The start revision that the client requested, or 0.
    pub start: i64,
    /// The first revision not yet delivered. It is not updated while the watcher is synced: the
    /// effective value is then the later of this and the revision after the dispatcher's position.
    pub next: i64,
    /// The revision at which the client would resume, not counting progress notifications.
    pub resume: i64,
    pub filters: Filters,
    pub prev_kv: bool,
    /// The compacted revision when the watcher was created.
    pub compacted: i64,
    pub fragment: bool,
    pub progress_notify: bool,
    pub state: State,
    /// Whether the watcher has received events since the last progress tick.
    pub active: bool,
    /// Whether the watcher is replaying the history that it was created with, and all its responses
    /// so far have ended where etcd's would. See [`Self::catch_up_header`].
    pub has_etcd_batches: bool,
    /// Whether its last response has a header revision that is ahead of events still to come.
    pub is_behind_header: bool,
}

impl Watcher {
    /// Returns whether progress at `position` may be reported: all events up to it have been sent,
    /// and it is not below the watcher's start revision or a revision that it has already received.
    pub(crate) fn is_served_up_to(&self, position: i64) -> bool {
        self.state == State::Synced && self.start <= position && self.next <= position + 1
    }

    /// Returns whether etcd would also end a response after `parts` if more events follow.
    pub(crate) fn is_etcd_batch(&self, parts: &Parts) -> bool {
        self.has_etcd_batches && parts.len() == MAX_BATCH_REVISIONS
    }

    /// Returns the header revision of a catch-up response with `parts`. Its batch ends before
    /// revision `next`, and was read when the dispatcher's position was `upto`.
    ///
    /// Some clients resume after the header revision. A response that ends earlier than etcd's must
    /// therefore carry the revision of its last event, or they would skip the events that follow.
    pub(crate) fn catch_up_header(&self, parts: &Parts, next: i64, upto: i64) -> i64 {
        match parts.last() {
            Some(last) if next <= upto && !self.is_etcd_batch(parts) => last.entry.revision,
            _ => upto,
        }
    }

    /// Ends a catch-up. If the watcher falls behind again, that is due to limits that differ from
    /// etcd's, which might still send it each revision in a response of its own.
    pub(crate) fn mark_synced(&mut self) {
        self.state = State::Synced;
        self.has_etcd_batches = false;
        self.is_behind_header = false;
    }

    pub(crate) fn cursor(&self, watcher: Handle) -> Cursor {
        Cursor {
            watcher,
            stream: self.stream,
            range: self.range.clone(),
            filters: self.filters,
            next: self.next,
        }
    }

    pub(crate) fn events(&self, parts: Parts) -> Events {
        Events {
            parts,
            prev_kv: self.prev_kv,
            compacted: self.compacted,
            fragment: self.fragment,
        }
    }
}

/// One stream.
#[derive(Debug)]
pub(crate) struct Stream {
    pub queue: Arc<Queue>,
    pub watchers: HashMap<i64, Handle>,
    /// The ID at which the search for a free one starts.
    pub next_id: i64,
    /// Watchers that are waiting for room in the queue.
    pub parked: VecDeque<Handle>,
}

impl Stream {
    pub(crate) fn new(queue: Arc<Queue>) -> Self {
        Self {
            queue,
            watchers: HashMap::new(),
            next_id: 0,
            parked: VecDeque::new(),
        }
    }

    /// Returns the ID for a new watcher: `requested`, or the next free one for 0. Returns `None` if
    /// `requested` is in use.
    pub(crate) fn pick_id(&mut self, requested: i64) -> Option<i64> {
        if requested != 0 {
            return (!self.watchers.contains_key(&requested)).then_some(requested);
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id = self.next_id.wrapping_add(1);
        }
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        Some(id)
    }
}
