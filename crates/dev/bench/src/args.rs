//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};

use crate::pair::{Side, order};

/// Benchmarks Stele and etcd side by side.
#[derive(Clone, Debug, Parser)]
#[command(
    version,
    args_override_self = true,
    args_conflicts_with_subcommands = true
)]
pub struct Args {
    /// What to do instead of printing a report.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Path of the Stele server binary.
    #[arg(long, global = true, default_value = "target/release/etcd")]
    pub ours: PathBuf,
    /// Path of the server to compare with. Defaults to etcd 3.7 from `interop/`.
    #[arg(long, global = true)]
    pub go: Option<PathBuf>,
    /// Extra flags for Stele, separated by spaces.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    pub ours_flags: String,
    /// Extra flags for the other server, separated by spaces.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    pub go_flags: String,
    /// Use one repetition and short runs, about ten minutes in total.
    #[arg(long)]
    pub quick: bool,
    /// Number of repetitions of each workload on each server.
    #[arg(long)]
    pub rounds: Option<usize>,
    /// Target duration of one run on the slower server, in seconds.
    #[arg(long)]
    pub seconds: Option<f64>,
    /// Number of keys in the restart and memory sections.
    #[arg(long)]
    pub restart_keys: Option<usize>,
    /// Number of preloaded keys in the tails section.
    #[arg(long, default_value_t = 300_000)]
    pub tail_keys: usize,
    /// Database size in the restore section, in MiB.
    #[arg(long, default_value_t = 2048)]
    pub backup_mib: usize,
    /// Seconds of writes that precede a run of the kubernetes section, at ten times their rate.
    #[arg(long)]
    pub history: Option<u64>,
    /// Maximum number of nodes in the kubernetes section, whatever a row's name says, and in the
    /// capacity section.
    #[arg(long)]
    pub max_nodes: Option<u32>,
    /// The number of nodes at which the capacity section begins.
    #[arg(long, default_value_t = 0)]
    pub min_nodes: u32,
    /// Puts per second in the tails section.
    #[arg(long, default_value_t = 3000)]
    pub rate: u32,
    /// Puts per second in the follower section, where three servers share the machine.
    #[arg(long, default_value_t = 1000)]
    pub cluster_rate: u32,
    /// The smaller number of keys, revisions and leases in the growth section.
    #[arg(long, default_value_t = 30_000)]
    pub growth_size: usize,
    /// Number of 15 KB values in the scale and history sections.
    #[arg(long, default_value_t = 1_000_000)]
    pub large_values: usize,
    /// Number of keys with small values in the scale section.
    #[arg(long, default_value_t = 20_000_000)]
    pub small_keys: usize,
    /// Omit the cold start and the Kubernetes profile from the scale section.
    #[arg(long, alias = "skip-profile")]
    pub maintenance_only: bool,
    /// Omit the clusters with both servers from the failovers.
    #[arg(long)]
    pub unmixed: bool,
    /// Do not measure etcd in the kubernetes, capacity, idle, memory, fairness, growth and scale
    /// sections.
    #[arg(long)]
    pub ours_only: bool,
    /// Sections to run. `scale` needs about 60 GB of disk space and runs only on request.
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["kubernetes", "throughput", "light", "security", "tails", "fairness", "restart", "memory", "idle", "cluster", "follower", "growth"])]
    pub only: Vec<Section>,
    /// Run only workloads whose name contains this string; separate alternatives with `|`. A final
    /// `$` matches the end of the name. In the cluster section, cluster names match too.
    #[arg(long, global = true, default_value = "")]
    pub filter: String,
    /// Write all measurements to this file as JSON.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// How scenarios run.
    #[command(flatten)]
    pub twin: crate::twin::Options,
}

/// A subcommand.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Measure the published figures, and rewrite them in the README and the manual.
    Figures(crate::figures::Options),
    /// Search for conditions in which Stele does worse than etcd.
    Twin(crate::twin::Search),
    /// Run saved scenarios of that search.
    TwinReplay(crate::twin::Replay),
    /// Time every command and every call. The tools must be in the same directory as each server.
    Wide(crate::wide::Options),
    /// Make one measurement for `wide`.
    #[command(hide = true)]
    WideWorker,
}

