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

/// What the rests of a copy must not use up. They are planned to leave half of each.
#[derive(Clone, Copy, Debug)]
pub struct Leeway {
    /// Until when somebody waits for the copy.
    pub deadline: Option<Instant>,
    /// Bytes by which the database may grow. No compaction makes room during a copy.
    pub room: u64,
}

/// Has a copy rest after each step while somebody writes. Beside nobody, it goes as fast as it can.
#[derive(Debug)]
pub struct Pace {
    shared: Arc<Shared>,
    plan: Plan,
}

impl Pace {
    pub(crate) fn new(shared: Arc<Shared>, length: u64, leeway: Leeway) -> Self {
        let plan = Plan::new(Progress::of(&shared, 0), length, leeway);
        Self { shared, plan }
    }

    /// So many bytes have been copied in all. Sleeps if it is time for a rest.
    pub fn reached(&mut self, copied: u64) {
        if copied >= self.plan.last.copied + STEP {
            std::thread::sleep(self.plan.rest(Progress::of(&self.shared, copied)));
        }
    }
}

/// How far the copy and the writers are at some time.
#[derive(Clone, Copy, Debug)]
struct Progress {
    at: Instant,
    copied: u64,
    entries: u64,
    in_use: u64,
}

impl Progress {
    fn of(shared: &Shared, copied: u64) -> Self {
        let entries = shared.layers().mark().entry;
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
    /// About so many bytes are to be copied. What comes beyond them is late already.
    length: u64,
    leeway: Leeway,
    first: Progress,
    /// At the beginning of the present step.
    last: Progress,
    /// When new entries were last seen.
    written: Option<Instant>,
}

impl Plan {
    fn new(first: Progress, length: u64, leeway: Leeway) -> Self {
        Self {
            length,
            leeway,
            first,
            last: first,
            written: None,
        }
    }

    /// The rest after a step: as long as the rate wants it, and as the step at least, so that a slow disk has time for others, too.
    fn rest(&mut self, now: Progress) -> Duration {
        if now.entries != self.last.entries {
            self.written = Some(now.at);
        }
        let took = now.at - self.last.at;
        let due = Duration::from_secs_f64((now.copied - self.last.copied) as f64 / RATE);
        let rest = due
            .saturating_sub(took)
            .max(took)
            .min(self.longest_rest(now));
        self.last = Progress {
            at: now.at + rest,
            ..now
        };
        rest
    }

    fn longest_rest(&self, now: Progress) -> Duration {
        let is_alone = self.written.is_none_or(|at| now.at - at > COMPANY);
        if is_alone || now.copied >= self.length {
            return Duration::ZERO;
        }
        let done = now.copied as f64 / self.length as f64;
        // A defragmentation copies what is new, too, and must not be outrun however much room there is.
        let growth = (self.leeway.room / 2).min(self.length / 4);
        if now.in_use.saturating_sub(self.first.in_use) as f64 > growth as f64 * done {
            return Duration::ZERO;
        }
        let Some(deadline) = self.leeway.deadline.filter(|deadline| *deadline > now.at) else {
            return LONGEST_REST;
        };
        let planned = (deadline - self.first.at).mul_f64(done / 2.0);
        planned
            .saturating_sub(now.at - self.first.at)
            .min(LONGEST_REST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy that is planned for 2 GiB.
    struct Case {
        steps: u64,
        millis_per_step: u64,
        written_per_second: u64,
        seconds_allowed: Option<u64>,
        room: u64,
    }

    /// How many seconds it takes, with something changed; two of them are work.
    fn seconds(change: impl FnOnce(&mut Case)) -> u64 {
        let mut case = Case {
            steps: 2048,
            millis_per_step: 1,
            written_per_second: 1 << 20,
            seconds_allowed: None,
            room: u64::MAX,
        };
        change(&mut case);
        let began = Instant::now();
        let mut now = Progress {
            at: began,
            copied: 0,
            entries: 0,
            in_use: 0,
        };
        let deadline = case
            .seconds_allowed
            .map(|seconds| began + Duration::from_secs(seconds));
        let mut plan = Plan::new(
            now,
            2 << 30,
            Leeway {
                deadline,
                room: case.room,
            },
        );
        for _ in 0..case.steps {
            now.at += Duration::from_millis(case.millis_per_step);
            now.copied += STEP;
            now.in_use = (now.at - began).as_millis() as u64 * case.written_per_second / 1000;
            now.entries = now.in_use / 1000;
            now.at += plan.rest(now);
        }
        (now.at - began).as_secs_f64().round() as u64
    }

    #[test]
    fn a_copy_beside_writers_keeps_to_its_rate_and_to_half_of_the_time() {
        assert_eq!(seconds(|_| ()), 32);
        assert_eq!(seconds(|case| case.millis_per_step = 20), 82);
    }

    #[test]
    fn a_copy_that_waited_for_another_does_not_rest_as_long() {
        let waited = |case: &mut Case| {
            (case.steps, case.millis_per_step, case.written_per_second) = (1, 20_000, 1000);
        };
        assert_eq!(seconds(waited), 20);
    }

    #[test]
    fn a_copy_that_disturbs_nobody_does_not_rest() {
        assert_eq!(seconds(|case| case.written_per_second = 0), 2);
    }

    #[test]
    fn rests_let_writers_neither_fill_the_database_nor_outrun_the_copy() {
        assert_eq!(seconds(|case| case.room = 20 << 20), 10);
        assert_eq!(seconds(|case| case.written_per_second = 128 << 20), 4);
    }

    #[test]
    fn rests_leave_half_of_the_time_that_a_client_waits() {
        let within = |allowed| seconds(|case| case.seconds_allowed = Some(allowed));
        assert_eq!([300, 10, 3].map(within), [32, 5, 2]);
    }

    /// The check of a snapshot reads it again when a compaction came in between.
    #[test]
    fn what_was_not_planned_is_done_without_rests() {
        assert_eq!(seconds(|case| case.steps *= 2), 34);
    }
}
