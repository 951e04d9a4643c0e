//! Cache of recently verified passwords.

use std::collections::{HashSet, VecDeque};

/// A keyed hash of a user name, password hash and password, which reveals none of them.
pub(crate) type Fingerprint = [u8; 32];

/// The passwords verified at one auth revision. Any change to users, roles or permissions clears
/// the cache.
#[derive(Debug)]
pub(crate) struct VerifiedCache {
    capacity: usize,
    revision: u64,
    known: HashSet<Fingerprint>,
    /// The entries of `known`, oldest first.
    order: VecDeque<Fingerprint>,
}

impl VerifiedCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            revision: 0,
            known: HashSet::new(),
            order: VecDeque::new(),
        }
    }

    pub(crate) fn contains(&mut self, revision: u64, fingerprint: &Fingerprint) -> bool {
        self.is_current(revision) && self.known.contains(fingerprint)
    }

    pub(crate) fn insert(&mut self, revision: u64, fingerprint: Fingerprint) {
        if self.capacity == 0 || !self.is_current(revision) || !self.known.insert(fingerprint) {
            return;
        }
        self.order.push_back(fingerprint);
        if self.order.len() > self.capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }

    /// Returns whether `revision` is the cache's revision, clearing the cache first if it is newer.
    /// A check that began before an auth change is therefore stale.
    fn is_current(&mut self, revision: u64) -> bool {
        if revision > self.revision {
            self.clear();
            self.revision = revision;
        }
        revision == self.revision
    }

    pub(crate) fn clear(&mut self) {
        self.known.clear();
        self.order.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_revision_clears_the_cache() {
        let mut cache = VerifiedCache::new(10);
        cache.insert(3, [1; 32]);
        assert!(cache.contains(3, &[1; 32]));
        assert!(!cache.contains(3, &[2; 32]));
        assert!(!cache.contains(4, &[1; 32]));
        assert!(
            !cache.contains(3, &[1; 32]),
            "entries from before the change are cleared"
        );
        cache.insert(3, [1; 32]);
        assert!(
            !cache.contains(4, &[1; 32]),
            "a check from before the change is not cached"
        );
    }

    #[test]
    fn evicts_oldest_entry_first() {
        let mut cache = VerifiedCache::new(2);
        for byte in 1..=3 {
            cache.insert(1, [byte; 32]);
            cache.insert(1, [byte; 32]);
        }
        assert!(!cache.contains(1, &[1; 32]));
        assert!(cache.contains(1, &[2; 32]) && cache.contains(1, &[3; 32]));
    }
}
