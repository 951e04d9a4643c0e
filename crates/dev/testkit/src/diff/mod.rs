//! Differential runner: runs a script of command lines against two servers and compares all output.
//!
//! A script is a text file; [`Script`] documents the language. [`run`] starts two servers with the
//! same flags, runs the script against both concurrently, and compares the exit code, standard
//! output and standard error of every command. Values that necessarily differ (addresses, times,
//! sizes, Raft term and index, lease IDs) are replaced with placeholders first. Member and cluster
//! IDs are equal by construction, so they are compared.

mod compare;
mod document;
mod execute;
mod help;
mod normalize;
mod script;
mod table;

use std::fmt::Write as _;
use std::path::PathBuf;

pub use compare::{Difference, compare};
pub use execute::{Record, execute, execute_at};
pub use help::help_structure;
pub use normalize::{Normaliser, names_the_build};
pub use script::{Format, Script, ScriptError, Step};

use crate::etcdctl::Output;
use crate::server::Server;
use crate::skip::Skip;
use crate::{interop, own};

/// The binaries on one side of a comparison.
#[derive(Clone, Debug)]
pub struct Side {
    /// The server binary.
    pub etcd: PathBuf,
    /// The `etcdctl` binary.
    pub etcdctl: PathBuf,
    /// The `etcdutl` binary.
    pub etcdutl: PathBuf,
}

impl Side {
    /// Combines the given server with the `etcdctl` and `etcdutl` of etcd 3.7.
    pub fn with_real_tools(etcd: impl Into<PathBuf>) -> Result<Self, Skip> {
        Ok(Self {
            etcd: etcd.into(),
            etcdctl: interop::etcdctl(interop::Version::V37)?,
            etcdutl: interop::etcdutl(interop::Version::V37)?,
        })
    }

    /// Combines the given server with Stele's `etcdctl` and the `etcdutl` of etcd 3.7.
    pub fn with_own_client(etcd: impl Into<PathBuf>) -> Result<Self, Skip> {
        Ok(Self {
            etcdctl: own::etcdctl(),
            ..Self::with_real_tools(etcd)?
        })
    }

    /// Uses etcd 3.7 for all three binaries.
    pub fn real() -> Result<Self, Skip> {
        Self::with_real_tools(interop::etcd(interop::Version::V37)?)
    }
}

/// Runs `script` against a fresh server on each side and returns the differences.
///
/// # Panics
/// If a server fails to start.
pub fn run(script: &Script, left: &Side, right: &Side) -> Vec<Difference> {
    run_two(script, script, left, right)
}

/// Runs a different script on each side. The runner's own tests use this to check that differences
/// are found.
///
/// # Panics
/// If a server fails to start.
pub fn run_two(
    left_script: &Script,
    right_script: &Script,
    left: &Side,
    right: &Side,
) -> Vec<Difference> {
    let (ours, theirs) = std::thread::scope(|scope| {
        let other = scope.spawn(|| execute_on_fresh_server(right_script, right));
        let ours = execute_on_fresh_server(left_script, left);
        (ours, other.join().expect("the right side does not panic"))
    });
    if std::env::var_os("STELE_SHOW").is_some() {
        for record in &ours {
            let Output {
                code,
                stdout,
                stderr,
            } = &record.output;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
            println!("{}: {} → {code}", record.line, record.label);
            println!("{}\n{}", text(stdout), text(stderr));
        }
    }
    compare(&ours, &theirs, left_script)
}

/// Runs `script` against one server directly and against another through a proxy, and returns the
/// differences.
///
/// `proxy` receives the server's address, and returns the started proxy and its address.
///
/// # Panics
/// If a server fails to start.
pub fn run_proxied<P>(
    script: &Script,
    side: &Side,
    proxy: impl FnOnce(String) -> (P, String) + Send,
) -> Vec<Difference> {
    let (proxied, direct) = std::thread::scope(|scope| {
        let direct = scope.spawn(|| execute_on_fresh_server(script, side));
        let server = start(script, side);
        let (_proxy, endpoint) = proxy(server.endpoint());
        let proxied = execute_at(script, side, server, endpoint);
        let direct = direct.join().expect("the direct run does not panic");
        (proxied, direct)
    });
    compare(&proxied, &direct, script)
}

fn execute_on_fresh_server(script: &Script, side: &Side) -> Vec<Record> {
    execute(script, side, start(script, side))
}

fn start(script: &Script, side: &Side) -> Server {
    let args: Vec<&str> = script.server_args.iter().map(String::as_str).collect();
    let server = Server::builder(&side.etcd)
        .args(&args)
        .start()
        .unwrap_or_else(|error| panic!("{error}"));
    // Statuses and snapshots show this version, and etcd can set it seconds after it begins to serve.
    server.wait_storage_version();
    server
}

/// Formats the differences for an assertion message.
pub fn report(differences: &[Difference]) -> String {
    let shown = 6;
    let mut text = format!("{} outputs differ (left | right)\n", differences.len());
    for difference in differences.iter().take(shown) {
        text.push_str(&difference.to_string());
        text.push('\n');
    }
    if differences.len() > shown {
        let _ = writeln!(text, "… and {} more", differences.len() - shown);
    }
    text
}
