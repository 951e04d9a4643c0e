//! The wall clock. `check` reads it to predict whether a start would be refused for unexpired v2
//! keys, and `backup` for relative times, to reject a time in the future, and for unique cluster IDs.
//! The [bump](crate::bump) of a recovery or a restore is derived from it, and so is the validity
//! of a certificate.

#![allow(clippy::disallowed_methods)] // The tool runs once and nothing is replayed, so it may read the clock.

use std::time::SystemTime;

/// Returns the current time.
pub(crate) fn system_time() -> SystemTime {
    SystemTime::now()
}

/// Returns the nanoseconds since the Unix epoch.
pub(crate) fn now() -> i64 {
    go_compat::unix_nanos(system_time())
}

/// Returns the current time in the form that backups use.
pub(crate) fn backup_time() -> backup::Time {
    backup::Time::from_micros(now() / 1000)
}
