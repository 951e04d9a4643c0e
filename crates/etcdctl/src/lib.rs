//! `etcdctl`: the command-line client, with the commands, output and exit codes of etcd 3.7.
//!
//! `commands` has one module per command group. Each builds a [`cli::Command`] whose handler
//! receives a [`Ctl`], which provides the flags and arguments, a client for the selected cluster,
//! and the output streams. [`mod@print`] formats the responses.
//!
//! Architecture invariant: all cluster access goes through the `client` crate. The only
//! connections opened here are the plain HTTP requests of `check` and `console`.

// A command-line tool needs the real clock for its deadlines.
#![allow(clippy::disallowed_methods)]

mod child;
mod commands;
mod connect;
mod connect_failures;
mod ctl;
mod diagnosis;
mod environment;
mod globals;
mod input;
pub mod print;
mod progress;
mod prompt;
mod range;
mod signals;
mod spool;
mod words;

pub use commands::program;
use ctl::long_running;
pub use ctl::{Ctl, online};

/// Default session TTL for `lock` and `elect`: other clients notice a dead holder after this time.
const SESSION_TTL_SECS: i64 = 60;

/// Runs `etcdctl` with the arguments of this process and returns the exit code.
pub fn main() -> u8 {
    logging::check_client_level();
    // It warns about skipped parts of certificate files. The other warnings are meant for members.
    logging::print_events_of("tls::formats::pem");
    program().main()
}
