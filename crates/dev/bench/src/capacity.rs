//! Capacity section: the largest Kubernetes cluster that one member, or three with mutual TLS, can
//! serve.
//!
//! The same members serve ever larger clusters. One stall of a shared disk can spoil a size, so the
//! search ends only when two sizes in a row miss a limit, or when a request fails.

use testkit::Cluster;

use crate::args::Args;
use crate::kubeload::Outcome;
use crate::kubernetes::{self, COLUMNS};
use crate::mutual_tls::MutualTls;
use crate::pair::{Binaries, Side};
use crate::profile::{self, Objects};
use crate::report::{Column, Table};
use crate::{Error, scale};

/// The numbers of nodes that are tried, in this order.
pub const SIZES: [u32; 12] = [
    500, 1000, 2000, 3000, 5000, 7500, 10_000, 15_000, 20_000, 30_000, 45_000, 60_000,
];
/// The name of the row that is published.
pub const THREE_MEMBERS: &str = "three members, TLS";
/// The names of the rows, and their numbers of members.
const CLUSTERS: [(&str, usize); 2] = [("one member", 1), (THREE_MEMBERS, 3)];
/// The limit for the p99 of writes and of reads, and for the final lag of the watches.
pub const LIMIT_MS: f64 = 100.0;
/// The column of the largest cluster that was served.
pub const NODES: &str = "nodes";
/// The disk space that a member needs, as a multiple of its live values.
const DISK_FACTOR: f64 = 1.5;

const NOTE: &str = "The load of the Kubernetes section, from the light load generator. A size is served if no request \
    fails, and if the p99 of writes, the p99 of reads and the median lag of the last five seconds' events are all \
    below 100 ms.";

/// Returns the name of the row for one size.
pub fn row(cluster: &str, nodes: u32) -> String {
    format!("{cluster}, {nodes} nodes")
}

/// Returns the largest of the latencies that [`LIMIT_MS`] applies to.
fn worst_latency(outcome: &Outcome) -> f64 {
    let others = [outcome.read_p99, outcome.final_lag].into_iter().flatten();
    others.fold(outcome.p99, f64::max)
}

/// Finds the capacity of each side, with one member and with three.
pub fn run(args: &Args, binaries: &Binaries) -> Vec<Table> {
    let mut sizes = Table::new("Capacity: all sizes", NOTE.to_owned(), &COLUMNS);
    let note = "The largest size that was served.".to_owned();
    let mut largest = Table::new("Capacity", note, &[Column::new(NODES, 0)]);
    for cluster in CLUSTERS.iter().filter(|it| args.matches_filter(it.0)) {
        for round in 0..args.rounds() {
            for side in args.sides_in_order(round) {
                let nodes = search(args, binaries, side, *cluster, round, &mut sizes);
                let values = nodes.map(|nodes| vec![Some(f64::from(nodes))]);
                largest.add(cluster.0, side.label(), round, values);
            }
        }
    }
    vec![sizes, largest]
}

/// Records each size that it tries, and returns the largest one that was served.
fn search(
    args: &Args,
    binaries: &Binaries,
    side: Side,
    (name, members): (&str, usize),
    round: usize,
    table: &mut Table,
) -> Result<u32, Error> {
    let mut flags = binaries.flags(side);
    flags.push(scale::QUOTA_FLAG);
    let paths = vec![binaries.of(side); members];
    let tls = (members > 1).then(MutualTls::issue).transpose()?;
    let cluster = match &tls {
        Some(tls) => tls.start(&paths, &flags),
        None => Cluster::start(&paths, &flags),
    };
    let mut objects = Objects::new();
    let mut served = 0;
    let mut misses = 0;
    let mut sizes = args.capacity_sizes();
    while misses < 2
        && let Some(nodes) = sizes.next()
    {
        let added = profile::live_bytes(nodes) - profile::live_bytes(objects.nodes);
        scale::check_disk_space((added * members) as f64 * DISK_FACTOR)?;
        let row = row(name, nodes);
        // An overloaded server fails requests, which is a result and not a failed measurement.
        let time = args.capacity_time();
        let outcome = profile::run(&cluster.servers, tls.as_ref(), &mut objects, nodes, time)
            .inspect_err(|error| eprintln!("{row}, {}: {error}", side.label()));
        let Ok(outcome) = outcome else { break };
        table.add(&row, side.label(), round, Ok(kubernetes::values(&outcome)));
        if worst_latency(&outcome) < LIMIT_MS {
            served = nodes;
            misses = 0;
        } else {
            misses += 1;
        }
    }
    Ok(served)
}
