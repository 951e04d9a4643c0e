//! Searches: the changes of a key, and the differences between two moments.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use api::mvccpb::KeyValue;

use super::newest::{Newest, Rank};
use super::{Moment, PieceRef, Progress, Reader};
use crate::format::Content;
use crate::format::record::Row;
use crate::{Digest, Error, Line, Time};

/// One change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// The revision of the change.
    pub revision: i64,
    /// Its time.
    pub time: Time,
    /// Whether the change may be much older than `time`.
    pub is_time_upper_bound: bool,
    /// By how much the clock that dated the change was changed later.
    pub clock_error: Duration,
    /// Whether the change is known only from a full copy, which has no times.
    pub is_from_full_copy: bool,
    /// Whether the key was deleted.
    pub is_deletion: bool,
    /// The pair after the change. That of a deletion has only the key.
    pub kv: KeyValue,
}

/// A key whose value differs between two moments.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// The key.
    pub key: Vec<u8>,
    /// The pair at the first moment, if the key existed. Its value is empty unless it was
    /// requested.
    pub before: Option<KeyValue>,
    /// The key's mod revision at the second moment, or 0 if it did not exist.
    pub revision_after: i64,
}

impl Line {
    /// Returns the stored size of what [`Reader::events`] reads at most, in bytes.
    pub fn searched_bytes(&self) -> u64 {
        let steps = self.steps_of_spans().into_iter().flatten();
        steps.fold(0, |sum, step| step.bytes.saturating_add(sum))
    }
}

impl Reader {
    /// Calls `visit` with every change on `line` of a key that `matches`, oldest first.
    pub fn events(
        &self,
        line: &Line,
        matches: &dyn Fn(&[u8]) -> bool,
        progress: Progress<'_>,
        visit: &mut dyn FnMut(Event) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // The full copy after a gap repeats old records.
        let mut seen = 0;
        let end = self.last_clock(&line.ends())?;
        for steps in line.steps_of_spans() {
            let manifests = self.manifests(&steps, progress)?;
            let is_new = |piece: &PieceRef<'_>| piece.description().last_revision > seen;
            let pieces: Vec<_> = PieceRef::all(&manifests, Content::Keys)
                .filter(is_new)
                .collect();
            self.each_piece(&pieces, progress, |piece, raw| {
                let dating = piece.manifest.dating();
                for (row, time) in piece.rows(raw)? {
                    let key = piece.parse(&row)?.key;
                    // The record that marks a revision bump has no key.
                    if row.revision.main > seen && !key.is_empty() && matches(key) {
                        visit(Event {
                            revision: row.revision.main,
                            time: time.unwrap_or(piece.manifest.time),
                            is_time_upper_bound: time.is_none()
                                || row.revision.main <= dating.undated_until,
                            clock_error: end.map_or(Duration::ZERO, |end| end.error(dating.clock)),
                            is_from_full_copy: time.is_none(),
                            is_deletion: row.is_tombstone,
                            kv: piece.decode(&row)?,
                        })?;
                    }
                }
                Ok(())
            })?;
            seen = steps.last().map_or(seen, |last| last.revision);
        }
        Ok(())
    }

    /// Returns the keys with this prefix whose value differs between two moments, in key order.
    /// Memory grows with the keys that were written between the moments and, `with_values`, with
    /// their earlier values. If the moments have different full copies, it grows with all keys that
    /// have the prefix.
    pub fn differences(
        &self,
        from: &Moment,
        to: &Moment,
        prefix: &[u8],
        with_values: bool,
        progress: Progress<'_>,
    ) -> Result<Vec<Difference>, Error> {
        let written = self.keys_written_between(from, to, prefix, progress)?;
        let may_differ = |key: &[u8]| match &written {
            Some(keys) => keys.contains(key),
            None => key.starts_with(prefix),
        };
        // The later moment has the last records of the written keys after the earlier one.
        let since = |moment: &Moment, other: &Moment| match written {
            Some(_) if other.revision < moment.revision => other.revision + 1,
            _ => 0,
        };
        let mut after = BTreeMap::new();
        self.each_selected_key(to, since(to, from), &may_differ, progress, |kv| {
            // A pair that was written before the first moment, and has outlived it, needs no hash.
            let is_unchanged = (kv.mod_revision..=to.revision).contains(&from.revision);
            let value = (!is_unchanged).then(|| Digest::of(&[&kv.value]));
            after.insert(kv.key.to_vec(), (kv.mod_revision, value));
        })?;
        let mut differences = Vec::new();
        self.each_selected_key(from, since(from, to), &may_differ, progress, |mut kv| {
            let later = after.remove(&kv.key[..]);
            let differs = |value| value != Digest::of(&[&kv.value]);
            if later.is_none_or(|(_, value)| value.is_some_and(differs)) {
                if !with_values {
                    kv.value = bytes::Bytes::new();
                }
                differences.push(Difference {
                    key: kv.key.to_vec(),
                    before: Some(kv),
                    revision_after: later.map_or(0, |(revision, _)| revision),
                });
            }
        })?;
        differences.extend(
            after
                .into_iter()
                .map(|(key, (revision_after, _))| Difference {
                    key,
                    before: None,
                    revision_after,
                }),
        );
        differences.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(differences)
    }

    /// Returns the keys with this prefix that were written between two moments. Returns `None` unless
    /// the later moment only adds increments to the other, because a full copy lacks compacted changes.
    fn keys_written_between(
        &self,
        one: &Moment,
        other: &Moment,
        prefix: &[u8],
        progress: Progress<'_>,
    ) -> Result<Option<HashSet<Box<[u8]>>>, Error> {
        let mut moments = [one, other];
        moments.sort_by_key(|moment| (moment.revision, moment.manifests.len()));
        let [earlier, later] = moments;
        if !later.manifests.starts_with(&earlier.manifests) {
            return Ok(None);
        }
        let between = earlier.revision.saturating_add(1)..=later.revision;
        let mut keys = HashSet::new();
        self.each_piece_backwards(later, *between.start(), progress, |piece, rows| {
            for row in rows
                .iter()
                .filter(|row| between.contains(&row.revision.main))
            {
                let key = piece.parse(row)?.key;
                if key.starts_with(prefix) {
                    keys.insert(key.into());
                }
            }
            Ok(())
        })?;
        Ok(Some(keys))
    }

    /// Calls `visit` with each pair that exists at `moment` and has this prefix, in no order.
    pub fn each_live_key(
        &self,
        moment: &Moment,
        prefix: &[u8],
        progress: Progress<'_>,
        visit: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        self.each_selected_key(moment, 0, &|key| key.starts_with(prefix), progress, visit)
    }

    /// Like [`Reader::each_live_key`], for selected keys that were last written at revision `since` or
    /// later.
    fn each_selected_key(
        &self,
        moment: &Moment,
        since: i64,
        is_selected: &dyn Fn(&[u8]) -> bool,
        progress: Progress<'_>,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        let mut newest = Newest::new(usize::MAX);
        self.each_piece_backwards(moment, since, progress, |piece, rows: &[Row<'_>]| {
            for row in rows
                .iter()
                .filter(|row| row.revision.main <= moment.revision)
            {
                let record = piece.parse(row)?;
                let is_wanted = !record.key.is_empty() && is_selected(record.key);
                if is_wanted && newest.rank(&record) == Rank::Newest && !row.is_tombstone {
                    visit(piece.decode(row)?);
                }
            }
            Ok(())
        })
    }
}
