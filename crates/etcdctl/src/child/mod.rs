//! Child processes: the commands that `watch` runs for events and `lock` runs under a lock.

mod descendants;
mod forward;
mod supervised;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

pub use forward::Forwarded;
pub use supervised::Supervised;

/// Environment variables that a command gets in addition to this process's.
pub type Variables = Vec<(&'static str, Vec<u8>)>;

/// Why a command failed. `Display` is Go's message.
#[derive(Debug)]
pub enum ChildError {
    /// No directory in `$PATH` has a file of this name.
    NotInPath(OsString),
    /// The file could not be executed.
    Start(PathBuf, io::Error),
    /// The command's exit status could not be read.
    Wait(io::Error),
    /// The command exited with a status other than 0.
    Status(ExitStatus),
}

impl ChildError {
    fn start(command: &Command, error: io::Error) -> Self {
        let program = command.get_program();
        if program.as_encoded_bytes().contains(&b'/') {
            return Self::Start(program.into(), error);
        }
        match find_in_path(program) {
            Some(path) => Self::Start(path, error),
            None => Self::NotInPath(program.to_owned()),
        }
    }
}

/// Resolves a name in `$PATH` to the first executable file, or else to the first file.
fn find_in_path(name: &OsStr) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH")?;
    let files = std::env::split_paths(&directories).filter_map(|directory| {
        let path = directory.join(name);
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some((metadata.permissions().mode() & 0o111 != 0, path))
    });
    let best = files.min_by_key(|(is_executable, _)| !is_executable);
    best.map(|(_, path)| path)
}

impl std::fmt::Display for ChildError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use std::os::unix::process::ExitStatusExt;
        match self {
            Self::NotInPath(name) if name.is_empty() => f.write_str("exec: no command"),
            Self::NotInPath(name) => {
                let name = go_compat::quote(&name.to_string_lossy());
                write!(f, "exec: {name}: executable file not found in $PATH")
            }
            Self::Start(path, error) => {
                write!(
                    f,
                    "fork/exec {}: {}",
                    path.display(),
                    go_compat::os_error(error)
                )
            }
            Self::Wait(error) => write!(f, "wait: {}", go_compat::os_error(error)),
            Self::Status(status) => match (status.code(), status.signal()) {
                (Some(code), _) => write!(f, "exit status {code}"),
                (None, signal) => write!(f, "signal: {}", signal.map_or("", signal_name)),
            },
        }
    }
}

/// Returns Go's description of a signal. Only the common signals are covered.
fn signal_name(signal: i32) -> &'static str {
    match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        6 => "aborted",
        9 => "killed",
        10 => "user defined signal 1",
        11 => "segmentation fault",
        12 => "user defined signal 2",
        13 => "broken pipe",
        15 => "terminated",
        _ => "unknown signal",
    }
}

/// Runs a command to completion with this process's standard output and error, and no standard
/// input.
pub async fn run(argv: &[Vec<u8>], variables: Variables) -> Result<(), ChildError> {
    let mut command = command(argv, variables);
    let child = command.spawn();
    let mut child = child.map_err(|error| ChildError::start(&command, error))?;
    let exit = tokio::task::spawn_blocking(move || child.wait()).await;
    let status = exit.unwrap_or_else(|error| Err(io::Error::other(error)));
    check(status.map_err(ChildError::Wait)?)
}

fn command(argv: &[Vec<u8>], variables: Variables) -> Command {
    let mut argv = argv.iter().cloned().map(OsString::from_vec);
    let mut command = Command::new(argv.next().unwrap_or_default());
    command.args(argv).stdin(Stdio::null());
    for (name, value) in variables {
        command.env(name, OsString::from_vec(value));
    }
    command
}

fn check(status: ExitStatus) -> Result<(), ChildError> {
    if status.success() {
        Ok(())
    } else {
        Err(ChildError::Status(status))
    }
}
