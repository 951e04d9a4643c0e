//! The bump: the revision and the term at which a recovered or restored cluster continues.
//!
//! Clients remember both. They must exceed those of the lost members and of every earlier attempt,
//! which no file shows. Both therefore follow the clock, at rates that no cluster sustains.

use crate::Error;

/// The time at which the clock's revision is 0, in milliseconds since the Unix epoch: the start of 2025.
const EPOCH_MILLIS: i64 = 1_735_689_600_000;
/// Growth of the clock's revision per millisecond, in which its term grows by one.
const REVISIONS_PER_MILLI: i64 = 80;
/// Lua prints larger numbers with an exponent. The clock's revision gets here in 2064.
const MAX_CLOCK_REVISION: i64 = 100_000_000_000_000;
/// Number of revisions that are assumed to follow the last known one. At 10,000 writes per second,
/// that is more than a day.
pub(crate) const REVISION_MARGIN: u64 = 1_000_000_000;
/// Number of elections that are assumed to follow the last known term.
const TERM_MARGIN: u64 = 1_000_000;

/// How far the revision advances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bump {
    /// Past every revision that a client may have seen.
    #[default]
    Automatic,
    /// By this number, as `--bump-revision` does.
    By(u64),
}

impl Bump {
    /// Returns the number to add to the `current` revision. `highest` is the highest revision in
    /// any copy, and `now` is in nanoseconds since the Unix epoch.
    pub(crate) fn amount(self, current: i64, highest: i64, now: i64) -> Result<u64, Error> {
        if let Self::By(amount) = self {
            return Ok(amount);
        }
        let clock = (now / 1_000_000 - EPOCH_MILLIS) * REVISIONS_PER_MILLI;
        if !(1..MAX_CLOCK_REVISION).contains(&clock) {
            return Err(Error::Other(format!(
                "the new revision is derived from the clock, which shows {}; set the clock, or pass a --bump-revision \
                 that takes revision {current} past every revision that a client has seen",
                backup::format_time(backup::Time::from_micros(now / 1000))
            )));
        }
        let known = highest.max(current).unsigned_abs();
        let new = past(known, clock.unsigned_abs(), REVISION_MARGIN);
        Ok(new - current.unsigned_abs())
    }
}

/// Returns `revision` plus `amount`.
pub(crate) fn add(revision: i64, amount: u64) -> Result<i64, Error> {
    revision.checked_add_unsigned(amount).ok_or_else(|| {
        Error::Other(format!(
            "--bump-revision={amount} exceeds the maximum revision"
        ))
    })
}

/// Returns the term of a cluster that continues at `revision`, and is known to have reached `term`.
/// It reads no clock, so that members with the same data and the same bump agree on it.
pub(crate) fn term(revision: i64, term: u64) -> u64 {
    let clock = TERM_MARGIN + (revision / REVISIONS_PER_MILLI).unsigned_abs();
    past(term, clock, TERM_MARGIN)
}

/// Returns a number above `known` that grows with the `clock`. The sum serves only for data that is
/// ahead of the clock, because each recovery would otherwise add the clock's value again.
fn past(known: u64, clock: u64, margin: u64) -> u64 {
    if clock > known {
        clock
    } else {
        known.saturating_add(margin).saturating_add(clock)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const YEAR: i64 = 31_557_600 * SECOND;
    const START: i64 = EPOCH_MILLIS * 1_000_000 + 2 * YEAR;

    /// Returns the revision and the term after a recovery of a copy that has these.
    fn recover((revision, old_term): (i64, u64), now: i64) -> (i64, u64) {
        let amount = Bump::Automatic.amount(revision, revision, now).unwrap();
        let revision = add(revision, amount).unwrap();
        (revision, term(revision, old_term))
    }

    #[test]
    fn a_second_attempt_passes_all_that_the_first_can_have_reached() {
        let recovered = recover((3, 2), START - SECOND);
        for copy in [(3, 2), recovered, (1 << 50, 2), (3, 1 << 50)] {
            let first = recover(copy, START);
            let second = recover(copy, START + SECOND);
            assert!(first.0 > copy.0 && first.1 > copy.1);
            assert!(second.0 >= first.0 + 80_000 && second.1 >= first.1 + 1000);
        }
    }

    #[test]
    fn daily_recoveries_stay_exact_in_lua_for_decades() {
        let days = (START..START + 35 * YEAR).step_by(86_400 * SECOND as usize);
        let (revision, term) = days.fold((1, 1), recover);
        assert!(revision < MAX_CLOCK_REVISION && term < revision as u64);
    }

    #[test]
    fn an_implausible_clock_needs_an_explicit_bump() {
        for now in [0, START + 100 * YEAR] {
            let error = Bump::Automatic.amount(3, 3, now).unwrap_err();
            assert!(error.to_string().contains("--bump-revision"));
            assert_eq!(Bump::By(7).amount(3, 3, now).unwrap(), 7);
        }
    }
}
