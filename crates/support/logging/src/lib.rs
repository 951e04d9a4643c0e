//! Logging in etcd's (zap's) format.
//!
//! Other crates log through the `tracing` macros. This crate renders the events as etcd's JSON or
//! console lines and writes them to the configured outputs. See `docs/operating/logging.md` for the
//! rules, and `docs/internals/telemetry.md` for how to log lists, durations and IDs.
//!
//! Architecture invariant: only the binaries configure logging; libraries only emit events.
//! Until [`init`] is called, [`emit`] passes records to the `tracing` subscriber, if there is one. A
//! logging failure never fails the operation being logged.

#![allow(clippy::disallowed_methods)] // Logging reads the clock, and log files are not durable data.

mod caller;
mod clients;
mod config;
mod format;
mod forward;
mod global;
mod journal;
mod level;
mod output;
mod queue;
mod record;
mod redact;
mod rotate;
mod sampler;
mod subscriber;
mod timestamp;
mod userinfo;
mod value;

pub use clients::{check_client_level, client_level};
pub use config::{Config, Error, Format, Rotation, Target};
pub use global::{
    emit, fatal, flush, init, is_installed, level, line, panic, print, print_last, reconfigure,
    set_level, timestamp,
};
pub use go_compat::GoDuration;
pub use level::Level;
pub use output::check_outputs;
pub use record::Record;
pub use redact::{REDACTED, redact_login, redact_variable};
pub use rotate::RotatingFile;
pub use subscriber::print_events_of;
pub use userinfo::{parse_hiding_userinfo, redact_userinfo};
pub use value::{Hex, Json, Value};
