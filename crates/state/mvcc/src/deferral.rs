//! The allowance that decides which pairs of a response are read at once, and which are deferred.
//!
//! gRPC announces a message's length, so deferred pairs are measured in the index before they are
//! read.

use in_flight::InFlight;

use crate::pins::Reads;

/// Size of the pairs that one response reads at once.
const ALLOWANCE_BYTES: usize = 128 << 10;
/// The allowance while the memory for responses is exhausted.
const MIN_ALLOWANCE_BYTES: usize = 8 << 10;

/// What happens to the pairs beyond the allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excess {
    Load,
    Defer,
    Drop,
}

/// The allowance that all reads of one response share.
#[derive(Debug)]
pub struct Deferral {
    excess: Excess,
    allowance: usize,
    used: usize,
    /// Created for the first deferred range.
    pub(crate) reads: Option<Reads>,
}

impl Default for Deferral {
    fn default() -> Self {
        Self::after(ALLOWANCE_BYTES)
    }
}

impl Deferral {
    const fn new(excess: Excess, allowance: usize) -> Self {
        Self {
            excess,
            allowance,
            used: 0,
            reads: None,
        }
    }

    /// Defers the pairs beyond the first `bytes`. The very first pair may exceed them.
    pub const fn after(bytes: usize) -> Self {
        Self::new(Excess::Defer, bytes)
    }

    /// Reads all pairs at once.
    pub const fn never() -> Self {
        Self::new(Excess::Load, usize::MAX)
    }

    /// Limits a read in key order to one page: the allowance acts as a limit, and sets `more`.
    pub const fn page() -> Self {
        Self::new(Excess::Drop, ALLOWANCE_BYTES)
    }

    pub(crate) fn is_page(&self) -> bool {
        self.excess == Excess::Drop
    }

    /// Returns whether a pair of `size` bytes is read at once, and counts it if so.
    pub(crate) fn try_spend(&mut self, size: usize, pool: &InFlight) -> bool {
        let total = self.used.saturating_add(size);
        let fits = (total <= self.allowance || self.used == 0)
            && (self.excess != Excess::Defer || total <= MIN_ALLOWANCE_BYTES || !pool.is_full());
        if fits {
            self.used = total;
        }
        fits
    }
}
