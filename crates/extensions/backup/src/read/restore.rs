//! Restore: writes the database of a moment, offline and without a clock.
//!
//! The key records are read once, newest first. Whether the moment's compaction has removed a
//! record is then known when it is read, and only the surviving records are written.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::RawKv;
use backend::{Bucket, Position};
use bbolt::BulkLoader;
use disk::{File, WriteBehind};
use mvcc::{FINISHED_COMPACTION, Revision, RevisionKey, SCHEDULED_COMPACTION};
use sha2::{Digest as _, Sha256};

use super::newest::{Newest, Rank};
use super::state::State;
use super::{Moment, PieceRef, Progress, Reader};
use crate::format::record::Row;
use crate::{Error, Id};

/// Maximum number of keys that a filter remembers, which takes 36 MB. With more, the restored
/// database keeps some compacted records, and the server removes them when it starts.
const MAX_TRACKED_KEYS: usize = 1_800_000;

/// What a restore does with leases. Each restored lease starts with its full or checkpointed TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leases {
    /// Restores them.
    Keep,
    /// Deletes their keys in one more revision, and leaves them out.
    Drop,
}

/// A summary of a restored database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Its revision.
    pub revision: i64,
    /// Its size in bytes.
    pub bytes: u64,
    /// The number of its leases.
    pub leases: usize,
    /// The number of its users.
    pub users: usize,
    /// The number of keys that [`Leases::Drop`] has deleted.
    pub dropped_keys: usize,
    /// A hash that is equal for two restores of the same history if they have the same content.
    pub fingerprint: Id,
}

/// Decides which records the restored database has.
struct Selection {
    revision: i64,
    compacted: i64,
    /// Ranks the records up to the compacted revision.
    old: Newest,
    /// Ranks all records, if the leases of the live keys are needed.
    all: Option<Newest>,
    leases: Leases,
    /// The leases that live keys refer to.
    attached: BTreeSet<i64>,
    /// The live keys that [`Leases::Drop`] deletes.
    leased_keys: Vec<Box<[u8]>>,
}

impl Selection {
    fn new(moment: &Moment, compacted: i64, leases: Leases) -> Self {
        let all = match leases {
            // A wrong guess would delete a key that no longer has a lease.
            Leases::Drop => Some(Newest::new(usize::MAX)),
            Leases::Keep => moment.is_approximate.then(|| Newest::new(MAX_TRACKED_KEYS)),
        };
        Self {
            revision: moment.revision,
            compacted,
            old: Newest::new(MAX_TRACKED_KEYS),
            all,
            leases,
            attached: BTreeSet::new(),
            leased_keys: Vec::new(),
        }
    }

    /// Returns whether the next older record is restored.
    fn keeps(&mut self, piece: PieceRef<'_>, row: &Row<'_>) -> Result<bool, Error> {
        if row.revision.main > self.revision {
            return Ok(false);
        }
        let record = piece.parse(row)?;
        let is_newest = self
            .all
            .as_mut()
            .is_some_and(|all| all.rank(&record) != Rank::Superseded);
        if is_newest && record.lease != 0 {
            match self.leases {
                Leases::Keep => drop(self.attached.insert(record.lease)),
                Leases::Drop => self.leased_keys.push(record.key.into()),
            }
        }
        if row.revision.main > self.compacted {
            return Ok(true);
        }
        Ok(match self.old.rank(&record) {
            // As in a compaction, a tombstone stays only at the compacted revision itself.
            Rank::Newest => !row.is_tombstone || row.revision.main == self.compacted,
            Rank::Untracked => true,
            Rank::Superseded => false,
        })
    }
}

fn output(error: bbolt::Error) -> Error {
    Error::Output(match error {
        bbolt::Error::Io { source, .. } => go_compat::os_error(&source),
        other => other.to_string(),
    })
}

impl Reader {
    /// Writes the database of `moment` to the empty `file`. The caller must sync the file, and
    /// discard it after an error.
    pub fn restore(
        &self,
        moment: &Moment,
        leases: Leases,
        file: &Arc<dyn File>,
        progress: Progress<'_>,
    ) -> Result<Restored, Error> {
        let failed = |error: std::io::Error| Error::Output(go_compat::os_error(&error));
        let mut state = self.state(moment, progress)?;
        let mut selection = Selection::new(moment, state.compacted().unwrap_or(0), leases);
        let mut loader = BulkLoader::new(Arc::clone(file));
        let mut write_behind = WriteBehind::new(Arc::clone(file)).map_err(failed)?;
        self.each_piece_backwards(moment, 0, progress, |piece, rows| {
            let mut kept: Vec<(RevisionKey, &[u8])> = Vec::new();
            for row in rows {
                if selection.keeps(piece, row)? {
                    kept.push((row.revision.key(row.is_tombstone), row.value));
                }
            }
            kept.reverse();
            loader.add_run(&kept).map_err(output)?;
            write_behind.on_progress(loader.written());
            Ok(())
        })?;
        match leases {
            Leases::Drop => state.bucket(Bucket::Lease).clear(),
            Leases::Keep if moment.is_approximate => state.derive_leases(&selection.attached),
            Leases::Keep => {}
        }
        let dropped_keys = selection.leased_keys.len();
        let revision = moment.revision + i64::from(dropped_keys > 0);
        add_tombstones(&mut loader, revision, selection.leased_keys)?;
        loader
            .finish_bucket(Bucket::Key.name().as_bytes())
            .map_err(output)?;
        set_meta(&mut state, moment, !selection.old.has_overflowed);
        let fingerprint = add_state(&mut loader, &mut state, revision)?;
        let bytes = loader.finish().map_err(output)?;
        write_behind.finish().map_err(failed)?;
        Ok(Restored {
            revision,
            bytes,
            leases: state.bucket(Bucket::Lease).len(),
            users: state.bucket(Bucket::AuthUsers).len(),
            dropped_keys,
            fingerprint,
        })
    }

