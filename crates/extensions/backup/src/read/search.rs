//! Searches: the changes of a key, and the differences between two moments.

use std::collections::BTreeMap;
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
    /// Memory grows with the number of keys that have the prefix and, `with_values`, with the
    /// earlier values of those that differ.
    pub fn differences(
        &self,
        from: &Moment,
        to: &Moment,
        prefix: &[u8],
        with_values: bool,
        progress: Progress<'_>,
    ) -> Result<Vec<Difference>, Error> {
        let mut after = BTreeMap::new();
        self.each_live_key(to, prefix, progress, |kv| {
            after.insert(kv.key.to_vec(), (kv.mod_revision, Digest::of(&[&kv.value])));
        })?;
        let mut differences = Vec::new();
        self.each_live_key(from, prefix, progress, |mut kv| {
            let later = after.remove(&kv.key[..]);
            if later.is_none_or(|(_, value)| value != Digest::of(&[&kv.value])) {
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

    /// Calls `visit` with each pair that exists at `moment` and has this prefix, in no order.
    pub fn each_live_key(
        &self,
        moment: &Moment,
        prefix: &[u8],
        progress: Progress<'_>,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        let mut newest = Newest::new(usize::MAX);
        self.each_piece_backwards(moment, progress, |piece, rows: &[Row<'_>]| {
            for row in rows
                .iter()
                .filter(|row| row.revision.main <= moment.revision)
            {
                let record = piece.parse(row)?;
                let is_wanted = !record.key.is_empty() && record.key.starts_with(prefix);
                if is_wanted && newest.rank(&record) == Rank::Newest && !row.is_tombstone {
                    visit(piece.decode(row)?);
                }
            }
            Ok(())
        })
    }
}
