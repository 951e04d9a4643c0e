//! The pruner: deletes expired backups and abandoned uploads, one group at a time.
//!
//! A pass searches from the old end of the history for the last full copy before the retention
//! window. It reads that copy back, and then deletes everything before it.

use std::collections::{BTreeSet, VecDeque};

use super::readback::{Damage, ReadBack};
use super::retention;
use crate::store::Store;
use crate::{Error, History, Id, Name, Time, catalog, format};

/// Maximum number of objects that one step deletes.
const MAX_DELETIONS_PER_STEP: usize = 200;
/// Number of abandoned uploads that are remembered. Older ones stay until retention removes them.
const MAX_ABANDONED: usize = 64;

/// What must stay restorable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    /// The start of the retention window.
    pub oldest_time: Time,
    /// The end of the main line.
    pub head: Name,
    /// The full copy from which `head` is restored.
    pub base: Name,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Lists which groups of manifests exist.
    ManifestGroups(Scope),
    /// Searches the next group for a full copy to keep.
    Search(Scope),
    /// Lists which groups of pieces exist. An interrupted pass leaves some without manifests.
    PieceGroups(Name),
    /// Lists and deletes the obsolete objects of the remaining groups.
    Sweep,
}

#[derive(Debug)]
struct Pass {
    history: Id,
    phase: Phase,
    /// The groups of manifests.
    groups: BTreeSet<u64>,
    /// The first group that may have a later full copy to keep.
    cursor: u64,
    /// The oldest full copy that stays.
    kept: Option<Name>,
    /// The part of `kept` that must be read before the next deletion.
    proof: ReadBack,
    /// The groups that may still have obsolete objects.
    unswept: BTreeSet<u64>,
    /// The objects to delete, in order.
    garbage: VecDeque<String>,
}

/// The pass in progress, and what earlier ones have established.
#[derive(Debug, Default)]
pub(super) struct Pruner {
    pass: Option<Pass>,
    /// The group at which the next search begins.
    resume_at: u64,
    /// The last full copy that was read. A locked bucket refuses the same deletions again and again.
    proven: Option<Name>,
    /// The group and the ID of this writer's uploads that never got a manifest.
    abandoned: Vec<(u64, Id)>,
}

impl Pruner {
    pub fn is_busy(&self) -> bool {
        self.pass.is_some()
    }

    /// Returns the full copy that the next step reads, if it reads one.
    pub fn reading(&self) -> Option<Name> {
        self.pass.as_ref()?.proof.pending()
    }

    pub fn note_abandoned(&mut self, sequence: u64, upload: Id) {
        if self.abandoned.len() == MAX_ABANDONED {
            self.abandoned.remove(0);
        }
        self.abandoned.push((format::group_of(sequence), upload));
    }

    /// Forgets everything that was concluded from listings.
    pub fn reset(&mut self) {
        self.pass = None;
        self.resume_at = 0;
        self.proven = None;
    }

    /// Ends a pass that may rely on the main line from `group` on, which may have changed.
    pub fn distrust_from(&mut self, group: u64) {
        let is_settled = |pass: &Pass| matches!(pass.phase, Phase::Sweep) && pass.cursor < group;
        self.pass.take_if(|pass| !is_settled(pass));
    }

    /// Begins a pass, unless one is in progress: replacing it could keep a slow one from ever
    /// completing. Without a `scope`, only abandoned uploads are deleted.
    pub fn begin(&mut self, history: Id, scope: Option<Scope>) {
        if self.is_busy() || scope.is_none() && self.abandoned.is_empty() {
            return;
        }
        // A slow full copy can appear in a group that has been searched.
        let newest = scope.map_or(0, |scope| format::group_of(scope.base.sequence));
        self.pass = Some(Pass {
            history,
            phase: scope.map_or(Phase::Sweep, Phase::ManifestGroups),
            groups: BTreeSet::new(),
            cursor: self.resume_at.min(newest),
            kept: None,
            proof: ReadBack::default(),
            unswept: self.abandoned.iter().map(|(group, _)| *group).collect(),
            garbage: VecDeque::new(),
        });
    }

