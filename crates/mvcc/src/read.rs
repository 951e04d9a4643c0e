//! Range reads.

use std::ops::ControlFlow;

use crate::index::{Leaves, Tree};
use crate::rows::{self, Row};
use crate::span::{Keys, Span};
use crate::state::Values;
use crate::{Error, RangeOptions, RangeResult, Store};

/// Leaves of the index that a read takes in its first step; each further step takes twice as many,
const FIRST: usize = 2;
/// up to this. Taking one costs less than a microsecond.
pub(crate) const LEAVES: usize = 512;
/// Values offered to the cache per hold of the lock.
const OFFERED: usize = 16;

/// A list in progress: what the steps have in common.
struct List<'r> {
    span: Span<'r>,
    at: i64,
    options: &'r RangeOptions,
    rows: Vec<Row>,
    /// Where the next step starts.
    next: Option<Box<[u8]>>,
}

/// How many leaves the next step takes.
fn widen(leaves: usize) -> usize {
    (leaves * 2).min(LEAVES)
}

impl Store {
    /// The pairs of a range of keys. An empty `end` means the key itself, `\0` everything from `key` on; otherwise
    /// the range ends before `end`.
    ///
    /// Fails with [`Error::Compacted`] or [`Error::FutureRev`] if the revision asked for cannot be read.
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

    fn range_one(&self, key: &[u8], options: &RangeOptions) -> Result<RangeResult, Error> {
        loop {
            if let Some(result) = self.try_one(key, options)? {
                return Ok(result);
            }
        }
    }

