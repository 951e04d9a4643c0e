//! The allowance that decides which pairs of a response are read at once, and which are deferred.

use api::RawKv;
use bytes::Bytes;
use in_flight::InFlight;

use crate::DeferredRange;

/// Size of the pairs that one response reads at once.
const ALLOWANCE_BYTES: usize = 128 << 10;
/// The allowance while the memory for responses is exhausted.
const MIN_ALLOWANCE_BYTES: usize = 8 << 10;

/// The contents of a placeholder. Only the address matters, which no record can have.
static PLACEHOLDER: [u8; 1] = [0];

pub(crate) fn placeholder() -> RawKv {
    RawKv::from_encoded(Bytes::from_static(&PLACEHOLDER))
}

/// Returns whether a pair of a result stands for a [`DeferredRange`].
pub fn is_placeholder(kv: &RawKv) -> bool {
    std::ptr::eq(kv.encoded().as_ptr(), PLACEHOLDER.as_ptr())
}

/// What happens to the pairs beyond the allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excess {
    Load,
    Defer,
    Drop,
}

/// The allowance that all reads of one response share, and the ranges that exceeded it.
#[derive(Debug)]
pub struct Deferral {
    excess: Excess,
    allowance: usize,
    used: usize,
    /// Looked up only if the response is not small.
    is_memory_short: Option<bool>,
    pub(crate) ranges: Vec<DeferredRange>,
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
            is_memory_short: None,
            ranges: Vec::new(),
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

    /// Returns the deferred ranges, in the order of the reads that have left a placeholder.
    pub fn into_ranges(self) -> Vec<DeferredRange> {
        self.ranges
    }

    pub(crate) fn is_page(&self) -> bool {
        self.excess == Excess::Drop
    }

    /// Returns whether a pair of `size` bytes is read at once, and counts it if so.
    pub(crate) fn admit(&mut self, size: usize) -> bool {
        let total = self.used.saturating_add(size);
        let is_short = || InFlight::responses().is_full();
        let fits = (total <= self.allowance || self.used == 0)
            && (self.excess != Excess::Defer
                || total <= MIN_ALLOWANCE_BYTES
                || !*self.is_memory_short.get_or_insert_with(is_short));
        if fits {
            self.used = total;
        }
        fits
    }
}
