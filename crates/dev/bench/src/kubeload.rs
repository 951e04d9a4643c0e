//! Runner for `interop/kubeload`, which sends a Kubernetes cluster's requests with etcd's Go client.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use testkit::{Server, guard, interop};

use crate::{Error, process};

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
    /// CPU time of all servers.
    #[serde(skip)]
    pub cpu: Duration,
    /// Anonymous memory of all servers at the end, in bytes.
    #[serde(skip)]
    pub heap: u64,
}

/// Runs the load against the members of one cluster.
pub fn run(servers: &[Server], time: Duration, flags: &[String]) -> Result<Outcome, Error> {
    let urls: Vec<String> = servers.iter().map(Server::url).collect();
    let mut child = Command::new(interop::build_go_binary("kubeload")?)
        .arg(format!("--endpoints={}", urls.join(",")))
        .arg(format!("--duration={}ms", time.as_millis()))
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    guard::watch(&child);
    let outcome = observe(&mut child, servers);
    // It has exited already, unless a server could not be sampled.
    let _ = child.kill();
    child.wait()?;
    guard::release(child.id());
    outcome
}

/// Samples the servers at the two lines that enclose the measured period.
fn observe(child: &mut Child, servers: &[Server]) -> Result<Outcome, Error> {
    let failed = |problem: String| Error::Tool {
        args: "kubeload".to_owned(),
        problem,
    };
    let mut lines = child
        .stdout
        .take()
        .into_iter()
        .flat_map(|out| BufReader::new(out).lines());
    let mut next = || {
        let line = lines
            .next()
            .ok_or_else(|| failed("it exited without a result".to_owned()))??;
        let (mut cpu, mut heap) = (Duration::ZERO, 0);
        for server in servers {
            let sample = process::sample(server.pid())?;
            (cpu, heap) = (cpu + sample.cpu, heap + sample.anonymous);
        }
        Ok::<_, Error>((line, cpu, heap))
    };
    let (_, before, _) = next()?;
    let (json, after, heap) = next()?;
    let outcome = serde_json::from_str(&json).map_err(|error| failed(error.to_string()))?;
    let cpu = after.saturating_sub(before);
    Ok(Outcome {
        cpu,
        heap,
        ..outcome
    })
}
