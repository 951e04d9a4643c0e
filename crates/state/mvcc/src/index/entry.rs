//! Index entries, each holding the history of one key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::RawKv;
use smallvec::SmallVec;

use crate::Revision;
use crate::index::{Stamp, Usage};

/// Changes in ascending order. Most keys change only once or twice between two compactions, and then
/// need no allocation for this list.
type Stamps = SmallVec<Stamp, 2>;

/// A closed generation of a key, from its creation to its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Generation {
    create: i64,
    version: i64,
    /// The last one is the tombstone.
    revisions: Stamps,
}

/// The oldest generation of a key that survives a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Oldest {
    /// The closed generation with this index.
    Closed(usize),
    /// The current generation.
    Current,
    /// No generation survives.
    None,
}

/// The earlier changes of a key. Allocated only for keys with more than one change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct History {
    /// The changes of the current generation except the latest.
    revisions: Stamps,
    /// Closed generations, oldest first.
    generations: Vec<Generation>,
    /// The number of changes in both lists, and the total size of their records.
    count: u64,
    bytes: u64,
}

/// A key's metadata at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMeta {
    /// The revision of the change that produced this state.
    pub modified: Revision,
    /// The revision of the put that created the key.
    pub create: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// Checksum of the stored record.
    pub(crate) checksum: u32,
    /// Length of the stored record; 0 if it was corrupt when the index was built.
    pub size: u32,
}

/// One key with its history. In the common case, a live key with one version, only the key is
/// allocated.
///
/// etcd keeps a list of generations and appends an empty one after a deletion. Here `deleted`
/// stands for that empty generation.
#[derive(Debug)]
pub(crate) struct Entry {
    key: Box<[u8]>,
    /// The latest change.
    head: Stamp,
    create: i64,
    version: i64,
    /// Shared with copies of the entry until one of them changes.
    history: Option<Arc<History>>,
    /// The latest pair, if it is cached. Boxed, because most keys of a large store have none.
    value: Option<Box<RawKv>>,
    deleted: bool,
    /// The CLOCK reference bit: set if the value, cached or not, was used since the hand last
    /// passed.
    used: AtomicBool,
}

// The memory needed for 20 million keys depends on this.
const _: () = assert!(size_of::<Entry>() <= 96);

impl Clone for Entry {
    fn clone(&self) -> Self {
        Self {
            key: self.key.clone(),
            history: self.history.clone(),
            value: self.value.clone(),
            used: AtomicBool::new(self.used.load(Ordering::Relaxed)),
            ..*self
        }
    }
}

impl Entry {
    /// Creates the entry for a new key.
    pub fn new(key: &[u8], head: Stamp) -> Self {
        Self::restored(key, head, head.revision().main, 1)
    }

    /// Creates the entry for a key whose oldest remaining record is a put.
    pub fn restored(key: impl Into<Box<[u8]>>, head: Stamp, create: i64, version: i64) -> Self {
        Self {
            key: key.into(),
            head,
            create,
            version,
            history: None,
            value: None,
            deleted: false,
            used: AtomicBool::new(false),
        }
    }

