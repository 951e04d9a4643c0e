//! Calls on connections that end, against members that are scripted frame by frame.

mod draining;
mod ending;
mod member;

use std::time::Duration;

/// Upper bound for any wait in these tests.
const TIMEOUT: Duration = Duration::from_mins(1);
