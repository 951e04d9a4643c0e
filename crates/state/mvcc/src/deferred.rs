//! Deferred ranges: the pairs of a large response, which are read while it is being sent.
//!
//! A deferred range is normally just a position in the index. Before a compaction removes its
//! revision, its [`Hold`] gets a view of the database that still has its records. If the compaction
//! also removes states that the range has yet to read, the range either shares a table of these
//! [superseded] states, or is *detached*: its remaining records are listed, and it no longer needs
//! the index. A snapshot replaces the whole index, and so detaches all ranges.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::RawKv;
use api::chunks::field_len;
use in_flight::{Charge, InFlight, Reservation};
use primitives::Mutex;

use crate::collector::{Collector, Query};
use crate::index::{KeyMeta, Leaves, Location};
use crate::pins::{Hold, Reads};
use crate::rows::{self, Row};
use crate::span::Span;
use crate::superseded;
use crate::{Deferral, Error, RangeOptions, Revision, Store};

/// A batch ends with the pair that reaches this size.
const BATCH_BYTES: usize = 64 << 10;
/// The same while the memory for responses is exhausted.
const SMALL_BATCH_BYTES: usize = 8 << 10;
/// Number of batches that one prefetch reads. Each prefetch costs a handover to a new thread.
const PREFETCHED_BATCHES: usize = 16;
/// Maximum number of index leaves that one batch examines.
const BATCH_LEAVES: usize = 16;

fn batch_bytes(pool: &InFlight) -> usize {
    if pool.is_full() {
        SMALL_BATCH_BYTES
    } else {
        BATCH_BYTES
    }
}

/// The number of some pairs, and their length as a repeated field with a one-byte tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub pairs: usize,
    pub bytes: usize,
    pub has_unknown_size: bool,
}

impl Extent {
    pub fn of(rows: &[Row]) -> Self {
        let mut extent = Self::default();
        for row in rows {
            extent.add(row.size());
        }
        extent
    }

    pub fn add(&mut self, size: usize) {
        self.pairs += 1;
        self.bytes += field_len(size);
        self.has_unknown_size |= size == 0;
    }

    /// Returns the memory that a [`List`] of these pairs needs.
    fn list_bytes(self, has_pairs: bool) -> usize {
        if has_pairs {
            self.pairs * size_of::<RawKv>() + self.bytes
        } else {
            self.pairs * size_of::<Location>()
        }
    }
}

/// The pairs of a range in the order of the result.
#[derive(Debug)]
pub(crate) struct List {
    /// The records to load, unless the list has the pairs.
    records: Vec<Location>,
    /// The pairs of a sorted `keys_only` read, which then loads no record.
    pairs: Vec<RawKv>,
    has_pairs: bool,
    /// The number of items that have been read.
    position: usize,
    _charge: Charge,
}

impl List {
    /// Creates an empty list with room for `pairs`.
    fn new(pairs: usize, has_pairs: bool, charge: Charge) -> Self {
        let capacity = |is_used| if is_used { pairs } else { 0 };
        Self {
            records: Vec::with_capacity(capacity(!has_pairs)),
            pairs: Vec::with_capacity(capacity(has_pairs)),
            has_pairs,
            position: 0,
            _charge: charge,
        }
    }

    fn extend(&mut self, rows: &[Row]) {
        if self.has_pairs {
            self.pairs
                .extend(rows.iter().filter_map(|row| row.kv.clone()));
        } else {
            self.records.extend(rows.iter().map(Row::location));
        }
    }

    /// Returns the rows of the next batch. Their metadata suffices only for loading them.
    fn batch(&self, max_bytes: usize) -> Vec<Row> {
        let records = self.records.iter().skip(self.position);
        let pairs = self.pairs.iter().skip(self.position).map(|kv| Row {
            kv: Some(kv.clone()),
            ..Row::at(Location::default())
        });
        let mut bytes = 0;
        let fits = |row: &Row| {
            let before = bytes;
            bytes += row.size();
            before < max_bytes
        };
        let rows = records.copied().map(Row::at).chain(pairs);
        rows.take_while(fits).collect()
    }
}

