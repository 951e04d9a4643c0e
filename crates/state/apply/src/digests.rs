//! Digests of the key changes made by spans of log entries, for comparison between members.

use std::collections::VecDeque;
use std::sync::Arc;

use primitives::{Mutex, MutexGuard};

/// Number of entries that one digest covers. A span starts at a multiple of this number.
pub const DIGEST_SPAN: u64 = 1024;
/// Number of recent digests to keep, enough for several seconds at peak load.
const MAX_DIGESTS: usize = 256;

/// The checksum of all key changes made by a span of entries. It is equal on members that applied
/// the same log to the same data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Index of the span's last entry.
    pub last: u64,
    /// The checksum.
    pub sum: u32,
}

/// A member's most recent digests, readable from any thread.
#[derive(Debug, Default)]
pub struct Digests(Mutex<VecDeque<Digest>>);

impl Digests {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Digest>> {
        self.0.lock()
    }

    /// Returns the digests in log order.
    pub fn all(&self) -> Vec<Digest> {
        self.lock().iter().copied().collect()
    }

    fn push(&self, digest: Digest) {
        let mut digests = self.lock();
        if digests.len() == MAX_DIGESTS {
            digests.pop_front();
        }
        digests.push_back(digest);
    }
}

/// The place of an entry in its span.
#[derive(Debug, PartialEq, Eq)]
enum Place {
    Inside,
    /// It ends a span whose entries this member has all applied.
    CompleteEnd,
    /// It ends a span that began before this member's first entry.
    PartialEnd,
}

/// Returns the place of entry `index` for a member whose first applied entry was `since`.
fn place_in_span(index: u64, since: u64, span: u64) -> Place {
    let next = index + 1;
    // There is no entry 0.
    let first = next.saturating_sub(span).max(1);
    if !next.is_multiple_of(span) {
        Place::Inside
    } else if first >= since {
        Place::CompleteEnd
    } else {
        Place::PartialEnd
    }
}

/// Records a digest at the end of each span.
#[derive(Debug)]
pub(crate) struct DigestRecorder {
    /// The first entry that this member applied itself. Earlier entries were already in the
    /// database.
    since: u64,
    /// Entries per digest.
    pub span: u64,
    pub digests: Arc<Digests>,
}

impl DigestRecorder {
    /// Creates a recorder for a database that contains all entries up to `position`.
    pub fn new(position: u64) -> Self {
        Self {
            since: position + 1,
            span: DIGEST_SPAN,
            digests: Arc::default(),
        }
    }

    /// Restarts after the database was replaced by one that contains all entries up to `position`.
    /// The old digests are dropped, because a mismatch in them says nothing about the new database.
    pub fn restored(&mut self, position: u64) {
        self.since = position + 1;
        self.digests.lock().clear();
    }

    /// Called after each applied entry.
    pub fn end_entry(&mut self, index: u64, keys: &mut mvcc::Writer) {
        let place = place_in_span(index, self.since, self.span);
        if place != Place::Inside {
            let sum = keys.take_digest();
            if place == Place::CompleteEnd {
                self.digests.push(Digest { last: index, sum });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partially_applied_span_has_no_digest() {
        for (index, since, want) in [
            (1022, 1, Place::Inside),
            (1023, 1, Place::CompleteEnd),
            (1023, 2, Place::PartialEnd),
            (1024, 1, Place::Inside),
            (2047, 1024, Place::CompleteEnd),
            (2047, 1025, Place::PartialEnd),
        ] {
            assert_eq!(
                place_in_span(index, since, DIGEST_SPAN),
                want,
                "{index} since {since}"
            );
        }
    }

    #[test]
    fn keeps_most_recent_digests() {
        let digests = Digests::default();
        for last in 0..1000 {
            digests.push(Digest { last, sum: 0 });
        }
        let all = digests.all();
        assert_eq!(
            (all.len(), all[0].last),
            (MAX_DIGESTS, 1000 - MAX_DIGESTS as u64)
        );
        let mut summary = DigestRecorder::new(0);
        summary.digests = Arc::new(digests);
        summary.restored(1000);
        assert!(summary.digests.all().is_empty());
    }
}
