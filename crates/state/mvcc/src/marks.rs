//! Marks: numbers that readers hold, so that a compaction can wait for the readers below a number.

use std::collections::BTreeMap;
use std::time::Duration;

use primitives::{Condvar, Mutex};

/// The number of readers that hold each mark.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    counts: Mutex<BTreeMap<i64, usize>>,
    unpinned: Condvar,
}

/// Holds one mark, and keeps a compaction waiting.
#[derive(Debug)]
pub(crate) struct Pin<'m> {
    marks: &'m Marks,
    mark: i64,
}

impl Marks {
    pub fn pin(&self, mark: i64) -> Pin<'_> {
        *self.counts.lock().entry(mark).or_default() += 1;
        Pin { marks: self, mark }
    }

    /// Blocks until no mark below `mark` is held, or returns false after `timeout`.
    pub fn wait_below(&self, mark: i64, timeout: Duration) -> bool {
        threads::roles::assert_may_block();
        let is_held = |counts: &mut BTreeMap<i64, usize>| counts.range(..mark).next().is_some();
        let counts = self.counts.lock();
        let (mut counts, _) = self.unpinned.wait_timeout_while(counts, timeout, is_held);
        !is_held(&mut counts)
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let mut counts = self.marks.counts.lock();
        debug_assert!(counts.contains_key(&self.mark));
        if let Some(count) = counts.get_mut(&self.mark) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.mark);
                self.marks.unpinned.notify_all();
            }
        }
    }
}
