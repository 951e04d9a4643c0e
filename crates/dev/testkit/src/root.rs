//! Tests that need root.
//!
//! For another user they are skipped. With `STELE_SUDO=1`, each runs in a new process through `sudo`
//! instead. Root must not build or download anything, because the user could not replace those
//! files later, so a test obtains its tools before it calls [`require`].

use std::cell::Cell;
use std::ffi::OsString;
use std::process::Command;

use crate::{Skip, Version, interop, own};

const REASON: &str = "needs root, or STELE_SUDO=1";

thread_local! {
    /// Whether this thread's test has run through `sudo`. A helper may report several skips.
    static HAS_RUN: Cell<bool> = const { Cell::new(false) };
}

/// Fails unless this process runs as root. Use it with [`crate::need!`], on the test's own thread.
pub fn require() -> Result<(), Skip> {
    if rustix::process::getuid().is_root() {
        return Ok(());
    }
    Err(Skip::new(REASON))
}

fn uses_sudo() -> bool {
    require().is_err() && std::env::var_os("STELE_SUDO").is_some()
}

/// Returns an `env` command, which runs as root if that is possible. Append assignments, a program
/// and its arguments.
pub fn env() -> Command {
    if !uses_sudo() {
        return Command::new("env");
    }
    let mut command = Command::new("sudo");
    command.args(["--non-interactive", "env"]);
    // Without `HOME` and `TMPDIR`, so that root leaves nothing in the user's directories.
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if ["CI", "PATH", "CARGO_TARGET_DIR"].contains(&&*name)
            || ["STELE_", "ETCD_", "RUST_"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        {
            let mut word = assignment(&name, value);
            if name == "PATH" {
                word.push(":/usr/sbin:/sbin");
            }
            command.arg(word);
        }
    }
    command
}

fn assignment(name: &str, value: impl Into<OsString>) -> OsString {
    let mut word = OsString::from(format!("{name}="));
    word.push(value.into());
    word
}

/// Runs the current test through `sudo`, if that is enabled and `reason` came from [`require`].
/// Returns whether the test has run.
///
/// # Panics
/// If the test fails.
pub(crate) fn run_instead_of_skipping(reason: &Skip) -> bool {
    if reason.0 != REASON || !uses_sudo() {
        return false;
    }
    if HAS_RUN.replace(true) {
        return true;
    }
    // Many helpers fetch this release on demand.
    let offline = interop::etcd(Version::V37).err().map(|_| "STELE_OFFLINE=1");
    let thread = std::thread::current();
    let output = env()
        .args(offline)
        .arg(assignment("STELE_ETCD", own::etcd()))
        .arg(assignment("STELE_ETCDCTL", own::etcdctl()))
        .arg(assignment("STELE_ETCDUTL", own::etcdutl()))
        .arg(std::env::current_exe().expect("the test binary exists"))
        .arg(thread.name().expect("a test's thread has the test's name"))
        .args(["--exact", "--include-ignored", "--nocapture"])
        .output()
        .expect("sudo is installed");
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        output.status.success() && stdout.contains(" 1 passed"),
        "the test did not pass through sudo"
    );
    true
}
