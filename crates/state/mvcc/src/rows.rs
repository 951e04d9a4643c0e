//! Intermediate rows of a range read, and etcd's rules for filtering and sorting them.

use api::RawKv;
use backend::{Bucket, View};

use crate::index::{Entry, KeyMeta, Location};
use crate::state::ValueSource;
use crate::{Error, RangeOptions, SortOrder, SortTarget, Store, key_order, record};

/// Maximum number of values per lookup in the backend's uncommitted batches, during which writes
/// are blocked.
const MAX_VALUES_PER_LOOKUP: usize = 256;
/// Maximum number of values that a read loads without read-ahead.
const MAX_POINT_READS: usize = 128;
/// Number of records whose disk reads start together. WAL syncs queue behind two such groups, for
/// about 3 ms on a volume of 3,000 IOPS.
const RECORDS_PER_REQUEST: usize = 4;
/// The fewest bytes that the disk reads for a record.
const PAGE_BYTES: usize = 4096;
/// Maximum distance in revisions between records that count as neighbours in the file.
const MAX_NEIGHBOUR_DISTANCE: i64 = 4;
/// Minimum average length of the runs of neighbours for which read-ahead pays off.
const MIN_RUN_RECORDS: usize = 32;

/// One key of the result.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub meta: KeyMeta,
    /// `None` until the record is loaded from the backend.
    pub kv: Option<RawKv>,
    /// Whether the value was used recently, and is therefore worth caching.
    pub is_hot: bool,
}

impl Row {
    /// Returns the row of a key at revision `at` from memory, or `None` if the key did not exist
    /// then. With `from_index`, the pair is built from the index, without value or lease.
    pub fn of(entry: &Entry, at: i64, from_index: bool) -> Option<Self> {
        Some(Self::new(entry, entry.at(at)?, from_index))
    }

    /// Like [`Row::of`], for the state `meta` of the entry.
    pub fn new(entry: &Entry, meta: KeyMeta, from_index: bool) -> Self {
        let mut is_hot = false;
        let kv = if from_index {
            Some(without_value(entry.key(), meta))
        } else if meta.modified == entry.head() {
            is_hot = entry.mark_used();
            entry.cached().cloned()
        } else {
            None
        };
        Self { meta, kv, is_hot }
    }

    /// Like [`Row::new`], for a read with `options`. The pages of a list pass each value only once, so they
    /// do not make it worth caching.
    pub fn for_read(entry: &Entry, meta: KeyMeta, options: &RangeOptions) -> Self {
        let mut row = Self::new(entry, meta, options.needs_no_records());
        row.is_hot &= !options.is_later_page();
        row
    }

    /// Like [`Row::new`], for a state that is no longer in the index.
    pub fn superseded(key: &[u8], meta: KeyMeta, from_index: bool) -> Self {
        Self {
            meta,
            kv: from_index.then(|| without_value(key, meta)),
            is_hot: false,
        }
    }

    /// Returns the row of a record. Its metadata suffices only for loading it.
    pub fn at(Location(stamp): Location) -> Self {
        let meta = KeyMeta {
            modified: stamp.revision(),
            create: 0,
            version: 0,
            checksum: stamp.checksum,
            size: stamp.size() as u32,
        };
        Self {
            meta,
            kv: None,
            is_hot: false,
        }
    }

    /// Returns where the row's record is. The index lacks its size if it was corrupt at the start.
    pub fn location(&self) -> Location {
        let size = self.size().max(self.meta.size as usize);
        Location(Location::of(self.meta).0.with_size(size))
    }

    /// Turns a loaded record into the pair of a `keys_only` read.
    pub fn drop_value(&mut self, keeps_lease: bool) -> Result<(), Error> {
        let Some(kv) = self.kv.take() else {
            return Ok(());
        };
        let mut fields = record::parse(kv.encoded())?;
        if !keeps_lease {
            fields.lease = 0;
        }
        self.kv = Some(record::encode_pair(fields, self.meta.modified.main, b""));
        Ok(())
    }

    /// Returns the length of the pair, loaded or not; 0 if it is unknown.
    pub fn size(&self) -> usize {
        let loaded = self.kv.as_ref().map(|kv| kv.encoded().len());
        loaded.unwrap_or(self.meta.size as usize)
    }
}

/// Builds a pair from the index alone, without value or lease.
pub(crate) fn without_value(key: &[u8], meta: KeyMeta) -> RawKv {
    with_lease_only(key, meta, 0)
}

fn with_lease_only(key: &[u8], meta: KeyMeta, lease: i64) -> RawKv {
    let fields = record::Parsed {
        key,
        create: meta.create,
        version: meta.version,
        lease,
    };
    record::encode_pair(fields, meta.modified.main, b"")
}

