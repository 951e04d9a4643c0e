//! Kubernetes section: the requests of a cluster of nodes at their real rate.

use std::time::Duration;

use testkit::Cluster;

use crate::args::Args;
use crate::kubeload::Outcome;
use crate::mutual_tls::MutualTls;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table, mib};
use crate::{Error, kubeload, profile};

/// The columns of [`values`].
pub const COLUMNS: [Column; 12] = [
    Column::new("writes/s", 0),
    Column::new("CPU µs/write", 0),
    Column::new("p50 ms", 2),
    Column::new("p99 ms", 2),
    Column::new("p99.9 ms", 2),
    Column::new("event p99 ms", 2),
    Column::new("read p50 ms", 2),
    Column::new("read p99 ms", 2),
    Column::new("list s", 1),
    Column::new("device MB/s", 1),
    Column::new("steady heap MiB", 0),
    Column::new("peak heap MiB", 0),
];

const NOTE: &str = "For N nodes: N keys of 480 B rewritten every 10 s; N of 7 KB, 10 N of 15 KB and 10 N of 700 B, \
    each rewritten every 5 minutes. Every write is a compare-and-put transaction at a fixed rate. Three clients watch \
    each prefix, and serve N / 10 consistent reads per second: a linearizable read, a progress request, and the wait \
    until the watch has reached that revision. Each run has one `RangeStream` of the pods and three compactions. The \
    rows for Kubernetes 1.36 have pods of 4.5 KB, watches with `prev_kv`, a paged list and no reads. CPU and heap are \
    the sums for all members; the steady heap is the median of the run. Latency counts from when a request was due.";

/// What [`Variant::SlowSyncs`] adds to each sync: about the time that a cloud volume takes.
const SYNC_DELAY: Duration = Duration::from_millis(2);
/// Maximum time at the real rate between the history and the measured period, in which the servers
/// release what they needed for the higher rate.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(10);

const NEWEST: &[&str] = &[];
const UNTIL_1_36: &[&str] = &["--pod-bytes=4500", "--prev-kv", "--paged", "--reads=0"];
const HEARTBEATS: &[&str] = &["--kinds=leases,events", "--reads=0"];

/// A cluster and its load.
struct Setup {
    name: &'static str,
    nodes: u32,
    members: usize,
    variant: Variant,
    load: &'static [&'static str],
}

/// How the members and the load run.
#[derive(Clone, Copy)]
enum Variant {
    Plain,
    /// Clients and peers use TLS with client certificates.
    MutualTls,
    /// Every sync takes [`SYNC_DELAY`] longer.
    SlowSyncs,
    /// The light generator sends the load instead of etcd's Go client, without earlier history.
    LightGenerator,
}

#[rustfmt::skip]
const SETUPS: [Setup; 13] = [
    Setup::new("1,500 nodes, one member", 1500, 1, Variant::Plain, NEWEST),
    Setup::new("1,500 nodes, three members", 1500, 3, Variant::Plain, NEWEST),
    Setup::new("1,500 nodes, three members, mutual TLS", 1500, 3, Variant::MutualTls, NEWEST),
    Setup::new("5,000 nodes, one member", 5000, 1, Variant::Plain, NEWEST),
    Setup::new("5,000 nodes, one member, mutual TLS", 5000, 1, Variant::MutualTls, NEWEST),
    Setup::new("5,000 nodes, one member, 2 ms syncs", 5000, 1, Variant::SlowSyncs, NEWEST),
    Setup::new("5,000 nodes, three members", 5000, 3, Variant::Plain, NEWEST),
    Setup::new("5,000 nodes, three members, mutual TLS", 5000, 3, Variant::MutualTls, NEWEST),
    Setup::new("5,000 nodes, three members, 2 ms syncs", 5000, 3, Variant::SlowSyncs, NEWEST),
    Setup::new("1,500 nodes, one member, light generator", 1500, 1, Variant::LightGenerator, NEWEST),
    Setup::new("1.36 with 5,000 nodes and one member", 5000, 1, Variant::Plain, UNTIL_1_36),
    Setup::new("1.36 with 1,500 nodes and three members", 1500, 3, Variant::Plain, UNTIL_1_36),
    Setup::new("100,000 nodes, heartbeats and events", 100_000, 1, Variant::Plain, HEARTBEATS),
];

