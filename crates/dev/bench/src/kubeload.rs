//! Runner for `interop/kubeload`, which sends a Kubernetes cluster's requests with etcd's Go client.

use std::io::{BufRead as _, BufReader, Lines};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use serde::Deserialize;
use testkit::{Server, Skip, guard, interop};

use crate::Error;
use crate::usage::Usage;

/// Built once, because Go links it again on every build.
static BINARY: LazyLock<Result<PathBuf, Skip>> =
    LazyLock::new(|| interop::build_go_binary("kubeload"));

/// The result of a run. Latencies are in milliseconds and count from when a write was due.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Outcome {
    pub writes: u64,
    /// Time until the last response, which exceeds the run's length if the server fell behind.
    pub seconds: f64,
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub event_p99: f64,
    /// Latencies of consistent reads, if the run had any.
    pub read_p50: Option<f64>,
    pub read_p99: Option<f64>,
    /// The duration of the list of all pods, if the run had one.
    pub list_seconds: Option<f64>,
    /// What the servers used.
    #[serde(skip)]
    pub usage: Usage,
}

/// Runs the load against the members of one cluster.
pub fn run(servers: &[Server], time: Duration, flags: &[String]) -> Result<Outcome, Error> {
    let mut load = Load::start(servers, time, flags)?;
    let (outcome, usage) = Usage::during(servers, || load.finish())?;
    Ok(Outcome { usage, ..outcome })
}

/// A running load. It prints one line before its measured period, and its result after it.
pub struct Load {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Load {
    /// Starts the load, and returns when its measured period begins.
    pub fn start(servers: &[Server], time: Duration, flags: &[String]) -> Result<Self, Error> {
        let urls: Vec<String> = servers.iter().map(Server::url).collect();
        let mut child = Command::new(BINARY.clone()?)
            .arg(format!("--endpoints={}", urls.join(",")))
            .arg(format!("--duration={}ms", time.as_millis()))
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        guard::watch(&child);
        let stdout = child.stdout.take().expect("the output is piped");
        let lines = BufReader::new(stdout).lines();
        let mut load = Self { child, lines };
        load.next_line()?;
        Ok(load)
    }

    /// Waits for the end of the measured period. The result has no usage.
    pub fn finish(&mut self) -> Result<Outcome, Error> {
        let json = self.next_line()?;
        serde_json::from_str(&json).map_err(|error| failure(error.to_string()))
    }

    fn next_line(&mut self) -> Result<String, Error> {
        let line = self.lines.next();
        Ok(line.ok_or_else(|| failure("it exited without a result".to_owned()))??)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // It has exited already, unless a server could not be sampled.
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
    }
}

fn failure(problem: String) -> Error {
    Error::Tool {
        args: "kubeload".to_owned(),
        problem,
    }
}
