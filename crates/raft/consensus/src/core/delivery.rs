//! Delivery of committed entries and received snapshots to the apply thread.

use api::raftpb::{Entry, Snapshot};
use raft::eraftpb;

use super::{Core, ReadBack};
use crate::storage::entry_size;
use crate::{ApplyBatch, LogRead, translate};

impl Core {
    /// Hands committed entries to the apply thread while the window has room. The rest stay in the
    /// log.
    pub(super) fn deliver_committed(&mut self) {
        while self.window.delivered() < self.committable() {
            let Some((max_bytes, max_entries)) = self.window.room() else {
                return;
            };
            let log = self.node.store();
            let low = self.window.delivered() + 1;
            if low < log.first() {
                // A snapshot that is still being persisted has replaced the log; it is delivered
                // next.
                return;
            }
            if log.is_evicted(low) {
                if matches!(self.read_backs.for_apply, ReadBack::AllowedFrom(tick) if self.ticks >= tick)
                {
                    self.read_backs.for_apply = ReadBack::InFlight;
                    self.out.log_reads.push(LogRead {
                        member: self.config.id,
                        indexes: low..(low + max_entries as u64).min(log.evicted_to() + 1),
                        max_bytes: max_bytes as usize,
                    });
                }
                return;
            }
            let entries = log.slice(low, self.committable() + 1, max_bytes, max_entries);
            self.deliver(&entries);
        }
    }

    /// Reports the result of a [`LogRead`]; `entries` is empty if the WAL could not supply them.
    pub fn entries_read(&mut self, read: &LogRead, entries: Vec<Entry>) {
        // A snapshot or a compaction may have overtaken the read.
        let log = self.node.store();
        let entries: Vec<_> = entries
            .into_iter()
            .zip(read.indexes.clone())
            .take_while(|(entry, index)| {
                entry.index == *index
                    && log.is_evicted(*index)
                    && log.term_at(*index) == Some(entry.term)
            })
            .map(|(entry, _)| translate::entry_in(entry))
            .collect();
        if read.member != self.config.id {
            return self.send_read_back(read, entries);
        }
        self.read_backs.for_apply = ReadBack::AllowedFrom(self.ticks);
        if entries.is_empty() {
            self.read_backs.for_apply = ReadBack::AllowedFrom(self.ticks + self.timeouts(1));
        } else if read.indexes.start == self.window.delivered() + 1 {
            self.deliver(&entries);
        }
    }

    fn deliver(&mut self, entries: &[eraftpb::Entry]) {
        let Some(last) = entries.last() else { return };
        debug_assert_eq!(entries[0].index, self.window.delivered() + 1);
        debug_assert_eq!(last.index - self.window.delivered(), entries.len() as u64);
        debug_assert!(
            last.index <= self.committable(),
            "only durable, committed entries apply"
        );
        let bytes = entries.iter().map(entry_size).sum();
        self.window
            .record_delivery(last.index, bytes, entries.len());
        let entries = entries.iter().map(translate::entry_out);
        match self.out.apply.last_mut() {
            Some(batch) => batch.entries.extend(entries),
            None => self.out.apply.push(ApplyBatch {
                entries: entries.collect(),
                ..ApplyBatch::default()
            }),
        }
    }

    /// Advances Raft past a received snapshot that is now durable, and queues it for the apply
    /// thread.
    pub(super) fn deliver_snapshot(&mut self, snapshot: Snapshot) {
        let index = snapshot.metadata.index;
        debug_assert!(index <= self.committed());
        self.advance_raft_applied(index);
        if index > self.window.delivered() {
            let size = snapshot.data.len();
            self.window.record_delivery(index, size, 1);
            self.out.apply.push(ApplyBatch {
                snapshot: Some(snapshot),
                ..ApplyBatch::default()
            });
        }
    }
}
