//! The clients of a run: `interop/steadyload`, and the commands of etcd's `etcdctl`.

use std::cell::RefCell;
use std::collections::HashMap;
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, sleep_until, timeout};

use super::members::Members;
use super::monitor::Monitor;
use super::scenario::{Maintenance, seconds};
use crate::Error;

/// Ends a command that has no timeout of its own, such as `snapshot save`.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);

/// What etcd's Go client saw. `interop/steadyload/main.go` documents the fields.
#[derive(Deserialize)]
pub struct Seen {
    pub sent: HashMap<String, usize>,
    pub failures: Vec<Failure>,
    pub refused: usize,
    pub gap_seconds: f64,
    pub lost_leases: Vec<f64>,
    pub overdue_leases: usize,
    pub canceled: HashMap<String, usize>,
    pub stuck_watches: usize,
    pub violations: Vec<String>,
    pub audit_error: Option<String>,
}

/// A failed request. Its times are seconds since the load began.
#[derive(Deserialize)]
pub struct Failure {
    pub kind: String,
    pub began: f64,
    pub ended: f64,
    pub error: String,
}

/// A running `steadyload`. It is killed on drop, and ends by itself if this process dies.
pub struct Load {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Load {
    /// Starts the program, and returns when its load begins.
    pub async fn start(members: &Members<'_>) -> Result<Self, Error> {
        let urls: Vec<&str> = members.all.iter().map(|it| &*it.client_url).collect();
        let known = members.scenario.known_members();
        let config = serde_json::json!({
            "members": urls,
            "endpoints": known.iter().map(|index| urls[*index]).collect::<Vec<_>>(),
            "tls": members.tls,
            "scenario": members.scenario,
        });
        let mut child = Command::new(&members.lab.steadyload)
            .arg(config.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let mut load = Self { child, lines };
        load.next_line().await?;
        Ok(load)
    }

    /// Waits until the last request has returned. The leases and the watches go on.
    pub async fn end(&mut self) -> Result<(), Error> {
        self.next_line().await.map(drop)
    }

    /// Ends the program with its audit.
    pub async fn audit(mut self) -> Result<Seen, Error> {
        drop(self.child.stdin.take());
        Ok(serde_json::from_str(&self.next_line().await?)?)
    }

    async fn next_line(&mut self) -> Result<String, Error> {
        if let Some(line) = self.lines.next_line().await? {
            return Ok(line);
        }
        let errors = BufReader::new(self.child.stderr.take().expect("a pipe"));
        let problem = errors.lines().next_line().await?;
        Err(Error::Load(problem.unwrap_or_default()))
    }
}

/// Runs `etcdctl` with its default timeouts.
pub struct Operator<'a> {
    members: &'a Members<'a>,
    /// The commands that failed, with their errors.
    pub failures: RefCell<Vec<String>>,
}

impl<'a> Operator<'a> {
    /// Creates an operator that has run no command.
    pub fn new(members: &'a Members<'a>) -> Self {
        let failures = RefCell::default();
        Self { members, failures }
    }

    /// Runs the scenario's commands and compactions at their times.
    pub async fn run(&self, start: Instant, monitor: &Monitor<'_>) {
        let commands = self.members.scenario.commands.iter().enumerate();
        let commands = commands.map(async |(number, command)| {
            sleep_until(start + seconds(command.at_s)).await;
            let file = self.members.dir.path().join(format!("{number}.db"));
            let words = match command.kind {
                Maintenance::Defrag => vec!["defrag"],
                Maintenance::Snapshot => vec!["snapshot", "save", file.to_str().unwrap_or("")],
            };
            self.etcdctl(command.member, &words).await;
        });
        tokio::join!(join_all(commands), self.compact(start, monitor));
    }

    async fn compact(&self, start: Instant, monitor: &Monitor<'_>) {
        let scenario = self.members.scenario;
        let Some(compaction) = scenario.compaction else {
            return;
        };
        let known = scenario.known_members();
        let every_s = compaction.every_s;
        let mut previous = 0;
        let mut compacted = 0;
        for round in 1..scenario.seconds.div_ceil(every_s) {
            sleep_until(start + seconds(round * every_s)).await;
            let current = monitor.revision.get();
            let revision = if compaction.keeps_history {
                previous
            } else {
                current
            };
            previous = current;
            if revision > compacted {
                compacted = revision;
                // `etcdctl` would pick an endpoint at random, and so a different one in each run.
                let member = known[round as usize % known.len()];
                self.etcdctl(member, &["compaction", &revision.to_string()])
                    .await;
            }
        }
    }

    /// Runs one command at one member.
    pub async fn etcdctl(&self, member: usize, words: &[&str]) {
        let mut command = Command::new(&self.members.lab.etcdctl);
        command.env_clear().kill_on_drop(true).args(words);
        command.arg(format!(
            "--endpoints={}",
            self.members.all[member].client_url
        ));
        if let Some([ca, cert, key]) = &self.members.tls {
            command.args(["--cacert", ca, "--cert", cert, "--key", key]);
        }
        let error = match timeout(COMMAND_TIMEOUT, command.output()).await {
            Ok(Ok(output)) if output.status.success() => return,
            Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).into_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it did not end".to_owned(),
        };
        let error = error.lines().last().unwrap_or_default();
        let failure = format!("{} at member {member}: {error}", words[0]);
        self.failures.borrow_mut().push(failure);
    }
}
