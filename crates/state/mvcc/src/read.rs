//! Range reads.

use std::ops::ControlFlow;

use crate::index::{Leaves, Tree};
use crate::rows::{self, Row};
use crate::shortlist::Shortlist;
use crate::span::{Keys, Span};
use crate::state::ValueSource;
use crate::{Error, RangeOptions, RangeResult, Store};

/// Number of index leaves that a read takes in its first step. Each further step doubles it.
const FIRST_STEP_LEAVES: usize = 2;
/// Maximum number of index leaves per step. Taking one costs less than a microsecond.
pub(crate) const MAX_STEP_LEAVES: usize = 512;
/// Number of values offered to the cache per lock acquisition.
const CACHE_FILLS_PER_LOCK: usize = 16;

/// The state of a range scan between its steps.
struct RangeScan<'r> {
    span: Span<'r>,
    at: i64,
    options: &'r RangeOptions,
    rows: Vec<Row>,
    /// The key at which the next step starts.
    next: Option<Box<[u8]>>,
}

/// Returns the number of leaves for the next step.
fn next_step_leaves(leaves: usize) -> usize {
    (leaves * 2).min(MAX_STEP_LEAVES)
}

impl Store {
    /// Reads a range of keys. An empty `end` selects `key` alone, and `\0` selects all keys from
    /// `key` on. Otherwise `end` is exclusive.
    ///
    /// Fails with [`Error::Compacted`] or [`Error::FutureRev`] if the requested revision cannot be
    /// read.
    pub fn range(
        &self,
        key: &[u8],
        end: &[u8],
        options: &RangeOptions,
    ) -> Result<RangeResult, Error> {
        match Keys::new(key, end) {
            Keys::One(key) => self.range_one(key, options),
            Keys::Span(span) => self.range_span(span, options),
        }
    }

    /// Returns the number of records of a range, including old and deleted versions. That bounds
    /// the number of keys that a read at any revision visits.
    pub fn count_records(&self, key: &[u8], end: &[u8]) -> u64 {
        match Keys::new(key, end) {
            Keys::One(_) => 1,
            Keys::Span(span) => self.read().tree.usage(span).records,
        }
    }

    fn range_one(&self, key: &[u8], options: &RangeOptions) -> Result<RangeResult, Error> {
        loop {
            if let Some(result) = self.try_one(key, options)? {
                return Ok(result);
            }
        }
    }

    /// Returns `None` if the database was replaced during the read.
    fn try_one(&self, key: &[u8], options: &RangeOptions) -> Result<Option<RangeResult>, Error> {
        let state = self.read();
        let epoch = state.epoch;
        let at = state.resolve(options.revision)?;
        let revision = state.current;
        let row = state
            .tree
            .get(key)
            .and_then(|entry| Row::of(entry, at, options.needs_no_records()));
        let count = i64::from(row.is_some());
        let Some(row) = row.filter(|_| !options.count_only) else {
            return Ok(Some(RangeResult {
                revision,
                count,
                ..RangeResult::default()
            }));
        };
        // In the common case the value is cached, and neither a pin nor the backend is needed.
        let pin = row.kv.is_none().then(|| self.pins.pin(at));
        let values = pin.is_some().then(|| state.values());
        drop(state);
        let mut load = |rows: &mut [Row]| self.load(epoch, values.as_ref(), rows);
        let result = rows::finalize(vec![row], options, &mut load);
        drop(pin);
        let Some((kvs, more)) = self.unless_replaced(result, values.as_ref(), epoch)? else {
            return Ok(None);
        };
        Ok(Some(RangeResult {
            revision,
            kvs,
            count,
            more,
        }))
    }

    fn range_span(&self, span: Span<'_>, options: &RangeOptions) -> Result<RangeResult, Error> {
        loop {
            // Retry if a snapshot from the leader was installed during the read.
            if let Some(result) = self.try_span(span, options)? {
                return Ok(result);
            }
        }
    }

    /// Returns `None` if the database was replaced during the read.
    fn try_span(
        &self,
        span: Span<'_>,
        options: &RangeOptions,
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
        let few = self.leaves_by_create((&index, epoch), span, at, Shortlist::new(options, || 0));
        let leaves = few.unwrap_or_else(|| index.leaves_at(span, at, FIRST_STEP_LEAVES));
        drop(index);
        let mut scan = RangeScan {
            span,
            at,
            options,
            rows: Vec::new(),
            next: None,
        };
        scan.take(&leaves, span);
        drop(leaves);
        if !self.finish_scan(&mut scan, epoch) {
            return Ok(None);
        }
        let RangeScan { rows, .. } = scan;
        let mut load = |rows: &mut [Row]| self.load(epoch, Some(&values), rows);
        let result = rows::finalize(rows, options, &mut load);
        drop(pin);
        let Some((kvs, more)) = self.unless_replaced(result, Some(&values), epoch)? else {
            return Ok(None);
        };
        Ok(Some(RangeResult {
            revision,
            kvs,
            count,
            more,
        }))
    }

