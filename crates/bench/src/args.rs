//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

/// Measures our server and real etcd side by side.
#[derive(Clone, Debug, Parser)]
#[command(version)]
pub struct Args {
    /// Our server.
    #[arg(long, default_value = "target/release/etcd")]
    pub ours: PathBuf,
    /// The server to compare with; real etcd 3.7 from `interop/` if not given.
    #[arg(long)]
    pub go: Option<PathBuf>,
    /// Flags for our server only, separated by spaces.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    pub ours_flags: String,
    /// Flags for the other server only, separated by spaces.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    pub go_flags: String,
    /// About ten minutes in all, for a first look: one round, short runs.
    #[arg(long)]
    pub quick: bool,
    /// How often each workload runs on each server.
    #[arg(long)]
    pub rounds: Option<usize>,
    /// Seconds one run of a workload should take on the slower server.
    #[arg(long)]
    pub seconds: Option<f64>,
    /// Keys in the database of the restart and memory sections.
    #[arg(long)]
    pub restart_keys: Option<usize>,
    /// Keys beside the puts of the tails section.
    #[arg(long, default_value_t = 300_000)]
    pub tail_keys: usize,
    /// MiB in the snapshot of the tools section.
    #[arg(long)]
    pub snapshot_mib: Option<usize>,
    /// Puts per second in the tails section.
    #[arg(long, default_value_t = 3000)]
    pub rate: u32,
    /// Puts per second in the follower section, where three servers share the machine.
    #[arg(long, default_value_t = 1000)]
    pub cluster_rate: u32,
    /// Which sections to run.
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["throughput", "light", "security", "tails", "restart", "memory", "cluster", "follower", "tools"])]
    pub only: Vec<Section>,
    /// Runs only workloads whose name contains this, or one of several separated by `|` (in the cluster section: name of
    /// workload or cluster).
    #[arg(long, default_value = "")]
    pub filter: String,
    /// Where to write everything measured.
    #[arg(long)]
    pub json: Option<PathBuf>,
}

/// A group of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Section {
    /// Closed loop, as fast as it goes.
    Throughput,
    /// Closed loop with a load that costs little.
    Light,
    /// Open loop beside background work.
    Tails,
    /// Starting with many keys.
    Restart,
    /// Memory at rest.
    Memory,
    /// Closed loop with users and TLS.
    Security,
    /// Closed loop on clusters of three members, ours, real and mixed.
    Cluster,
    /// Open loop while a follower is stopped, started and catches up.
    Follower,
    /// `etcdctl` from start to end; both programs lie beside the servers.
    Tools,
}

impl Args {
    /// How often each workload runs on each server.
    pub fn rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 }).max(1)
    }

    /// Whether the filter lets something of this name through.
    pub fn wants(&self, name: &str) -> bool {
        self.filter.split('|').any(|part| name.contains(part))
    }

    /// How long one closed-loop run should take.
    pub fn run_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(if self.quick { 2.0 } else { 10.0 }))
    }

    /// How long one open-loop run takes.
    pub fn tail_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(if self.quick { 4.0 } else { 20.0 }))
    }

    /// How long servers are left alone before their memory counts. Go collects garbage every two minutes at least.
    pub fn rest_time(&self) -> Duration {
        Duration::from_secs_f64(
            self.seconds
                .unwrap_or(if self.quick { 10.0 } else { 150.0 }),
        )
    }

    /// MiB in the snapshot of the tools section.
    pub fn snapshot_mib(&self) -> usize {
        self.snapshot_mib.unwrap_or(1024)
    }

    /// Keys in the database of the restart and memory sections.
    pub fn restart_keys(&self) -> usize {
        self.restart_keys.unwrap_or(300_000)
    }
}
