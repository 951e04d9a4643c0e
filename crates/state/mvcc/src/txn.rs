//! Write transactions.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use api::RawKv;
use backend::Bucket;
use bytes::Bytes;

use crate::index::{Entry, KeyMeta, Stamp};
use crate::record;
use crate::rows::{self, Row};
use crate::shortlist::Shortlist;
use crate::span::{Keys, Span};
use crate::state::{State, ValueSource};
use crate::{Error, Event, EventKind, RangeOptions, RangeResult, Revision, Store, Writer};

/// Number of changes inserted into the index per lock acquisition.
const CHANGES_PER_LOCK: usize = 512;

/// A deleted key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The key.
    pub key: Bytes,
    /// The deleted pair. [`WriteTxn::delete_range`] sets it only if the pair was in memory.
    pub prev: Option<RawKv>,
}

/// The outcome of a transaction.
#[derive(Clone, Debug)]
pub struct TxnOutcome {
    /// The store revision after the transaction. It is incremented only if something changed.
    pub revision: i64,
    /// The changes in order.
    pub events: Arc<[Event]>,
}

struct Change {
    event: Event,
    /// The stored record. For a deletion it differs from the event's pair.
    record: Bytes,
    /// CRC-32C of `record`.
    checksum: u32,
    revision: Revision,
    /// The key's state after the change; `None` after a deletion.
    meta: Option<KeyMeta>,
}

struct Latest {
    /// The index in `changes` of the key's latest change.
    change: usize,
    /// Whether the key existed before the transaction.
    existed: bool,
}

