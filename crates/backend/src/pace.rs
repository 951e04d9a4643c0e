//! How fast the database is copied while clients write: disk and processors are theirs first.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::shared::Shared;

/// Bytes that are copied per second: half of what the usual disks of clouds take.
const RATE: f64 = (64 << 20) as f64;
/// Bytes between two rests, at least.
const STEP: u64 = 1 << 20;
/// The longest rest: a stop waits for it.
const LONGEST_REST: Duration = Duration::from_millis(250);
/// Writers count as there for so long after an entry. Those that wait for the disk end none.
const COMPANY: Duration = Duration::from_millis(100);
/// The share of the time to a deadline that is planned with.
const PLANNED: f64 = 0.5;

/// Has a copy rest after each step while somebody writes. Beside nobody, it goes as fast as it can.
#[derive(Debug)]
pub struct Pace {
    shared: Arc<Shared>,
    /// About so many bytes are to be copied,
    length: u64,
    /// for somebody who waits until then.
    deadline: Option<Instant>,
    /// Bytes of the database that were in use when the copy began.
    in_use: u64,
    /// When the present step began, and with how many bytes copied.
    step: (Instant, u64),
    /// Entries that have ended, and when that was last seen to change.
    entries: u64,
    written: Option<Instant>,
}

impl Pace {
    pub(crate) fn new(shared: Arc<Shared>, length: u64, deadline: Option<Instant>) -> Self {
        let entries = shared.layers().mark().entry;
        Self {
            length,
            deadline,
            in_use: shared.in_use(),
            step: (Instant::now(), 0),
            entries,
            written: None,
            shared,
        }
    }

    /// So many bytes have been copied in all. Sleeps if it is time for a rest.
    pub fn reached(&mut self, copied: u64) {
        let (began, before) = self.step;
        let bytes = copied.saturating_sub(before);
        if bytes < STEP {
            return;
        }
        let (now, entries) = (Instant::now(), self.shared.layers().mark().entry);
        if std::mem::replace(&mut self.entries, entries) != entries {
            self.written = Some(now);
        }
        let step = Step {
            bytes,
            took: now - began,
            had_company: self.written.is_some_and(|written| now - written < COMPANY),
            is_outrun: self.shared.in_use().saturating_sub(self.in_use) > copied / 4,
            bytes_left: self.length.saturating_sub(copied),
            time_left: self
                .deadline
                .and_then(|end| end.checked_duration_since(now)),
        };
        std::thread::sleep(step.rest());
        self.step = (Instant::now(), copied);
    }
}

/// A step that is done.
#[derive(Clone, Copy)]
struct Step {
    bytes: u64,
    took: Duration,
    /// Somebody wrote lately.
    had_company: bool,
    /// The database grows so fast that a copy which rests may never end, while it keeps pages from being used again.
    is_outrun: bool,
    bytes_left: u64,
    /// `None` without a deadline, and after it.
    time_left: Option<Duration>,
}

impl Step {
    /// As long as the rate wants it, and as the step at least, so that a slow disk has time for others, too; but not so long that
    /// the deadline is missed for it.
    fn rest(self) -> Duration {
        if !self.had_company || self.is_outrun {
            return Duration::ZERO;
        }
        let share = self.bytes as f64 / (self.bytes + self.bytes_left) as f64;
        let allowed = self
            .time_left
            .map_or(Duration::MAX, |left| left.mul_f64(PLANNED * share));
        let wanted = Duration::from_secs_f64(self.bytes as f64 / RATE).max(2 * self.took);
        wanted
            .min(allowed)
            .saturating_sub(self.took)
            .min(LONGEST_REST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds of rest after the first of 16 quick steps, with something changed.
    fn rest(change: impl FnOnce(&mut Step)) -> u128 {
        let mut step = Step {
            bytes: 8 << 20,
            took: Duration::from_millis(25),
            had_company: true,
            is_outrun: false,
            bytes_left: 120 << 20,
            time_left: None,
        };
        change(&mut step);
        step.rest().as_millis()
    }

    #[test]
    fn a_copy_beside_writers_keeps_to_its_rate_and_to_half_of_the_time() {
        assert_eq!(rest(|_| ()), 100);
        assert_eq!(rest(|step| step.took = Duration::from_millis(200)), 200);
    }

    #[test]
    fn a_copy_that_waited_for_another_does_not_rest_as_long() {
        assert_eq!(rest(|step| step.took = Duration::from_secs(20)), 250);
    }

    #[test]
    fn a_copy_that_disturbs_nobody_or_that_writers_outrun_does_not_rest() {
        assert_eq!(rest(|step| step.had_company = false), 0);
        assert_eq!(rest(|step| step.is_outrun = true), 0);
    }

    /// `etcdctl defrag` waits five seconds unless it is told otherwise.
    #[test]
    fn rests_do_not_make_a_client_give_up() {
        let within = |millis| rest(|step| step.time_left = Some(Duration::from_millis(millis)));
        assert_eq!([60_000, 2000, 500].map(within), [100, 37, 0]);
    }
}
