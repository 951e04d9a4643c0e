//! Throttling of snapshots and defragmentation, so that client writes get the disk and CPU first.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::shared::BackendState;

/// Throttled copy rate: half the throughput of a typical cloud disk.
const RATE_BYTES_PER_SEC: f64 = (64 << 20) as f64;
/// Minimum number of bytes copied between two sleeps.
const MIN_STEP_BYTES: u64 = 1 << 20;
/// Maximum length of one sleep, which can delay shutdown.
const MAX_SLEEP: Duration = Duration::from_millis(250);
/// Writes count as active for this long after the last applied entry; a writer blocked on fsync
/// completes no entries.
const WRITE_ACTIVITY_WINDOW: Duration = Duration::from_millis(100);

/// Time and space that throttling must not exhaust. Sleeps are planned to leave half of each.
#[derive(Clone, Copy, Debug)]
pub struct ThrottleBudget {
    /// Deadline of the request that waits for the copy.
    pub deadline: Option<Instant>,
    /// Number of bytes by which the database may grow. Compaction frees no space during a copy.
    pub max_growth_bytes: u64,
}

/// Rate-limits a snapshot or defragmentation while writes are active. Without writes, the copy runs
/// at full speed.
#[derive(Debug)]
pub struct Throttle {
    shared: Arc<BackendState>,
    plan: Plan,
}

impl Throttle {
    pub(crate) fn new(shared: Arc<BackendState>, length: u64, budget: ThrottleBudget) -> Self {
        let plan = Plan::new(Progress::of(&shared, 0), length, budget);
        Self { shared, plan }
    }

    /// Reports the total number of bytes copied, and sleeps if the rate limit requires it.
    pub fn on_progress(&mut self, copied: u64) {
        if copied >= self.plan.last.copied + MIN_STEP_BYTES {
            threads::roles::assert_may_block();
            std::thread::sleep(self.plan.next_sleep(Progress::of(&self.shared, copied)));
        }
    }
}

/// Progress of the copy and of the writers at one point in time.
#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Instant,
    copied: u64,
    entries: u64,
    in_use: u64,
}

impl Progress {
    fn of(shared: &BackendState, copied: u64) -> Self {
        let entries = shared.layers().watermark().entry;
        Self {
            at: Instant::now(),
            copied,
            entries,
            in_use: shared.in_use(),
        }
    }
}

#[derive(Debug)]
struct Plan {
    /// Estimated number of bytes to copy. Anything beyond that is already late and is not
    /// throttled.
    length: u64,
    budget: ThrottleBudget,
    first: Progress,
    /// Progress at the start of the current step.
    last: Progress,
    /// When new entries were last observed.
    last_write: Option<Instant>,
}

impl Plan {
    fn new(first: Progress, length: u64, budget: ThrottleBudget) -> Self {
        Self {
            length,
            budget,
            first,
            last: first,
            last_write: None,
        }
    }

    /// Returns how long to sleep after a step: long enough to keep to the rate, and at least as
    /// long as the step took, so that a slow disk also has time for other I/O.
    fn next_sleep(&mut self, now: Progress) -> Duration {
        if now.entries != self.last.entries {
            self.last_write = Some(now.at);
        }
        let took = now.at - self.last.at;
        let due =
            Duration::from_secs_f64((now.copied - self.last.copied) as f64 / RATE_BYTES_PER_SEC);
        let sleep = due.saturating_sub(took).max(took).min(self.max_sleep(now));
        self.last = Progress {
            at: now.at + sleep,
            ..now
        };
        sleep
    }

    fn max_sleep(&self, now: Progress) -> Duration {
        let writes_idle = self
            .last_write
            .is_none_or(|at| now.at - at > WRITE_ACTIVITY_WINDOW);
        if writes_idle || now.copied >= self.length {
            return Duration::ZERO;
        }
        let done = now.copied as f64 / self.length as f64;
        // Defragmentation also copies new data, so writers must not outrun it, however much quota
        // is left.
        let growth = (self.budget.max_growth_bytes / 2).min(self.length / 4);
        if now.in_use.saturating_sub(self.first.in_use) as f64 > growth as f64 * done {
            return Duration::ZERO;
        }
        let Some(deadline) = self.budget.deadline.filter(|deadline| *deadline > now.at) else {
            return MAX_SLEEP;
        };
        let planned = (deadline - self.first.at).mul_f64(done / 2.0);
        planned
            .saturating_sub(now.at - self.first.at)
            .min(MAX_SLEEP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parameters of a simulated 2 GiB copy.
    struct Case {
        steps: u64,
        millis_per_step: u64,
        written_per_second: u64,
        seconds_allowed: Option<u64>,
        max_growth_bytes: u64,
    }

    /// Returns the copy's duration in seconds after applying `change` to the default case, which
    /// has two seconds of work.
    fn seconds(change: impl FnOnce(&mut Case)) -> u64 {
        let mut case = Case {
            steps: 2048,
            millis_per_step: 1,
            written_per_second: 1 << 20,
            seconds_allowed: None,
            max_growth_bytes: u64::MAX,
        };
        change(&mut case);
        let started = Instant::now();
        let mut now = Progress {
            at: started,
            copied: 0,
            entries: 0,
            in_use: 0,
        };
        let deadline = case
            .seconds_allowed
            .map(|seconds| started + Duration::from_secs(seconds));
        let mut plan = Plan::new(
            now,
            2 << 30,
            ThrottleBudget {
                deadline,
                max_growth_bytes: case.max_growth_bytes,
            },
        );
        for _ in 0..case.steps {
            now.at += Duration::from_millis(case.millis_per_step);
            now.copied += MIN_STEP_BYTES;
            now.in_use = (now.at - started).as_millis() as u64 * case.written_per_second / 1000;
            now.entries = now.in_use / 1000;
            now.at += plan.next_sleep(now);
        }
        (now.at - started).as_secs_f64().round() as u64
    }

    #[test]
    fn active_writes_limit_rate_and_duty_cycle() {
        assert_eq!(seconds(|_| ()), 32);
        assert_eq!(seconds(|case| case.millis_per_step = 20), 82);
    }

    #[test]
    fn sleep_after_long_step_is_capped() {
        let waited = |case: &mut Case| {
            (case.steps, case.millis_per_step, case.written_per_second) = (1, 20_000, 1000);
        };
        assert_eq!(seconds(waited), 20);
    }

    #[test]
    fn no_throttling_without_writes() {
        assert_eq!(seconds(|case| case.written_per_second = 0), 2);
    }

    #[test]
    fn throttling_is_bounded_by_database_growth() {
        assert_eq!(seconds(|case| case.max_growth_bytes = 20 << 20), 10);
        assert_eq!(seconds(|case| case.written_per_second = 128 << 20), 4);
    }

    #[test]
    fn throttling_uses_at_most_half_the_deadline() {
        let within = |allowed| seconds(|case| case.seconds_allowed = Some(allowed));
        assert_eq!([300, 10, 3].map(within), [32, 5, 2]);
    }

    /// Snapshot verification reads the data a second time if a compaction ran in between.
    #[test]
    fn bytes_beyond_estimate_are_not_throttled() {
        assert_eq!(seconds(|case| case.steps *= 2), 34);
    }
}
