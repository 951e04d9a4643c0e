//! The watchdog: decides when a writer whose store neither works nor fails should hand over.

use std::time::Duration;

/// A store that has proven slow is allowed to be so for this long.
const SLOWNESS_MEMORY: Duration = Duration::from_hours(1);
/// This many units of activity make up for one timeout: 16 KiB per second if that is ten seconds.
const ACTIVITY_PER_TIMEOUT: u32 = 10;

/// Measures a writer's delay: the time that it has worked, minus an allowance for each unit of its
/// store's activity. Times are on the monotonic clock.
#[derive(Debug)]
pub struct Watchdog {
    timeout: Duration,
    activity: u64,
    /// The time up to which the activity has made up for the work.
    excused_until: Duration,
    /// The longest delay during the call in progress.
    longest: Duration,
    /// A longer timeout, and when it expires.
    extended: (Duration, Duration),
}

impl Watchdog {
    /// Creates a watchdog that tolerates a delay of `timeout`.
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            activity: 0,
            excused_until: Duration::ZERO,
            longest: Duration::ZERO,
            extended: (Duration::ZERO, Duration::ZERO),
        }
    }

    /// Starts the measurement again, after a backup or a time in which no activity was expected.
    pub fn reset(&mut self, now: Duration) {
        self.excused_until = now;
    }

    /// Takes a sample of the store's activity, and returns whether the writer is stalled. Time
    /// counts only while `is_expected`.
    pub fn is_stalled(&mut self, now: Duration, activity: u64, is_expected: bool) -> bool {
        let units = activity.saturating_sub(std::mem::replace(&mut self.activity, activity));
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        let allowance = (self.timeout / ACTIVITY_PER_TIMEOUT).saturating_mul(units);
        let excused = self.excused_until.saturating_add(allowance);
        self.excused_until = if is_expected { excused.min(now) } else { now };
        let delay = now.saturating_sub(self.excused_until);
        self.longest = self.longest.max(delay);
        let (extended, until) = self.extended;
        delay > if now < until { extended } else { self.timeout }
    }

    /// Notes the end of a call. If it has succeeded after a long delay, the store is slow, and
    /// probably for every member. Handing over again would abort each upload before it completes.
    pub fn call_ended(&mut self, now: Duration, has_succeeded: bool) {
        let longest = std::mem::take(&mut self.longest);
        let (extended, until) = self.extended;
        // A shorter call must not take back what a longer one has shown.
        if has_succeeded && longest > self.timeout && (now >= until || 2 * longest > extended) {
            self.extended = (2 * longest, now + SLOWNESS_MEMORY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns whether a call from second `from` to `to` counts as stalled at some point.
    fn stalls(dog: &mut Watchdog, (from, to): (u32, u32), is_active: bool, succeeds: bool) -> bool {
        dog.reset(from * SECOND);
        let activity = |at: u32| u64::from(at) * u64::from(is_active);
        let samples = (from..=to).filter(|at| dog.is_stalled(*at * SECOND, activity(*at), true));
        let is_stalled = samples.count() > 0;
        dog.call_ended(to * SECOND, succeeds);
        is_stalled
    }

    #[test]
    fn a_silent_store_is_given_up_and_a_slow_one_only_once() {
        let dog = &mut Watchdog::new(10 * SECOND);
        assert!(!stalls(dog, (0, 100), true, true));
        assert!(stalls(dog, (100, 160), false, false));
        assert!(stalls(dog, (200, 260), false, true));
        assert!(!stalls(dog, (300, 370), false, true));
        assert!(stalls(dog, (9000, 9020), false, false));
    }

    #[test]
    fn a_shorter_slow_call_keeps_the_extension() {
        let dog = &mut Watchdog::new(10 * SECOND);
        assert!(stalls(dog, (0, 50), false, true));
        assert!(!stalls(dog, (50, 61), false, true));
        assert!(!stalls(dog, (100, 150), false, true));
    }

    #[test]
    fn a_trickle_is_given_up_whatever_came_before() {
        let mut dog = Watchdog::new(10 * SECOND);
        let activity = |at: u32| 1_000_000 + u64::from(at / 5);
        let first = (0..100).find(|at| dog.is_stalled(*at * SECOND, activity(*at), true));
        assert_eq!(first, Some(13));
    }
}
