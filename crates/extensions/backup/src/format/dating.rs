//! Dating: how far the times in a manifest can be trusted.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Time;

/// Two clocks count as equal if they differ by at most this many microseconds.
pub(crate) const CLOCK_TOLERANCE_MICROS: i64 = 250_000;

/// A reading of a wall clock, and the setting of that clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// What the clock showed.
    pub time: Time,
    /// The sum of the clock's steps in microseconds, including its difference from the clocks of
    /// earlier writers. Only the difference between two shifts has a meaning.
    pub shift: i64,
}

impl ClockReading {
    /// Returns what a clock that was never stepped would have shown.
    pub(crate) fn steady(self) -> Time {
        self.time.sub_micros(self.shift)
    }

    /// Returns by how much the settings of two clocks differ, or zero if they agree.
    pub(crate) fn error(self, other: Self) -> Duration {
        beyond_tolerance(self.shift.saturating_sub(other.shift).saturating_abs())
    }

    /// Returns by how much the clock was behind `time`, or zero if it was not.
    pub(crate) fn lag_behind(self, time: Time) -> Duration {
        beyond_tolerance(time.micros_since(self.time))
    }
}

fn beyond_tolerance(micros: i64) -> Duration {
    if micros > CLOCK_TOLERANCE_MICROS {
        Duration::from_micros(micros.unsigned_abs())
    } else {
        Duration::ZERO
    }
}

/// The time of a revision is exact if the writer saw the revision being created, and its clock had
/// the setting that it has at the end of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dating {
    /// The writer's clock at the manifest's end. The manifest's own time is later if the clock was
    /// set back, because those times never decrease.
    pub clock: ClockReading,
    /// In an increment, the times of the revisions up to this one are only upper bounds.
    pub undated_until: i64,
}
