//! `etcd gateway` and `etcd grpc-proxy`: proxies between clients and members.
//!
//! * [`gateway`] forwards TCP connections without inspecting them.
//! * [`grpc`] serves the client API by forwarding calls to members. It coalesces identical watchers
//!   into one upstream watcher, renews leases on one stream, and briefly caches serializable reads.
//!
//! `docs/operating/proxies.md` is the manual.
//!
//! Architecture invariant: a proxy holds no state whose loss would affect a client.

// The proxies do network I/O and need the real clock.
#![allow(clippy::disallowed_methods)]

pub mod gateway;
pub mod grpc;
mod members;
mod upstream;
mod watch;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use cli::{Command, Echo, Flag, Layout, Output, Program};

/// Bounds the threads of either proxy, with the server's default.
const MAX_CORES: Flag<u64> = Flag::uint(
    "max-cores",
    6,
    "start threads for at most this many cores; 0 means all",
);

/// The names of the commands.
pub const COMMANDS: [&str; 2] = ["gateway", "grpc-proxy"];

/// Returns whether the binary's first argument names a command of this crate.
pub fn is_command(first: &str) -> bool {
    COMMANDS.contains(&first)
}

/// Returns the commands of both proxies.
pub fn program() -> Program {
    let root = Command::new("etcd", "Runs a proxy between clients and members")
        .command(gateway::command())
        .command(grpc::command());
    let layout = Layout {
        describes: true,
        ..Layout::default()
    };
    let mut program = Program::new(root, layout);
    program.echo = Echo::Message;
    program
}

/// Runs the command given by the process's arguments and returns its exit code.
pub fn main() -> i32 {
    if let Err(error) = process::exit_on_signals() {
        tracing::error!(%error, "cannot watch for signals");
    }
    let args = std::env::args_os().skip(1).map(OsString::into_vec);
    let (out, err) = Output::standard();
    program().run(&args.collect::<Vec<_>>(), out, err).into()
}

/// Binds `--listen-addr`. As in Go, a missing port selects a free one, and a missing host means all
/// addresses.
fn listen(address: &str) -> Result<net::Listener, String> {
    let address = if address.is_empty() { ":" } else { address };
    net::listen(&go_compat::Url::default(), address, false)
}

/// Prints a fatal error as etcd does: the bare message on stderr.
fn fatal(call: &mut cli::Invocation, text: &str) -> cli::Failure {
    use std::io::Write as _;
    // Flush the log first, so that the fatal message comes last.
    logging::flush();
    let hint = cli::hint_for(text).filter(|_| call.err.is_terminal());
    match writeln!(call.err, "{}", logging::redact_userinfo(text)) {
        Ok(()) => cli::Failure {
            advice: hint.into_iter().map(str::to_owned).collect(),
            ..cli::Failure::silent(cli::exit::ERROR)
        },
        Err(error) => error.into(),
    }
}
