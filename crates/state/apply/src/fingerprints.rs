//! Fingerprints of the live keys after recent log entries, for comparison between members.
//!
//! A [digest](crate::Digest) needs a complete span of entries, which a quiet cluster may not write for days. A fingerprint
//! exists after every entry, and also covers the data from before the member started.

use std::collections::VecDeque;

use backend::Position;
use primitives::Mutex;

/// Number of recent fingerprints to keep. Members that are further apart compare digests.
const MAX_FINGERPRINTS: usize = 2 * crate::DIGEST_SPAN as usize;

/// The state of the keys after one entry. It is equal on members that have not diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// The store's revision.
    pub revision: i64,
    /// See [`mvcc::Writer::live_digest`].
    pub keys: u64,
}

/// A member's most recent fingerprints in log order, readable from any thread.
#[derive(Debug, Default)]
pub struct Fingerprints(Mutex<VecDeque<Fingerprint>>);

impl Fingerprints {
    /// Returns the fingerprint after the last applied entry.
    pub fn latest(&self) -> Option<Fingerprint> {
        self.0.lock().back().copied()
    }

    /// Returns fingerprints at doubling distances before the latest one, newest first. A member that
    /// lags behind this one has one of their entries among its own.
    pub fn earlier(&self) -> Vec<Fingerprint> {
        let all = self.0.lock();
        let distances = (0..MAX_FINGERPRINTS.ilog2()).map(|power| 1_usize << power);
        let positions = distances.filter_map(|distance| all.len().checked_sub(distance + 1));
        positions.map(|position| all[position]).collect()
    }

    /// Returns the fingerprint after entry `index`, or else the nearest one.
    pub fn nearest(&self, index: u64) -> Option<Fingerprint> {
        let all = self.0.lock();
        let earlier = all.partition_point(|own| own.index < index);
        all.get(earlier).or(all.back()).copied()
    }

    /// Starts over with a database that contains the entries up to `at`.
    pub(crate) fn reset(&self, at: Position, keys: &mvcc::Writer) {
        self.0.lock().clear();
        // Releases before 3.5 store no term, and their index need not match their data.
        if at.term != 0 {
            self.record(at, keys);
        }
    }

    pub(crate) fn record(&self, at: Position, keys: &mvcc::Writer) {
        let mut all = self.0.lock();
        if all.len() == MAX_FINGERPRINTS {
            all.pop_front();
        }
        all.push_back(Fingerprint {
            index: at.index,
            term: at.term,
            revision: keys.current(),
            keys: keys.live_digest(),
        });
    }
}
