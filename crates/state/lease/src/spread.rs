//! Spreading of expiries after an election.
//!
//! A new leader restarts every lease. Thousands of leases with the same TTL would then expire in
//! the same second, faster than they can be revoked. At most [`MAX_EXPIRIES_PER_SECOND`] are
//! therefore placed in one second, and the rest move to the next second that has room.

use std::collections::HashMap;
use std::time::Duration;

/// Maximum number of expiries per second after an election: three quarters of the revocation rate
/// of 1,000 per second.
pub(crate) const MAX_EXPIRIES_PER_SECOND: u32 = 750;

/// Minimum number of leases for which expiries are spread.
pub(crate) const MIN_LEASES_TO_SPREAD: usize = 1000;

/// Assigns expiry times so that no second gets too many.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spread {
    used: HashMap<u64, u32>,
    /// Maps each full second to a later second at which the search for room continues.
    next: HashMap<u64, u64>,
}

impl Spread {
    /// Returns `nominal` if its second has room, and otherwise a time in the first later second
    /// that does.
    pub(crate) fn place(&mut self, nominal: Duration) -> Duration {
        let second = self.first_with_room(nominal.as_secs());
        let used = self.used.entry(second).or_insert(0);
        let nth = *used;
        *used += 1;
        if *used >= MAX_EXPIRIES_PER_SECOND {
            self.used.remove(&second);
            self.next.insert(second, second.saturating_add(1));
        }
        if second == nominal.as_secs() {
            return nominal;
        }
        let offset = Duration::from_secs(1) / MAX_EXPIRIES_PER_SECOND * nth;
        Duration::from_secs(second).saturating_add(offset)
    }

    fn first_with_room(&mut self, from: u64) -> u64 {
        let mut second = from;
        while let Some(&later) = self.next.get(&second) {
            if later == second {
                break;
            }
            second = later;
        }
        // Compress the path for later searches.
        let mut at = from;
        while at != second {
            match self.next.insert(at, second) {
                Some(later) => at = later,
                None => break,
            }
        }
        second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn respects_per_second_limit_and_never_expires_early() {
        let mut spread = Spread::default();
        let mut per_second: HashMap<u64, u32> = HashMap::new();
        for n in 0..10_000u64 {
            let nominal = Duration::from_millis(60_000 + n % 1500);
            let placed = spread.place(nominal);
            assert!(placed >= nominal);
            *per_second.entry(placed.as_secs()).or_default() += 1;
        }
        assert!(per_second.values().all(|&n| n <= MAX_EXPIRIES_PER_SECOND));
        assert_eq!(
            per_second.len(),
            10_000usize.div_ceil(MAX_EXPIRIES_PER_SECOND as usize)
        );
    }

    #[test]
    fn maximum_duration_does_not_overflow() {
        let mut spread = Spread::default();
        for _ in 0..2000 {
            assert_eq!(spread.place(Duration::MAX), Duration::MAX);
        }
    }
}
