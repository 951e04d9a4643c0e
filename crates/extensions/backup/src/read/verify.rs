//! Verification of a whole history.

use std::collections::HashMap;

use super::{MANIFEST_THREADS, PIECE_THREADS, PieceRef, Progress, Reader, parallel};
use crate::format::Content;
use crate::format::record::{self, Record, Records};
use crate::{Digest, Entry, Error, History, Kind, Manifest, Name};

/// The result of verifying a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// The number of intact manifests.
    pub manifests: usize,
    /// The number of intact pieces.
    pub pieces: usize,
    /// Their size in bytes.
    pub bytes: u64,
    /// How many of them are encrypted and were checked only by their checksum, for lack of a key.
    pub undecrypted: usize,
    /// How many of them are not encrypted.
    pub unencrypted: usize,
    /// What is missing or corrupt.
    pub problems: Vec<String>,
}

/// The first and the last key record of a piece.
type Bounds = Option<(mvcc::Revision, mvcc::Revision)>;

impl Reader {
    /// Reads every object of `history`. Fails only if that is impossible, as with a wrong key.
    pub fn verify(&self, history: &History, progress: Progress<'_>) -> Result<Verification, Error> {
        let mut result = Verification::default();
        let mut names = Vec::new();
        let mut manifests = Vec::new();
        let read = |entry: &Entry| Manifest::read(self.store.as_ref(), &entry.name);
        parallel::for_each(
            &history.entries,
            MANIFEST_THREADS,
            &read,
            &mut |entry, manifest| {
                match manifest {
                    Ok(manifest) => {
                        names.push(entry.name);
                        manifests.push(manifest);
                    }
                    // It was pruned since the listing.
                    Err(Error::Missing(_)) => {}
                    Err(error) => result.add(error)?,
                }
                progress(0)
            },
        )?;
        result.manifests = manifests.len();
        let revisions = history
            .entries
            .iter()
            .map(|entry| (entry.name.id, entry.name.revision));
        self.verify_pieces(
            &names,
            &manifests,
            &revisions.collect(),
            &mut result,
            progress,
        )?;
        let gaps = history
            .line()
            .gaps()
            .into_iter()
            .filter_map(|gap| gap.damage);
        result.problems.extend(gaps);
        Ok(result)
    }

    fn verify_pieces(
        &self,
        names: &[Name],
        manifests: &[Manifest],
        revisions: &HashMap<Digest, i64>,
        result: &mut Verification,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let pieces = names.iter().zip(manifests);
        let pieces = pieces
            .flat_map(|(name, manifest)| PieceRef::of(manifest).map(move |piece| (name, piece)));
        let pieces: Vec<_> = pieces.collect();
        // The last record of the current increment, unless it is unknown.
        let mut last = None;
        let check = |(_, piece): &(&Name, PieceRef<'_>)| self.verify_piece(*piece);
        parallel::for_each(
            &pieces,
            PIECE_THREADS,
            &check,
            &mut |(name, piece), checked| {
                if piece.number == 0 {
                    let previous = revisions
                        .get(&name.previous)
                        .filter(|_| name.kind == Kind::Increment);
                    last = previous.map(|revision| record::end_of(*revision));
                }
                match checked {
                    Ok(bounds) => {
                        result.pieces += 1;
                        result.unencrypted += usize::from(!piece.manifest.encrypted);
                        result.bytes += piece.description().bytes;
                        result.undecrypted += usize::from(self.lacks_key(*piece));
                        if let Some(((first, end), previous)) = bounds.zip(last) {
                            if !record::follows(previous, first) {
                                result.add(piece.corrupt("revisions are missing before it"))?;
                            }
                            last = Some(end);
                        }
                    }
                    Err(Error::Missing(_)) if self.is_pruned(name) => last = None,
                    Err(error) => {
                        last = None;
                        result.add(error)?;
                    }
                }
                progress(piece.description().bytes)
            },
        )
    }

    fn lacks_key(&self, piece: PieceRef<'_>) -> bool {
        piece.manifest.encrypted && self.identities.is_empty()
    }

    fn is_pruned(&self, name: &Name) -> bool {
        matches!(
            Manifest::read(self.store.as_ref(), name),
            Err(Error::Missing(_))
        )
    }

    fn verify_piece(&self, piece: PieceRef<'_>) -> Result<Bounds, Error> {
        if self.lacks_key(piece) {
            return self.fetch(piece).map(|_| None);
        }
        let raw = self.load(piece)?;
        if piece.description().content == Content::State {
            let is_state = |record| {
                matches!(
                    record,
                    Ok(Record::Stamp(_) | Record::Reset | Record::Change(..))
                )
            };
            let is_valid = Records(&raw).all(is_state);
            return is_valid
                .then_some(None)
                .ok_or_else(|| piece.corrupt("malformed state"));
        }
        let rows = piece.rows(&raw)?;
        rows.iter()
            .try_for_each(|(row, _)| piece.parse(row).map(drop))?;
        let is_contiguous =
            rows.is_sorted_by(|(a, _), (b, _)| record::follows(a.revision, b.revision));
        if piece.manifest.kind == Kind::Increment && !is_contiguous {
            return Err(piece.corrupt("revisions are missing in it"));
        }
        Ok(rows
            .first()
            .zip(rows.last())
            .map(|(a, b)| (a.0.revision, b.0.revision)))
    }
}

impl Verification {
    /// Records damage, and returns any other error.
    fn add(&mut self, error: Error) -> Result<(), Error> {
        if error.damaged_object().is_none() {
            return Err(error);
        }
        self.problems.push(error.to_string());
        Ok(())
    }
}
