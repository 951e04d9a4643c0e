//! The writer's knowledge of its history in the store.

use std::collections::BTreeSet;

use super::Lineage;
use super::trace::{Base, Trace};
use super::witness::{Capture, Relation};
use crate::format::RecipientSet;
use crate::store::Store;
use crate::{ClockReading, Digest, Error, History, Kind, Manifest, Name, Origin, Point, format};

/// Maximum number of older branches that one round compares. The next audit finds the others again.
const MAX_UNVERIFIED: usize = 8;

/// The last start or increment of the main line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub name: Name,
    pub end: Point,
    pub clock: ClockReading,
    pub recipients: Option<RecipientSet>,
}

/// The result of comparing a history with the member's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The member may append.
    Own,
    /// The history is ahead of the member, which has to catch up first.
    Ahead,
    /// Another cluster has written to the history, or this one has gone back in time.
    Forked(&'static str),
}

/// What the writer has seen and written.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub head: Option<Head>,
    /// Whether the last listing has shown no manifest, and none has been stored since.
    pub is_empty: bool,
    /// The first moment of the history, if it is known.
    pub origin: Option<Origin>,
    /// The full copy from which the head is restored.
    pub base: Base,
    /// The size of the increments since `base`, in bytes.
    pub bytes_since_base: u64,
    /// Whether a full copy after `base` is damaged.
    pub has_damaged_copy: bool,
    /// Whether the head is encrypted. `None` if the history was never seen to have one.
    pub is_encrypted: Option<bool>,
    /// Whether `base` or an increment since is encrypted, so that a restore needs a key.
    pub needs_key: bool,
    /// Whether the head was written by another process. Only its keys can be compared, so the next
    /// increment repeats the small buckets.
    pub is_adopted: bool,
    /// The members whose uploads the writer has continued since its own last full copy.
    pub authors: BTreeSet<u64>,
    /// The manifests with at least the head's sequence number.
    recent: BTreeSet<Digest>,
    /// The foreign files among the last manifests.
    strays: Vec<String>,
    /// The sequence numbers and IDs of the tips that are in the member's past, or unreadable.
    verified: BTreeSet<(u64, Digest)>,
    /// The tips that an audit has found, and that the next round compares.
    unverified: Vec<Name>,
    /// The tips that were ahead of the member at the last comparison.
    ahead: BTreeSet<Digest>,
}

impl Chain {
    /// Returns whether the store still ends as the writer left it, and no branch awaits a
    /// comparison. This lists only a few objects.
    pub fn is_unchanged(&self, store: &dyn Store) -> Result<bool, Error> {
        if !self.unverified.is_empty() {
            return Ok(false);
        }
        let Some(Head { name: head, .. }) = self.head else {
            return Ok(false);
        };
        let dir = format::manifest_dir(head.history);
        let listed = store.list(&dir, &format::sequence_prefix(&dir, head.sequence))?;
        let manifests = listed.iter().filter(|object| {
            format::may_be_manifest(&object.name)
                && self.strays.binary_search(&object.name).is_err()
        });
        let ids = manifests.map(|object| Some(Name::parse(head.history, &object.name)?.id));
        let ids: Option<BTreeSet<Digest>> = ids.collect();
        Ok(ids.is_some_and(|ids| ids.contains(&head.id) && ids.is_subset(&self.recent)))
    }

    /// Notes the tip of a branch that leaves the newest chain.
    pub fn note_branch(&mut self, tip: Name) {
        if self.unverified.len() < MAX_UNVERIFIED
            && !self.verified.contains(&(tip.sequence, tip.id))
        {
            self.unverified.push(tip);
        }
    }

