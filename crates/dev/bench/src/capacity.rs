//! Capacity section: the largest Kubernetes cluster that one member, or three with mutual TLS, can
//! serve.
//!
//! The same members serve ever larger clusters with etcd's Go client. A search ends at the first size
//! that misses a limit, so its result was served together with all smaller sizes.

use testkit::Cluster;

use crate::args::Args;
use crate::kubeload::{self, Outcome};
use crate::kubernetes::{self, COLUMNS};
use crate::mutual_tls::MutualTls;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table};
use crate::{Error, profile, scale};

/// The numbers of nodes that are tried, in this order.
pub const SIZES: [u32; 12] = [
    500, 1000, 2000, 3000, 5000, 7500, 10_000, 15_000, 20_000, 30_000, 45_000, 60_000,
];
/// The name of the row that is published.
pub const THREE_MEMBERS: &str = "three members, TLS";
/// The names of the rows, and their numbers of members.
const CLUSTERS: [(&str, usize); 2] = [("one member", 1), (THREE_MEMBERS, 3)];
/// The limit for the p99 of writes, of reads and of watch events.
pub const LIMIT_MS: f64 = 100.0;
/// The column of the largest cluster that was served.
pub const NODES: &str = "nodes";
/// The disk space that a member needs, as a multiple of its live values.
const DISK_FACTOR: f64 = 1.5;

const NOTE: &str = "The load of the Kubernetes section, from etcd's Go client. A size is served if no request fails, \
    and if the p99 latencies of writes, of reads and of watch events are all below 100 ms.";

/// Returns the name of the row for one size.
pub fn row(cluster: &str, nodes: u32) -> String {
    format!("{cluster}, {nodes} nodes")
}

/// Returns whether all latencies of a run are below [`LIMIT_MS`].
fn is_served(outcome: &Outcome) -> bool {
    let latencies = [Some(outcome.p99), outcome.read_p99, Some(outcome.event_p99)];
    latencies.into_iter().flatten().all(|it| it < LIMIT_MS)
}

/// Finds the capacity of each side, with one member and with three.
pub fn run(args: &Args, binaries: &Binaries) -> Vec<Table> {
    let mut sizes = Table::new("Capacity: all sizes", NOTE.to_owned(), &COLUMNS);
    let note = "The largest size that was served, together with all smaller ones.".to_owned();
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

/// Records each size that it tries, and returns the last one before the first miss.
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
    let mut served = 0;
    for nodes in args.capacity_sizes() {
        let added = profile::live_bytes(nodes) - profile::live_bytes(served);
        scale::check_disk_space((added * members) as f64 * DISK_FACTOR)?;
        let row = row(name, nodes);
        let mut load = vec![format!("--nodes={nodes}")];
        load.extend(tls.iter().flat_map(MutualTls::client_flags));
        // An overloaded server fails requests, which is a result and not a failed measurement.
        let outcome = kubeload::run(&cluster.servers, args.capacity_time(), &load)
            .inspect_err(|error| eprintln!("{row}, {}: {error}", side.label()));
        let Ok(outcome) = outcome else { break };
        table.add(&row, side.label(), round, Ok(kubernetes::values(&outcome)));
        if !is_served(&outcome) {
            break;
        }
        served = nodes;
    }
    Ok(served)
}
