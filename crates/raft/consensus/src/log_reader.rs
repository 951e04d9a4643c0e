//! Log readers: the threads that read evicted entries back from the WAL.
//!
//! They share no lock with the log thread while they read, so a slow or hung read delays no write.
//! There are two, because clients wait for apply, which must not queue behind a lagging follower.
//!
//! If a read for a follower fails or hangs, the leader compacts that entry and sends a snapshot.
//! Apply has no such alternative: it repeats a failed read, and waits for a hung one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::inbox::Inbox;
use crate::{Clock, LogRead};

/// Time after which a read returns the entries that it has so far. Followers then take turns, and the
/// core can tell a slow disk from a hung one.
const READ_SLICE: Duration = Duration::from_millis(50);

/// The queue of one reader thread. The core requests one read per member at a time.
pub struct LogReader {
    reads: threads::Inbox<VecDeque<(LogRead, wal::Located)>>,
    /// The inbox of the Ready loop. Once that is closed, it needs no more results.
    results: Arc<Inbox>,
    clock: Clock,
}

impl LogReader {
    /// Returns whether a read is queued.
    pub fn has_reads(&self) -> bool {
        self.reads.take(|queue| !queue.is_empty())
    }

    /// Performs the oldest read, if there is one. A failure is not fatal: a follower gets a snapshot
    /// instead, and this member can still vote.
    pub fn read_next(&self) {
        let Some((read, located)) = self.reads.take(VecDeque::pop_front) else {
            return;
        };
        let deadline = (self.clock)() + READ_SLICE;
        let entries = located.read(read.max_bytes, &|| (self.clock)() >= deadline);
        let entries = entries.unwrap_or_else(|error| {
            let index = read.indexes.start;
            tracing::error!(index, %error, "failed to read entries back from the WAL");
            Vec::new()
        });
        let _ = self
            .results
            .push(|queue| queue.entries_read.push((read, entries)));
    }

    /// Main function of a reader thread.
    pub(crate) fn run(&self) {
        while self.reads.wait(None) {
            self.read_next();
        }
    }
}

/// The Ready loop's handle to the readers. Dropping it ends their threads.
pub(crate) struct LogReaders {
    /// The reader for this member's apply thread, and the one for its followers.
    pub both: [Arc<LogReader>; 2],
    own_id: u64,
    wal: wal::Reader,
}

impl LogReaders {
    pub fn new(own_id: u64, wal: wal::Reader, results: &Arc<Inbox>, clock: &Clock) -> Self {
        let both = [(); 2].map(|()| {
            Arc::new(LogReader {
                reads: threads::Inbox::default(),
                results: Arc::clone(results),
                clock: Arc::clone(clock),
            })
        });
        Self { both, own_id, wal }
    }

    /// Queues a read. Its entries are located at once, so that a purge cannot take them away.
    pub fn push(&self, read: LogRead) {
        let located = self.wal.locate(read.indexes.clone());
        let reader = &self.both[usize::from(read.member != self.own_id)];
        let _ = reader.reads.push(|queue| queue.push_back((read, located)));
    }
}

impl Drop for LogReaders {
    fn drop(&mut self) {
        for reader in &self.both {
            reader.reads.abort();
        }
    }
}
