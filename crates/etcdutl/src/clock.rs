//! The wall clock. Only `check` reads it, to predict whether a start would be refused for unexpired v2 keys.

#![allow(clippy::disallowed_methods)] // The edge: a tool runs once, and nothing is replayed.

use std::time::SystemTime;

/// Nanoseconds since 1970.
pub(crate) fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.map_or(0, |now| i64::try_from(now.as_nanos()).unwrap_or(i64::MAX))
}
