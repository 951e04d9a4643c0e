//! Intermediate rows of a range read, and etcd's rules for filtering, sorting and limiting them.

use std::cmp::Ordering;

use api::RawKv;

use crate::index::{Entry, KeyMeta};
use crate::record;
use crate::state::{self, ValueSource};
use crate::{Error, RangeOptions, SortOrder, SortTarget, Store};

/// Maximum number of values per lookup in the backend's uncommitted batches, during which writes
/// are blocked.
const MAX_VALUES_PER_LOOKUP: usize = 256;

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
        let meta = entry.at(at)?;
        let mut is_hot = false;
        let kv = if from_index {
            Some(without_value(entry.key(), meta))
        } else if meta.modified == entry.head() {
            is_hot = entry.mark_used();
            entry.cached().cloned()
        } else {
            None
        };
        Some(Self { meta, kv, is_hot })
    }
}

/// Builds a pair from the index alone, without value or lease.
pub(crate) fn without_value(key: &[u8], meta: KeyMeta) -> RawKv {
    record::encode_put(key, meta.create, meta.modified.main, meta.version, b"", 0).kv
}

/// Loads the uncached values and returns the indexes of their rows. Registers every corrupt record
/// among them, so that one repair covers the whole read. `epoch` is that of the index that produced
/// the rows.
pub(crate) fn load(
    store: &Store,
    epoch: u64,
    values: &ValueSource,
    rows: &mut [Row],
) -> Result<Vec<usize>, Error> {
    let mut corrupt = None;
    let missing: Vec<usize> = (0..rows.len()).filter(|i| rows[*i].kv.is_none()).collect();
    let newest = missing.iter().map(|i| rows[*i].meta.modified).max();
    let view = newest
        .filter(|_| missing.len() > MAX_VALUES_PER_LOOKUP)
        .map(|newest| values.view_until(newest));
    for chunk in missing.chunks(MAX_VALUES_PER_LOOKUP) {
        let keys: Vec<_> = chunk
            .iter()
            .map(|i| rows[*i].meta.modified.key(false))
            .collect();
        let found = match &view {
            Some(view) => state::get_many(view, &keys)?,
            None => values.get_many(&keys)?,
        };
        for (i, value) in chunk.iter().zip(found) {
            let meta = rows[*i].meta;
            let is_intact = |value: &bytes::Bytes| crc32c::crc32c(value) == meta.checksum;
            if !value.as_ref().is_some_and(is_intact) {
                store.suspect(epoch, meta.modified.key(false).as_ref());
                let is_readable = |value: &bytes::Bytes| record::parse(value).is_ok();
                if !(store.config.serve_corrupt && value.as_ref().is_some_and(is_readable)) {
                    corrupt = corrupt.or(Some(meta.modified));
                    continue;
                }
            }
            rows[*i].kv = value.map(RawKv::from_encoded);
        }
    }
    corrupt.map_or(Ok(missing), |revision| Err(Error::CorruptRecord(revision)))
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

/// Applies the revision filters.
pub(crate) fn filter(rows: &mut Vec<Row>, options: &RangeOptions) {
    if options.has_filters() {
        rows.retain(|row| passes(&row.meta, options));
    }
}

/// Sorts rows that are in key order. Rows with equal targets stay in key order in both directions.
///
/// Go's sort gives the same result for up to 12 rows. Beyond that its order of equal rows depends
/// on pivot selection, so key order is equally valid.
pub(crate) fn sort(rows: &mut [Row], options: &RangeOptions) {
    let descending = options.sort_order == SortOrder::Descend;
    if options.sort_target == SortTarget::Key {
        if descending {
            rows.reverse();
        }
        return;
    }
    let compare = |a: &Row, b: &Row| match options.sort_target {
        SortTarget::Key => Ordering::Equal,
        SortTarget::Version => a.meta.version.cmp(&b.meta.version),
        SortTarget::Create => a.meta.create.cmp(&b.meta.create),
        SortTarget::Mod => a.meta.modified.main.cmp(&b.meta.modified.main),
        SortTarget::Value => value(a).cmp(value(b)),
    };
    if descending {
        rows.sort_by(|a, b| compare(b, a));
    } else {
        rows.sort_by(compare);
    }
}

fn value(row: &Row) -> &[u8] {
    row.kv.as_ref().map_or(&[], RawKv::value_slice)
}

/// Truncates to the limit. Returns whether any rows were removed.
pub(crate) fn truncate(rows: &mut Vec<Row>, options: &RangeOptions) -> bool {
    let limit = usize::try_from(options.limit).unwrap_or(0);
    let more = limit > 0 && rows.len() > limit;
    if more {
        rows.truncate(limit);
    }
    more
}

/// Converts fully loaded rows to pairs.
pub(crate) fn finish(rows: Vec<Row>, options: &RangeOptions) -> Result<Vec<RawKv>, Error> {
    let strip = options.keys_only && !options.needs_no_records();
    rows.into_iter()
        .map(|Row { meta, kv, .. }| {
            let kv = kv.ok_or(Error::Missing(meta.modified))?;
            Ok(if strip { record::strip_value(&kv) } else { kv })
        })
        .collect()
}

/// Filters, sorts and truncates the collected rows, and returns the pairs and the `more` flag.
/// `load` fills in missing values.
///
/// The rows were collected up to [`RangeOptions::read_limit`]. With a sort target other than the
/// key but no sort order, the result therefore comes from the first keys, not from the lowest
/// targets of the whole range.
pub(crate) fn finalize(
    mut rows: Vec<Row>,
    options: &RangeOptions,
    load: &mut dyn FnMut(&mut [Row]) -> Result<(), Error>,
) -> Result<(Vec<RawKv>, bool), Error> {
    filter(&mut rows, options);
    if options.sort_target == SortTarget::Value {
        load(&mut rows)?;
    }
    sort(&mut rows, options);
    let more = truncate(&mut rows, options);
    load(&mut rows)?;
    Ok((finish(rows, options)?, more))
}
