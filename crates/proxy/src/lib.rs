//! `etcd gateway` and `etcd grpc-proxy`: what stands between clients and members.
//!
//! * [`gateway`] hands on connections and knows nothing of what they carry.
//! * [`grpc`] answers the client API with the words of members. Equal watchers share one watcher of a member, leases are
//!   renewed on one stream, serializable reads are remembered for a moment.
//!
//! `docs/operating/proxies.md` is the manual.
//!
//! Architecture invariant: a proxy keeps nothing that a client could miss after the proxy is gone.

// The edge of the program: it waits for others.
#![allow(clippy::disallowed_methods)]

pub mod gateway;
pub mod grpc;
mod members;
mod upstream;
mod watch;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use cli::{Command, Echo, Layout, Output, Program};

/// Whether the first argument of the program names a command of this crate.
pub fn is_command(first: &str) -> bool {
    matches!(first, "gateway" | "grpc-proxy")
}

/// Runs the command that the arguments of this process name; returns its exit code.
pub fn main() -> i32 {
    if let Err(error) = process::end_by_signals() {
        tracing::error!(%error, "cannot watch for signals");
    }
    let root = Command::new("etcd", "etcd server")
        .command(gateway::command())
        .command(grpc::command());
    let layout = Layout {
        describes: true,
        ..Layout::default()
    };
    let mut program = Program::new(root, layout);
    program.echo = Echo::Message;
    let args = std::env::args_os().skip(1).map(OsString::into_vec);
    let (out, err) = Output::standard();
    program.run(&args.collect::<Vec<_>>(), out, err).into()
}

/// Opens the port of `--listen-addr`. Without a port any free one will do, and without a host all addresses, as with Go.
fn listen(address: &str) -> Result<net::Listener, String> {
    let address = if address.is_empty() { ":" } else { address };
    net::listen(&gotext::Url::default(), address, false)
}

/// Says why a command cannot go on, as etcd does: the text alone on standard error.
fn complain(call: &mut cli::Call, text: &str) -> cli::Failure {
    use std::io::Write as _;
    // The last words stand last.
    logging::flush();
    match writeln!(call.err, "{text}") {
        Ok(()) => cli::Failure::silent(cli::exit::ERROR),
        Err(error) => error.into(),
    }
}
