//! Write transactions.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

use api::{KeyRange, RawKv};
use backend::Bucket;

use crate::changes::{self, Changes, Detail, Latest};
use crate::collector::{Collector, Query};
use crate::index::{Entry, Finger, KeyMeta, Stamp};
use crate::rows::{self, Row};
use crate::shortlist::Shortlist;
use crate::span::{Span, with_span};
use crate::state::{State, ValueSource};
use crate::{
    Deferral, Error, Event, EventKind, RangeOptions, RangeResult, Revision, Store, Writer,
};

/// Number of changes inserted into the index per lock acquisition.
const CHANGES_PER_LOCK: usize = 512;
/// Maximum size of the previous pairs that one transaction loads for its events.
const MAX_LOADED_PREVIOUS_BYTES: usize = 4 << 20;

/// The outcome of a transaction.
#[derive(Clone, Debug)]
pub struct TxnOutcome {
    /// The store revision after the transaction. It is incremented only if something changed.
    pub revision: i64,
    /// The changes in order.
    pub events: Arc<[Event]>,
}

/// A write transaction. Its own reads see its changes, and other readers see them after
/// [`WriteTxn::finish`]. Dropping it unfinished has no side effects.
pub struct WriteTxn<'a> {
    writer: &'a mut Writer,
    backend: &'a mut backend::Writer,
    base: i64,
    changes: Changes,
    /// What is left of [`MAX_LOADED_PREVIOUS_BYTES`].
    room_for_previous: Cell<usize>,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn new(writer: &'a mut Writer, backend: &'a mut backend::Writer) -> Self {
        let base = writer.current();
        debug_assert_eq!(base, writer.store().current_revision());
        Self {
            writer,
            backend,
            base,
            changes: Changes::new(base + 1),
            room_for_previous: Cell::new(MAX_LOADED_PREVIOUS_BYTES),
        }
    }

    /// Returns the store, which lacks the changes of this transaction.
    pub fn store(&self) -> &Arc<Store> {
        self.writer.store()
    }

    /// Returns the store revision before the transaction.
    pub fn base_revision(&self) -> i64 {
        self.base
    }

    /// Returns the revision that this transaction's reads see: the base revision, plus one after
    /// the first change.
    pub fn revision(&self) -> i64 {
        self.base + i64::from(self.changed())
    }

    /// Returns whether the transaction has changed anything.
    pub fn changed(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns the number of puts and deletions so far.
    pub fn change_count(&self) -> usize {
        self.changes.len()
    }

    /// Returns a key's metadata without reading its value.
    pub fn meta(&self, key: &[u8]) -> Option<KeyMeta> {
        match self.changes.latest(key) {
            Some(latest) => self.changes.meta(latest),
            None => self
                .store()
                .read()
                .tree
                .get(key)
                .and_then(|entry| entry.at(self.base)),
        }
    }

    /// Like [`WriteTxn::meta`], but counts as a read in [`crate::OpCounts`].
    pub fn read_meta(&self, key: &[u8]) -> Option<KeyMeta> {
        self.writer.counts.range();
        self.meta(key)
    }

    /// Returns a key's row, whose pair may still have to be loaded.
    fn row(&self, key: &[u8]) -> Option<Row> {
        match self.changes.latest(key) {
            Some(latest) => self.own_row(latest, false),
            None => self.store().row_at(key, self.base),
        }
    }

    fn own_row(&self, latest: Latest, from_index: bool) -> Option<Row> {
        let meta = self.changes.meta(latest)?;
        let event = self.changes.event(latest);
        let kv = if from_index {
            rows::without_value(&event.key, meta)
        } else {
            event.kv.clone()
        };
        Some(Row {
            meta,
            kv: Some(kv),
            is_hot: false,
        })
    }

    /// Loads uncached values. The writer always reads the live database.
    fn load(&self, rows: &mut [Row]) -> Result<(), Error> {
        if rows.iter().all(|row| row.kv.is_some()) {
            return Ok(());
        }
        let values = ValueSource::Live(Arc::clone(self.backend.backend()));
        let epoch = self.store().read().epoch;
        rows::load(self.store(), epoch, &values, rows, rows.len()).map(drop)
    }

    /// Returns the pair that a change replaces, for its event. Loading it here saves each watcher a
    /// read, which a compaction could also overtake. It is optional, so it neither waits for the
    /// disk nor fails.
    fn previous(&self, row: Row) -> Option<RawKv> {
        if row.kv.is_some() {
            return row.kv;
        }
        let room = self
            .room_for_previous
            .get()
            .checked_sub(row.meta.size as usize)?;
        if !self.store().sink()?.wants_previous() || !self.backend.backend().fits_in_page_cache() {
            return None;
        }
        self.room_for_previous.set(room);
        let mut rows = [row];
        self.load(&mut rows).ok()?;
        let [row] = rows;
        row.kv
    }

    /// Returns a key's current pair.
    pub fn get(&self, key: &[u8]) -> Result<Option<RawKv>, Error> {
        self.writer.counts.range();
        let Some(row) = self.row(key) else {
            return Ok(None);
        };
        let mut rows = [row];
        self.load(&mut rows)?;
        let [row] = rows;
        Ok(row.kv)
    }

    /// Reads a range like [`Store::range`]. A read at the current revision sees this transaction's
    /// changes.
    pub fn range(
        &self,
        key: &[u8],
        end: &[u8],
        options: &RangeOptions,
    ) -> Result<RangeResult, Error> {
        self.range_deferring(key, end, options, &mut Deferral::never())
    }

    /// Like [`WriteTxn::range`], but defers the pairs that exceed the allowance of `deferral`. They
    /// can be read once the transaction has finished, and do not show its later changes.
    pub fn range_deferring(
        &self,
        key: &[u8],
        end: &[u8],
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<RangeResult, Error> {
        self.writer.counts.range();
        let revision = self.revision();
        if options.revision > revision {
            return Err(Error::FutureRev);
        }
        let own = self.changed() && (options.revision <= 0 || options.revision == revision);
        if !own {
            let result = self.store().range_deferring(key, end, options, deferral)?;
            return Ok(RangeResult { revision, ..result });
        }
        with_span(KeyRange::new(key, end), |span| {
            let pairs = match self.collect(span, options, deferral)? {
                None => self.collect(span, options, &mut Deferral::never())?,
                pairs => pairs,
            };
            Ok(RangeResult {
                revision,
                count: self.count(span) as i64,
                ..pairs.unwrap_or_default()
            })
        })
    }

    /// Reads a range with this transaction's changes; see [`Collector::finish`] for the result.
    fn collect(
        &self,
        span: Span<'_>,
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<Option<RangeResult>, Error> {
        if options.count_only {
            return Ok(Some(RangeResult::default()));
        }
        let start = self.start_of_last_keys(span, options);
        let span = Span {
            start: start.as_deref().unwrap_or(span.start),
            end: span.end,
        };
        let query = Query {
            span,
            at: Revision::new(self.revision(), self.changes.len() as i64 - 1),
            epoch: self.store().read().epoch,
            options,
        };
        let values = ValueSource::Live(Arc::clone(self.backend.backend()));
        let mut collector = Collector::new(self.store(), &values, query, deferral);
        let shortlist = Shortlist::new(options, || self.changes.range(span).count());
        self.each(
            span,
            options.needs_no_records(),
            shortlist,
            &mut |key, row| collector.add(key, row.meta, || row),
        );
        collector.finish()
    }

    /// Returns the lowest key that a descending read with a limit must visit.
    fn start_of_last_keys(&self, span: Span<'_>, options: &RangeOptions) -> Option<Vec<u8>> {
        // One more key determines `more`, and each change may have deleted one.
        let limit = options.last_keys()?;
        let count = limit.saturating_add(1 + self.changes.range(span).count());
        let index = self.store().read().tree.clone();
        let start = index.start_of_last(span, self.base, count);
        start.map(<[u8]>::to_vec)
    }

    fn count(&self, span: Span<'_>) -> usize {
        let before = self.store().count_at(span, self.base);
        let change: isize = self
            .changes
            .range(span)
            .map(|(_, latest)| {
                isize::from(self.changes.meta(*latest).is_some()) - isize::from(latest.existed)
            })
            .sum();
        before.saturating_add_signed(change)
    }

    /// Visits the live keys of a span in order: those that this transaction has changed, and the
    /// others that are on the shortlist.
    fn each(
        &self,
        span: Span<'_>,
        from_index: bool,
        shortlist: Shortlist<'_>,
        visit: &mut dyn FnMut(&[u8], Row) -> ControlFlow<()>,
    ) {
        let mut own = self.changes.range(span).peekable();
        let mut flow =
            self.store()
                .each_at(span, self.base, from_index, shortlist, &mut |key, row| {
                    while let Some((k, latest)) = own.next_if(|(k, _)| k[..] < *key) {
                        if let Some(row) = self.own_row(*latest, from_index) {
                            visit(k, row)?;
                        }
                    }
                    match own.next_if(|(k, _)| k[..] == *key) {
                        Some((_, latest)) => match self.own_row(*latest, from_index) {
                            Some(row) => visit(key, row),
                            None => ControlFlow::Continue(()),
                        },
                        None => visit(key, row),
                    }
                });
        for (key, latest) in own {
            if flow.is_break() {
                return;
            }
            if let Some(row) = self.own_row(*latest, from_index) {
                flow = visit(key, row);
            }
        }
    }

    /// Puts a key. Returns the revision of this transaction.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> i64 {
        let key = key.as_ref();
        let value = value.as_ref();
        self.writer.counts.put(key.len() + value.len());
        let row = self.row(key);
        let old = row.as_ref().map(|row| row.meta);
        let prev = row.and_then(|row| self.previous(row));
        self.changes.put(key, value, lease, old, prev);
        self.revision()
    }

    /// Deletes the keys of a range in ascending order, and returns their events, which may lack
    /// their previous pairs.
    pub fn delete_range(&mut self, key: &[u8], end: &[u8]) -> &[Event] {
        self.writer.counts.delete();
        let deletions = self.deletions(KeyRange::new(key, end));
        self.changes.append(deletions)
    }

    /// Deletes distinct keys in the given order, as a [`WriteTxn::delete_range`] for each would.
    pub fn delete_keys<K: AsRef<[u8]>>(&mut self, keys: &[K]) {
        let mut deletions = self.changes.continuation(keys.len());
        let index = self.store().read().tree.clone();
        let mut finger = Finger::new(&index);
        for key in keys.iter().map(K::as_ref) {
            self.writer.counts.delete();
            let row = match self.changes.latest(key) {
                Some(latest) => self.own_row(latest, false),
                None => finger
                    .get(key)
                    .and_then(|entry| Row::of(entry, self.base, false)),
            };
            if let Some(row) = row {
                deletions.delete(key, self.previous(row));
            }
        }
        self.changes.append(deletions);
    }

    /// Returns the changes that delete `keys`.
    fn deletions(&self, keys: KeyRange<&[u8]>) -> Changes {
        let span = Span::of(keys);
        let count = span.map_or(1, |span| self.store().count_at(span, self.base));
        let mut deletions = self.changes.continuation(count);
        let mut delete = |key: &[u8], row: Row| {
            deletions.delete(key, self.previous(row));
            ControlFlow::Continue(())
        };
        match span {
            None => _ = self.row(keys.key).map(|row| delete(keys.key, row)),
            Some(span) => self.each(span, false, Shortlist::All, &mut delete),
        }
        deletions
    }

    /// Finishes the transaction: writes its changes to the backend, passes them to the event
    /// sink, and then makes them visible to readers atomically.
    pub fn finish(self) -> TxnOutcome {
        let revision = self.revision();
        let writer = self.writer;
        let backend = self.backend;
        let (events, details) = self.changes.into_parts();
        if events.is_empty() {
            let events = Arc::default();
            return TxnOutcome { revision, events };
        }
        debug_assert_eq!(events.len(), details.len());
        debug_assert!(events.iter().zip(0..).all(|(event, sub)| event.sub == sub));
        debug_assert!(
            events
                .iter()
                .all(|event| event.kv.mod_revision() == revision)
        );
        // This frees the vector, whose memory the next steps can reuse.
        let events: Arc<[Event]> = events.into();
        let records = events.iter().zip(&details).map(|(event, detail)| {
            let key = Revision::new(revision, event.sub).key(event.kind == EventKind::Delete);
            writer.add_to_digest(key.as_ref(), detail.checksum);
            (key, changes::stored_record(event))
        });
        backend.put_all(Bucket::Key, records);
        if let Some(sink) = writer.store().sink() {
            sink.on_events(revision, events.clone());
        }
        writer.live_digest ^= index_changes(writer.store(), &events, &details, revision);
        writer.set_current(revision);
        TxnOutcome { revision, events }
    }
}

/// Inserts changes into the index in chunks. Readers ignore changes above the visible revision,
/// which advances only with the last chunk. Returns the change of [`Writer::live_digest`].
fn index_changes(store: &Store, events: &[Event], details: &[Detail], revision: i64) -> u64 {
    let mut digest = 0;
    let stamp = |event: &Event| {
        let checksum = details[event.sub as usize].checksum;
        Stamp::new(Revision::new(revision, event.sub), checksum)
            .with_size(changes::stored_len(event))
    };
    let mut chunks = events.chunks(CHANGES_PER_LOCK).peekable();
    while let Some(mut rest) = chunks.next() {
        let mut state = store.write();
        debug_assert_eq!(
            state.current + 1,
            revision,
            "revisions become visible in order"
        );
        state.revisions += rest.len();
        while let Some(event) = rest.first() {
            if event.kind == EventKind::Put {
                state.put(event, stamp(event), &mut digest);
                rest = &rest[1..];
            } else {
                rest = &rest[state.delete_run(rest, &stamp, &mut digest)..];
            }
        }
        if chunks.peek().is_none() {
            store.set_current(&mut state, revision);
        }
        state.shrink_cache();
    }
    digest
}

impl State {
    /// Applies a put. Its value is cached if the previous one was, or if the cache wants any write.
    fn put(&mut self, event: &Event, stamp: Stamp, digest: &mut u64) {
        *digest ^= stamp.digest();
        let cache = &mut self.cache;
        self.tree.upsert(&event.key, &mut |entry| {
            let was_cached = entry.as_ref().is_some_and(|entry| entry.cached().is_some());
            let is_cached = (was_cached || cache.is_small() || cache.keeps_writes)
                && cache.has_room_for(&event.kv);
            let cached = is_cached.then(|| event.kv.clone());
            if is_cached {
                cache.added(&event.kv);
            }
            let Some(entry) = entry else {
                let mut entry = Entry::new(&event.key, stamp);
                entry.set_cached(cached);
                return Some(entry);
            };
            cache.removed(entry.set_cached(cached).as_ref());
            if !is_cached {
                entry.mark_unused();
            }
            *digest ^= entry.live_digest();
            entry.put(stamp);
            None
        });
    }

    /// Applies the leading deletions of `events` whose keys share a leaf. Returns their number.
    fn delete_run(
        &mut self,
        events: &[Event],
        stamp: &dyn Fn(&Event) -> Stamp,
        digest: &mut u64,
    ) -> usize {
        let deletions = events
            .iter()
            .take_while(|event| event.kind == EventKind::Delete);
        let keys = deletions.map(|event| &event.key[..]);
        let mut stamps = events.iter().map(stamp);
        let applied = self.tree.change_run(keys, &mut |entry| {
            self.cache.removed(entry.set_cached(None).as_ref());
            if let Some(stamp) = stamps.next() {
                debug_assert!(entry.is_live());
                *digest ^= entry.live_digest();
                entry.tombstone(stamp);
            }
        });
        debug_assert!(applied > 0, "only live keys are deleted");
        applied.max(1)
    }
}
