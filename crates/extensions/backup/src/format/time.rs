//! Wall-clock times. They have a type of their own, so that none can be passed as a revision.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A wall-clock time, stored as microseconds since the Unix epoch. A backup can hold any number, so
/// all arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time(i64);

impl Time {
    /// The Unix epoch.
    pub const EPOCH: Self = Self(0);

    /// Returns the time that is this many microseconds after the Unix epoch.
    pub fn from_micros(micros: i64) -> Self {
        Self(micros)
    }

    /// Returns the time that is this long after the Unix epoch.
    pub fn from_unix(time: Duration) -> Self {
        Self(i64::try_from(time.as_micros()).unwrap_or(i64::MAX))
    }

    /// Returns the microseconds since the Unix epoch.
    pub(crate) fn as_micros(self) -> i64 {
        self.0
    }

    /// Returns the time that is this many microseconds later.
    #[must_use]
    pub fn add_micros(self, micros: i64) -> Self {
        Self(self.0.saturating_add(micros))
    }

    /// Returns the time that is this many microseconds earlier.
    pub(crate) fn sub_micros(self, micros: i64) -> Self {
        Self(self.0.saturating_sub(micros))
    }

    /// Returns the microseconds from `earlier` to this time, which can be negative.
    pub fn micros_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns how long ago `earlier` was at this time, or zero if it is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.micros_since(earlier).max(0) as u64)
    }
}

/// Formats a time as RFC 3339.
pub fn format_time(time: Time) -> String {
    go_compat::format_rfc3339(time.0.saturating_mul(1000))
}