/// Loads the uncached values and returns the indexes of their rows. Registers every corrupt record
/// among them, so that one repair covers the whole read. `epoch` is that of the index that produced
/// the rows, and `pairs` is the number of pairs in the whole response.
pub(crate) fn load(
    store: &Store,
    epoch: u64,
    values: &ValueSource,
    rows: &mut [Row],
    pairs: usize,
) -> Result<Vec<usize>, Error> {
    let mut corrupt = None;
    let missing: Vec<usize> = (0..rows.len()).filter(|i| rows[*i].kv.is_none()).collect();
    let newest = missing.iter().map(|i| rows[*i].meta.modified).max();
    let view = newest
        .filter(|_| missing.len() > MAX_VALUES_PER_LOOKUP)
        .map(|newest| values.view_until(newest));
    let expected = pairs.saturating_mul(missing.len()) / rows.len().max(1);
    let mut fill = |row: &mut Row, value: Option<bytes::Bytes>| {
        if is_usable(store, epoch, row.meta, value.as_deref()) {
            row.kv = value.map(RawKv::from_encoded);
        } else {
            corrupt = corrupt.or(Some(row.meta.modified));
        }
    };
    for chunk in missing.chunks(MAX_VALUES_PER_LOOKUP) {
        if let ([only], ..=MAX_POINT_READS) = (chunk, expected) {
            let value = values.get(rows[*only].meta.modified.plain_key())?;
            fill(&mut rows[*only], value);
            continue;
        }
        let keys: Vec<_> = chunk
            .iter()
            .map(|i| rows[*i].meta.modified.plain_key())
            .collect();
        let together = || match &view {
            Some(view) => view.get_many(Bucket::Key, &keys),
            None => values.get_many(&keys),
        };
        let bytes = chunk.iter().map(|i| rows[*i].size().max(PAGE_BYTES));
        let needed = expected.saturating_mul(bytes.sum::<usize>() / chunk.len());
        let reads_ahead = expected > MAX_POINT_READS
            && (values.favors_read_ahead(needed) || !is_scattered(rows, chunk));
        let found = if reads_ahead {
            together()?
        } else {
            backend::if_cached(together).unwrap_or_else(|| read_cold(values, rows, chunk))?
        };
        for (i, value) in chunk.iter().zip(found) {
            fill(&mut rows[*i], value);
        }
    }
    corrupt.map_or(Ok(missing), |revision| Err(Error::CorruptRecord(revision)))
}

/// Reads the records of the `chosen` rows. Each group is requested while the previous one is read, so
/// that the records do not wait for the disk in turn.
fn read_cold(
    values: &ValueSource,
    rows: &[Row],
    chosen: &[usize],
) -> Result<Vec<Option<bytes::Bytes>>, backend::Error> {
    let record = |i: &usize| (rows[*i].meta.modified.plain_key(), rows[*i].size());
    let records: Vec<_> = chosen.iter().map(record).collect();
    let mut unrequested = records.chunks(RECORDS_PER_REQUEST);
    let mut request_next = || {
        if let Some(group) = unrequested.next()
            && chosen.len() > 1
            && backend::may_wait()
        {
            values.request(group);
        }
    };
    request_next();
    let mut found = Vec::with_capacity(records.len());
    for group in records.chunks(RECORDS_PER_REQUEST) {
        request_next();
        for (key, _) in group {
            found.push(values.get(key)?);
        }
    }
    Ok(found)
}

/// Returns whether the `chosen` rows form only short runs in the file, which is ordered by revision.
fn is_scattered(rows: &[Row], chosen: &[usize]) -> bool {
    let mut revisions: Vec<_> = chosen.iter().map(|i| rows[*i].meta.modified).collect();
    revisions.sort_unstable();
    let gaps = revisions.windows(2).filter(|pair| {
        let a = pair[0];
        let b = pair[1];
        let before = if a.main == b.main { a.sub } else { 0 };
        b.main
            .saturating_sub(a.main)
            .max(b.sub.saturating_sub(before))
            > MAX_NEIGHBOUR_DISTANCE
    });
    gaps.count() * MIN_RUN_RECORDS >= chosen.len()
}

/// Returns whether a record from the backend may be served, and registers it if it is corrupt.
fn is_usable(store: &Store, epoch: u64, meta: KeyMeta, stored: Option<&[u8]>) -> bool {
    if stored.is_some_and(|stored| crc32c::crc32c(stored) == meta.checksum) {
        return true;
    }
    store
        .corruption()
        .suspect(epoch, meta.modified.plain_key().as_ref());
    store.config.serve_corrupt && stored.is_some_and(|stored| record::parse(stored).is_ok())
}

/// Returns whether a key passes the revision filters. Bounds are inclusive, and 0 means no bound.
pub(crate) fn passes(meta: &KeyMeta, options: &RangeOptions) -> bool {
    let at_most = |bound: i64, revision: i64| bound == 0 || revision <= bound;
    let at_least = |bound: i64, revision: i64| bound == 0 || revision >= bound;
    at_most(options.max_mod_revision, meta.modified.main)
        && at_least(options.min_mod_revision, meta.modified.main)
        && at_most(options.max_create_revision, meta.create)
        && at_least(options.min_create_revision, meta.create)
}