    /// Compares every branch at the end of a `history` with the database, and continues from the
    /// main line if they all are in its past. `is_current` means that the member has applied
    /// everything that was committed when the previous call returned.
    pub fn adopt(
        &mut self,
        history: &History,
        store: &dyn Store,
        source: &mvcc::Store,
        lineage: &Lineage,
        is_current: bool,
    ) -> Result<Verdict, Error> {
        let tips = history.tips();
        let mut ahead = BTreeSet::new();
        let mut last = None;
        for tip in tips.iter().chain(&self.unverified) {
            let key = (tip.sequence, tip.id);
            let is_main = tips.first() == Some(tip);
            if !is_main && self.verified.contains(&key) {
                continue;
            }
            let manifest = match Manifest::read(store, tip) {
                Err(error) if error.damaged_object().is_some() => {
                    self.verified.insert(key);
                    continue;
                }
                manifest => manifest?,
            };
            // No quota limits this view, so it must not wait for the store.
            match Capture::take(source)?.relate(source, lineage, &manifest)? {
                Relation::Past => drop(self.verified.insert(key)),
                Relation::Ahead if is_current && self.ahead.contains(&tip.id) => {
                    return Ok(Verdict::Forked(
                        "the backup has changes that the cluster lacks",
                    ));
                }
                Relation::Ahead => drop(ahead.insert(tip.id)),
                Relation::Foreign => {
                    return Ok(Verdict::Forked(
                        "the backup's last changes are not the cluster's",
                    ));
                }
            }
            last = last.or(is_main.then_some(manifest));
        }
        let base = self.base.copy().map_or(0, |base| base.sequence);
        self.verified
            .retain(|(at, id)| *at > base || tips.iter().any(|tip| tip.id == *id));
        self.ahead = ahead;
        if !self.ahead.is_empty() {
            return Ok(Verdict::Ahead);
        }
        self.is_encrypted = match &last {
            Some(manifest) => Some(manifest.encrypted),
            None => history.is_encrypted(store)?.or(self.is_encrypted),
        };
        self.unverified.clear();
        let recorded = last.as_ref().and_then(|manifest| manifest.origin);
        self.origin = recorded.or(history.origin()).or(self.origin);
        if self.origin.is_none() && !tips.is_empty() {
            // Manifests of Stele 0.1.0 may lack it.
            self.origin = History::list_group(store, history.id, 0)?.origin();
        }
        self.follow(history, tips.first(), last.as_ref());
        Ok(Verdict::Own)
    }

    /// Makes `tip` the head. `manifest` is its content, or `None` if that is corrupt.
    fn follow(&mut self, history: &History, tip: Option<&Name>, manifest: Option<&Manifest>) {
        let known_base = std::mem::take(&mut self.base);
        self.strays.clone_from(&history.strays);
        self.is_empty = history.entries.is_empty();
        // If the store was emptied, the old head stays, so that the next start records a gap.
        let Some(tip) = tip else { return };
        let is_new = self.head.is_none_or(|head| head.name != *tip);
        if is_new {
            self.is_adopted = true;
            self.authors
                .extend(manifest.map(|manifest| manifest.member.0));
        }
        let unknown_clock = self.head.map_or_default(|head| head.clock);
        self.head = Some(Head {
            name: *tip,
            end: manifest.map_or_default(|manifest| manifest.end),
            clock: manifest.map_or(unknown_clock, |manifest| manifest.dating().clock),
            recipients: manifest.and_then(|manifest| manifest.recipients),
        });
        let recent = history
            .entries
            .iter()
            .filter(|entry| entry.name.sequence >= tip.sequence);
        self.recent = recent.map(|entry| entry.name.id).collect();
        if manifest.is_some() {
            let mut trace = Trace::new(tip);
            trace.advance(history);
            if trace.base == Base::Untraced && !is_new {
                self.base = known_base;
            } else {
                self.set_base(&trace, 0);
            }
        }
    }

    /// Records the result of a trace, since whose start increments of `added_bytes` were written.
    pub fn set_base(&mut self, trace: &Trace, added_bytes: u64) {
        self.base = trace.base;
        self.bytes_since_base = trace.bytes.saturating_add(added_bytes);
        self.needs_key = trace.needs_key;
        self.has_damaged_copy = trace.has_damaged_copy;
    }

    /// Records a manifest that the writer has stored. `bytes_since` is the size of the increments
    /// that have followed a full copy's state.
    pub fn add(&mut self, name: Name, manifest: &Manifest, bytes_since: u64) {
        if name.kind == Kind::Increment {
            self.bytes_since_base = self.bytes_since_base.saturating_add(name.bytes);
            self.needs_key |= manifest.encrypted;
        } else {
            self.base = Base::Copy(name);
            self.bytes_since_base = bytes_since;
            self.authors.clear();
            self.has_damaged_copy = false;
            self.needs_key = manifest.encrypted;
        }
        if name.kind != Kind::Full {
            let head = Head {
                name,
                end: manifest.end,
                clock: manifest.dating().clock,
                recipients: manifest.recipients,
            };
            self.head = Some(head);
            self.is_adopted = false;
            self.is_encrypted = Some(manifest.encrypted);
            self.origin = manifest.origin;
            self.recent.clear();
        }
        self.is_empty = false;
        self.recent.insert(name.id);
    }
}
