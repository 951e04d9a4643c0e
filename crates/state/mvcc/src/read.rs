//! Range reads.

use std::ops::ControlFlow;

use api::KeyRange;

use crate::collector::{Collector, Query};
use crate::index::{Leaves, Tree};
use crate::rows::{self, Row};
use crate::shortlist::Shortlist;
use crate::span::{Span, with_span};
use crate::state::ValueSource;
use crate::{Deferral, Error, RangeOptions, RangeResult, Revision, Store};

/// Number of index leaves that a read takes in its first step. Each further step doubles it.
const FIRST_STEP_LEAVES: usize = 2;
/// Maximum number of index leaves per step. Taking one costs less than a microsecond.
const MAX_STEP_LEAVES: usize = 512;
/// Number of values offered to the cache per lock acquisition.
const CACHE_FILLS_PER_LOCK: usize = 16;

/// Returns the number of leaves for the next step.
fn next_step_leaves(leaves: usize) -> usize {
    (leaves * 2).min(MAX_STEP_LEAVES)
}

impl Store {
    /// Reads a range of keys, and defers the pairs that exceed the allowance of `deferral`. An empty
    /// `end` selects `key` alone, and `\0` selects all keys from `key` on. Otherwise `end` is exclusive.
    ///
    /// Fails with [`Error::Compacted`] or [`Error::FutureRev`] if the requested revision cannot be
    /// read, and with [`Error::Rebuilding`] while the index is being rebuilt.
    pub fn range_deferring(
        &self,
        key: &[u8],
        end: &[u8],
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<RangeResult, Error> {
        let keys = KeyRange::new(key, end);
        let mut result = self.try_range(keys, options, deferral)?;
        loop {
            match result {
                Some(result) => return Ok(result),
                None => result = self.try_range(keys, options, &mut Deferral::never())?,
            }
        }
    }

    /// Returns the number of records of a range, including old and deleted versions. That bounds
    /// the number of keys that a read at any revision visits.
    pub fn count_records(&self, key: &[u8], end: &[u8]) -> u64 {
        let span = Span::of(KeyRange::new(key, end));
        span.map_or(1, |span| self.read().tree.usage(span).records)
    }

    /// Returns whether a read will find its keys by their create revisions, without a scan.
    pub fn has_create_order(&self, key: &[u8], end: &[u8], options: &RangeOptions) -> bool {
        Span::of(KeyRange::new(key, end)).is_some_and(|span| self.orders.serves(span, options))
    }

    /// Returns `None` if the database was replaced during the read, or if its pairs cannot be
    /// deferred.
    fn try_range(
        &self,
        keys: KeyRange<&[u8]>,
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<Option<RangeResult>, Error> {
        match Span::of(keys) {
            None => self.try_one(keys.key, options, deferral),
            Some(span) => self.try_span(span, options, deferral),
        }
    }

    fn try_one(
        &self,
        key: &[u8],
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<Option<RangeResult>, Error> {
        let state = self.read();
        let at = state.resolve(options.revision)?;
        let found = state
            .tree
            .get(key)
            .and_then(|entry| Some((entry, entry.at(at)?)));
        let mut result = RangeResult {
            revision: state.current,
            count: found.is_some().into(),
            ..RangeResult::default()
        };
        let is_wanted = |meta| !options.count_only && rows::passes(meta, options);
        let Some(&(entry, meta)) = found.as_ref().filter(|(_, meta)| is_wanted(meta)) else {
            return Ok(Some(result));
        };
        if options.keys_only || !deferral.try_spend(meta.size as usize, &self.config.responses) {
            drop(state);
            return with_span(KeyRange::new(key, b""), |span| {
                self.try_span(span, options, deferral)
            });
        }
        let mut rows = [Row::new(entry, meta, false)];
        // A cached value needs neither a pin nor the backend.
        if rows[0].kv.is_none() {
            let epoch = state.epoch;
            let values = state.values();
            let _pin = self.pins.pin(at);
            drop(state);
            let loaded = self.load(epoch, &values, &mut rows);
            if self.unless_replaced(loaded, &values, epoch)?.is_none() {
                return Ok(None);
            }
        }
        result.kvs = rows.into_iter().filter_map(|row| row.kv).collect();
        Ok(Some(result))
    }

    fn try_span(
        &self,
        span: Span<'_>,
        options: &RangeOptions,
        deferral: &mut Deferral,
    ) -> Result<Option<RangeResult>, Error> {
        let state = self.read();
        let epoch = state.epoch;
        let at = state.resolve(options.revision)?;
        let revision = state.current;
        // Do nothing slow under the lock. Large ranges run on low-priority threads, and one that is
        // preempted here would block every write.
        let index = state.tree.clone();
        let reading = (!options.count_only).then(|| (self.pins.pin(at), state.values()));
        drop(state);
        let count = self.counts.count(&index, epoch, span, at).keys as i64;
        let Some((pin, values)) = reading else {
            return Ok(Some(RangeResult {
                revision,
                count,
                ..RangeResult::default()
            }));
        };
        // One more key than the limit determines `more`.
        let last = options.last_keys().map(|limit| limit.saturating_add(1));
        let start = last.and_then(|count| index.start_of_last(span, at, count).map(<[u8]>::to_vec));
        let span = Span {
            start: start.as_deref().unwrap_or(span.start),
            end: span.end,
        };
        let few = self
            .orders
            .leaves(self, &index, epoch, span, at, Shortlist::new(options, || 0));
        let leaves = few.unwrap_or_else(|| index.leaves_at(span, at, FIRST_STEP_LEAVES));
        drop(index);
        let at = Revision::end_of(at);
        let mut collector = Collector::new(
            self,
            &values,
            Query {
                span,
                at,
                epoch,
                options,
            },
            deferral,
        );
        collector.expect(count as usize);
        if self.scan(&mut collector, Some(leaves)).is_none() {
            return Ok(None);
        }
        let result = collector.finish();
        drop(pin);
        let pairs = self.unless_replaced(result, &values, epoch)?.flatten();
        Ok(pairs.map(|pairs| RangeResult {
            revision,
            count,
            ..pairs
        }))
    }

    /// Passes the keys of the collector's query to it, a chunk of leaves at a time, starting with
    /// `first` if the caller has them. Returns `None` if the database was replaced.
    pub(crate) fn scan(
        &self,
        collector: &mut Collector<'_>,
        mut first: Option<Leaves>,
    ) -> Option<()> {
        let Query {
            span,
            at,
            epoch,
            options,
        } = collector.query();
        let shortlist = Shortlist::new(options, || 0);
        let mut next = None::<Box<[u8]>>;
        let mut max = FIRST_STEP_LEAVES;
        loop {
            let start = next.as_deref().unwrap_or(span.start);
            let span = Span { start, ..span };
            let leaves = match first.take() {
                Some(leaves) => leaves,
                None => self.index(epoch)?.leaves_at(span, at.last_complete(), max),
            };
            let flow = shortlist.visit(&leaves, span, at, &mut |entry| {
                let Some(meta) = entry.after(at) else {
                    return ControlFlow::Continue(());
                };
                collector.add(entry.key(), meta, || Row::for_read(entry, meta, options))
            });
            if flow.is_break() || leaves.next.is_none() {
                return Some(());
            }
            next = leaves.next;
            max = next_step_leaves(max);
        }
    }

    /// Returns a clone of the index, which the caller should drop soon, or `None` if the database
    /// was replaced since `epoch`.
    pub(crate) fn index(&self, epoch: u64) -> Option<Tree> {
        let state = self.read();
        (state.epoch == epoch && !state.is_rebuilding).then(|| state.tree.clone())
    }

    /// Returns the source of the records, or `None` if the database was replaced since `epoch`.
    pub(crate) fn values(&self, epoch: u64) -> Option<ValueSource> {
        let state = self.read();
        (state.epoch == epoch).then(|| state.values())
    }

    /// Passes on a read's result, but returns `None` for an error if the database was replaced
    /// after the index lookup: the new database may lack records that the old one had.
    pub(crate) fn unless_replaced<T>(
        &self,
        result: Result<T, Error>,
        values: &ValueSource,
        epoch: u64,
    ) -> Result<Option<T>, Error> {
        match result {
            Err(_) if self.is_replaced(values, epoch) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns whether `values` may read from a different database than the one indexed at `epoch`.
    pub(crate) fn is_replaced(&self, values: &ValueSource, epoch: u64) -> bool {
        let state = self.read();
        !values.is_frozen() && (state.epoch != epoch || state.frozen.is_some())
    }

    /// Loads the uncached values from the backend and offers them to the cache.
    pub(crate) fn load(
        &self,
        epoch: u64,
        values: &ValueSource,
        rows: &mut [Row],
    ) -> Result<(), Error> {
        let loaded = rows::load(self, epoch, values, rows, rows.len())?;
        self.offer_to_cache(rows, loaded);
        Ok(())
    }

    /// Caches those of the `loaded` rows that are worth it. A scan that reads each value once leaves
    /// the cache as it is, unless that is nearly empty. So do reads while responses need the memory.
    pub(crate) fn offer_to_cache(&self, rows: &[Row], mut loaded: Vec<usize>) {
        // Take the write lock only if there is something to cache. Large ranges run on low-priority
        // threads, and one that is preempted while holding it would block every write.
        if loaded.is_empty() || self.config.responses.is_busy() {
            return;
        }
        let state = self.read();
        loaded.retain(|i| state.cache.wants(rows[*i].is_hot, rows.len()));
        drop(state);
        for chunk in loaded.chunks(CACHE_FILLS_PER_LOCK) {
            // Caching is optional, so never wait for the lock.
            let Some(mut state) = self.try_write() else {
                continue;
            };
            for row in chunk.iter().map(|i| &rows[*i]) {
                if let Some(kv) = row.kv.as_ref()
                    && state.cache.wants(row.is_hot, rows.len())
                {
                    state.cache_value(kv.key_slice(), row.meta.modified, kv);
                }
            }
        }
    }

    /// Counts the keys of a span at a revision that the caller has pinned or that cannot be compacted meanwhile.
    pub(crate) fn count_at(&self, span: Span<'_>, at: i64) -> usize {
        let index = self.read().tree.clone();
        index.count(span, at).keys
    }

    /// Visits the [`Row::of`] of each shortlisted key in a span at revision `at`, a chunk of leaves
    /// at a time. The caller must ensure that `at` cannot be compacted meanwhile.
    pub(crate) fn each_at(
        &self,
        span: Span<'_>,
        at: i64,
        from_index: bool,
        shortlist: Shortlist<'_>,
        visit: &mut dyn FnMut(&[u8], Row) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut next = Some(Box::from(span.start));
        let mut max = FIRST_STEP_LEAVES;
        while let Some(start) = next.take() {
            let span = Span {
                start: &start,
                end: span.end,
            };
            let state = self.read();
            let index = state.tree.clone();
            let epoch = state.epoch;
            drop(state);
            let by_create = || self.orders.leaves(self, &index, epoch, span, at, shortlist);
            let few = (max == FIRST_STEP_LEAVES).then(by_create).flatten();
            let leaves = few.unwrap_or_else(|| index.leaves_at(span, at, max));
            drop(index);
            max = next_step_leaves(max);
            shortlist.visit(
                &leaves,
                span,
                Revision::end_of(at),
                &mut |entry| match Row::of(entry, at, from_index) {
                    Some(row) => visit(entry.key(), row),
                    None => ControlFlow::Continue(()),
                },
            )?;
            next = leaves.next;
        }
        ControlFlow::Continue(())
    }

    /// Visits all index entries, a chunk of leaves at a time. Fails if the database is replaced
    /// meanwhile.
    pub(crate) fn each_entry(
        &self,
        epoch: u64,
        visit: &mut dyn FnMut(&crate::index::Entry),
    ) -> Result<(), Error> {
        let mut next = Some(Box::default());
        while let Some(start) = next.take() {
            let span = Span {
                start: &start,
                end: None,
            };
            let index = self.index(epoch).ok_or(Error::Closed)?;
            let leaves = index.leaves(span, MAX_STEP_LEAVES);
            drop(index);
            let _ = leaves.visit(span, &mut |entry| {
                visit(entry);
                ControlFlow::Continue(())
            });
            next = leaves.next;
        }
        Ok(())
    }

    /// Returns the row of one key at a revision. For use by the apply thread.
    pub(crate) fn row_at(&self, key: &[u8], at: i64) -> Option<Row> {
        self.read()
            .tree
            .get(key)
            .and_then(|entry| Row::of(entry, at, false))
    }
}
