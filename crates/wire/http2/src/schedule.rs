//! Send scheduling: which stream sends next while the socket or the connection window is the
//! bottleneck.
//!
//! Small responses go first, so that their latency does not depend on the number of bulk transfers.
//! Within a class, streams take turns.

use std::collections::VecDeque;

/// Maximum number of bytes that a response sends without a pause and still counts as small.
const MAX_SMALL_BYTES: usize = 32 * 1024;
/// Bytes of small responses after which a waiting bulk transfer gets a turn, so that it cannot starve.
const SMALL_BYTES_PER_BULK_TURN: usize = 256 * 1024;

/// The priority of a stream's unsent data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Overtakes bulk transfers.
    Small,
    /// Takes turns with other bulk transfers.
    Bulk,
}

impl Class {
    /// Classifies a response by the bytes that it has produced since it last paused.
    pub(crate) const fn of(burst: usize) -> Self {
        if burst <= MAX_SMALL_BYTES {
            Self::Small
        } else {
            Self::Bulk
        }
    }
}

/// The streams that have data and stream window, and wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    small: VecDeque<usize>,
    bulk: VecDeque<usize>,
    /// Bytes of small responses that have overtaken the first bulk transfer.
    overtaken: usize,
}

impl Schedule {
    pub fn is_empty(&self) -> bool {
        self.small.is_empty() && self.bulk.is_empty()
    }

    /// Queues a slot. The caller ensures that it is in each queue at most once.
    pub fn push(&mut self, class: Class, slot: usize) {
        match class {
            Class::Small => self.small.push_back(slot),
            Class::Bulk => self.bulk.push_back(slot),
        }
    }

    /// Returns the slot whose turn it is, and the class in which it has waited.
    pub fn pop(&mut self) -> Option<(usize, Class)> {
        if (self.small.is_empty() || self.overtaken >= SMALL_BYTES_PER_BULK_TURN)
            && let Some(slot) = self.bulk.pop_front()
        {
            self.overtaken = 0;
            return Some((slot, Class::Bulk));
        }
        self.small.pop_front().map(|slot| (slot, Class::Small))
    }

    /// Accounts for data that was sent.
    pub fn sent(&mut self, class: Class, bytes: usize) {
        if class == Class::Small && !self.bulk.is_empty() {
            self.overtaken += bytes;
        }
    }
}
