//! What entries of the log changed, in short, so that members can compare it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Entries that one digest covers. A span begins at a multiple of this number.
pub const DIGEST_SPAN: u64 = 1024;
/// Newest digests that are kept: some seconds of the highest load.
const KEPT: usize = 256;

/// The checksum of all changes of keys by a span of entries. Members that applied the same log to the same data have the
/// same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Index of the last entry.
    pub last: u64,
    /// The checksum.
    pub sum: u32,
}

/// The newest digests of a member, for any thread.
#[derive(Debug, Default)]
pub struct Digests(Mutex<VecDeque<Digest>>);

impl Digests {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Digest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// In the order of the log.
    pub fn all(&self) -> Vec<Digest> {
        self.lock().iter().copied().collect()
    }

    fn push(&self, digest: Digest) {
        let mut digests = self.lock();
        if digests.len() == KEPT {
            digests.pop_front();
        }
        digests.push_back(digest);
    }
}

/// Whether the span that ends with an entry, if one does, was applied as a whole by a member that applied `since` first.
pub(crate) fn ends_span(index: u64, since: u64, span: u64) -> Option<bool> {
    let next = index + 1;
    // There is no entry 0.
    let first = next.saturating_sub(span).max(1);
    next.is_multiple_of(span).then_some(first >= since)
}

/// Goes with the state machine from entry to entry.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The first entry that this member applied itself; what was before came with the database.
    since: u64,
    /// Entries per digest.
    pub span: u64,
    pub digests: Arc<Digests>,
}

impl Summary {
    /// For a state machine whose database has everything up to entry `position`.
    pub fn new(position: u64) -> Self {
        Self {
            since: position + 1,
            span: DIGEST_SPAN,
            digests: Arc::default(),
        }
    }

    /// The database was replaced by one that has everything up to entry `position`. What the old one held is no fault of
    /// this one.
    pub fn restored(&mut self, position: u64) {
        self.since = position + 1;
        self.digests.lock().clear();
    }

    /// An entry is applied.
    pub fn end_entry(&mut self, index: u64, keys: &mut mvcc::Writer) {
        if let Some(whole) = ends_span(index, self.since, self.span) {
            let sum = keys.take_digest();
            if whole {
                self.digests.push(Digest { last: index, sum });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_counts_only_if_it_was_applied_as_a_whole() {
        for (index, since, want) in [
            (1022, 1, None),
            (1023, 1, Some(true)),
            (1023, 2, Some(false)),
            (1024, 1, None),
            (2047, 1024, Some(true)),
            (2047, 1025, Some(false)),
        ] {
            assert_eq!(
                ends_span(index, since, DIGEST_SPAN),
                want,
                "{index} since {since}"
            );
        }
    }

    #[test]
    fn the_newest_digests_are_kept() {
        let digests = Digests::default();
        for last in 0..1000 {
            digests.push(Digest { last, sum: 0 });
        }
        let all = digests.all();
        assert_eq!((all.len(), all[0].last), (KEPT, 1000 - KEPT as u64));
        let mut summary = Summary::new(0);
        summary.digests = Arc::new(digests);
        summary.restored(1000);
        assert!(summary.digests.all().is_empty());
    }
}