/// A write transaction. Its own reads see its changes, and other readers see them after
/// [`WriteTxn::finish`]. Dropping it unfinished has no side effects.
pub struct WriteTxn<'a> {
    writer: &'a mut Writer,
    backend: &'a mut backend::Writer,
    base: i64,
    changes: Vec<Change>,
    latest: BTreeMap<Bytes, Latest>,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn new(writer: &'a mut Writer, backend: &'a mut backend::Writer) -> Self {
        let base = writer.current();
        Self {
            writer,
            backend,
            base,
            changes: Vec::new(),
            latest: BTreeMap::new(),
        }
    }

    fn store(&self) -> &Arc<Store> {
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

    /// Returns the backend writer, for records in other buckets, such as leases.
    pub fn backend(&mut self) -> &mut backend::Writer {
        self.backend
    }

    /// Returns a key's metadata without reading its value.
    pub fn meta(&self, key: &[u8]) -> Option<KeyMeta> {
        match self.latest.get(key) {
            Some(latest) => self.changes[latest.change].meta,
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
        match self.latest.get(key) {
            Some(latest) => self.own_row(latest, false),
            None => self.store().row_at(key, self.base),
        }
    }

    fn own_row(&self, latest: &Latest, from_index: bool) -> Option<Row> {
        let change = &self.changes[latest.change];
        let meta = change.meta?;
        let kv = if from_index {
            rows::without_value(&change.event.key, meta)
        } else {
            change.event.kv.clone()
        };
        Some(Row { meta, kv: Some(kv) })
    }

    /// Loads uncached values. The writer always reads the live database.
    fn load(&self, rows: &mut [Row]) -> Result<(), Error> {
        if rows.iter().all(|row| row.kv.is_some()) {
            return Ok(());
        }
        let values = ValueSource::Live(Arc::clone(self.backend.backend()));
        let epoch = self.store().read().epoch;
        rows::load(self.store(), epoch, &values, rows).map(drop)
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
        self.writer.counts.range();
        let revision = self.revision();
        if options.revision > revision {
            return Err(Error::FutureRev);
        }
        let own = self.changed() && (options.revision <= 0 || options.revision == revision);
        if !own {
            let result = self.store().range(key, end, options)?;
            return Ok(RangeResult { revision, ..result });
        }
        let (rows, count) = self.collect(Keys::new(key, end), options);
        let mut load = |rows: &mut [Row]| self.load(rows);
        let (kvs, more) = rows::finalize(rows, options, &mut load)?;
        Ok(RangeResult {
            revision,
            kvs,
            count: count as i64,
            more,
        })
    }

    /// Returns the rows and the count of a range, including this transaction's changes.
    fn collect(&self, keys: Keys<'_>, options: &RangeOptions) -> (Vec<Row>, usize) {
        let from_index = options.needs_no_records();
        let limit = if options.count_only {
            0
        } else {
            options.read_limit()
        };
        match keys {
            Keys::One(key) => {
                let row = match self.latest.get(key) {
                    Some(latest) => self.own_row(latest, from_index),
                    None => self
                        .store()
                        .read()
                        .tree
                        .get(key)
                        .and_then(|e| Row::of(e, self.base, from_index)),
                };
                let count = usize::from(row.is_some());
                (row.into_iter().take(limit).collect(), count)
            }
            Keys::Span(span) => {
                let mut rows = Vec::new();
                if limit > 0 {
                    let shortlist = Shortlist::new(options, || self.own_range(span).count());
                    self.each(span, from_index, shortlist, &mut |_, row| {
                        rows.push(row);
                        if rows.len() < limit {
                            ControlFlow::Continue(())
                        } else {
                            ControlFlow::Break(())
                        }
                    });
                }
                (rows, self.count(span))
            }
        }
    }

    fn own_range(&self, span: Span<'_>) -> impl Iterator<Item = (&Bytes, &Latest)> {
        let empty = span.is_empty();
        let upper = span.end.map_or(Bound::Unbounded, Bound::Excluded);
        let range = (!empty).then(|| {
            self.latest
                .range::<[u8], _>((Bound::Included(span.start), upper))
        });
        range.into_iter().flatten()
    }

    fn count(&self, span: Span<'_>) -> usize {
        let before = self.store().count_at(span, self.base);
        let change: isize = self
            .own_range(span)
            .map(|(_, latest)| {
                isize::from(self.changes[latest.change].meta.is_some())
                    - isize::from(latest.existed)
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
        let mut own = self.own_range(span).peekable();
        let mut flow =
            self.store()
                .each_at(span, self.base, from_index, shortlist, &mut |key, row| {
                    while let Some((k, latest)) = own.next_if(|(k, _)| k[..] < *key) {
                        if let Some(row) = self.own_row(latest, from_index) {
                            visit(k, row)?;
                        }
                    }
                    match own.next_if(|(k, _)| k[..] == *key) {
                        Some((_, latest)) => match self.own_row(latest, from_index) {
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
            if let Some(row) = self.own_row(latest, from_index) {
                flow = visit(key, row);
            }
        }
    }

    /// Puts a key. Returns the revision of this transaction.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> i64 {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.writer.counts.put(key.len() + value.len());
        let old = self.row(key);
        let revision = self.next_revision();
        let create = old.as_ref().map_or(revision.main, |row| row.meta.create);
        let version = old.as_ref().map_or(1, |row| row.meta.version + 1);
        let put = record::encode_put(key, create, revision.main, version, value, lease);
        let record = put.kv.encoded().clone();
        let checksum = crc32c::crc32c(&record);
        let meta = KeyMeta {
            modified: revision,
            create,
            version,
            checksum,
        };
        let event = Event {
            kind: EventKind::Put,
            key: put.key,
            kv: put.kv,
            create: create == revision.main,
            prev: old.as_ref().and_then(|row| row.kv.clone()),
            sub: revision.sub,
        };
        self.record(
            Change {
                event,
                record,
                checksum,
                revision,
                meta: Some(meta),
            },
            old.is_some(),
        );
        revision.main
    }

    fn next_revision(&self) -> Revision {
        Revision::new(self.base + 1, self.changes.len() as i64)
    }

    fn record(&mut self, change: Change, existed: bool) {
        let index = self.changes.len();
        let latest = self
            .latest
            .entry(change.event.key.clone())
            .or_insert(Latest {
                change: index,
                existed,
            });
        latest.change = index;
        self.changes.push(change);
    }

    /// Deletes the keys of a range in ascending order. Uncached previous values are not loaded.
    pub fn delete_range(&mut self, key: &[u8], end: &[u8]) -> Vec<Deleted> {
        self.writer.counts.delete();
        let rows = self.rows_to_delete(key, end);
        self.delete_rows(rows)
    }

    /// Like [`WriteTxn::delete_range`], but every deleted pair is returned.
    pub fn delete_range_with_prev(
        &mut self,
        key: &[u8],
        end: &[u8],
    ) -> Result<Vec<Deleted>, Error> {
        self.writer.counts.delete();
        self.writer.counts.range();
        let (keys, mut rows): (Vec<_>, Vec<_>) = self.rows_to_delete(key, end).into_iter().unzip();
        self.load(&mut rows)?;
        Ok(self.delete_rows(keys.into_iter().zip(rows).collect()))
    }

    fn rows_to_delete(&self, key: &[u8], end: &[u8]) -> Vec<(Vec<u8>, Row)> {
        match Keys::new(key, end) {
            Keys::One(key) => self
                .row(key)
                .map(|row| (key.to_vec(), row))
                .into_iter()
                .collect(),
            Keys::Span(span) => {
                let mut rows = Vec::new();
                self.each(span, false, Shortlist::All, &mut |key, row| {
                    rows.push((key.to_vec(), row));
                    ControlFlow::Continue(())
                });
                rows
            }
        }
    }

    fn delete_rows(&mut self, rows: Vec<(Vec<u8>, Row)>) -> Vec<Deleted> {
        let mut deleted = Vec::with_capacity(rows.len());
        for (key, row) in rows {
            let revision = self.next_revision();
            let (pair, record) = record::encode_delete(&key, revision.main);
            let event = Event {
                kind: EventKind::Delete,
                key: pair.key,
                kv: pair.kv,
                create: false,
                prev: row.kv.clone(),
                sub: revision.sub,
            };
            deleted.push(Deleted {
                key: event.key.clone(),
                prev: row.kv,
            });
            self.record(
                Change {
                    event,
                    checksum: crc32c::crc32c(&record),
                    record,
                    revision,
                    meta: None,
                },
                true,
            );
        }
        deleted
    }

    /// Finishes the transaction: writes its changes to the backend, publishes them to the event
    /// sink, and then makes them visible to readers atomically.
    pub fn finish(self) -> TxnOutcome {
        let revision = self.revision();
        let Self {
            writer,
            backend,
            changes,
            ..
        } = self;
        if changes.is_empty() {
            return TxnOutcome {
                revision,
                events: Arc::default(),
            };
        }
        let records = changes.iter().map(|change| {
            let key = change.revision.key(change.meta.is_none());
            writer.add_to_digest(key.as_ref(), change.checksum);
            (key, change.record.clone())
        });
        backend.put_all(Bucket::Key, records);
        let events: Arc<[Event]> = changes.iter().map(|change| change.event.clone()).collect();
        if let Some(sink) = writer.store().sink() {
            sink.publish(revision, events.clone());
        }
        publish(writer.store(), &changes, revision);
        writer.set_current(revision);
        TxnOutcome { revision, events }
    }
}

/// Inserts changes into the index in chunks. Readers ignore changes above the visible revision,
/// which advances only with the last chunk.
fn publish(store: &Store, changes: &[Change], revision: i64) {
    let mut rest = changes.chunks(CHANGES_PER_LOCK).peekable();
    while let Some(chunk) = rest.next() {
        let mut state = store.write();
        for change in chunk {
            state.apply(change);
        }
        if rest.peek().is_none() {
            store.set_current(&mut state, revision);
        }
        state.shrink_cache();
    }
}

impl State {
    fn apply(&mut self, change: &Change) {
        let kv = &change.event.kv;
        let cached = (change.meta.is_some() && self.cache.admits(kv)).then(|| kv.clone());
        if let Some(kv) = &cached {
            self.cache.added(kv);
        }
        self.revisions += 1;
        let mut cached = Some(cached);
        let mut old = None;
        let stamp = Stamp::new(change.revision, change.checksum);
        let put = change.meta.is_some();
        self.tree
            .upsert(&change.event.key, &mut |entry| match entry {
                Some(entry) => {
                    old = entry.set_cached(cached.take().flatten());
                    if put {
                        entry.put(stamp);
                    } else {
                        entry.tombstone(stamp);
                    }
                    None
                }
                None => {
                    let mut entry = Entry::new(&change.event.key, stamp);
                    entry.set_cached(cached.take().flatten());
                    Some(entry)
                }
            });
        self.cache.removed(old.as_ref());
    }
}