/// Sorts rows that are in key order. Rows with equal targets stay in key order in both directions.
/// After an error, the rows are unchanged.
///
/// Go's sort gives the same result for up to 12 rows. Beyond that its order of equal rows depends
/// on pivot selection, so key order is equally valid.
pub(crate) fn sort(
    store: &Store,
    epoch: u64,
    values: &ValueSource,
    rows: &mut Vec<Row>,
    options: &RangeOptions,
) -> Result<(), Error> {
    match options.sort_target {
        SortTarget::Key if options.sort_order == SortOrder::Descend => rows.reverse(),
        SortTarget::Key => {}
        SortTarget::Version => sort_by(rows, options, |row| row.meta.version),
        SortTarget::Create => sort_by(rows, options, |row| row.meta.create),
        SortTarget::Mod => sort_by(rows, options, |row| row.meta.modified.main),
        SortTarget::Value => sort_by_value(store, epoch, values, rows, options)?,
    }
    Ok(())
}

fn sort_by<T, K: Ord>(items: &mut [T], options: &RangeOptions, target: impl Fn(&T) -> K) {
    if options.sort_order == SortOrder::Descend {
        items.sort_by_key(|item| std::cmp::Reverse(target(item)));
    } else {
        items.sort_by_key(target);
    }
}

/// Sorts rows by their values, which are compared in the mapped file instead of being loaded. With
/// `keys_only` it also builds their pairs, which would otherwise need each record again.
fn sort_by_value(
    store: &Store,
    epoch: u64,
    values: &ValueSource,
    rows: &mut Vec<Row>,
    options: &RangeOptions,
) -> Result<(), Error> {
    let view = view_for(values, rows);
    let mut targets = Vec::with_capacity(rows.len());
    let mut pairs = Vec::with_capacity(if options.keys_only { rows.len() } else { 0 });
    each_stored(store, epoch, view.as_ref(), rows, |row, stored| {
        let (fields, value) = record::parse_with_value(stored)?;
        targets.push(value);
        if options.keys_only {
            pairs.push(with_lease_only(fields.key, row.meta, fields.lease));
        }
        Ok(())
    })?;
    // Reversing both the input and the output keeps equal values in their order.
    let is_descending = options.sort_order == SortOrder::Descend;
    let count = rows.len();
    let index = |number: u32| {
        if is_descending {
            count - 1 - number as usize
        } else {
            number as usize
        }
    };
    let mut order = key_order::sorted(count as u32, |number| targets[index(number)]);
    if is_descending {
        order.reverse();
    }
    for (row, pair) in rows.iter_mut().zip(pairs) {
        row.kv = Some(pair);
    }
    let take = |number| {
        let row = &mut rows[index(number)];
        Row {
            kv: row.kv.take(),
            ..*row
        }
    };
    *rows = order.into_iter().map(take).collect();
    Ok(())
}

/// Returns the rows with the pairs of a `keys_only` read that keeps the leases. Loads no value.
pub(crate) fn with_leases_only(
    store: &Store,
    epoch: u64,
    values: &ValueSource,
    rows: &[Row],
) -> Result<Vec<Row>, Error> {
    let view = view_for(values, rows);
    let mut finished = Vec::with_capacity(rows.len());
    each_stored(store, epoch, view.as_ref(), rows, |row, stored| {
        let record::Parsed { key, lease, .. } = record::parse(stored)?;
        finished.push(Row {
            meta: row.meta,
            kv: Some(with_lease_only(key, row.meta, lease)),
            is_hot: false,
        });
        Ok(())
    })?;
    Ok(finished)
}

/// Returns a view with the records of the rows that are not loaded, if there are any.
fn view_for(values: &ValueSource, rows: &[Row]) -> Option<View> {
    let missing = rows.iter().filter(|row| row.kv.is_none());
    let newest = missing.map(|row| row.meta.modified).max();
    newest.map(|newest| values.view_until(newest))
}

/// Visits each row with its record, without copying that. Registers all corrupt records before it fails.
fn each_stored<'r>(
    store: &Store,
    epoch: u64,
    view: Option<&'r View>,
    rows: &'r [Row],
    mut visit: impl FnMut(&'r Row, &'r [u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut corrupt = None;
    for chunk in rows.chunks(MAX_VALUES_PER_LOOKUP) {
        let missing = chunk.iter().filter(|row| row.kv.is_none());
        let keys: Vec<_> = missing.map(|row| row.meta.modified.plain_key()).collect();
        let found = view.map(|view| view.borrow_many(Bucket::Key, &keys));
        let mut found = found.transpose()?.into_iter().flatten();
        for row in chunk {
            let stored = if let Some(kv) = &row.kv {
                Some(&kv.encoded()[..])
            } else {
                let stored = found.next().flatten();
                is_usable(store, epoch, row.meta, stored)
                    .then_some(stored)
                    .flatten()
            };
            match stored {
                Some(stored) => visit(row, stored)?,
                None => corrupt = corrupt.or(Some(row.meta.modified)),
            }
        }
    }
    corrupt.map_or(Ok(()), |revision| Err(Error::CorruptRecord(revision)))
}

/// Converts loaded rows to pairs.
pub(crate) fn into_pairs(rows: Vec<Row>) -> Result<Vec<RawKv>, Error> {
    let pair = |row: Row| row.kv.ok_or(Error::Missing(row.meta.modified));
    rows.into_iter().map(pair).collect()
}
