//! Event history, read from the backend for unsynced watchers.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use api::{KeyRange, RawKv};
use bytes::Bytes;

use crate::history_plan::Changed;
use crate::record;
use crate::state::ValueSource;
use crate::{Error, Event, EventBatch, EventKind, Revision, Store};

/// Number of event checksums verified per acquisition of the index lock.
const CHECKSUMS_PER_LOCK: usize = 64;

/// Groups records into transactions.
struct Collector {
    batch: EventBatch,
    open: Vec<Event>,
    open_revision: i64,
    bytes: usize,
    /// The checksum of each event's record.
    checksums: Vec<u32>,
}

impl Collector {
    fn close(&mut self) {
        if !self.open.is_empty() {
            let events: Arc<[Event]> = std::mem::take(&mut self.open).into();
            self.batch.transactions.push((self.open_revision, events));
        }
    }

    /// Adds the records of `runs` of revisions, up to the limits. Returns the position of a malformed
    /// record, at which it stops too.
    fn read(
        &mut self,
        values: &ValueSource,
        runs: &[Range<i64>],
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<Option<Vec<u8>>, Error> {
        let mut malformed = None;
        for run in runs {
            if malformed.is_some() || self.batch.next <= run.start {
                break;
            }
            let [start, end] = [run.start, run.end].map(|main| Revision::new(main, 0).plain_key());
            values.for_each(start.as_ref(), end.as_ref(), &mut |key, value| {
                self.add(key, value, max_revisions, max_bytes)
                    .unwrap_or_else(|_| {
                        malformed = Some(key.to_vec());
                        ControlFlow::Break(())
                    })
            })?;
        }
        Ok(malformed)
    }

    /// Adds the next record. Breaks if it would start a transaction beyond the limits.
    fn add(
        &mut self,
        key: &[u8],
        value: &[u8],
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<ControlFlow<()>, Error> {
        let (revision, tombstone) = Revision::parse(key)?;
        if revision.main != self.open_revision {
            self.close();
            let taken = self.batch.transactions.len();
            if taken > 0 && (taken >= max_revisions || self.bytes >= max_bytes) {
                self.batch.next = revision.main;
                return Ok(ControlFlow::Break(()));
            }
            self.open_revision = revision.main;
        }
        self.bytes += value.len();
        self.open.push(event(revision, tombstone, value)?);
        self.checksums.push(crc32c::crc32c(value));
        Ok(ControlFlow::Continue(()))
    }
}

fn event(revision: Revision, tombstone: bool, value: &[u8]) -> Result<Event, Error> {
    if tombstone {
        let key = record::parse(value)?.key;
        let pair = record::encode_delete(key, revision.main);
        let key = pair.key;
        let kv = pair.kv;
        return Ok(Event {
            kind: EventKind::Delete,
            key,
            kv,
            create: false,
            prev: None,
            sub: revision.sub,
        });
    }
    let create = record::parse(value)?.create == revision.main;
    let kv = RawKv::from_encoded(Bytes::copy_from_slice(value));
    Ok(Event {
        kind: EventKind::Put,
        key: kv.key(),
        kv,
        create,
        prev: None,
        sub: revision.sub,
    })
}

/// Reads the past events of a store.
#[derive(Clone, Copy, Debug)]
pub struct History<'s>(pub(crate) &'s Store);

impl History<'_> {
    /// Returns the events from revision `from` on, in complete transactions. It stops after
    /// `max_revisions` transactions or once `max_bytes` of records have been read, but returns at
    /// least one transaction if there is any.
    ///
    /// Fails with [`Error::Compacted`] if `from` is below the compacted revision.
    pub fn events_since(
        self,
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<EventBatch, Error> {
        self.0
            .until_consistent(|| self.try_events(None, from, max_revisions, max_bytes))
    }

    /// Like [`History::events_since`], but may skip the transactions that change no key of `ranges`.
    pub fn events_in(
        self,
        ranges: &[KeyRange<&[u8]>],
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<EventBatch, Error> {
        // The index may not know the key of a corrupt record.
        let ranges = (!self.0.corrupt.was_ever_seen()).then_some(ranges);
        self.0
            .until_consistent(|| self.try_events(ranges, from, max_revisions, max_bytes))
    }

    /// Returns `None` if the database was replaced during the read.
    fn try_events(
        self,
        ranges: Option<&[KeyRange<&[u8]>]>,
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<Option<EventBatch>, Error> {
        let state = self.0.read();
        let current = state.current;
        let values = state.values();
        let epoch = state.epoch;
        let from = from.max(1);
        if state.is_rebuilding {
            return Err(Error::Rebuilding);
        }
        if from < state.compacted {
            return Err(Error::Compacted);
        }
        if from > current {
            return Ok(Some(EventBatch {
                transactions: Vec::new(),
                next: from,
                current,
            }));
        }
        let pin = self.0.pins.pin(from);
        let changed = ranges.and_then(|ranges| Changed::since(&state.tree, ranges, from));
        drop(state);
        let mut covered = from..current.saturating_add(1);
        let runs = match changed {
            Some(changed) => changed.runs(&mut covered, max_revisions.max(1)),
            None => vec![covered.clone()],
        };
        let batch = EventBatch {
            transactions: Vec::new(),
            next: covered.end,
            current,
        };
        let mut collector = Collector {
            batch,
            open: Vec::new(),
            open_revision: from,
            bytes: 0,
            checksums: Vec::new(),
        };
        let malformed = collector.read(&values, &runs, max_revisions, max_bytes)?;
        drop(pin);
        if self.0.is_replaced(&values, epoch) {
            return Ok(None);
        }
        collector.close();
        let mut batch = collector.batch;
        let Some(mut corrupt) = self.verify(&batch, &collector.checksums, epoch) else {
            return Ok(None);
        };
        if let Some(position) = malformed {
            self.0.corruption().suspect(epoch, &position);
            // The record may belong to the last transaction that was read.
            let last = Revision::new(collector.open_revision, 0);
            corrupt = corrupt.or(Some(last));
        }
        match corrupt {
            None => Ok(Some(batch)),
            // Earlier transactions are intact, and a watcher that needs only those must not fail.
            Some(revision) if revision.main > from => {
                batch.transactions.retain(|(main, _)| *main < revision.main);
                batch.next = revision.main;
                Ok(Some(batch))
            }
            Some(revision) => Err(Error::CorruptRecord(revision)),
        }
    }

    /// Compares the checksums of the events' records with the index and registers corrupt records.
    /// Returns the first one that must not be served, or the outer `None` if the database was
    /// replaced meanwhile.
    #[allow(clippy::option_option)] // the outer `Option` is the retry signal of `try_events`
    fn verify(self, batch: &EventBatch, checksums: &[u32], epoch: u64) -> Option<Option<Revision>> {
        let events = batch.transactions.iter().flat_map(|(main, events)| {
            let revision = |event: &Event| Revision::new(*main, event.sub);
            events.iter().map(move |event| (revision(event), event))
        });
        let events: Vec<_> = events.zip(checksums).collect();
        let mut corrupt = Vec::new();
        for chunk in events.chunks(CHECKSUMS_PER_LOCK) {
            let state = self.0.read();
            if state.epoch != epoch {
                return None;
            }
            for ((revision, event), checksum) in chunk {
                let tombstone = event.kind == EventKind::Delete;
                let entry = state.tree.get(&event.key);
                let is_intact =
                    match entry.and_then(|entry| entry.checksum_of(*revision, tombstone)) {
                        Some(expected) => expected == **checksum,
                        // A compaction may have removed the change from the index; otherwise the record's key is corrupt.
                        None => revision.main <= state.compacted,
                    };
                corrupt.extend((!is_intact).then_some((*revision, tombstone)));
            }
        }
        for (revision, tombstone) in &corrupt {
            self.0
                .corruption()
                .suspect(epoch, revision.key(*tombstone).as_ref());
        }
        let first = corrupt.first().filter(|_| !self.0.config.serve_corrupt);
        Some(first.map(|(revision, _)| *revision))
    }
}
