//! Read-back: verifies stored backups against their checksums, which needs no private key.

use std::collections::VecDeque;

use crate::format::piece;
use crate::store::Store;
use crate::{Digest, Error, History, Manifest, Name};

/// Number of damaged manifests that are remembered. Older ones are read again before they are used.
const MAX_DAMAGED: usize = 1024;

/// The manifests that are corrupt, or have a missing or corrupt piece.
#[derive(Debug, Default)]
pub(super) struct Damage(VecDeque<Digest>);

impl Damage {
    pub fn insert(&mut self, manifest: Digest) {
        self.0.truncate(MAX_DAMAGED - 1);
        self.0.push_front(manifest);
    }

    /// Marks the damage in a listing.
    pub fn mark(&self, mut listing: History) -> History {
        listing.exclude(|id| self.0.contains(&id));
        listing
    }
}

/// Reads manifests and their pieces, one object per step.
#[derive(Debug, Default)]
pub(super) struct ReadBack {
    names: VecDeque<Name>,
    /// The first manifest in `names`, and the number of its next piece.
    current: Option<(Manifest, usize)>,
}

impl ReadBack {
    pub fn new(names: Vec<Name>) -> Self {
        Self {
            names: names.into(),
            current: None,
        }
    }

    /// Returns the manifest that the next step belongs to, or `None` if all are verified.
    pub fn pending(&self) -> Option<Name> {
        self.names.front().copied()
    }

    /// Verifies the next object, and returns its size in bytes if it is a piece.
    pub fn step(&mut self, store: &dyn Store) -> Result<u64, Error> {
        let Some(name) = self.pending() else {
            return Ok(0);
        };
        let (manifest, next, bytes) = match self.current.take() {
            None => (Manifest::read(store, &name)?, 0, 0),
            Some((manifest, number)) => {
                let object = manifest.piece_object(number);
                let expected = &manifest.pieces[number];
                let stored = store.get(&object, expected.bytes)?;
                piece::check(&object, expected, &stored)?;
                (manifest, number + 1, stored.len() as u64)
            }
        };
        if next < manifest.pieces.len() {
            self.current = Some((manifest, next));
        } else {
            self.names.pop_front();
        }
        Ok(bytes)
    }
}
