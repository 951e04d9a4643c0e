//! Runner for `etcdctl` and `etcdutl` commands.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The exit code and output of a finished process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The exit code; `128 + n` if signal `n` killed the process.
    pub code: i32,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
}

impl Output {
    /// Returns standard output as a string, replacing invalid UTF-8.
    pub fn out(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Returns standard error as a string, replacing invalid UTF-8.
    pub fn err(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }

    /// Asserts success and returns standard output.
    ///
    /// # Panics
    /// If the exit code is not 0. The message includes all output.
    pub fn ok(self) -> String {
        assert_eq!(self.code, 0, "{}{}", self.out(), self.err());
        self.out()
    }
}

/// An `etcdctl` or `etcdutl` binary and the settings to run it with.
#[derive(Clone, Debug)]
pub struct Etcdctl {
    /// Path of the binary.
    pub binary: PathBuf,
    /// The `host:port` passed as `--endpoints`; `None` for offline tools.
    pub endpoint: Option<String>,
    /// The working directory.
    pub dir: Option<PathBuf>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
}

impl Etcdctl {
    /// Creates a runner that connects to `endpoint`.
    pub fn new(binary: impl Into<PathBuf>, endpoint: impl Into<String>) -> Self {
        Self {
            binary: binary.into(),
            endpoint: Some(endpoint.into()),
            dir: None,
            env: Vec::new(),
        }
    }

    /// Creates a runner without an endpoint, for tools that work on files.
    pub fn offline(binary: impl Into<PathBuf>) -> Self {
        Self {
            binary: binary.into(),
            endpoint: None,
            dir: None,
            env: Vec::new(),
        }
    }

    /// Builds a command with empty standard input and captured output. Inherited `ETCD*` variables
    /// are removed.
    pub fn command<A: Into<OsString>>(&self, args: impl IntoIterator<Item = A>) -> Command {
        crate::signals::reset_for_children();
        let mut command = Command::new(&self.binary);
        if let Some(endpoint) = &self.endpoint {
            command.arg(format!("--endpoints={endpoint}"));
        }
        command.args(args.into_iter().map(Into::into));
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ETCD") {
                command.env_remove(&name);
            }
        }
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs a command to completion.
    ///
    /// # Panics
    /// If the process cannot be started.
    pub fn run<A: Into<OsString>>(&self, args: impl IntoIterator<Item = A>) -> Output {
        finish(self.command(args), &[])
    }

    /// Runs a command to completion with the given standard input.
    ///
    /// # Panics
    /// If the process cannot be started.
    pub fn run_with_input<A: Into<OsString>>(
        &self,
        args: impl IntoIterator<Item = A>,
        input: &[u8],
    ) -> Output {
        let mut command = self.command(args);
        command.stdin(Stdio::piped());
        finish(command, input)
    }

    /// Runs a command, asserts success and returns standard output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn ok(&self, args: &[&str]) -> String {
        self.run(args.iter().copied()).ok()
    }
}

/// Runs a prepared command to completion, writing `input` to its standard input if that is piped.
///
/// # Panics
/// If the process cannot be started.
pub fn finish(mut command: Command, input: &[u8]) -> Output {
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    if let Some(mut stdin) = child.stdin.take() {
        // The process may exit without reading its input.
        let _ = stdin.write_all(input);
    }
    let output = child
        .wait_with_output()
        .expect("a started child can be waited for");
    Output {
        code: code(output.status),
        stdout: output.stdout,
        stderr: output.stderr,
    }
}

/// Returns the exit code as a shell reports it.
pub fn code(status: std::process::ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt as _;
    status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal))
        .unwrap_or(-1)
}