    /// Lists one group, reads one object or deletes a few. An error ends the pass.
    pub fn step(&mut self, store: &dyn Store, damage: &Damage) -> Result<(), Error> {
        let Some(mut pass) = self.pass.take() else {
            return Ok(());
        };
        match pass.phase {
            Phase::ManifestGroups(scope) => {
                pass.groups = catalog::groups(store, &format::manifest_dir(pass.history))?.0;
                pass.phase = Phase::Search(scope);
            }
            Phase::Search(scope) => {
                pass.search(store, damage, &scope)?;
                // If this pass fails, the next one must find the copy again.
                self.resume_at = pass
                    .kept
                    .map_or(pass.cursor, |k| format::group_of(k.sequence));
            }
            Phase::PieceGroups(kept) => {
                let (pieces, _) = catalog::groups(store, &format::data_dir(pass.history))?;
                let old = ..=format::group_of(kept.sequence);
                pass.unswept
                    .extend(pieces.range(old).chain(pass.groups.range(old)));
                pass.phase = Phase::Sweep;
            }
            Phase::Sweep => self.sweep(&mut pass, store)?,
        }
        if matches!(pass.phase, Phase::Sweep) && pass.garbage.is_empty() && pass.unswept.is_empty()
        {
            self.resume_at = pass.cursor;
        } else {
            self.pass = Some(pass);
        }
        Ok(())
    }

    fn sweep(&mut self, pass: &mut Pass, store: &dyn Store) -> Result<(), Error> {
        if pass.proof.pending().is_some() {
            pass.proof.step(store)?;
            self.proven = pass.kept.filter(|_| pass.proof.pending().is_none());
        } else if !pass.garbage.is_empty() {
            let count = pass.garbage.len().min(MAX_DELETIONS_PER_STEP);
            store.delete(&pass.garbage.drain(..count).collect::<Vec<_>>())?;
        } else if let Some(group) = pass.unswept.pop_first() {
            let part = History::list_group(store, pass.history, group)?;
            let expired = retention::before(&part, pass.kept.map_or(0, |kept| kept.sequence));
            if !expired.is_empty() && self.proven != pass.kept {
                pass.proof = ReadBack::new(pass.kept.into_iter().collect());
            }
            pass.garbage = expired.into();
            pass.garbage.extend(self.abandoned_pieces(&part, group));
            if !pass.garbage.is_empty() {
                let objects = pass.garbage.len();
                tracing::info!(history = %pass.history, objects, "deleting old backups");
            }
        }
        Ok(())
    }

    /// Returns the pieces of abandoned uploads in `part`, the listing of `group`.
    fn abandoned_pieces(&mut self, part: &History, group: u64) -> Vec<String> {
        let is_abandoned = |name: &&String| {
            format::parse_piece(part.id, name)
                .is_some_and(|id| self.abandoned.contains(&(group, id)))
        };
        let names = part.pieces.iter().map(|piece| &piece.name);
        let pieces: Vec<String> = names.filter(is_abandoned).cloned().collect();
        // A failed put can take effect late, so a group is watched for as long as it grows.
        let is_full = part
            .nodes()
            .any(|node| format::group_of(node.name.sequence + 1) > group);
        if pieces.is_empty() && is_full {
            self.abandoned.retain(|(at, _)| *at != group);
        }
        pieces
    }
}

impl Pass {
    fn search(&mut self, store: &dyn Store, damage: &Damage, scope: &Scope) -> Result<(), Error> {
        // There is no full copy after the base.
        let last = format::group_of(scope.base.sequence);
        let next = self.groups.range(self.cursor..).next().copied();
        if let Some(group) = next.filter(|group| *group <= last) {
            let part = damage.mark(History::list_group(store, self.history, group)?);
            let copy = retention::last_expired_copy(&part, &scope.head, scope.oldest_time);
            self.kept = copy.or(self.kept);
            self.cursor = group;
            if group < last && part.nodes().all(|node| node.name.time <= scope.oldest_time) {
                self.cursor += 1;
                return Ok(());
            }
        }
        self.phase = self.kept.map_or(Phase::Sweep, Phase::PieceGroups);
        Ok(())
    }
}
