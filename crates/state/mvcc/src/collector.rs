//! Collection of a range read's rows: filters, order and limit, and the split into the pairs that
//! are read at once and those that are deferred.

use std::ops::ControlFlow;

use crate::deferred::{Extent, Source};
use crate::index::KeyMeta;
use crate::rows::{self, Row};
use crate::span::Span;
use crate::state::ValueSource;
use crate::{
    Deferral, DeferredRange, Error, RangeOptions, RangeResult, Revision, SortTarget, Store, record,
};

/// Minimum number of rows that a sort by value with a limit collects between two prunings.
const MIN_ROWS_PER_PRUNING: usize = 1024;
/// The same as a multiple of the limit, because each pruning reads the remaining values again.
const LIMITS_PER_PRUNING: usize = 8;

/// What a range read selects. Repeating it gives the same rows until `at` is compacted.
#[derive(Clone, Copy)]
pub(crate) struct Query<'q> {
    pub span: Span<'q>,
    /// The last change that the read sees.
    pub at: Revision,
    pub epoch: u64,
    pub options: &'q RangeOptions,
}

/// Receives the live keys of a query in key order.
pub(crate) struct Collector<'c> {
    store: &'c Store,
    values: &'c ValueSource,
    query: Query<'c>,
    deferral: &'c mut Deferral,
    rows: Vec<Row>,
    /// The number of rows at which those that cannot be in the result are dropped.
    prune_at: Option<usize>,
    /// The first deferred key of a read in key order. From there on, rows are only measured.
    first_deferred: Option<Box<[u8]>>,
    deferred: Extent,
    more: bool,
}

impl<'c> Collector<'c> {
    pub fn new(
        store: &'c Store,
        values: &'c ValueSource,
        query: Query<'c>,
        deferral: &'c mut Deferral,
    ) -> Self {
        let limit = query.options.max_pairs();
        let between = limit
            .saturating_mul(LIMITS_PER_PRUNING)
            .max(MIN_ROWS_PER_PRUNING);
        // The other targets are in the index, and have a shortlist.
        let is_by_value = query.options.sort_target == SortTarget::Value;
        Self {
            store,
            values,
            prune_at: limit.checked_add(between).filter(|_| is_by_value),
            query,
            deferral,
            rows: Vec::new(),
            first_deferred: None,
            deferred: Extent::default(),
            more: false,
        }
    }

    pub fn query(&self) -> Query<'c> {
        self.query
    }

    /// Makes room for a range of `keys` keys if all will be sorted. Growing would triple the memory.
    pub fn expect(&mut self, keys: usize) {
        let options = self.query.options;
        if !options.is_streamed() && options.limit <= 0 && !options.has_filters() {
            self.rows.reserve_exact(keys);
        }
    }

    /// Adds the next key. Breaks once no further key can change the result.
    pub fn add(&mut self, key: &[u8], meta: KeyMeta, row: impl FnOnce() -> Row) -> ControlFlow<()> {
        let options = self.query.options;
        if !rows::passes(&meta, options) {
            return ControlFlow::Continue(());
        }
        if !options.is_streamed() {
            if self.prune_at == Some(self.rows.len()) {
                self.prune();
            }
            self.rows.push(row());
            let is_complete = self.rows.len() >= options.read_limit();
            return if is_complete {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            };
        }
        if self.rows.len() + self.deferred.pairs < options.max_pairs() {
            let size = if options.keys_only {
                record::bare_len(key, meta.create, meta.modified.main, meta.version)
            } else {
                meta.size as usize
            };
            let pool = &self.store.config.responses;
            if self.first_deferred.is_none() && self.deferral.try_spend(size, pool) {
                self.rows.push(row());
                return ControlFlow::Continue(());
            }
            if !self.deferral.is_page() {
                self.first_deferred.get_or_insert_with(|| key.into());
                self.deferred.add(size);
                return ControlFlow::Continue(());
            }
        }
        self.more = true;
        ControlFlow::Break(())
    }

    /// Keeps only the best rows so far, and one more, which determines `more`.
    fn prune(&mut self) {
        let Query { epoch, options, .. } = self.query;
        // The next sort needs the values again.
        let with_values = RangeOptions {
            keys_only: false,
            ..*options
        };
        match rows::sort(self.store, epoch, self.values, &mut self.rows, &with_values) {
            Ok(()) => self.rows.truncate(options.max_pairs() + 1),
            // The final sort reports the error, after it has registered all corrupt records.
            Err(_) => self.prune_at = None,
        }
    }

    /// Sorts and truncates the rows of a read that is not streamed.
    ///
    /// They were collected up to [`RangeOptions::read_limit`]. With a sort target other than the key
    /// but no sort order, the result therefore comes from the first keys, not from the lowest
    /// targets of the whole range.
    fn sort(&mut self) -> Result<(), Error> {
        let values = self.values;
        let Query { epoch, options, .. } = self.query;
        rows::sort(self.store, epoch, values, &mut self.rows, options)?;
        self.more = self.rows.len() > options.max_pairs();
        self.rows.truncate(options.max_pairs());
        if options.keys_only && options.keeps_leases && options.sort_target != SortTarget::Value {
            self.rows = rows::with_leases_only(self.store, epoch, values, &self.rows)?;
        }
        Ok(())
    }

    /// Returns all rows of a read that is not streamed, without loading them.
    pub fn into_sorted(mut self) -> Result<Vec<Row>, Error> {
        self.sort()?;
        Ok(self.rows)
    }

    /// Returns the result without its revision and count, or `None` if the read must be repeated
    /// without deferral. The caller must keep the query's revision from being compacted meanwhile.
    pub fn finish(mut self) -> Result<Option<RangeResult>, Error> {
        let store = self.store;
        let query = self.query;
        let mut source = self.first_deferred.take().map(Source::Scan);
        if !query.options.is_streamed() {
            self.sort()?;
            let pool = &store.config.responses;
            let fits = |row: &&Row| self.deferral.try_spend(row.size(), pool);
            let first = self.rows.iter().take_while(fits).count();
            let rest = &self.rows[first..];
            self.deferred = Extent::of(rest);
            source = (!rest.is_empty()).then(|| Source::sorted(query.options, first, rest, pool));
            self.rows.truncate(first);
            self.rows.shrink_to_fit();
        }
        // A response announces its length, and cannot report an error cleanly once it has begun.
        if source.is_some() && (self.deferred.has_unknown_size || store.corruption().exists()) {
            return Ok(None);
        }
        store.load(query.epoch, self.values, &mut self.rows)?;
        let defer = |source| {
            let reads = self.deferral.reads.get_or_insert_default().clone();
            DeferredRange::new(store, query, source, self.deferred, reads)
        };
        Ok(Some(RangeResult {
            kvs: rows::into_pairs(self.rows)?,
            rest: source.map(defer),
            more: self.more,
            ..RangeResult::default()
        }))
    }
}