/// Where the next pairs of a deferred range come from.
#[derive(Debug, Default)]
pub(crate) enum Source {
    /// The index, in key order from this key on.
    Scan(Box<[u8]>),
    /// The result of sorting the range again, without its first rows.
    Unsorted {
        skip: usize,
    },
    Listed(List),
    /// The range is complete or was abandoned.
    #[default]
    Closed,
}

impl Source {
    /// Returns the source for `rest`, the rows of a sorted result after the first `skip`. Listing
    /// them is postponed if memory is short.
    pub fn sorted(options: &RangeOptions, skip: usize, rest: &[Row], pool: &InFlight) -> Self {
        let usage = pool.usage();
        let bytes = Extent::of(rest).list_bytes(options.keys_only);
        if bytes > SMALL_BATCH_BYTES && usage.used + bytes > usage.limit / 2 {
            return Self::Unsorted { skip };
        }
        let mut list = List::new(rest.len(), options.keys_only, pool.charge(bytes));
        list.extend(rest);
        Self::Listed(list)
    }
}

#[derive(Debug, Default)]
struct Cursor {
    source: Source,
    left: Extent,
    /// `None` once the range is complete or was abandoned.
    hold: Option<Hold>,
    /// The states that compactions have removed from the index before the range could read them.
    superseded: Vec<Arc<superseded::Table>>,
    reservation: Option<Reservation>,
    /// Number of the next pairs that were prefetched, which makes their values look recently used.
    prefetched: usize,
}

/// The next rows of a deferred range.
struct Batch {
    rows: Vec<Row>,
    /// The indexes of the rows that were loaded from the backend.
    loaded: Vec<usize>,
    /// The key at which a scan continues.
    next: Option<Box<[u8]>>,
}

#[derive(Debug)]
pub(crate) struct Range {
    start: Box<[u8]>,
    end: Option<Box<[u8]>>,
    at: Revision,
    epoch: u64,
    options: RangeOptions,
    extent: Extent,
    reads: Reads,
    /// Locked for a whole batch. A compaction takes this lock first, so a batch needs no pin.
    cursor: Mutex<Cursor>,
}

/// The last pairs of a result, which have not been read yet. Clones share the position.
#[derive(Clone, Debug)]
pub struct DeferredRange(Arc<Range>);

impl PartialEq for DeferredRange {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl DeferredRange {
    /// Defers the rest of a read, whose revision the caller still keeps from being compacted.
    pub(crate) fn new(
        store: &Store,
        query: Query<'_>,
        source: Source,
        extent: Extent,
        reads: Reads,
    ) -> Self {
        let range = Arc::new(Range {
            start: query.span.start.into(),
            end: query.span.end.map(Into::into),
            at: query.at,
            epoch: query.epoch,
            options: *query.options,
            extent,
            reads: Arc::clone(&reads),
            cursor: Mutex::default(),
        });
        let oldest = query.at.last_complete();
        let holder = Arc::downgrade(&range);
        let mut cursor = range.cursor.lock();
        cursor.source = source;
        cursor.left = extent;
        cursor.hold = Some(store.pins.hold(oldest, query.epoch, reads, holder));
        drop(cursor);
        Self(range)
    }

    /// Returns the number of pairs, which is never 0.
    pub fn pairs(&self) -> usize {
        self.0.extent.pairs
    }

    /// Returns the length of the pairs as a repeated protobuf field with a one-byte tag.
    pub fn encoded_len(&self) -> usize {
        self.0.extent.bytes
    }

    /// Returns whether the next batch needs neither a sort nor a wait for another thread.
    pub fn is_ready(&self) -> bool {
        let cursor = self.0.cursor.try_lock();
        cursor.is_some_and(|cursor| !matches!(cursor.source, Source::Unsorted { .. }))
    }

