//! Guard process that kills leftover children when the test process exits.
//!
//! `Drop` kills a server when a test or benchmark finishes normally. It does not run after SIGKILL,
//! a harness timeout, Ctrl-C or `process::exit`, which would leak the servers. The first registered
//! child therefore also starts a guard: a shell that reads the PIDs of running children from a
//! pipe. This process is the pipe's only writer, so the kernel closes the pipe however the process
//! exits. The guard then kills the remaining children.
//!
//! `PR_SET_PDEATHSIG` is not an alternative. It must be set between `fork` and `exec`, which needs
//! `unsafe`, and it fires when the spawning thread exits, which happens early in tests.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use primitives::Mutex;

/// Reads `+ <pid>`, `- <pid>` and `d <directory>` lines. At EOF, it kills the remaining PIDs and
/// removes the directories. It survives Ctrl-C and a closed terminal.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
all=' '
while read -r what pid; do
  case $what in
    +) all="$all$pid " ;;
    -) all="${all%% $pid *} ${all#* $pid }" ;;
    d) set -- "$@" "$pid" ;;
  esac
done
for pid in $all; do kill -9 "$pid"; done
rm -rf -- "$@"
"#;

/// The guard process. The write end of its pipe stays open for the lifetime of this process.
static GUARD: Mutex<Option<Child>> = Mutex::new(None);

/// Registers `child` to be killed if this process exits before calling [`release`].
///
/// # Panics
/// If the shell cannot be started.
pub fn watch(child: &Child) {
    notify_guard('+', child.id());
}

/// Unregisters a process that has exited, since its PID may be reused.
pub fn release(pid: u32) {
    notify_guard('-', pid);
}

/// Registers a directory to be removed if this process exits without dropping it.
pub fn watch_dir(dir: &tempfile::TempDir) {
    // The guard would remove the path before a line break.
    if let Some(path) = dir.path().to_str().filter(|path| !path.contains('\n')) {
        notify_guard('d', path);
    }
}

fn notify_guard(operation: char, operand: impl std::fmt::Display) {
    let mut guard = GUARD.lock();
    if let Some(pipe) = &mut guard.get_or_insert_with(start).stdin {
        // A killed guard is no reason to fail the test.
        let _ = writeln!(pipe, "{operation} {operand}");
    }
}

fn start() -> Child {
    Command::new("sh")
        .args(["-c", SCRIPT])
        .stdin(Stdio::piped())
        // Do not inherit the output pipes: their reader waits until every holder has closed them.
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Keep signals sent to this process group from reaching the guard.
        .process_group(0)
        .spawn()
        .expect("a shell can be started")
}
