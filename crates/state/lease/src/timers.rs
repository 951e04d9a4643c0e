//! Timer queue with 100 ms slots.
//!
//! A timer takes eight bytes and is never cancelled. Its owner remembers the slot that
//! [`TimerQueue::set`] returned and ignores timers that fire in any other slot. Setting a timer
//! costs one map lookup, and taking one is a pop.

use std::collections::BTreeMap;
use std::time::Duration;

const SLOT_DURATION: Duration = Duration::from_millis(100);
const SLOTS_PER_SECOND: u64 = 10;

/// A reference to a lease in the table. It becomes stale when the entry's generation changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handle {
    pub index: u32,
    pub generation: u32,
}

/// The number of a slot. It counts from 1, so that an optional one takes no more memory.
pub(crate) type Slot = std::num::NonZeroU64;

/// Pending timers, grouped by slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimerQueue {
    slots: BTreeMap<Slot, Vec<Handle>>,
}

/// Returns the first slot that begins at or after `at`.
pub(crate) fn slot_of(at: Duration) -> Slot {
    let whole_second_slots = at.as_secs().saturating_mul(SLOTS_PER_SECOND);
    let subsecond_slots = at.subsec_nanos().div_ceil(SLOT_DURATION.subsec_nanos());
    Slot::MIN
        .saturating_add(whole_second_slots)
        .saturating_add(subsecond_slots.into())
}

impl TimerQueue {
    /// Sets a timer that becomes due at `at`, or up to 100 ms later; returns its slot.
    pub(crate) fn set(&mut self, at: Duration, handle: Handle) -> Slot {
        let slot = slot_of(at);
        self.slots.entry(slot).or_default().push(handle);
        slot
    }

    /// Removes and returns one timer that is due at `now`, with its slot.
    pub(crate) fn take_due(&mut self, now: Duration) -> Option<(Slot, Handle)> {
        let limit = now.as_nanos() / SLOT_DURATION.as_nanos();
        while let Some(mut first) = self.slots.first_entry() {
            let slot = *first.key();
            if u128::from(slot.get() - 1) > limit {
                return None;
            }
            if let Some(handle) = first.get_mut().pop() {
                return Some((slot, handle));
            }
            first.remove();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_fires_at_most_one_slot_late_and_never_early() {
        let mut timers = TimerQueue::default();
        let handle = Handle {
            index: 1,
            generation: 0,
        };
        let at = Duration::from_millis(1234);
        let slot = timers.set(at, handle);
        assert_eq!(timers.take_due(at), None);
        assert_eq!(timers.take_due(Duration::from_millis(1299)), None);
        assert_eq!(
            timers.take_due(Duration::from_millis(1300)),
            Some((slot, handle))
        );
        assert_eq!(timers.take_due(Duration::from_secs(9999)), None);
    }

    #[test]
    fn maximum_duration_does_not_overflow() {
        let mut timers = TimerQueue::default();
        let handle = Handle {
            index: 1,
            generation: 0,
        };
        timers.set(Duration::MAX, handle);
        assert_eq!(
            timers.take_due(Duration::from_secs(u64::from(u32::MAX))),
            None
        );
    }
}
