//! Refused writes: counts them in `etcd_server_proposals_failed_total` as etcd would.
//!
//! etcd holds a write until it finds a leader, and counts one failure if the write's deadline or the request
//! timeout comes first. After an [early refusal](super::refusal), Go's client makes up to 100 attempts instead.
//! They have the same deadline, which identifies them as one write. It fails when it would have failed in etcd.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use member_api::{Entrant, State as _};
use primitives::Mutex;

use super::refusal::MIN_HOLD;
use crate::Member;

/// Number of writes that are remembered. A further one counts as failed at each refusal.
const MAX_WRITES: usize = 1 << 16;
/// By how much the deadlines of one write's attempts may differ. That of a client's next write is at
/// least one hold later.
const DEADLINE_TOLERANCE: Duration = MIN_HOLD.saturating_sub(Duration::from_millis(10));

/// The writes whose last attempt was refused.
#[derive(Debug, Default)]
pub(crate) struct RefusedWrites(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// By deadline and serial number.
    writes: BTreeMap<(Option<Instant>, u64), Write>,
    last_serial: u64,
}

#[derive(Debug)]
struct Write {
    deadline: Option<Instant>,
    /// When etcd would count the failure; `None` once it is counted.
    fails_at: Option<Instant>,
    /// When the client is no longer expected to make another attempt.
    forget_at: Instant,
}

impl Write {
    /// Returns true once, when the failure is due.
    fn take_failure(&mut self, now: Instant) -> bool {
        self.fails_at.take_if(|at| *at <= now).is_some()
    }
}

impl Table {
    /// Removes and returns the write that an attempt continues, or returns a new one.
    fn resume(&mut self, now: Instant, remaining: Option<Duration>, timeout: Duration) -> Write {
        let deadline = remaining.and_then(|remaining| now.checked_add(remaining));
        let earliest = deadline.map(|at| at.checked_sub(DEADLINE_TOLERANCE).unwrap_or(at));
        let latest = deadline.map(|at| at.checked_add(DEADLINE_TOLERANCE).unwrap_or(at));
        let matching = (earliest, 0)..=(latest, u64::MAX);
        let earlier = self.writes.extract_if(matching, |_, _| true).next();
        let limit = now + remaining.map_or(timeout, |remaining| remaining.min(timeout));
        Write {
            deadline,
            fails_at: earlier.map_or(Some(limit), |(_, write)| write.fails_at),
            forget_at: limit + timeout,
        }
    }

    /// Remembers a write whose attempt was refused. Returns whether to count its failure now.
    fn refuse(&mut self, mut write: Write, now: Instant) -> bool {
        if self.writes.len() >= MAX_WRITES {
            return true;
        }
        let has_failed = write.take_failure(now);
        // Without a deadline, the next attempt cannot be told from a new write.
        if write.deadline.is_some() || !has_failed {
            self.last_serial += 1;
            self.writes
                .insert((write.deadline, self.last_serial), write);
        }
        has_failed
    }

    /// Forgets the writes that are over. Returns the number of new failures.
    fn sweep(&mut self, now: Instant) -> u64 {
        let mut failures = 0;
        self.writes.retain(|_, write| {
            failures += u64::from(write.take_failure(now));
            let may_return = write.deadline.is_some() && now < write.forget_at;
            write.fails_at.is_some() || may_return
        });
        failures
    }
}

/// An attempt that is being held. Dropping it means that its client has given up.
pub(super) struct Attempt<'a> {
    member: &'a Member,
    /// `None` if the call is no proposal.
    write: Option<Write>,
}

impl Attempt<'_> {
    /// Ends the hold. An attempt that enters is counted like any other proposal.
    pub fn end(mut self, has_entered: bool) {
        let member = self.member;
        let Some(write) = self.write.take() else {
            return;
        };
        if has_entered {
            return;
        }
        let now = member.runtime.now();
        let has_failed = member.refused_writes.0.lock().refuse(write, now);
        if has_failed {
            member.metrics.server.proposals_failed.inc();
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.write.as_ref().is_some_and(|it| it.fails_at.is_some()) {
            self.member.metrics.server.proposals_failed.inc();
        }
    }
}

impl Member {
    /// Begins to hold a call.
    pub(super) fn begin_hold(&self, entrant: Entrant) -> Attempt<'_> {
        let write = match entrant {
            Entrant {
                remaining,
                is_proposal: true,
                ..
            } => {
                let mut table = self.refused_writes.0.lock();
                Some(table.resume(self.runtime.now(), remaining, self.limits.request_timeout))
            }
            _ => None,
        };
        Attempt {
            member: self,
            write,
        }
    }

    /// Counts the refused writes whose time is up. Called periodically.
    pub(crate) fn count_refused_writes(&self, now: Instant) {
        let can_serve = self.can_serve();
        let mut table = self.refused_writes.0.lock();
        self.metrics
            .server
            .proposals_failed
            .inc_by(table.sweep(now));
        if can_serve {
            // etcd would now propose those that are left.
            table.writes.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(7);
    const STEP: Duration = Duration::from_millis(125);

    /// Refuses an attempt of each of three concurrent writes in every step, and counts the failures.
    fn failures(deadline: Option<Duration>, attempts: u32) -> u64 {
        let start = Instant::now();
        let mut table = Table::default();
        let mut failures = 0;
        for attempt in 0..attempts {
            let now = start + STEP * attempt;
            let jitter = Duration::from_millis(u64::from(attempt % 3) * 20);
            let remaining = deadline.map(|it| it.saturating_sub(STEP * attempt) + jitter);
            for write in [(); 3].map(|()| table.resume(now, remaining, TIMEOUT)) {
                failures += u64::from(table.refuse(write, now + MIN_HOLD));
            }
            failures += table.sweep(now + MIN_HOLD);
        }
        failures += table.sweep(start + Duration::from_hours(1));
        assert!(table.writes.is_empty());
        failures
    }

    #[test]
    fn write_fails_once_however_many_attempts_it_takes() {
        for (seconds, attempts) in [(5, 1), (5, 40), (12, 96), (600, 100)] {
            assert_eq!(failures(Some(Duration::from_secs(seconds)), attempts), 3);
        }
    }

    #[test]
    fn write_without_a_deadline_fails_once_per_request_timeout() {
        assert_eq!(failures(None, 50), 3);
        assert_eq!(failures(None, 100), 6);
    }

    #[test]
    fn successive_writes_fail_separately_and_only_when_their_time_is_up() {
        let start = Instant::now();
        let deadline = Duration::from_secs(5);
        let mut table = Table::default();
        for number in 0..10 {
            let now = start + MIN_HOLD * number;
            let write = table.resume(now, Some(deadline), TIMEOUT);
            assert!(!table.refuse(write, now + MIN_HOLD));
        }
        assert_eq!(table.sweep(start + deadline / 2), 0);
        assert_eq!(table.sweep(start + deadline * 2), 10);
    }
}