/// A group of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Section {
    /// The requests of a Kubernetes cluster at their real rate, with etcd's Go client.
    Kubernetes,
    /// The largest Kubernetes cluster that each server can serve. It is not among the default
    /// sections.
    Capacity,
    /// The messages, system calls and wake-ups per write of each kind of thread. It needs `perf` and
    /// root or sudo, and is not among the default sections.
    Counts,
    /// The CPU time per write of each of Stele's threads, under a saturating Kubernetes load. It is
    /// not among the default sections.
    Threads,
    /// One client's puts on journaled ext4 and on XFS. It needs root or sudo, and is not among the
    /// default sections.
    Journal,
    /// Maximum throughput in a closed loop, with etcd's `benchmark` tool.
    Throughput,
    /// Maximum throughput in a closed loop, with a lightweight load generator.
    Light,
    /// Tail latency in an open loop during background work.
    Tails,
    /// Latency of a modest client while another one floods the member.
    Fairness,
    /// Startup time with many keys.
    Restart,
    /// Memory use under the loads of careless clients, and at rest.
    Memory,
    /// CPU time, wake-ups and heap of a member without requests.
    Idle,
    /// Closed loop with authentication and TLS.
    Security,
    /// Closed loop on three-member clusters: Stele, etcd and mixed.
    Cluster,
    /// Open loop while a follower stops, restarts and catches up.
    Follower,
    /// Availability under slow disks, thin links, a throttled CPU and one failing member. It is not
    /// among the default sections.
    Degraded,
    /// Time and memory of `etcdutl backup restore`. It is not among the default sections.
    Restore,
    /// The cost of every request and background job at two sizes.
    Growth,
    /// Loading, maintaining and restarting a very large database.
    Scale,
    /// Repeated compactions of a very large database under saturating writes. It needs 42 GB of disk
    /// space, and is not among the default sections.
    History,
}

impl Args {
    /// Returns the number of repetitions of each workload on each server.
    pub fn rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 }).max(1)
    }

    /// Returns whether `name` matches `--filter`.
    pub fn matches_filter(&self, name: &str) -> bool {
        self.filter
            .split('|')
            .any(|part| match part.strip_suffix('$') {
                Some(end) => name.ends_with(end),
                None => name.contains(part),
            })
    }

    /// Returns the sides to measure in the sections that obey `--ours-only`.
    pub fn sides(&self) -> &'static [Side] {
        if self.ours_only {
            &[Side::Ours]
        } else {
            &[Side::Ours, Side::Go]
        }
    }

    /// Returns [`Args::sides`] in the order for a repetition.
    pub fn sides_in_order(&self, repetition: usize) -> impl Iterator<Item = Side> {
        let sides = order(repetition).into_iter();
        sides.filter(|side| self.sides().contains(side))
    }

    /// Returns how much history precedes a run of the kubernetes section. An API server compacts
    /// what is older than five minutes.
    pub fn history(&self) -> Duration {
        Duration::from_secs(self.history.unwrap_or(if self.quick { 0 } else { 300 }))
    }

    /// Returns the target duration of a closed-loop run.
    pub fn run_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(if self.quick { 2.0 } else { 10.0 }))
    }

    /// Returns the duration of an open-loop run.
    pub fn tail_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(if self.quick { 4.0 } else { 20.0 }))
    }

    /// Returns the duration of one size in the capacity section. The default puts the three
    /// compactions 20 seconds apart.
    pub fn capacity_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(70.0))
    }

    /// Returns the numbers of nodes that the capacity section tries.
    pub fn capacity_sizes(&self) -> impl Iterator<Item = u32> {
        let sizes = crate::capacity::SIZES;
        let max = self.max_nodes.unwrap_or(u32::MAX).max(sizes[0]);
        let range = self.min_nodes..=max;
        sizes.into_iter().filter(move |it| range.contains(it))
    }

    /// Returns how long servers idle before their memory is measured. Go runs a garbage collection
    /// at least every two minutes, whereas Stele returns memory within seconds.
    pub fn idle_time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(if self.quick || self.ours_only {
            10.0
        } else {
            150.0
        }))
    }

    /// Returns the number of keys in the restart and memory sections.
    pub fn restart_keys(&self) -> usize {
        self.restart_keys.unwrap_or(300_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_substrings_and_ends() {
        let args = Args::parse_from(["bench", "--filter", "one member$|slow"]);
        assert!(args.matches_filter("5,000 nodes, one member"));
        assert!(!args.matches_filter("5,000 nodes, one member, mutual TLS"));
        assert!(args.matches_filter("slow lists, 64 MiB"));
    }
}
