//! Revision pins, which keep compaction from removing data that a read still needs.

use std::collections::BTreeMap;

use primitives::{Condvar, Mutex};

/// The revisions that are being read outside the index lock.
///
/// A compaction waits until all pins below its revision are released. No new ones can appear there,
/// because such reads are rejected as soon as the compaction is applied.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    revisions: Mutex<BTreeMap<i64, usize>>,
    released: Condvar,
}

impl Pins {
    /// Pins a revision. The caller must still hold the index lock (read or write) under which it
    /// found `revision` readable.
    pub fn pin(&self, revision: i64) -> Pin<'_> {
        *self.revisions.lock().entry(revision).or_default() += 1;
        Pin {
            pins: self,
            revision,
        }
    }

    /// Blocks until no revision below `revision` is pinned.
    pub fn wait_below(&self, revision: i64) {
        let mut revisions = self.revisions.lock();
        while revisions
            .keys()
            .next()
            .is_some_and(|lowest| *lowest < revision)
        {
            threads::roles::assert_may_block();
            revisions = self.released.wait(revisions);
        }
    }
}

/// Keeps one revision readable.
#[derive(Debug)]
pub(crate) struct Pin<'p> {
    pins: &'p Pins,
    revision: i64,
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let mut revisions = self.pins.revisions.lock();
        debug_assert!(revisions.contains_key(&self.revision));
        if let Some(count) = revisions.get_mut(&self.revision) {
            *count -= 1;
            if *count == 0 {
                revisions.remove(&self.revision);
                self.pins.released.notify_all();
            }
        }
    }
}