    /// Calls `visit` with the rows of each piece that `moment` needs, all from newest to oldest. Skips
    /// the pieces that end before revision `since`.
    pub(super) fn each_piece_backwards(
        &self,
        moment: &Moment,
        since: i64,
        progress: Progress<'_>,
        mut visit: impl FnMut(PieceRef<'_>, &[Row<'_>]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut pieces: Vec<_> = moment.key_pieces().collect();
        pieces.retain(|piece| piece.description().last_revision >= since);
        pieces.reverse();
        let mut oldest = None;
        self.each_piece(&pieces, progress, |piece, raw| {
            let rows: Vec<Row<'_>> = piece
                .rows(raw)?
                .into_iter()
                .rev()
                .map(|(row, _)| row)
                .collect();
            if rows
                .first()
                .zip(oldest)
                .is_some_and(|(row, oldest)| row.revision >= oldest)
            {
                return Err(piece.corrupt("it overlaps the next piece"));
            }
            oldest = rows.last().map(|row| row.revision);
            visit(piece, &rows)
        })
    }
}

/// Deletes `keys` in one transaction at `revision`.
fn add_tombstones(
    loader: &mut BulkLoader,
    revision: i64,
    mut keys: Vec<Box<[u8]>>,
) -> Result<(), Error> {
    keys.sort_unstable();
    let records: Vec<RawKv> = keys
        .iter()
        .map(|key| RawKv::encode(key, 0, 0, 0, b"", 0))
        .collect();
    let positions = (0..).map(|sub| Revision::new(revision, sub).tombstone_key());
    let pairs: Vec<_> = positions
        .zip(records.iter().map(|record| &record.encoded()[..]))
        .collect();
    loader.add_run(&pairs).map_err(output)
}

/// Writes the records of bucket `meta` that belong to no entry, and so are not in the journal.
fn set_meta(state: &mut State, moment: &Moment, is_compacted: bool) {
    let meta = state.bucket(Bucket::Meta);
    let manifest = moment.manifest();
    match meta
        .get(SCHEDULED_COMPACTION)
        .filter(|_| is_compacted)
        .cloned()
    {
        Some(revision) => meta.insert(FINISHED_COMPACTION.into(), revision),
        None => meta.remove(FINISHED_COMPACTION),
    };
    let key = &b"storageVersion"[..];
    match &manifest.storage_version {
        Some(version) => meta.insert(key.into(), version.as_bytes().into()),
        None => meta.remove(key),
    };
    let position = Position {
        index: manifest.end.index,
        term: manifest.end.term,
    };
    meta.extend(
        position
            .records()
            .map(|(key, value)| (key.into(), value[..].into())),
    );
}

/// Writes the small buckets, and returns the fingerprint of the database.
fn add_state(loader: &mut BulkLoader, state: &mut State, revision: i64) -> Result<Id, Error> {
    let mut hash = Sha256::new().chain_update(revision.to_be_bytes());
    hash.update(state.compacted().unwrap_or(0).to_be_bytes());
    for bucket in Bucket::ALL
        .into_iter()
        .filter(|bucket| *bucket != Bucket::Key)
    {
        let pairs: Vec<_> = state
            .bucket(bucket)
            .iter()
            .map(|(key, value)| (key, &value[..]))
            .collect();
        loader.add_run(&pairs).map_err(output)?;
        loader
            .finish_bucket(bucket.name().as_bytes())
            .map_err(output)?;
        // A new cluster replaces the members and the position.
        if !matches!(
            bucket,
            Bucket::Members | Bucket::MembersRemoved | Bucket::Meta
        ) {
            for (key, value) in pairs {
                hash.update(key);
                hash.update(value);
            }
        }
    }
    Ok(Id::of(&[&hash.finalize()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each record is a key and its version, or 0 for a tombstone, newest first.
    fn ranks(capacity: usize, records: &[(&str, i64)]) -> Vec<Rank> {
        let mut filter = Newest::new(capacity);
        let rank = |(key, version): &(&str, i64)| {
            filter.rank(&mvcc::StoredRecord {
                key: key.as_bytes(),
                version: *version,
                ..Default::default()
            })
        };
        records.iter().map(rank).collect()
    }

    #[test]
    fn a_full_filter_keeps_the_tombstones_of_records_that_it_will_not_recognize() {
        use Rank::{Newest, Superseded, Untracked};
        let records = [("a", 2), ("b", 0), ("a", 1), ("b", 2), ("b", 1)];
        assert_eq!(
            ranks(2, &records),
            [Newest, Newest, Superseded, Superseded, Superseded]
        );
        assert_eq!(
            ranks(1, &records),
            [Newest, Untracked, Superseded, Newest, Superseded]
        );
    }
}
