//! Deferred ranges: the pairs of a large response, which are read while it is being sent.
//!
//! A deferred range is normally just a position in the index, and pins nothing. Before a compaction
//! or a snapshot removes its revision, it is *detached*: its remaining records are listed, and it
//! gets a view of the database that still has them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use api::RawKv;
use backend::View;
use in_flight::{Charge, InFlight, Reservation};
use primitives::Mutex;
use prost::encoding::encoded_len_varint;

use crate::collector::{Collector, Query};
use crate::index::{KeyMeta, Stamp};
use crate::rows::{self, Row};
use crate::span::Span;
use crate::state::ValueSource;
use crate::{Deferral, Error, RangeOptions, Revision, Store};

/// A batch ends with the pair that reaches this size.
const BATCH_BYTES: usize = 64 << 10;
/// The same while the memory for responses is exhausted.
const SMALL_BATCH_BYTES: usize = 8 << 10;
/// Maximum number of index leaves that one batch examines.
const BATCH_LEAVES: usize = 16;

fn batch_bytes() -> usize {
    if InFlight::responses().is_full() {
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
    pub fn add(&mut self, size: usize) {
        self.pairs += 1;
        self.bytes += 1 + encoded_len_varint(size as u64) + size;
        self.has_unknown_size |= size == 0;
    }

    /// Returns the memory that a [`List`] of these pairs needs.
    fn list_bytes(self, options: &RangeOptions) -> usize {
        if options.keys_only {
            self.pairs * size_of::<RawKv>() + self.bytes
        } else {
            self.pairs * size_of::<Stamp>()
        }
    }
}

/// The pairs of a range in the order of the result.
#[derive(Debug)]
pub(crate) struct List {
    /// The records to load, unless the read is `keys_only`.
    records: Vec<Stamp>,
    /// The pairs of a `keys_only` read.
    pairs: Vec<RawKv>,
    /// The number of items that have been read.
    position: usize,
    _charge: Charge,
}

impl List {
    /// Creates an empty list with room for `extent`. It is charged unless its memory is reserved.
    fn new(extent: Extent, options: &RangeOptions, is_reserved: bool) -> Self {
        let capacity = |is_used| if is_used { extent.pairs } else { 0 };
        let bytes = if is_reserved {
            0
        } else {
            extent.list_bytes(options)
        };
        Self {
            records: Vec::with_capacity(capacity(!options.keys_only)),
            pairs: Vec::with_capacity(capacity(options.keys_only)),
            position: 0,
            _charge: InFlight::responses().charge(bytes),
        }
    }

    fn extend(&mut self, rows: &[Row], options: &RangeOptions) {
        if options.keys_only {
            self.pairs
                .extend(rows.iter().filter_map(|row| row.kv.clone()));
        } else {
            let stamp =
                |row: &Row| Stamp::new(row.meta.modified, row.meta.checksum).with_size(row.size());
            self.records.extend(rows.iter().map(stamp));
        }
    }

    /// Returns the rows of the next batch. Their metadata suffices only for loading them.
    fn batch(&self) -> Vec<Row> {
        let row = |stamp: Stamp, kv| {
            let meta = KeyMeta {
                modified: stamp.revision(),
                create: 0,
                version: 0,
                checksum: stamp.checksum,
                size: stamp.size() as u32,
            };
            Row {
                meta,
                kv,
                is_hot: false,
            }
        };
        let none = Stamp::new(Revision::default(), 0);
        let records = self.records.iter().skip(self.position);
        let pairs = self.pairs.iter().skip(self.position);
        let rows = records.map(|stamp| row(*stamp, None));
        let rows = rows.chain(pairs.map(|kv| row(none, Some(kv.clone()))));
        let (mut bytes, max_bytes) = (0, batch_bytes());
        let fits = |row: &Row| {
            let before = bytes;
            bytes += row.size();
            before < max_bytes
        };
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
    pub fn sorted(query: Query<'_>, skip: usize, rest: &[Row]) -> Self {
        let mut extent = Extent::default();
        for row in rest {
            extent.add(row.size());
        }
        let (pool, bytes) = (
            InFlight::responses().usage(),
            extent.list_bytes(query.options),
        );
        if bytes > SMALL_BATCH_BYTES && pool.used + bytes > pool.limit / 2 {
            return Self::Unsorted { skip };
        }
        let mut list = List::new(extent, query.options, false);
        list.extend(rest, query.options);
        Self::Listed(list)
    }
}

/// What the caller of [`Store::release_views`] knows about the view of a detached range.
#[derive(Clone, Copy, Debug)]
pub struct PinnedView {
    /// The number of consecutive calls before which nothing of the response was read.
    pub idle_checks: u32,
    /// The bytes of the database that were in use when the view was pinned.
    pub size_in_use: u64,
}

#[derive(Debug)]
struct Detached {
    view: View,
    status: PinnedView,
    /// [`Range::batches`] at the last check.
    batches: u64,
}

#[derive(Debug, Default)]
struct Cursor {
    source: Source,
    left: Extent,
    detached: Option<Detached>,
    reservation: Option<Reservation>,
}

#[derive(Debug)]
struct Range {
    start: Box<[u8]>,
    end: Option<Box<[u8]>>,
    at: Revision,
    epoch: u64,
    options: RangeOptions,
    extent: Extent,
    /// The number of batches read from all ranges of the response.
    batches: Arc<AtomicU64>,
    /// Locked for a whole batch. A compaction detaches the range first, so a batch needs no pin.
    cursor: Mutex<Cursor>,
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
}

/// The pairs that a [placeholder](crate::is_placeholder) stands for. [`Store::read_deferred`]
/// returns them in batches. Clones share the position.
#[derive(Clone, Debug)]
pub struct DeferredRange(Arc<Range>);

impl DeferredRange {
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
    pub async fn reserve(&self) {
        let needs_room = |cursor: &Cursor| {
            matches!(cursor.source, Source::Unsorted { .. }) && cursor.reservation.is_none()
        };
        // A compaction that holds the lock lists the range itself.
        if self
            .0
            .cursor
            .try_lock()
            .is_some_and(|cursor| needs_room(&cursor))
        {
            let bytes = self.0.extent.list_bytes(&self.0.options);
            let reservation = InFlight::responses().reserve(bytes).await;
            if let Some(mut cursor) = self.0.cursor.try_lock()
                && needs_room(&cursor)
            {
                cursor.reservation = Some(reservation);
            }
        }
    }
}

/// The deferred ranges of a store.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    attached: Mutex<Vec<Weak<Range>>>,
    detached: Mutex<Vec<Weak<Range>>>,
}

/// Adds a range. Those that were dropped are removed whenever the vector would have to grow.
fn register(ranges: &Mutex<Vec<Weak<Range>>>, range: &Arc<Range>) {
    let mut ranges = ranges.lock();
    if ranges.len() == ranges.capacity() {
        ranges.retain(|range| range.strong_count() > 0);
        let len = ranges.len();
        ranges.reserve(len);
    }
    ranges.push(Arc::downgrade(range));
}

impl Store {
    /// Registers the rest of a read, whose revision the caller still keeps from being compacted.
    /// `sibling` is another range of the same response.
    pub(crate) fn defer(
        &self,
        query: Query<'_>,
        source: Source,
        extent: Extent,
        sibling: Option<&DeferredRange>,
    ) -> DeferredRange {
        let range = Arc::new(Range {
            start: query.span.start.into(),
            end: query.span.end.map(Into::into),
            at: query.at,
            epoch: query.epoch,
            options: *query.options,
            extent,
            batches: sibling.map_or_else(Arc::default, |sibling| Arc::clone(&sibling.0.batches)),
            cursor: Mutex::new(Cursor {
                source,
                left: extent,
                ..Cursor::default()
            }),
        });
        register(&self.deferred.attached, &range);
        DeferredRange(range)
    }

    /// Returns the next pairs of a deferred range; none if a filter rejects all keys of this step.
    /// After an error the position is unchanged.
    ///
    /// Fails with [`Error::Closed`] if the range is complete or was abandoned.
    pub fn read_deferred(&self, range: &DeferredRange) -> Result<Vec<RawKv>, Error> {
        let range = &*range.0;
        let cursor = &mut *range.cursor.lock();
        range.batches.fetch_add(1, Ordering::Relaxed);
        if matches!(cursor.source, Source::Unsorted { .. }) {
            self.list(range, cursor)?;
        }
        let (mut rows, next) = match &cursor.source {
            Source::Scan(start) => self.scan_batch(range.query(start), cursor.left.pairs)?,
            Source::Listed(list) => (list.batch(), None),
            Source::Unsorted { .. } | Source::Closed => return Err(Error::Closed),
        };
        self.load_batch(range, cursor, &mut rows)?;
        let mut read = Extent::default();
        for row in &rows {
            read.add(row.size());
        }
        let pairs = cursor.left.pairs.checked_sub(read.pairs);
        match pairs.zip(cursor.left.bytes.checked_sub(read.bytes)) {
            Some((0, 0)) => *cursor = Cursor::default(),
            Some((pairs @ 1.., bytes)) => {
                (cursor.left.pairs, cursor.left.bytes) = (pairs, bytes);
                match &mut cursor.source {
                    Source::Listed(list) if !rows.is_empty() => list.position += rows.len(),
                    source => *source = next.map_or(Source::Closed, Source::Scan),
                }
            }
            _ => return Err(Error::Malformed("a record has changed its length")),
        }
        rows::into_pairs(rows)
    }

    /// Returns up to `max` rows from the start of the query's span, and the key to continue at.
    #[allow(clippy::type_complexity)]
    fn scan_batch(
        &self,
        query: Query<'_>,
        max: usize,
    ) -> Result<(Vec<Row>, Option<Box<[u8]>>), Error> {
        let index = self.index(query.epoch).ok_or(Error::Closed)?;
        let leaves = index.leaves_at(query.span, query.at.last_complete(), BATCH_LEAVES);
        drop(index);
        let (mut rows, mut bytes, max_bytes) = (Vec::new(), 0, batch_bytes());
        for entry in leaves.entries(query.span) {
            if rows.len() == max || bytes >= max_bytes {
                return Ok((rows, Some(entry.key().into())));
            }
            let meta = entry.after(query.at);
            if let Some(meta) = meta.filter(|meta| rows::passes(meta, query.options)) {
                let row = Row::new(entry, meta, query.options.keys_only);
                bytes += row.size();
                rows.push(row);
            }
        }
        Ok((rows, leaves.next))
    }

    fn load_batch(&self, range: &Range, cursor: &Cursor, rows: &mut [Row]) -> Result<(), Error> {
        if rows.iter().all(|row| row.kv.is_some()) {
            return Ok(());
        }
        if let Some(detached) = &cursor.detached {
            let values = ValueSource::Frozen(detached.view.clone());
            return rows::load(self, range.epoch, &values, rows).map(drop);
        }
        let values = self.values(range.epoch).ok_or(Error::Closed)?;
        let loaded = self.load(range.epoch, &values, rows);
        self.unless_replaced(loaded, &values, range.epoch)?
            .ok_or(Error::Closed)
    }

    /// Makes a range independent of the index.
    fn list(&self, range: &Range, cursor: &mut Cursor) -> Result<(), Error> {
        let new_list = || List::new(cursor.left, &range.options, cursor.reservation.is_some());
        let list = match &cursor.source {
            Source::Scan(start) => {
                let (mut list, mut next, mut left) =
                    (new_list(), Some(start.clone()), cursor.left.pairs);
                while let Some(start) = next.take().filter(|_| left > 0) {
                    let rows;
                    (rows, next) = self.scan_batch(range.query(&start), left)?;
                    list.extend(&rows, &range.options);
                    left -= rows.len();
                }
                list
            }
            Source::Unsorted { skip } => {
                let values = self.values(range.epoch).ok_or(Error::Closed)?;
                let mut deferral = Deferral::never();
                let mut collector = Collector::new(range.query(&range.start), &mut deferral);
                collector.expect(skip + range.extent.pairs);
                self.scan(&mut collector, None).ok_or(Error::Closed)?;
                let rows = collector.into_sorted(self, &values)?;
                let mut list = new_list();
                list.extend(rows.get(*skip..).unwrap_or_default(), &range.options);
                list
            }
            Source::Listed(_) | Source::Closed => return Ok(()),
        };
        cursor.source = Source::Listed(list);
        Ok(())
    }

    /// Detaches the ranges that need a revision below `revision`, and abandons those for whose lists
    /// there is no memory. No read below `revision` may be in progress.
    pub(crate) fn detach_below(&self, revision: i64) {
        let mut ranges = Vec::new();
        self.deferred
            .attached
            .lock()
            .retain(|range| match range.upgrade() {
                Some(range) if range.at.last_complete() < revision => {
                    ranges.push(range);
                    false
                }
                range => range.is_some(),
            });
        if ranges.is_empty() {
            return;
        }
        let state = self.read();
        let (values, epoch) = (state.values(), state.epoch);
        drop(state);
        let status = PinnedView {
            idle_checks: 0,
            size_in_use: self.backend().size_in_use(),
        };
        // Such a view does not count as a long read, so it postpones no defragmentation.
        let view = values.view_until(Revision::end_of(revision));
        for range in ranges {
            let cursor = &mut *range.cursor.lock();
            let has_room =
                matches!(cursor.source, Source::Listed(_)) || !InFlight::responses().is_overdrawn();
            if range.epoch != epoch || !has_room || self.list(&range, cursor).is_err() {
                *cursor = Cursor::default();
            } else if cursor.left.pairs > 0 && !range.options.keys_only {
                cursor.detached = Some(Detached {
                    view: view.clone(),
                    status,
                    batches: range.batches.load(Ordering::Relaxed),
                });
                register(&self.deferred.detached, &range);
            }
        }
    }

    /// Abandons the detached ranges for whose view `must_release` returns true, and returns their
    /// number. Meant to be called from a timer.
    pub fn release_views(&self, mut must_release: impl FnMut(PinnedView) -> bool) -> usize {
        let ranges: Vec<_> = self
            .deferred
            .detached
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        let mut released = 0;
        for range in ranges {
            // A range that is being read is checked the next time.
            let Some(mut cursor) = range.cursor.try_lock() else {
                continue;
            };
            let Some(detached) = &mut cursor.detached else {
                continue;
            };
            let batches = range.batches.load(Ordering::Relaxed);
            let is_idle = std::mem::replace(&mut detached.batches, batches) == batches;
            detached.status.idle_checks = if is_idle {
                detached.status.idle_checks.saturating_add(1)
            } else {
                0
            };
            if must_release(detached.status) {
                *cursor = Cursor::default();
                released += 1;
            }
        }
        released
    }
}
