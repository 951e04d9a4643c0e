//! Request ID generator.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generates request IDs that a member never reuses.
///
/// As in etcd, the upper 16 bits come from the member ID; two members can share them, though
/// rarely. The other bits are a counter with a random start. etcd seeds the counter from the clock,
/// which collides for members that start together and after the clock is set back. An identical
/// request with the same ID cannot be distinguished from an earlier one that is only now being
/// applied, so the waiter would get the wrong response.
#[derive(Debug)]
pub struct IdGenerator {
    prefix: u64,
    suffix: AtomicU64,
}

const SUFFIX_BITS: u32 = 48;
const SUFFIX_MASK: u64 = (1 << SUFFIX_BITS) - 1;

impl IdGenerator {
    /// Creates a generator. `seed` must be random.
    pub fn new(member_id: u64, seed: u64) -> Self {
        Self {
            prefix: (member_id & 0xffff) << SUFFIX_BITS,
            suffix: AtomicU64::new(seed & SUFFIX_MASK),
        }
    }

    /// Returns the next ID.
    pub fn next(&self) -> u64 {
        let suffix = self.suffix.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        self.prefix | (suffix & SUFFIX_MASK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_member_prefix_and_count_from_seed() {
        let ids = IdGenerator::new(0xabcd_1234, 0x77_0102_0304_0500);
        assert_eq!(ids.next(), 0x1234_0102_0304_0501);
        assert_eq!(ids.next(), 0x1234_0102_0304_0502);
    }

    #[test]
    fn counter_does_not_overflow_into_prefix() {
        let ids = IdGenerator::new(7, SUFFIX_MASK - 1);
        for _ in 0..300 {
            assert_eq!(ids.next() >> SUFFIX_BITS, 7);
        }
    }
}
