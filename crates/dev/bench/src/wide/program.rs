//! Running the programs of steps.

use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use api::etcdserverpb::RangeRequest;
use client::Client;
use testkit::{Version, cache, interop, third_party};

use super::fixture::MIN_KEYS;
use super::step::{Search, Until};
use crate::Error;
use crate::process::{self, Spent};

/// Interval at which a step that ends with [`Until::Keys`] counts them.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How much of a program's output is read at once.
const BUFFER_BYTES: usize = 64 << 10;
/// How much of a failed program's standard error is reported.
const MAX_ERROR_CHARS: usize = 400;

/// Returns the binary of a program. `tools` is the directory of the side's own tools.
pub fn locate(name: &str, tools: &Path) -> Result<PathBuf, Error> {
    match name {
        "etcdctl" | "etcdutl" => Ok(tools.join(name)),
        "etcdctl-3.4" => Ok(interop::etcdctl(Version::V34)?),
        "etcdutl-3.5" => Ok(interop::etcdutl(Version::V35)?),
        "bbolt" => build("go.etcd.io/bbolt/cmd", name),
        "etcd-dump-db" | "etcd-dump-logs" => build("go.etcd.io/etcd/v3/tools", name),
        _ => Ok(name.into()),
    }
}

/// Builds a tool that etcd does not release as a binary, at the version of its `benchmark`.
fn build(parent: &str, name: &str) -> Result<PathBuf, Error> {
    let binary = cache::dir("etcd-tools").join(name);
    if !binary.exists() {
        let mut go = third_party::go_build(&cache::workspace().join("interop/benchmark"));
        go.args(["-mod=readonly", "-o"]).arg(&binary);
        if !go.arg(format!("{parent}/{name}")).status()?.success() {
            return Err(Error::Wide(format!("cannot build {name}")));
        }
    }
    Ok(binary)
}

/// A program that is ready to start.
pub struct Program {
    command: Command,
    until: Until,
    errors: File,
}

impl Program {
    pub fn new(mut command: Command, input: &str, until: Until) -> Result<Self, Error> {
        let mut stdin = tempfile::tempfile()?;
        stdin.write_all(input.as_bytes())?;
        stdin.rewind()?;
        let errors = tempfile::tempfile()?;
        let stdout = match until {
            Until::Output(_) => Stdio::piped(),
            Until::Finished | Until::Keys(_) => Stdio::null(),
        };
        command.stdin(stdin).stdout(stdout);
        command.stderr(errors.try_clone()?);
        // This forces a `fork`. After a `vfork`, the child's peak memory would include ours.
        // SAFETY: the closure does nothing.
        unsafe { command.pre_exec(|| Ok(())) };
        Ok(Self {
            command,
            until,
            errors,
        })
    }

    /// Runs the program. It fails unless it exits with 0, or reaches the end that its step names.
    pub async fn run(&mut self, client: Option<&Client>) -> Result<Spent, Error> {
        let mut child = self.command.spawn()?;
        let has_reached = match (&self.until, client) {
            (Until::Output(text), _) => Some(prints(&mut child, text)),
            (Until::Keys(prefix), Some(client)) => Some(writes(&child, client, prefix).await),
            _ => None,
        };
        if has_reached.is_some() {
            child.kill()?;
        }
        let (status, spent) = process::reap(child)?;
        if has_reached.transpose()?.unwrap_or(status.success()) {
            return Ok(spent);
        }
        let mut errors = String::new();
        self.errors.rewind()?;
        self.errors.read_to_string(&mut errors)?;
        let errors: String = errors.chars().take(MAX_ERROR_CHARS).collect();
        let name = self.command.get_program().display();
        let errors = errors.trim().replace('\n', " ");
        Err(Error::Wide(format!("{name}: {status}: {errors}")))
    }
}

/// Returns whether a child prints `text` before it closes its output.
fn prints(child: &mut Child, text: &str) -> Result<bool, Error> {
    let mut search = Search::new(text);
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Some(stdout) = &mut child.stdout
        && let count @ 1.. = stdout.read(&mut buffer)?
    {
        if search.finds(&buffer[..count]) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the server gets [`MIN_KEYS`] keys with a prefix before a child exits.
async fn writes(child: &Child, client: &Client, prefix: &str) -> Result<bool, Error> {
    let count = RangeRequest {
        count_only: true,
        serializable: true,
        ..client::get_prefix(prefix.to_owned())
    };
    // A process that has exited has no resident memory.
    while process::sample(Some(child.id())).is_ok() {
        if client.range(count.clone()).await?.count >= MIN_KEYS as i64 {
            return Ok(true);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn succeeds_only_with_status_zero_or_the_awaited_output() {
        let ready = || Until::Output("ready".to_owned());
        for (script, until, succeeds) in [
            ("true", Until::Finished, true),
            ("exit 3", Until::Finished, false),
            ("echo ready; exec sleep 600", ready(), true),
            ("echo other", ready(), false),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            let result = Program::new(command, "", until).unwrap().run(None).await;
            assert_eq!(result.is_ok_and(|it| it.memory > 0), succeeds, "{script}");
        }
    }
}
