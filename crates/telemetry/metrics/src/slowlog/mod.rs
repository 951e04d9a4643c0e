//! Slow-request log (docs/operating/monitoring.md): `apply request took too long` and
//! `request stats`.
//!
//! Only the timing runs for every request. A request is formatted, from its encoded form, only once
//! it has turned out slow. Values, passwords and tokens are never logged.

// The log lines contain wall-clock times and durations.
#![allow(clippy::disallowed_methods)]

mod breakdown;
mod lines;
mod text;

pub use breakdown::Breakdown;
pub use lines::{
    ResponseSummary, UnaryCall, apply_took_too_long, failed_to_apply, read_took_too_long,
    request_stats, response_size,
};
pub use text::RequestText;
