//! The event log, a bounded buffer of recent revisions between the apply thread and the dispatcher.

use std::collections::VecDeque;

use crate::Revision;

/// Bounds of the event log. The latest revision is always kept, whatever its size.
#[derive(Debug, Clone, Copy)]
pub struct LogLimits {
    /// Maximum number of revisions.
    pub revisions: usize,
    /// Maximum total size in bytes.
    pub bytes: usize,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self {
            revisions: 64 * 1024,
            bytes: 32 << 20,
        }
    }
}

/// Outcome of [`EventLog::read`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Done,
    /// The requested revision is neither in the log nor the next one. Holds the log's last
    /// revision.
    OutOfRange(i64),
}

/// The events of the most recent revisions, without gaps.
#[derive(Debug)]
pub(crate) struct EventLog {
    entries: VecDeque<Revision>,
    bytes: usize,
    /// The latest revision, even if the log is empty.
    last: i64,
    limits: LogLimits,
}

impl EventLog {
    pub(crate) fn new(last: i64, limits: LogLimits) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            last,
            limits,
        }
    }

    pub(crate) fn last(&self) -> i64 {
        self.last
    }

    /// Returns the oldest revision in the log, or the next revision if the log is empty.
    pub(crate) fn first(&self) -> i64 {
        self.last + 1 - self.entries.len() as i64
    }

    /// Appends a revision and moves evicted ones to `removed`, so that the caller can free them
    /// outside the lock. A revision that does not follow the last one resets the log.
    pub(crate) fn push(&mut self, entry: Revision, removed: &mut Vec<Revision>) {
        if entry.revision != self.last + 1 {
            self.restart(entry.revision - 1, removed);
        }
        self.last = entry.revision;
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
        while self.entries.len() > 1
            && (self.entries.len() > self.limits.revisions || self.bytes > self.limits.bytes)
        {
            if let Some(old) = self.entries.pop_front() {
                self.bytes -= old.bytes;
                removed.push(old);
            }
        }
        debug_assert_eq!(
            self.entries.front().map(|it| it.revision),
            Some(self.first())
        );
        debug_assert!(self.entries.len() > 1 || self.bytes == self.entries[0].bytes);
    }

    /// Returns whether appending a revision of `bytes` would evict one after `revision`.
    pub(crate) fn would_evict_after(&self, revision: i64, bytes: usize) -> bool {
        let mut count = self.entries.len() + 1;
        let mut bytes = self.bytes + bytes;
        for oldest in &self.entries {
            if count <= self.limits.revisions && bytes <= self.limits.bytes {
                break;
            }
            if oldest.revision > revision {
                return true;
            }
            count -= 1;
            bytes -= oldest.bytes;
        }
        false
    }

    /// Empties the log, which then continues after revision `last`.
    pub(crate) fn restart(&mut self, last: i64, removed: &mut Vec<Revision>) {
        removed.extend(self.entries.drain(..));
        self.bytes = 0;
        self.last = last;
    }

    /// Copies the revisions `from..=to`, up to `max` revisions and `max_bytes` bytes. The first
    /// revision is copied whatever its size.
    pub(crate) fn read(
        &self,
        from: i64,
        to: i64,
        max: usize,
        max_bytes: usize,
        into: &mut Vec<Revision>,
    ) -> Read {
        if from == self.last + 1 {
            return Read::Done;
        }
        if from < self.first() || from > self.last {
            return Read::OutOfRange(self.last);
        }
        debug_assert_eq!(self.entries[(from - self.first()) as usize].revision, from);
        let mut bytes = 0;
        for entry in self
            .entries
            .range((from - self.first()) as usize..)
            .take(max)
        {
            bytes += entry.bytes;
            if entry.revision > to || (bytes > max_bytes && entry.revision > from) {
                break;
            }
            into.push(entry.clone());
        }
        Read::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(revision: i64, bytes: usize) -> Revision {
        Revision::with_size(revision, std::sync::Arc::new([]), bytes)
    }

    fn read(log: &EventLog, from: i64, to: i64, max: (usize, usize)) -> Vec<i64> {
        let mut into = Vec::new();
        assert_eq!(log.read(from, to, max.0, max.1, &mut into), Read::Done);
        into.iter().map(|entry| entry.revision).collect()
    }

    #[test]
    fn the_log_is_bounded_by_number_and_bytes_but_keeps_the_newest_revision() {
        let mut removed = Vec::new();
        let mut log = EventLog::new(
            1,
            LogLimits {
                revisions: 3,
                bytes: 100,
            },
        );
        for revision in 2..=6 {
            log.push(entry(revision, 10), &mut removed);
        }
        assert_eq!((log.first(), log.last(), removed.len()), (4, 6, 2));
        log.push(entry(7, 85), &mut removed);
        assert_eq!((log.first(), log.last()), (6, 7));
        log.push(entry(8, 1000), &mut removed);
        assert_eq!((log.first(), log.last()), (8, 8));
        log.push(entry(9, 1), &mut removed);
        assert_eq!((log.first(), log.last()), (9, 9));
    }

    #[test]
    fn read_respects_bounds_and_reports_out_of_range() {
        let mut removed = Vec::new();
        let mut into = Vec::new();
        let mut log = EventLog::new(
            10,
            LogLimits {
                revisions: 100,
                bytes: 100,
            },
        );
        let all = (100, 1000);
        assert_eq!(read(&log, 11, 99, all), [0i64; 0]);
        for revision in 11..=15 {
            log.push(entry(revision, 10), &mut removed);
        }
        assert_eq!(read(&log, 11, 99, all), [11, 12, 13, 14, 15]);
        assert_eq!(read(&log, 12, 13, all), [12, 13]);
        assert_eq!(read(&log, 12, 99, (3, 1000)), [12, 13, 14]);
        assert_eq!(read(&log, 12, 99, (3, 25)), [12, 13]);
        assert_eq!(read(&log, 12, 99, (3, 0)), [12]);
        assert_eq!(log.read(10, 99, 100, 1000, &mut into), Read::OutOfRange(15));
        assert_eq!(log.read(17, 99, 100, 1000, &mut into), Read::OutOfRange(15));
        // A gap resets the log, so the earlier revisions are out of range.
        log.push(entry(20, 10), &mut removed);
        assert_eq!((log.first(), log.last(), removed.len()), (20, 20, 5));
        assert_eq!(log.read(16, 99, 100, 1000, &mut into), Read::OutOfRange(20));
        assert_eq!(read(&log, 20, 99, all), [20]);
    }
}
