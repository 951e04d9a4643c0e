//! The dispatcher's handling of unsynced watchers.
//!
//! Each unsynced watcher has a cursor, the next revision that it needs. If that revision is still
//! in the event log, the dispatcher serves the watcher itself, in groups and bounded steps.
//! Otherwise the history thread reads the store. A watcher becomes synced when its cursor reaches
//! the revision after the dispatcher's position. If its next revision is compacted and no longer in
//! the log, it receives the compaction response; events are never skipped.

use std::sync::Arc;

use crate::catch_up::{
    CatchUp, CatchUpResult, Cursor, MAX_BATCH_REVISIONS, MAX_GROUP_WATCHERS, MAX_READ_WATCHERS,
    Outcome, Parts, matching,
};
use crate::dispatcher::Dispatcher;
use crate::item::{Body, Part, WatchItem};
use crate::log::Read;
use crate::queue::Pushed;
use crate::stats::Stats;
use crate::watcher::Handle;
use crate::watcher::State;

/// Maximum number of event log batches served per dispatch pass.
const MAX_BATCHES_PER_PASS: usize = 4;

impl Dispatcher {
    /// Serves a group of waiting watchers from the event log, and queues those that need older
    /// revisions for the history thread.
    pub(crate) fn serve_waiting(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let mut cursors = self.take_waiting();
        cursors.sort_by_key(|cursor| cursor.next);
        for _ in 0..MAX_BATCHES_PER_PASS {
            let Some(start) = self.log_turns.next_start(&cursors) else {
                break;
            };
            let mut batch = Vec::new();
            let max = MAX_BATCH_REVISIONS;
            let max_bytes = self.next_batch_bytes();
            let read = self
                .shared
                .log()
                .read(start, self.position, max, max_bytes, &mut batch);
            let Some(last) = batch.last() else {
                debug_assert!(read != Read::Done, "the log is never behind the dispatcher");
                break;
            };
            debug_assert!(batch[0].revision == start && last.revision <= self.position);
            let next = last.revision + 1;
            self.log_turns.advance(next);
            let position = |revision| cursors.partition_point(|cursor| cursor.next < revision);
            let served = position(start)..position(next);
            let now = &cursors[served.clone()];
            for (cursor, parts) in now.iter().zip(matching(now, &batch)) {
                self.deliver_batch(cursor.watcher, parts, next, self.position);
            }
            cursors.drain(served);
        }
        self.waiting
            .extend(cursors.iter().map(|cursor| cursor.watcher));
    }

    /// Dequeues waiting watchers. Returns the cursors of up to one group that the event log can serve.
    fn take_waiting(&mut self) -> Vec<Cursor> {
        let first = self.shared.log().first();
        let mut cursors = Vec::new();
        for _ in 0..MAX_READ_WATCHERS {
            let Some(handle) = self.waiting.pop_front() else {
                break;
            };
            let Some(watcher) = self.watchers.get_mut(handle) else {
                continue;
            };
            if watcher.state != State::Waiting {
                continue;
            }
            if watcher.next > self.position {
                watcher.mark_synced();
                Stats::sub(&self.shared.stats.unsynced, 1);
            } else if watcher.next >= first {
                cursors.push(watcher.cursor(handle));
                if cursors.len() == MAX_GROUP_WATCHERS {
                    break;
                }
            } else {
                self.needs_history.push_back(handle);
            }
        }
        cursors
    }

    /// Queues the matching events of a batch for an unsynced watcher, and advances its cursor to
    /// `next`. `upto` is the position at which the batch was read.
    fn deliver_batch(&mut self, handle: Handle, parts: Parts, next: i64, upto: i64) {
        let Some(watcher) = self.watchers.get_mut(handle) else {
            return;
        };
        debug_assert_eq!(watcher.state, State::Waiting);
        debug_assert!(next >= watcher.next, "a cursor never moves back");
        debug_assert!(
            parts.iter().all(|part| part.entry.revision >= watcher.next),
            "an event would be delivered twice"
        );
        if let Some(last) = parts.last().map(|part| part.entry.revision) {
            let count: usize = parts.iter().map(Part::len).sum();
            let bytes = parts.iter().map(|part| part.entry.bytes).sum();
            let header = watcher.catch_up_header(&parts, next, upto);
            let is_etcd_batch = watcher.is_etcd_batch(&parts);
            let item = WatchItem::new(watcher.id, header, Body::Events(watcher.events(parts)));
            match watcher.queue.push_events(item, bytes) {
                Pushed::Queued(waker) => {
                    watcher.active = true;
                    watcher.has_etcd_batches = is_etcd_batch;
                    watcher.is_behind_header = header >= next;
                    watcher.resume = last + 1;
                    self.wake_later(waker);
                }
                Pushed::Full => return self.park(handle),
            }
            Stats::add(&self.shared.stats.events, count as u64);
        }
        let Some(watcher) = self.watchers.get_mut(handle) else {
            return;
        };
        watcher.next = next;
        if next > self.position {
            watcher.mark_synced();
            Stats::sub(&self.shared.stats.unsynced, 1);
        } else {
            watcher.state = State::Waiting;
            self.waiting.push_back(handle);
        }
    }

    /// Returns the next job for the history thread, unless it is busy or no watcher needs it.
    pub(crate) fn take_catch_up(&mut self) -> Option<CatchUp> {
        if self.history_read_in_flight {
            return None;
        }
        let mut cursors = Vec::new();
        while cursors.len() < MAX_READ_WATCHERS {
            let Some(handle) = self.needs_history.pop_front() else {
                break;
            };
            let watcher = self.watchers.get_mut(handle);
            let Some(watcher) = watcher.filter(|watcher| watcher.state == State::Waiting) else {
                continue;
            };
            if watcher.queue.block_if_backlogged() {
                self.park(handle);
            } else {
                watcher.state = State::ReadingHistory;
                cursors.push(watcher.cursor(handle));
            }
        }
        // In this order, the responses of a stream tend to share the revisions of its first one.
        cursors.sort_by_key(|cursor| cursor.next);
        let start = self.history_turns.next_start(&cursors)?;
        self.history_read_in_flight = true;
        Some(CatchUp {
            cursors,
            start,
            upto: self.position,
            history: self.shared.history(),
            budget: Arc::clone(&self.shared.budget),
            max_bytes: self.next_batch_bytes(),
        })
    }

    fn next_batch_bytes(&self) -> usize {
        self.shared.budget.batch_bytes(self.batch_bytes)
    }

    /// Processes the result of a history read.
    pub(crate) fn finish_catch_up(&mut self, result: CatchUpResult) {
        debug_assert!(self.history_read_in_flight);
        self.history_read_in_flight = false;
        for (handle, outcome) in result.outcomes {
            let Some(watcher) = self.watchers.get_mut(handle) else {
                continue;
            };
            debug_assert_eq!(watcher.state, State::ReadingHistory);
            watcher.state = State::Waiting;
            match outcome {
                Outcome::Parts(parts, next) => {
                    self.history_turns.advance(next);
                    self.deliver_batch(handle, parts, next, result.upto);
                }
                Outcome::Compacted(compact_revision) => {
                    self.terminate(handle, Body::Compacted { compact_revision });
                }
                Outcome::Corrupt => self.terminate(handle, Body::Corrupt),
                Outcome::Deferred => self.waiting.push_back(handle),
            }
        }
    }
}