    /// Runs the remaining steps of a scan whose revision is pinned. Returns `false` if the database
    /// was replaced.
    fn finish_scan(&self, scan: &mut RangeScan<'_>, epoch: u64) -> bool {
        let mut max = FIRST_STEP_LEAVES;
        while let Some(start) = scan.next.take() {
            max = next_step_leaves(max);
            let span = Span {
                start: &start,
                end: scan.span.end,
            };
            let Some(index) = self.index(epoch) else {
                return false;
            };
            let leaves = index.leaves_at(span, scan.at, max);
            drop(index);
            scan.take(&leaves, span);
        }
        true
    }

    /// Returns a clone of the index, which the caller should drop soon, or `None` if the database
    /// was replaced since `epoch`.
    pub(crate) fn index(&self, epoch: u64) -> Option<Tree> {
        let state = self.read();
        (state.epoch == epoch).then(|| state.tree.clone())
    }

    /// Passes on a read's result, but returns `None` for an error if the database was replaced
    /// after the index lookup: the new database may lack records that the old one had.
    fn unless_replaced<T>(
        &self,
        result: Result<T, Error>,
        values: Option<&ValueSource>,
        epoch: u64,
    ) -> Result<Option<T>, Error> {
        match (result, values) {
            (Ok(result), _) => Ok(Some(result)),
            (Err(_), Some(values)) if self.is_replaced(values, epoch) => Ok(None),
            (Err(error), _) => Err(error),
        }
    }

    /// Returns whether `values` may read from a different database than the one indexed at `epoch`.
    pub(crate) fn is_replaced(&self, values: &ValueSource, epoch: u64) -> bool {
        let state = self.read();
        !values.is_frozen() && (state.epoch != epoch || state.frozen.is_some())
    }

    /// Loads the uncached values from the backend and offers them to the cache. A scan that reads
    /// each value once therefore leaves the cache as it is, unless that is nearly empty.
    fn load(
        &self,
        epoch: u64,
        values: Option<&ValueSource>,
        rows: &mut [Row],
    ) -> Result<(), Error> {
        let Some(values) = values else {
            return Ok(());
        };
        let mut loaded = rows::load(self, epoch, values, rows)?;
        // Take the write lock only if there is something to cache. Large ranges run on low-priority
        // threads, and one that is preempted while holding it would block every write.
        if loaded.is_empty() {
            return Ok(());
        }
        let state = self.read();
        loaded.retain(|i| state.cache.wants(rows[*i].is_hot));
        drop(state);
        for chunk in loaded.chunks(CACHE_FILLS_PER_LOCK) {
            // Caching is optional, so never wait for the lock.
            let Some(mut state) = self.try_write() else {
                continue;
            };
            for row in chunk.iter().map(|i| &rows[*i]) {
                if let Some(kv) = row.kv.as_ref().filter(|_| state.cache.wants(row.is_hot)) {
                    state.admit(kv.key_slice(), row.meta.modified, kv);
                }
            }
        }
        Ok(())
    }
}

impl RangeScan<'_> {
    /// Collects the rows of one step.
    fn take(&mut self, leaves: &Leaves, span: Span<'_>) {
        let limit = self.options.read_limit();
        let (at, from_index) = (self.at, self.options.needs_no_records());
        let rows = &mut self.rows;
        let shortlist = Shortlist::new(self.options, || 0);
        let flow = shortlist.visit(leaves, span, at, &mut |entry| {
            if rows.len() >= limit {
                return ControlFlow::Break(());
            }
            rows.extend(Row::of(entry, at, from_index));
            ControlFlow::Continue(())
        });
        if flow.is_continue() && rows.len() < limit {
            self.next.clone_from(&leaves.next);
        }
    }
}

impl Store {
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
            let (index, epoch) = (state.tree.clone(), state.epoch);
            drop(state);
            let by_create = || self.leaves_by_create((&index, epoch), span, at, shortlist);
            let few = (max == FIRST_STEP_LEAVES).then(by_create).flatten();
            let leaves = few.unwrap_or_else(|| index.leaves_at(span, at, max));
            drop(index);
            max = next_step_leaves(max);
            shortlist.visit(
                &leaves,
                span,
                at,
                &mut |entry| match Row::of(entry, at, from_index) {
                    Some(row) => visit(entry.key(), row),
                    None => ControlFlow::Continue(()),
                },
            )?;
            next = leaves.next;
        }
        ControlFlow::Continue(())
    }

    /// Returns the row of one key at a revision. For use by the apply thread.
    pub(crate) fn row_at(&self, key: &[u8], at: i64) -> Option<Row> {
        self.read()
            .tree
            .get(key)
            .and_then(|entry| Row::of(entry, at, false))
    }
}