    /// Creates the entry for a key whose oldest remaining record is a tombstone.
    pub fn restored_tombstone(key: impl Into<Box<[u8]>>, head: Stamp) -> Self {
        Self {
            deleted: true,
            ..Self::restored(key, head, 0, 1)
        }
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    pub fn is_live(&self) -> bool {
        !self.deleted
    }

    /// Returns the revision of the latest change.
    pub fn head(&self) -> Revision {
        self.head.revision()
    }

    /// Returns this key's share of [`crate::Writer::live_digest`].
    pub fn live_digest(&self) -> u64 {
        if self.deleted { 0 } else { self.head.digest() }
    }

    /// Records a put.
    pub fn put(&mut self, stamp: Stamp) {
        let revision = stamp.revision();
        debug_assert!(revision >= self.head(), "changes come in order");
        if self.deleted {
            self.close_generation();
            self.create = revision.main;
            self.version = 1;
            self.deleted = false;
        } else {
            let head = self.head;
            self.retire_head().revisions.push(head);
            self.version += 1;
        }
        self.head = stamp;
    }

    /// Records a deletion. Returns `false` if the key is already deleted.
    pub fn tombstone(&mut self, stamp: Stamp) -> bool {
        debug_assert!(stamp.revision() >= self.head(), "changes come in order");
        if self.deleted {
            return false;
        }
        let head = self.head;
        self.retire_head().revisions.push(head);
        self.version += 1;
        self.head = stamp;
        self.deleted = true;
        true
    }

    /// Records a tombstone that directly follows another one. etcd's compaction can delete the put
    /// between the two. The index must contain every record in the file, or the scrubber and
    /// watchers would report this one as corrupt.
    pub fn orphan_tombstone(&mut self, stamp: Stamp) {
        debug_assert!(self.deleted, "a live key takes an ordinary tombstone");
        self.close_generation();
        self.create = 0;
        self.version = 1;
        self.head = stamp;
    }

    /// Moves the current generation, which ends in a tombstone, to the closed generations.
    fn close_generation(&mut self) {
        let closed = Generation {
            create: self.create,
            version: self.version,
            revisions: self.take_revisions(),
        };
        self.retire_head().generations.push(closed);
    }

    /// Removes and returns the earlier changes of the current generation, followed by the latest
    /// one.
    fn take_revisions(&mut self) -> Stamps {
        let mut revisions = self
            .history
            .as_mut()
            .map_or_default(|history| std::mem::take(&mut Arc::make_mut(history).revisions));
        revisions.push(self.head);
        revisions
    }

    /// Counts the latest change as an earlier one, and returns the history to add it to.
    fn retire_head(&mut self) -> &mut History {
        let history = Arc::make_mut(self.history.get_or_insert_default());
        history.count += 1;
        history.bytes += self.head.size();
        history
    }

    /// Returns what the key stores, in constant time.
    pub fn usage(&self) -> Usage {
        let history = self.history.as_deref();
        let (count, bytes) = history.map_or((0, 0), |history| (history.count, history.bytes));
        Usage {
            keys: self.is_live().into(),
            live_bytes: self.live_bytes(),
            records: count + 1,
            bytes: bytes + self.head.size(),
        }
    }

    /// Returns the size of the latest record.
    pub fn head_bytes(&self) -> u64 {
        self.head.size()
    }

    /// Returns the size of the current value's record, or 0 if the key is deleted.
    pub fn live_bytes(&self) -> u64 {
        if self.deleted { 0 } else { self.head.size() }
    }

    fn revisions(&self) -> &[Stamp] {
        self.history
            .as_ref()
            .map_or(&[], |history| &history.revisions)
    }

    fn generations(&self) -> &[Generation] {
        self.history
            .as_ref()
            .map_or(&[], |history| &history.generations)
    }

    /// Returns the key's metadata at revision `at`, or `None` if it did not exist then.
    pub fn at(&self, at: i64) -> Option<KeyMeta> {
        self.after(Revision::end_of(at))
    }

    /// Like [`Entry::at`], just after the change `at`, which may be inside a transaction.
    pub fn after(&self, at: Revision) -> Option<KeyMeta> {
        let meta = |change: Stamp, create, version| KeyMeta {
            modified: change.revision(),
            create,
            version,
            checksum: change.checksum,
            size: change.size() as u32,
        };
        if self.head() <= at {
            let newest = || meta(self.head, self.create, self.version);
            return self.is_live().then(newest);
        }
        let revisions = self.revisions();
        if starts_by(revisions, at) {
            // Every change after the one found, including the latest, has incremented the version.
            let (i, change) = newest_until(revisions, at)?;
            let version = self.version - (revisions.len() - i) as i64;
            return Some(meta(change, self.create, version));
        }
        let generations = self.generations();
        let started =
            generations.partition_point(|generation| starts_by(&generation.revisions, at));
        let generation = generations[..started].last()?;
        let (i, change) = newest_until(&generation.revisions, at)?;
        // The last change of a closed generation is its tombstone.
        let later = generation.revisions.len() - 1 - i;
        (later > 0).then(|| meta(change, generation.create, generation.version - later as i64))
    }

    /// Returns the checksum of a change's record, if the change is still in the index.
    pub fn checksum_of(&self, revision: Revision, tombstone: bool) -> Option<u32> {
        if self.head() == revision && self.deleted == tombstone {
            return Some(self.head.checksum);
        }
        let generations = self.generations();
        let earlier = generations.partition_point(|generation| {
            let last = generation.revisions.last();
            last.is_some_and(|last| last.revision() < revision)
        });
        let closed = generations.get(earlier).map(|generation| {
            let all = &generation.revisions[..];
            let (puts, last) = all.split_at(all.len().saturating_sub(1));
            if tombstone { last } else { puts }
        });
        let current = (!tombstone).then(|| self.revisions());
        current.into_iter().chain(closed).find_map(|changes| {
            let at = changes.binary_search_by_key(&revision, |change| change.revision());
            at.ok().map(|i| changes[i].checksum)
        })
    }

    /// Returns all indexed changes, oldest first, each with a flag that is true for a tombstone.
    pub fn changes(&self) -> impl Iterator<Item = (Stamp, bool)> {
        let closed = self.generations().iter().flat_map(|generation| {
            let count = generation.revisions.len();
            let numbered = generation.revisions.iter().zip(1..);
            numbered.map(move |(change, number)| (*change, number == count))
        });
        let puts = self.revisions().iter().map(|change| (*change, false));
        closed.chain(puts).chain([(self.head, self.deleted)])
    }

    /// Returns the main revisions of the changes from revision `from` on, in ascending order.
    pub fn revisions_from(&self, from: i64) -> impl Iterator<Item = i64> {
        let is_earlier = move |change: &Stamp| change.revision().main < from;
        let closed = self.generations();
        let ended = closed.partition_point(|it| it.revisions.last().is_some_and(is_earlier));
        let lists = closed[ended..].iter().map(|it| &it.revisions[..]);
        lists
            .chain([self.revisions(), std::slice::from_ref(&self.head)])
            .flat_map(move |list| &list[list.partition_point(is_earlier)..])
            .map(|change| change.revision().main)
    }

    /// Returns the oldest generation that survives a compaction at `at`.
    ///
    /// This is the first generation that was not closed before `at`, unless a later one had already
    /// started at `at`. The exception matters only if a transaction deletes a key and then puts it
    /// again. etcd misses this case and loses the put when it compacts at exactly that revision.
    fn oldest_after(&self, at: i64) -> Oldest {
        let generations = self.generations();
        let closed = generations.partition_point(|generation| {
            let last = generation.revisions.last();
            last.is_some_and(|last| last.revision().main < at)
        });
        let later = generations
            .iter()
            .rposition(|generation| starts_by(&generation.revisions, Revision::end_of(at)))
            .filter(|later| *later > closed);
        let first = self.revisions().first().unwrap_or(&self.head);
        let current_started = first.revision().main <= at;
        if closed < generations.len() && !current_started {
            return Oldest::Closed(later.unwrap_or(closed));
        }
        if self.deleted && self.head().main < at {
            Oldest::None
        } else {
            Oldest::Current
        }
    }

    /// Returns the change that a compaction at `at` keeps, and whether it is a tombstone.
    fn kept(&self, at: i64) -> Option<(Revision, bool)> {
        match self.oldest_after(at) {
            Oldest::Closed(i) => {
                let revisions = &self.generations()[i].revisions;
                let (i, kept) = newest_until(revisions, Revision::end_of(at))?;
                Some((kept.revision(), i + 1 == revisions.len()))
            }
            Oldest::Current if self.head().main <= at => Some((self.head(), self.deleted)),
            Oldest::Current => newest_until(self.revisions(), Revision::end_of(at))
                .map(|(_, kept)| (kept.revision(), false)),
            Oldest::None => None,
        }
    }

    /// Returns the change that the hash includes for revision `at`: the one that a compaction at
    /// `at` would keep, unless it is a tombstone.
    pub fn kept_for_hash(&self, at: i64) -> Option<Revision> {
        self.kept(at)
            .filter(|(_, tombstone)| !tombstone)
            .map(|(kept, _)| kept)
    }

    /// Drops the changes that are invisible at `at` and later. Returns the change kept for readers
    /// at `at`, and whether the entry has any changes left.
    pub fn compact(&mut self, at: i64) -> (Option<Revision>, bool) {
        let kept = self.kept(at).map(|(kept, _)| kept);
        let oldest = self.oldest_after(at);
        if let Some(history) = &mut self.history {
            let history = Arc::make_mut(history);
            let revisions = match oldest {
                Oldest::Closed(i) => {
                    history.generations.drain(..i);
                    history
                        .generations
                        .first_mut()
                        .map(|generation| &mut generation.revisions)
                }
                Oldest::Current | Oldest::None => {
                    history.generations = Vec::new();
                    Some(&mut history.revisions)
                }
            };
            if let (Some(kept), Some(revisions)) = (kept, revisions) {
                revisions.retain(|change| change.revision() >= kept);
                revisions.shrink_to_fit();
            }
            history.generations.shrink_to_fit();
            let closed = history
                .generations
                .iter()
                .flat_map(|closed| closed.revisions.iter());
            (history.count, history.bytes) = closed
                .chain(history.revisions.iter())
                .fold((0, 0), |(count, bytes), change| {
                    (count + 1, bytes + change.size())
                });
            if history.revisions.is_empty() && history.generations.is_empty() {
                self.history = None;
            }
        }
        debug_assert_eq!(self.usage().records, self.len() as u64);
        (kept, oldest != Oldest::None)
    }

    /// Returns the cached latest pair, if any.
    pub fn cached(&self) -> Option<&RawKv> {
        self.value.as_deref()
    }

    /// Sets the reference bit. Returns whether it was set already.
    pub fn mark_used(&self) -> bool {
        // The bit is usually set already. Unlike a store, a load does not invalidate the cache line
        // for other readers.
        let was_used = self.used.load(Ordering::Relaxed);
        if !was_used {
            self.used.store(true, Ordering::Relaxed);
        }
        was_used
    }

    /// Sets or clears the cached pair. Returns the previous one.
    pub fn set_cached(&mut self, value: Option<RawKv>) -> Option<RawKv> {
        match (&mut self.value, value) {
            (Some(old), Some(new)) => Some(std::mem::replace(old, new)),
            (old, new) => std::mem::replace(old, new.map(Box::new)).map(|old| *old),
        }
    }

    /// Performs a CLOCK step: clears the reference bit, and evicts and returns the cached pair if
    /// the bit was not set.
    pub fn age(&mut self) -> Option<RawKv> {
        if std::mem::take(self.used.get_mut()) {
            None
        } else {
            self.set_cached(None)
        }
    }

    /// Clears the reference bit.
    pub fn mark_unused(&mut self) {
        *self.used.get_mut() = false;
    }

    /// Returns the number of indexed changes of the key.
    pub fn len(&self) -> usize {
        let closed: usize = self
            .generations()
            .iter()
            .map(|generation| generation.revisions.len())
            .sum();
        1 + self.revisions().len() + closed
    }

    /// Returns the sum of the digests of the changes at or before `last`.
    pub fn digest_until(&self, last: Revision) -> u64 {
        let changes = self.changes().map(|(change, _)| change);
        let changes = changes.filter(|change| change.revision() <= last);
        changes.fold(0, |total, change| total.wrapping_add(change.digest()))
    }

    /// Returns the number of changes at or before `last`.
    pub fn len_until(&self, last: Revision) -> usize {
        if self.head() <= last {
            return self.len();
        }
        let until = |changes: &[Stamp]| changes.partition_point(|change| change.revision() <= last);
        let closed = self.generations().iter();
        let closed: usize = closed.map(|generation| until(&generation.revisions)).sum();
        until(self.revisions()) + closed
    }
}

/// Returns whether the first of `changes` is at or before `at`.
fn starts_by(changes: &[Stamp], at: Revision) -> bool {
    let first = changes.first();
    first.is_some_and(|first| first.revision() <= at)
}

/// Returns the index and value of the last change at or before `at`.
fn newest_until(changes: &[Stamp], at: Revision) -> Option<(usize, Stamp)> {
    let i = changes
        .partition_point(|change| change.revision() <= at)
        .checked_sub(1)?;
    Some((i, changes[i]))
}
