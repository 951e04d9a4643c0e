//! Fork detection. Two increments with the same predecessor are normal after a change of the
//! writer, and then they agree where they overlap. If they differ, two clusters have written them.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use sha2::{Digest as _, Sha256};

use super::{Moment, PieceRef, Reader};
use crate::format::Content;
use crate::{Digest, Error, History, Kind, Line, Manifest};

impl Reader {
    /// Fails if another branch of `history` contradicts `line` on the way to `moment`.
    pub fn reject_fork(
        &self,
        history: &History,
        line: &Line,
        moment: &Moment,
    ) -> Result<(), Error> {
        let revisions: HashMap<Digest, i64> =
            line.names().map(|name| (name.id, name.revision)).collect();
        let base = moment.manifests[0].sequence;
        let others = history.entries.iter().filter(|entry| {
            let name = &entry.name;
            entry.is_complete
                && name.kind == Kind::Increment
                && name.sequence > base
                && !revisions.contains_key(&name.id)
        });
        for other in others.map(|entry| &entry.name) {
            let Some(shared) = revisions.get(&other.previous) else {
                continue;
            };
            let overlap = shared + 1..=other.revision.min(moment.revision);
            if overlap.is_empty() {
                continue;
            }
            let manifest = Manifest::read(self.store.as_ref(), other);
            let theirs = match manifest.and_then(|manifest| self.hash_keys(&[manifest], &overlap)) {
                // The restore does not need that branch, and `verify` reports its damage.
                Err(error) if error.damaged_object().is_some() => continue,
                hash => hash?,
            };
            if theirs != self.hash_keys(&moment.manifests[1..], &overlap)? {
                let tips = history.tips().into_iter();
                let choices = tips.map(|tip| {
                    format!(
                        "--history {}/{} (to revision {})",
                        history.id,
                        tip.branch(),
                        tip.revision
                    )
                });
                return Err(Error::Target(format!(
                    "two clusters have written different changes after revision {shared}; choose {}",
                    choices.collect::<Vec<_>>().join(" or ")
                )));
            }
        }
        Ok(())
    }

    fn hash_keys(
        &self,
        manifests: &[Manifest],
        revisions: &RangeInclusive<i64>,
    ) -> Result<[u8; 32], Error> {
        let overlaps = |piece: &PieceRef<'_>| {
            let piece = piece.description();
            piece.last_revision >= *revisions.start() && piece.first_revision <= *revisions.end()
        };
        let pieces: Vec<_> = PieceRef::all(manifests, Content::Keys)
            .filter(overlaps)
            .collect();
        let mut hash = Sha256::new();
        self.each_piece(&pieces, &|_| Ok(()), |piece, raw| {
            for (row, _) in piece.rows(raw)? {
                if revisions.contains(&row.revision.main) {
                    hash.update(row.revision.key(row.is_tombstone));
                    hash.update(row.value);
                }
            }
            Ok(())
        })?;
        Ok(hash.finalize().into())
    }
}
