//! Lines about what took too long (docs/operating/monitoring.md): `apply request took too long`, `request stats`.
//!
//! Nothing here runs before something was slow, except taking the time. The request's text is made from its encoded
//! form then; values, passwords and tokens are never in it.

// Lines say when something was, and how long it took.
#![allow(clippy::disallowed_methods)]

mod breakdown;
mod lines;
mod text;

pub use breakdown::Breakdown;
pub use lines::{
    Answer, Call, apply_took_too_long, failed_to_apply, read_took_too_long, request_stats,
    response_size,
};
pub use text::Text;
