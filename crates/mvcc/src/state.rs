//! What the index lock protects.

use std::sync::Arc;

use api::RawKv;
use backend::{Backend, Bucket, View};
use bytes::Bytes;

use crate::index::Tree;
use crate::{Error, Revision};

/// What a cached value costs beside its bytes: the shared allocation's head.
const OVERHEAD: usize = 64;
/// Leaves the cache's hand passes per call; bounds how long the lock is held.
const HAND_LEAVES: usize = 8;

/// The index and what must be seen together with it.
#[derive(Debug)]
pub(crate) struct State {
    pub tree: Tree,
    /// The revision readers see. Entries of the index may be newer while a large transaction is being published.
    pub current: i64,
    /// Below this nothing can be read; −1 before the first compaction.
    pub compacted: i64,
    /// Where the values are.
    pub backend: Arc<Backend>,
    /// Where they were before the database began to be replaced, until the index that belongs to the new one is there.
    pub frozen: Option<View>,
    /// How often the whole content was replaced. A read in several steps must not go on in other content.
    pub epoch: u64,
    pub cache: Cache,
    /// Changes known to the index, tombstones included.
    pub revisions: usize,
}

/// Accounts for the values held by entries.
#[derive(Debug)]
pub(crate) struct Cache {
    pub budget: usize,
    pub bytes: usize,
    /// Where the clock's hand stands.
    hand: Box<[u8]>,
    /// Keys that it has to pass before it is where time has it; less than none when it is ahead.
    pub due: f64,
}

fn cost(value: &RawKv) -> usize {
    value.encoded().len() + OVERHEAD
}

impl Cache {
    pub fn new(budget: usize) -> Self {
        Self {
            budget,
            bytes: 0,
            hand: Box::default(),
            due: 0.0,
        }
    }

    pub fn added(&mut self, value: &RawKv) {
        self.bytes += cost(value);
    }

    pub fn removed(&mut self, value: Option<&RawKv>) {
        self.bytes -= value.map_or(0, cost);
    }

    /// Whether values that were only read may come in. The last part is left to those that are written: a full cache changes
    /// with every write, and readers would take the lock for one value each.
    pub fn has_room_for_read(&self) -> bool {
        self.bytes < self.budget - self.budget / 16
    }

    /// Whether it holds so little that nothing needs to go, wanted or not.
    pub fn is_small(&self) -> bool {
        self.bytes <= self.budget / 32
    }

    /// Whether a value of this size may be held at all.
    pub fn admits(&self, value: &RawKv) -> bool {
        cost(value) <= self.budget / 4
    }
}

/// Where a read finds the values of the index it looked at.
#[derive(Clone, Debug)]
pub(crate) enum Values {
    /// The database as it is.
    Live(Arc<Backend>),
    /// The database as it was before it began to be replaced.
    Frozen(View),
}

/// The values of some records, in the order of their keys.
pub(crate) fn get_many<K: AsRef<[u8]>>(
    view: &View,
    keys: &[K],
) -> Result<Vec<Option<Bytes>>, backend::Error> {
    let get = |key: &K| view.get(Bucket::Key, key.as_ref());
    keys.iter().map(get).collect()
}

impl Values {
    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
    ) -> Result<Vec<Option<Bytes>>, backend::Error> {
        match self {
            Self::Live(backend) => backend.get_many(Bucket::Key, keys),
            Self::Frozen(view) => get_many(view, keys),
        }
    }

    /// All records of changes up to `newest`; later ones may be missing.
    pub fn view_until(&self, newest: Revision) -> View {
        match self {
            // A deletion's key sorts behind that of a put.
            Self::Live(backend) => backend.view_until(Bucket::Key, newest.key(true).as_ref()),
            Self::Frozen(view) => view.clone(),
        }
    }

    /// Visits the records from `start` on and before `end`.
    pub fn for_each(
        &self,
        start: &[u8],
        end: &[u8],
        visit: backend::Visitor<'_>,
    ) -> Result<(), backend::Error> {
        match self {
            Self::Live(backend) => backend.for_each(Bucket::Key, start, Some(end), visit),
            Self::Frozen(view) => {
                view.for_each(Bucket::Key, start, Some(end), &mut |key, value| {
                    visit(key, value)
                })
            }
        }
    }

    /// All records of the bucket as they are now.
    pub fn view(&self) -> View {
        match self {
            Self::Live(backend) => backend.latest(Bucket::Key),
            Self::Frozen(view) => view.clone(),
        }
    }

    pub fn is_frozen(&self) -> bool {
        matches!(self, Self::Frozen(_))
    }
}

impl State {
    pub fn new(
        tree: Tree,
        current: i64,
        compacted: i64,
        backend: Arc<Backend>,
        budget: usize,
    ) -> Self {
        Self {
            tree,
            current,
            compacted,
            backend,
            frozen: None,
            epoch: 0,
            cache: Cache::new(budget),
            revisions: 0,
        }
    }

    /// Where the values are that this index knows.
    pub fn values(&self) -> Values {
        match &self.frozen {
            Some(view) => Values::Frozen(view.clone()),
            None => Values::Live(Arc::clone(&self.backend)),
        }
    }

    /// The revision a read is about, checked.
    pub fn resolve(&self, revision: i64) -> Result<i64, Error> {
        if revision > self.current {
            return Err(Error::FutureRev);
        }
        let at = if revision <= 0 {
            self.current
        } else {
            revision
        };
        if at < self.compacted {
            Err(Error::Compacted)
        } else {
            Ok(at)
        }
    }

    /// Offers a value read from the backend to the cache; it is taken if it is still the newest.
    pub fn admit(&mut self, key: &[u8], modified: Revision, value: &RawKv) {
        if !self.cache.admits(value) {
            return;
        }
        let Some(entry) = self.tree.get_mut(key) else {
            return;
        };
        if entry.is_live() && entry.head() == modified {
            let old = entry.set_cached(Some(value.clone()));
            self.cache.removed(old.as_ref());
            self.cache.added(value);
        }
    }

    /// Takes values that nobody wanted lately out of the cache until it is within its budget, or for a bounded
    /// number of steps.
    pub fn shrink_cache(&mut self) {
        for _ in 0..HAND_LEAVES {
            if self.cache.bytes <= self.cache.budget {
                return;
            }
            self.move_hand(&mut drop);
        }
    }

    /// Moves the cache's hand over one leaf; `taken` gets the values that nobody has wanted since it was there last. Returns how
    /// many living keys it has passed.
    pub fn move_hand(&mut self, taken: &mut dyn FnMut(RawKv)) -> usize {
        let (cache, mut keys) = (&mut self.cache, 0);
        let hand = std::mem::take(&mut cache.hand);
        let next = self.tree.sweep_leaf(&hand, &mut |entry| {
            keys += usize::from(entry.is_live());
            if let Some(value) = entry.age() {
                cache.removed(Some(&value));
                taken(value);
            }
            true
        });
        cache.hand = next.unwrap_or_default();
        keys
    }
}