impl Setup {
    const fn new(
        name: &'static str,
        nodes: u32,
        members: usize,
        variant: Variant,
        load: &'static [&'static str],
    ) -> Self {
        Self {
            name,
            nodes,
            members,
            variant,
            load,
        }
    }
}

/// Returns the writes per second that the load of a row sends, if it is the whole profile.
pub fn offered_rate(name: &str) -> Option<f64> {
    let setup = SETUPS.iter().find(|setup| setup.name == name)?;
    (setup.load != HEARTBEATS).then(|| profile::write_rate(setup.nodes))
}

/// Runs each setup on a new cluster of each side in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = format!(
        "{NOTE} With up to 5,000 nodes, {:?} of history precede the run.",
        args.history()
    );
    let mut table = Table::new("Kubernetes", note, &COLUMNS);
    let tls = MutualTls::issue()?;
    for setup in SETUPS
        .iter()
        .filter(|setup| args.matches_filter(setup.name))
    {
        for repetition in 0..args.rounds() {
            for side in args.sides_in_order(repetition) {
                let result = measure(args, binaries, side, setup, &tls);
                table.add(setup.name, side.label(), repetition, result);
            }
        }
    }
    Ok(vec![table])
}

fn measure(
    args: &Args,
    binaries: &Binaries,
    side: Side,
    setup: &Setup,
    tls: &MutualTls,
) -> Result<Vec<Option<f64>>, Error> {
    let paths = vec![binaries.of(side); setup.members];
    let flags = binaries.flags(side);
    let mut load: Vec<String> = setup.load.iter().map(ToString::to_string).collect();
    let nodes = setup.nodes.min(args.max_nodes.unwrap_or(u32::MAX));
    load.push(format!("--nodes={nodes}"));
    // The heartbeats saturate etcd at their real rate, so they cannot be written faster.
    if setup.load != HEARTBEATS && !args.history().is_zero() {
        load.push(format!("--history={}s", args.history().as_secs()));
        let settle_time = MAX_SETTLE_TIME.min(args.history() / 5);
        load.push(format!("--warmup={}ms", settle_time.as_millis()));
    }
    let cluster = match setup.variant {
        Variant::Plain | Variant::LightGenerator => Cluster::start(&paths, &flags),
        Variant::MutualTls => {
            load.extend(tls.client_flags());
            tls.start(&paths, &flags)
        }
        Variant::SlowSyncs => {
            Cluster::start_with(&paths, &flags, |member| member.slow_syncs(SYNC_DELAY))
        }
    };
    let outcome = match setup.variant {
        Variant::LightGenerator => profile::run(&cluster.servers, nodes, args.tail_time())?,
        _ => kubeload::run(&cluster.servers, args.tail_time(), &load)?,
    };
    Ok(values(&outcome))
}

/// Returns the values of a run for [`COLUMNS`].
pub fn values(outcome: &Outcome) -> Vec<Option<f64>> {
    let writes = outcome.writes as f64;
    let usage = outcome.usage;
    let device_megabytes = usage.device_bytes.map(|bytes| bytes as f64 / 1e6);
    vec![
        Some(writes / outcome.seconds),
        Some(usage.cpu.as_secs_f64() * 1e6 / writes),
        Some(outcome.p50),
        Some(outcome.p99),
        Some(outcome.p999),
        Some(outcome.event_p99),
        outcome.read_p50,
        outcome.read_p99,
        outcome.list_seconds,
        device_megabytes.map(|megabytes| megabytes / outcome.seconds),
        Some(mib(usage.steady_heap)),
        Some(mib(usage.peak_heap)),
    ]
}