    /// Waits for the memory that the next batch needs to sort the range, if it does.
    pub async fn reserve(&self, store: &Store) {
        // Only briefly does another thread hold the lock. The list is then charged without waiting.
        let without_room = || {
            self.0.cursor.try_lock().filter(|cursor| {
                matches!(cursor.source, Source::Unsorted { .. }) && cursor.reservation.is_none()
            })
        };
        if without_room().is_some() {
            let bytes = self.0.extent.list_bytes(self.0.options.keys_only);
            let reservation = store.config.responses.reserve(bytes).await;
            if let Some(mut cursor) = without_room() {
                cursor.reservation = Some(reservation);
            }
        }
    }

    /// Brings the next pairs into the page cache. Leaves errors to [`DeferredRange::read`].
    pub fn prefetch(&self, store: &Store) {
        let cursor = &mut *self.0.cursor.lock();
        let max_bytes = PREFETCHED_BATCHES * batch_bytes(&store.config.responses);
        let batch = self.0.load_batch(store, cursor, max_bytes);
        cursor.prefetched = batch.map_or(0, |batch| batch.rows.len());
    }

    /// Returns the next pairs; none if a filter rejects all keys of this step. After an error the
    /// position is unchanged.
    ///
    /// Fails with [`Error::Closed`] if the range is complete or was abandoned.
    pub fn read(&self, store: &Store) -> Result<Vec<RawKv>, Error> {
        let range = &*self.0;
        let cursor = &mut *range.cursor.lock();
        let max_bytes = batch_bytes(&store.config.responses);
        let Batch { rows, loaded, next } = range.load_batch(store, cursor, max_bytes)?;
        if cursor.prefetched == 0 {
            store.offer_to_cache(&rows, loaded);
        }
        cursor.prefetched = cursor.prefetched.saturating_sub(rows.len());
        let read = Extent::of(&rows);
        let pairs = cursor.left.pairs.checked_sub(read.pairs);
        match pairs.zip(cursor.left.bytes.checked_sub(read.bytes)) {
            Some((0, 0)) => *cursor = Cursor::default(),
            Some((pairs @ 1.., bytes)) => {
                cursor.left.pairs = pairs;
                cursor.left.bytes = bytes;
                match &mut cursor.source {
                    Source::Listed(list) if !rows.is_empty() => list.position += rows.len(),
                    source => *source = next.map_or(Source::Closed, Source::Scan),
                }
            }
            _ => return Err(Error::Malformed("a record has changed its length")),
        }
        rows::into_pairs(rows)
    }
}

impl Range {
    fn query<'q>(&'q self, start: &'q [u8]) -> Query<'q> {
        let end = self.end.as_deref();
        Query {
            span: Span { start, end },
            at: self.at,
            epoch: self.epoch,
            options: &self.options,
        }
    }

    /// Loads the next rows, up to the one that reaches `max_bytes`, without advancing the cursor.
    fn load_batch(
        &self,
        store: &Store,
        cursor: &mut Cursor,
        max_bytes: usize,
    ) -> Result<Batch, Error> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if matches!(cursor.source, Source::Unsorted { .. }) {
            self.list(store, cursor, self.options.keys_only)?;
        }
        let (mut rows, next) = match &cursor.source {
            Source::Scan(start) => {
                self.scan_batch(store, cursor, start, cursor.left.pairs, max_bytes)?
            }
            Source::Listed(list) => (list.batch(max_bytes), None),
            Source::Unsorted { .. } | Source::Closed => return Err(Error::Closed),
        };
        let mut loaded = if rows.iter().any(|row| row.kv.is_none()) {
            let hold = cursor.hold.as_ref().ok_or(Error::Closed)?;
            hold.load(store, &mut rows, self.extent.pairs)?
        } else {
            Vec::new()
        };
        if self.options.keys_only {
            for i in std::mem::take(&mut loaded) {
                rows[i].drop_value(!self.options.needs_no_records())?;
            }
        }
        Ok(Batch { rows, loaded, next })
    }

