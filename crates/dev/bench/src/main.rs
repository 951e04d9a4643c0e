//! Side-by-side benchmarks of Stele and etcd, alternating on one machine.
//!
//! Absolute numbers from a shared machine mean little; ratios and server CPU time per operation are
//! more reliable. Each workload therefore runs on both servers in turn, in an order that alternates
//! between repetitions, and a reported ratio is the median of the per-repetition ratios.
//!
//! Sections:
//!
//! * `kubernetes`: the requests of a Kubernetes cluster at their real rate, with etcd's Go client;
//! * `capacity`: the largest Kubernetes cluster that each server can serve;
//! * `counts`: the messages, system calls and wake-ups per write of each kind of thread;
//! * `threads`: the CPU time per write of each kind of thread, under a saturating Kubernetes load;
//! * `journal`: one client's puts on file systems with a journal;
//! * `throughput`: closed loops with etcd's `benchmark` tool;
//! * `light`: closed loops with a lightweight load generator that leaves the CPU to the server;
//! * `tails`: 3,000 puts per second in an open loop (latency counts from when a put was *due*)
//!   during heavy background work;
//! * `fairness`: a modest client while another one floods the member;
//! * `restart`: startup time and memory with many keys;
//! * `memory`: memory use under the loads of careless clients, and at rest;
//! * `idle`: CPU time, wake-ups and heap of a member without requests;
//! * `security`: closed loops with authentication and TLS;
//! * `cluster`: closed loops on three members: Stele, etcd, and mixed with either as the leader;
//! * `follower`: puts in an open loop while a follower stops, restarts and catches up;
//! * `degraded`: availability of three members on slow disks, thin links and little CPU, and with
//!   one failing member;
//! * `restore`: time and memory of a restore from a continuous backup;
//! * `growth`: the cost of every request and background job at two sizes;
//! * `scale`: loading, maintaining and restarting a very large database;
//! * `history`: repeated compactions of a very large database under saturating writes.
//!
//! `bench figures` runs a selection of these, and writes the results into the documentation.
//! `bench twin` searches for conditions in which Stele does worse than etcd.
//! `bench wide` times every command and every call.
//!
//! The servers are killed however this process exits (`testkit::guard`).
//!
//! The Markdown report goes to standard output and progress to standard error. `--json` also writes
//! all measurements to a file.

// A benchmark needs real clocks, threads and files without durability.
#![allow(clippy::disallowed_methods)]

mod args;
mod background;
mod capacity;
mod cluster;
mod counts;
mod database;
mod degraded;
mod fairness;
mod figures;
mod follower;
mod growth;
mod history;
mod idle;
mod journal;
mod kubeload;
mod kubernetes;
mod light;
mod load;
mod loops;
mod memory;
mod mutual_tls;
mod pair;
mod pressure;
mod privileged;
mod process;
mod profile;
mod report;
mod restart;
mod restore;
mod scale;
mod security;
mod socket;
mod tails;
mod threads;
mod throughput;
mod twin;
mod upstream;
mod usage;
mod volume;
mod wide;
mod wire;
mod workload;

use std::process::ExitCode;

use clap::Parser;

use crate::args::{Args, Command, Section};
use crate::report::Report;

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A server did not start.
    #[error("{0}")]
    Start(#[from] testkit::StartError),
    /// A required binary is missing.
    #[error("{0}")]
    Missing(#[from] testkit::Skip),
    /// A tool failed or printed unexpected output.
    #[error("benchmark {args}: {problem}")]
    Tool {
        /// The tool's arguments.
        args: String,
        /// The description of the failure.
        problem: String,
    },
    /// A request failed or timed out.
    #[error("{0}")]
    Client(#[from] client::Error),
    /// A request without retries failed.
    #[error("{0}")]
    Status(#[from] api::Status),
    /// The named step did not finish in time.
    #[error("{0} timed out")]
    TimedOut(&'static str),
    /// An I/O operation failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// Saved results are not valid JSON.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    /// The published figures are incomplete or cannot be written.
    #[error("{0}")]
    Figures(String),
    /// A scenario is invalid, or did not pass.
    #[error("{0}")]
    Scenario(String),
    /// The load of a scenario exited with this message.
    #[error("{0}")]
    Load(String),
    /// An HTTP request failed.
    #[error("{0:?}")]
    Http(#[from] reqwest::Error),
    /// A case of the wide benchmark is invalid, or its operation failed.
    #[error("{0}")]
    Wide(String),
    /// The server under measurement has exited.
    #[error("the server has exited")]
    ServerExited,
}

fn main() -> ExitCode {
    let args = Args::parse();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> Result<(), Error> {
    match &args.command {
        Some(Command::Figures(options)) => return figures::run(args, options),
        Some(Command::Twin(options)) => return twin::search(args, options),
        Some(Command::TwinReplay(options)) => return twin::replay(args, options),
        Some(Command::Wide(options)) => return wide::run(args, options),
        Some(Command::WideWorker) => return wide::worker::main(),
        None => {}
    }
    let binaries = pair::Binaries::find(args)?;
    let mut report = Report::new(args, &binaries);
    for section in &args.only {
        eprintln!("== {section:?}");
        let tables = match section {
            Section::Kubernetes => kubernetes::run(args, &binaries)?,
            Section::Capacity => capacity::run(args, &binaries),
            Section::Counts => counts::run(args, &binaries)?,
            Section::Threads => threads::run(args, &binaries)?,
            Section::Journal => journal::run(args, &binaries)?,
            Section::Growth => growth::run(args, &binaries)?,
            Section::Scale => scale::run(args, &binaries)?,
            Section::History => history::run(args, &binaries)?,
            Section::Throughput => throughput::run(args, &binaries)?,
            Section::Light => light::run(args, &binaries)?,
            Section::Tails => tails::run(args, &binaries)?,
            Section::Fairness => fairness::run(args, &binaries)?,
            Section::Restart => restart::run(args, &binaries)?,
            Section::Memory => memory::run(args, &binaries)?,
            Section::Idle => idle::run(args, &binaries),
            Section::Security => security::run(args, &binaries)?,
            Section::Cluster => cluster::run(args, &binaries)?,
            Section::Follower => follower::run(args, &binaries)?,
            Section::Degraded => degraded::run(args)?,
            Section::Restore => restore::run(args, &binaries)?,
        };
        report.tables.extend(tables);
    }
    print!("{}", report.markdown());
    if let Some(path) = &args.json {
        std::fs::write(path, report.json())?;
    }
    Ok(())
}
