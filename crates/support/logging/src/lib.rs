//! Logging in etcd's (zap's) format.
//!
//! Other crates log through the `tracing` macros. This crate renders the events as etcd's JSON or
//! console lines and writes them to the configured outputs. See `docs/operating/monitoring.md` for the
//! rules. Spans are not logged. Wrap an ID in `Hex`, a duration in `GoDuration`, and a list or a
//! struct in `Json`.
//!
//! The logger redacts the userinfo of every URL. Text that goes to standard error without it must
//! pass through `redact_userinfo`. A URL parser may quote a piece of a password in its error, so
//! wrap the parsing of a configured URL in `parse_hiding_userinfo`.
//!
//! Any exit path other than `fatal` and `panic` must call `flush`.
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
    emit, fatal, flush, init, init_for_tool, is_installed, level, line, panic, print, print_last,
    reconfigure, set_level, timestamp,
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