    /// Visits the keys from `start` on in order, as far as a few index leaves reach, and including
    /// the superseded ones. Returns the key to continue at, which is the one at which `visit` broke.
    fn step(
        &self,
        store: &Store,
        cursor: &Cursor,
        start: &[u8],
        mut visit: impl FnMut(&[u8], KeyMeta, &dyn Fn() -> Row) -> ControlFlow<()>,
    ) -> Result<Option<Box<[u8]>>, Error> {
        let span = self.query(start).span;
        let from_index = self.options.needs_no_records();
        let leaves = self.leaves(store, span)?;
        let end = leaves.next.as_deref().or(span.end);
        let saved = superseded::states_at(&cursor.superseded, Span { start, end }, self.at);
        let mut saved = saved.peekable();
        let mut entries = leaves.entries(span);
        loop {
            let next = entries.find_map(|entry| Some((entry, entry.after(self.at)?)));
            let is_before = |key: &[u8]| next.is_none_or(|(entry, _)| key < entry.key());
            while let Some((key, meta)) = saved.next_if(|(key, _)| is_before(key)) {
                if visit(key, meta, &|| Row::superseded(key, meta, from_index)).is_break() {
                    return Ok(Some(key.into()));
                }
            }
            let Some((entry, meta)) = next else {
                return Ok(leaves.next.clone());
            };
            // The compaction that saved this state has not reached its key yet.
            saved.next_if(|(key, _)| *key == entry.key());
            if visit(entry.key(), meta, &|| {
                Row::for_read(entry, meta, &self.options)
            })
            .is_break()
            {
                return Ok(Some(entry.key().into()));
            }
        }
    }

    /// Returns the first few index leaves of a span.
    fn leaves(&self, store: &Store, span: Span<'_>) -> Result<Leaves, Error> {
        let index = store.index(self.epoch).ok_or(Error::Closed)?;
        Ok(index.leaves_at(span, self.at.last_complete(), BATCH_LEAVES))
    }

