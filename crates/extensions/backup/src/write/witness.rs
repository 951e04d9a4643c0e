//! Witnesses: the evidence by which a member recognizes a manifest as part of its own past.
//!
//! A cluster that was rolled back to a disk image reuses indexes and revisions for other changes. A
//! manifest therefore has hashes of its last records. They are keyed with a secret that only
//! members have, so that they reveal nothing about an encrypted backup.

use std::ops::ControlFlow;

use backend::View;
use mvcc::Revision;

use super::Lineage;
use crate::{Error, Id, Manifest, Point};

/// Number of revisions that a manifest has witnesses of.
const WITNESSED_REVISIONS: i64 = 16;

/// How a manifest relates to a member's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// Nothing contradicts that the database went through the manifest's state.
    Past,
    /// The database has not reached the manifest's index. The member lags, or went back.
    Ahead,
    /// The database has a different past.
    Foreign,
}

/// A pinned state of the member's database.
pub(super) struct Capture {
    pub view: View,
    pub point: Point,
}

impl Capture {
    /// Pins the state after the last completed entry.
    pub fn take(store: &mvcc::Store) -> Result<Self, Error> {
        // A view's position lags by the entries that changed nothing.
        let applied = store.position().unwrap_or_default();
        let (view, revision) = store.verifier().view()?;
        let position = view.position().filter(|at| at.index > applied.index);
        let position = position.unwrap_or(applied);
        let point = Point {
            index: position.index,
            term: position.term,
            revision,
        };
        Ok(Self { view, point })
    }

    /// Returns the witnesses of the last revisions, newest first.
    pub fn witnesses(
        &self,
        store: &mvcc::Store,
        lineage: &Lineage,
    ) -> Result<Vec<Option<Id>>, Error> {
        let revisions = revisions_before(self.point.revision);
        revisions
            .map(|revision| self.witness(store, lineage, revision))
            .collect()
    }

    /// Returns the keyed hash of the first record of `revision`, or `None` if it is compacted.
    fn witness(
        &self,
        store: &mvcc::Store,
        lineage: &Lineage,
        revision: i64,
    ) -> Result<Option<Id>, Error> {
        let first = Revision::new(revision, 0);
        let mut witness = None;
        let is_verified =
            store
                .verifier()
                .export(&self.view, first, &mut |found, is_tombstone, value| {
                    if found != first {
                        return ControlFlow::Break(());
                    }
                    let secret = lineage.secret.0.to_be_bytes();
                    let checksum = crc32c::crc32c(value);
                    let key = first.key(is_tombstone);
                    witness = Some(Id::of(&[&secret, key.as_ref(), &checksum.to_be_bytes()]));
                    ControlFlow::Continue(())
                })?;
        // A record that the index does not know may be corrupt, and is then no evidence.
        Ok(witness.filter(|_| is_verified))
    }

    /// Compares a manifest of the member's history with this state.
    pub fn relate(
        &self,
        store: &mvcc::Store,
        lineage: &Lineage,
        manifest: &Manifest,
    ) -> Result<Relation, Error> {
        let own = self.point;
        let theirs = manifest.end;
        if own.index < theirs.index {
            return Ok(Relation::Ahead);
        }
        let is_same_entry = own.index == theirs.index;
        if own.revision < theirs.revision || is_same_entry && own.revision != theirs.revision {
            return Ok(Relation::Foreign);
        }
        for (revision, expected) in revisions_before(theirs.revision).zip(&manifest.witnesses) {
            let found = self.witness(store, lineage, revision)?;
            if found
                .zip(*expected)
                .is_some_and(|(found, expected)| found != expected)
            {
                return Ok(Relation::Foreign);
            }
        }
        Ok(Relation::Past)
    }
}

fn revisions_before(last: i64) -> impl Iterator<Item = i64> {
    ((last - WITNESSED_REVISIONS + 1).max(1)..=last).rev()
}