    /// `None` if the content was replaced while the read was under way.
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
        // The usual case, a value in memory, is over here.
        let pin = row.kv.is_none().then(|| self.pins.pin(at));
        let values = pin.is_some().then(|| state.values());
        drop(state);
        let mut load = |rows: &mut [Row]| self.load(epoch, values.as_ref(), rows);
        let settled = rows::settle(vec![row], options, &mut load);
        drop(pin);
        let Some((kvs, more)) = self.unless_overtaken(settled, values.as_ref(), epoch)? else {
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
            // Once more if a snapshot from the leader came in between.
            if let Some(result) = self.try_span(span, options)? {
                return Ok(result);
            }
        }
    }

    /// `None` if the content was replaced while the read was under way.
    fn try_span(
        &self,
        span: Span<'_>,
        options: &RangeOptions,
    ) -> Result<Option<RangeResult>, Error> {
        let state = self.read();
        let epoch = state.epoch;
        let at = state.resolve(options.revision)?;
        let revision = state.current;
        // Nothing that takes time is done under the lock: the threads of long lists stand back behind others, and one that lost its
        // processor there would hold up every write.
        let index = state.tree.clone();
        let reading = (!options.count_only).then(|| (self.pins.pin(at), state.values()));
        drop(state);
        let count = index.count(span, at).keys as i64;
        let Some((pin, values)) = reading else {
            return Ok(Some(RangeResult {
                revision,
                count,
                ..RangeResult::default()
            }));
        };
        let leaves = index.leaves(span, FIRST);
        drop(index);
        let mut list = List {
            span,
            at,
            options,
            rows: Vec::new(),
            next: None,
        };
        list.take(&leaves, span);
        drop(leaves);
        if !self.finish_list(&mut list, epoch) {
            return Ok(None);
        }
        let List { rows, .. } = list;
        let mut load = |rows: &mut [Row]| self.load(epoch, Some(&values), rows);
        let settled = rows::settle(rows, options, &mut load);
        drop(pin);
        let Some((kvs, more)) = self.unless_overtaken(settled, Some(&values), epoch)? else {
            return Ok(None);
        };
        Ok(Some(RangeResult {
            revision,
            kvs,
            count,
            more,
        }))
    }

    /// Takes the further steps of a list whose revision is pinned. False if the content was replaced.
    fn finish_list(&self, list: &mut List<'_>, epoch: u64) -> bool {
        let mut max = FIRST;
        while let Some(start) = list.next.take() {
            max = widen(max);
            let span = Span {
                start: &start,
                end: list.span.end,
            };
            let Some(index) = self.index(epoch) else {
                return false;
            };
            let leaves = index.leaves(span, max);
            drop(index);
            list.take(&leaves, span);
        }
        true
    }

    /// A copy of the index, to be given back soon; `None` if the content was replaced since it had this epoch.
    pub(crate) fn index(&self, epoch: u64) -> Option<Tree> {
        let state = self.read();
        (state.epoch == epoch).then(|| state.tree.clone())
    }

    /// What a read found, or `None` if it failed because the database began to be replaced after the index was looked
    /// at: what the new one does not have any more was there.
    fn unless_overtaken<T>(
        &self,
        found: Result<T, Error>,
        values: Option<&Values>,
        epoch: u64,
    ) -> Result<Option<T>, Error> {
        match (found, values) {
            (Ok(found), _) => Ok(Some(found)),
            (Err(_), Some(values)) if self.overtaken(values, epoch) => Ok(None),
            (Err(error), _) => Err(error),
        }
    }

    /// Whether what `values` reads may be another database than the one whose index had this epoch.
    pub(crate) fn overtaken(&self, values: &Values, epoch: u64) -> bool {
        let state = self.read();
        !values.is_frozen() && (state.epoch != epoch || state.frozen.is_some())
    }

    /// Reads what is missing, and offers the newest values to the cache.
    fn load(&self, epoch: u64, values: Option<&Values>, rows: &mut [Row]) -> Result<(), Error> {
        let Some(values) = values else {
            return Ok(());
        };
        let loaded = rows::load(self, epoch, values, rows)?;
        // The threads of long lists stand back behind others. One that loses its processor while it has the lock for writing
        // holds up every write: never for nothing.
        if loaded.is_empty() || !self.read().cache.has_room_for_read() {
            return Ok(());
        }
        for part in loaded.chunks(OFFERED) {
            // Never at the price of waiting.
            let Some(mut state) = self.try_write() else {
                continue;
            };
            for row in part.iter().map(|i| &rows[*i]) {
                if let Some(kv) = row.kv.as_ref().filter(|_| state.cache.has_room_for_read()) {
                    state.admit(kv.key_slice(), row.meta.modified, kv);
                }
            }
        }
        Ok(())
    }
}

impl List<'_> {
    /// Collects the rows of one step.
    fn take(&mut self, leaves: &Leaves, span: Span<'_>) {
        let limit = self.options.read_limit();
        let (at, from_index) = (self.at, self.options.needs_no_records());
        let rows = &mut self.rows;
        let flow = leaves.visit(span, &mut |entry| {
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

    /// Visits the keys of a span that exist at a revision the caller knows to be safe from compaction, in steps;
    /// the rows are those of [`Row::of`].
    pub(crate) fn each_at(
        &self,
        span: Span<'_>,
        at: i64,
        from_index: bool,
        visit: &mut dyn FnMut(&[u8], Row) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut next = Some(Box::from(span.start));
        let mut max = FIRST;
        while let Some(start) = next.take() {
            let span = Span {
                start: &start,
                end: span.end,
            };
            let index = self.read().tree.clone();
            let leaves = index.leaves(span, max);
            drop(index);
            max = widen(max);
            leaves.visit(span, &mut |entry| match Row::of(entry, at, from_index) {
                Some(row) => visit(entry.key(), row),
                None => ControlFlow::Continue(()),
            })?;
            next = leaves.next;
        }
        ControlFlow::Continue(())
    }

    /// The row of one key at a revision, for the applying thread.
    pub(crate) fn row_at(&self, key: &[u8], at: i64) -> Option<Row> {
        self.read()
            .tree
            .get(key)
            .and_then(|entry| Row::of(entry, at, false))
    }
}