    /// Returns up to `max` rows from `start` on, and the key to continue at.
    #[allow(clippy::type_complexity)]
    fn scan_batch(
        &self,
        store: &Store,
        cursor: &Cursor,
        start: &[u8],
        max: usize,
        max_bytes: usize,
    ) -> Result<(Vec<Row>, Option<Box<[u8]>>), Error> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let next = self.step(store, cursor, start, |_, meta, row| {
            if rows.len() == max || bytes >= max_bytes {
                return ControlFlow::Break(());
            }
            if rows::passes(&meta, &self.options) {
                let row = row();
                bytes += row.size();
                rows.push(row);
            }
            ControlFlow::Continue(())
        })?;
        Ok((rows, next))
    }

    /// Repeats a read that is not in key order, and returns all its `pairs` rows.
    fn sort_again(&self, store: &Store, cursor: &Cursor, pairs: usize) -> Result<Vec<Row>, Error> {
        let hold = cursor.hold.as_ref().ok_or(Error::Closed)?;
        let values = hold.values(store)?;
        let mut deferral = Deferral::never();
        let mut collector = Collector::new(store, &values, self.query(&self.start), &mut deferral);
        collector.expect(pairs);
        if cursor.superseded.is_empty() {
            store.scan(&mut collector, None).ok_or(Error::Closed)?;
        } else {
            let mut next = Some(self.start.clone());
            let mut flow = ControlFlow::Continue(());
            while flow.is_continue()
                && let Some(start) = next.take()
            {
                next = self.step(store, cursor, &start, |key, meta, row| {
                    flow = collector.add(key, meta, row);
                    flow
                })?;
            }
        }
        collector.into_sorted()
    }

    /// Makes the range independent of the index, with a list that `has_pairs` or only locations.
    fn list(&self, store: &Store, cursor: &mut Cursor, has_pairs: bool) -> Result<(), Error> {
        let new_list = || {
            let bytes = match cursor.reservation {
                Some(_) => 0,
                None => cursor.left.list_bytes(has_pairs),
            };
            let charge = store.config.responses.charge(bytes);
            List::new(cursor.left.pairs, has_pairs, charge)
        };
        let list = match &cursor.source {
            Source::Scan(start) => {
                let mut list = new_list();
                let mut next = Some(start.clone());
                let mut left = cursor.left.pairs;
                while left > 0
                    && let Some(start) = next.take()
                {
                    let rows;
                    (rows, next) = self.scan_batch(store, cursor, &start, left, BATCH_BYTES)?;
                    list.extend(&rows);
                    left -= rows.len();
                }
                list
            }
            Source::Unsorted { skip } => {
                let rows = self.sort_again(store, cursor, skip + self.extent.pairs)?;
                let mut list = new_list();
                list.extend(rows.get(*skip..).unwrap_or_default());
                list
            }
            Source::Listed(_) | Source::Closed => return Ok(()),
        };
        cursor.source = Source::Listed(list);
        cursor.superseded.clear();
        Ok(())
    }

    /// Returns whether the range may have to read records from the database.
    pub fn needs_records(&self) -> bool {
        !self.options.needs_no_records()
    }

    /// Adds the states that the range has yet to read, and that a compaction at `revision` removes,
    /// to `saved`. Returns whether there are any.
    pub fn find_superseded(
        &self,
        store: &Store,
        revision: i64,
        saved: &mut superseded::Builder,
    ) -> bool {
        // The response goes on meanwhile, which can only make some of the states unnecessary.
        let cursor = self.cursor.lock();
        let (mut next, mut left) = match &cursor.source {
            Source::Scan(start) => (Some(start.clone()), cursor.left.pairs),
            Source::Unsorted { .. } => (Some(self.start.clone()), usize::MAX),
            Source::Listed(_) | Source::Closed => return false,
        };
        drop(cursor);
        let mut has_found = false;
        while left > 0
            && let Some(start) = next.take()
        {
            let span = self.query(&start).span;
            let Ok(leaves) = self.leaves(store, span) else {
                break;
            };
            let states = leaves.entries(span).filter_map(|entry| {
                let meta = entry.after(self.at)?;
                rows::passes(&meta, &self.options).then_some((entry, meta))
            });
            for (entry, meta) in states.take(left) {
                left -= 1;
                if entry.at(revision).map(|kept| kept.modified) != Some(meta.modified) {
                    saved.add(entry.key(), meta, self.at);
                    has_found = true;
                }
            }
            next = leaves.next;
        }
        saved.end_response();
        has_found
    }

    /// Lets the range read the states in `table`, which are about to leave the index.
    pub fn add_superseded(&self, table: &Arc<superseded::Table>) {
        let mut cursor = self.cursor.lock();
        if matches!(cursor.source, Source::Scan(_) | Source::Unsorted { .. }) {
            cursor.superseded.push(Arc::clone(table));
        }
    }

    /// Returns the memory that [`Range::detach`] needs.
    pub fn detached_bytes(&self) -> usize {
        self.cursor.lock().left.list_bytes(false)
    }

    /// Lists the remaining records. The range's hold must have a view.
    pub fn detach(&self, store: &Store) {
        let cursor = &mut *self.cursor.lock();
        if self.list(store, cursor, false).is_err() {
            *cursor = Cursor::default();
        }
    }

    /// Ends the range, unless it is already independent of the index.
    pub fn abandon(&self) {
        let cursor = &mut *self.cursor.lock();
        if !matches!(cursor.source, Source::Listed(_)) {
            *cursor = Cursor::default();
        }
    }
}
