//! The generation of the permissions, which shows whether a reader's check is still valid for the keys.
//!
//! Keys and permissions are separate structures, and a snapshot from the leader replaces one after
//! the other. The generation is a sequence lock around that. A reader notes it before a check, and
//! trusts the check only if the generation is settled and has not changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The step for a change of the permissions. The bits below it count the starts and ends of
/// replacements.
const CHANGE: u64 = 1 << 32;

/// A value that changes whenever a caller may have lost a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(u64);

impl Generation {
    /// Returns whether the keys and the permissions belong to the same database.
    pub fn is_settled(self) -> bool {
        self.0.is_multiple_of(2)
    }

    /// Returns how often the database was replaced since the settled generation `earlier`.
    pub fn replacements_since(self, earlier: Self) -> u64 {
        self.0.wrapping_sub(earlier.0) % CHANGE / 2
    }
}

/// The current generation. Only the applying thread changes it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter(Arc<AtomicU64>);

impl Counter {
    pub fn get(&self) -> Generation {
        Generation(self.0.load(Ordering::SeqCst))
    }

    pub fn record_change(&self) {
        self.0.fetch_add(CHANGE, Ordering::SeqCst);
    }

    pub fn begin_replacement(&self) -> Replacement {
        debug_assert!(self.get().is_settled(), "replacements overlap");
        self.0.fetch_add(1, Ordering::SeqCst);
        Replacement(self.clone())
    }
}

/// A replacement of the database that is in progress. If it is dropped unfinished, the generation
/// never settles, so that a failed replacement reveals nothing.
#[derive(Debug)]
#[must_use = "clients cannot read until the replacement is finished"]
pub struct Replacement(Counter);

impl Replacement {
    /// Lets clients read again. All state must be that of the new database by now.
    pub fn finish(self) {
        self.0.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_replacement_settles_and_changes_do_not_count_as_one() {
        let counter = Counter::default();
        let first = counter.get();
        counter.record_change();
        assert!(counter.get() != first && counter.get().is_settled());
        assert_eq!(counter.get().replacements_since(first), 0);
        for count in 1..3 {
            let replacement = counter.begin_replacement();
            counter.record_change();
            assert!(!counter.get().is_settled());
            replacement.finish();
            assert!(counter.get().is_settled());
            assert_eq!(counter.get().replacements_since(first), count);
        }
        drop(counter.begin_replacement());
        assert!(!counter.get().is_settled());
    }
}
