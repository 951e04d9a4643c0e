//! Kubernetes section: the requests of a cluster of nodes at their real rate.

use std::path::Path;

use testkit::certs::Ca;
use testkit::{Builder, Cluster};

use crate::args::Args;
use crate::pair::{Binaries, Side, order};
use crate::report::{Column, Table};
use crate::{Error, kubeload};

const COLUMNS: [Column; 7] = [
    Column::new("writes/s", 0),
    Column::new("CPU µs/write", 0),
    Column::new("p50 ms", 2),
    Column::new("p99 ms", 2),
    Column::new("p99.9 ms", 2),
    Column::new("event p99 ms", 2),
    Column::new("heap MiB", 0),
];

const NOTE: &str = "For N nodes: N keys of 480 B rewritten every 10 s; N of 7 KB, 10 N of 4.5 KB and 10 N of 700 B, \
    each rewritten every 5 minutes. Every write is a compare-and-put transaction at a fixed rate. Three clients watch \
    each prefix with `prev_kv`. Each run has one paged list of the pods and one compaction. CPU and heap are the sums \
    for all members. Latency counts from when a write was due.";

/// A cluster and its load.
struct Setup {
    name: &'static str,
    members: usize,
    /// Whether clients and peers use TLS with client certificates.
    has_tls: bool,
    load: &'static [&'static str],
}

const SETUPS: [Setup; 5] = [
    Setup::new("5,000 nodes, one member", 1, false),
    Setup::new("5,000 nodes, one member, mutual TLS", 1, true),
    Setup::new("5,000 nodes, three members", 3, false),
    Setup::new("5,000 nodes, three members, mutual TLS", 3, true),
    Setup {
        load: &["--nodes=100000", "--kinds=leases,events"],
        ..Setup::new("100,000 nodes, heartbeats and events", 1, false)
    },
];

impl Setup {
    const fn new(name: &'static str, members: usize, has_tls: bool) -> Self {
        let load = &["--nodes=5000"];
        Self {
            name,
            members,
            has_tls,
            load,
        }
    }
}

/// The flags for mutual TLS.
struct TlsFlags {
    server: Vec<String>,
    client: Vec<String>,
}

impl TlsFlags {
    fn issue(dir: &Path) -> Self {
        let issuer = Ca::new("bench");
        let ca = issuer.write(dir, "ca.crt");
        let member = issuer.issue(dir, "member", "localhost");
        let mut server = Vec::new();
        for prefix in ["", "peer-"] {
            server.extend(member.server_flags(prefix));
            server.push(format!("--{prefix}trusted-ca-file={ca}"));
            server.push(format!("--{prefix}client-cert-auth"));
        }
        let mut client = issuer
            .issue(dir, "client", "apiserver")
            .client_flags()
            .to_vec();
        client.push(format!("--cacert={ca}"));
        Self { server, client }
    }
}

/// Runs each setup on a new cluster of each side in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut table = Table::new("Kubernetes", NOTE.to_owned(), &COLUMNS);
    let dir = tempfile::tempdir()?;
    let tls = TlsFlags::issue(dir.path());
    for setup in SETUPS
        .iter()
        .filter(|setup| args.matches_filter(setup.name))
    {
        for repetition in 0..args.rounds() {
            for side in order(repetition) {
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
    tls: &TlsFlags,
) -> Result<Vec<Option<f64>>, Error> {
    let paths = vec![binaries.of(side); setup.members];
    let mut flags = binaries.flags(side);
    let mut load: Vec<String> = setup.load.iter().map(ToString::to_string).collect();
    let cluster = if setup.has_tls {
        flags.extend(tls.server.iter().map(String::as_str));
        load.extend_from_slice(&tls.client);
        Cluster::start_secure_with(&paths, &flags, Builder::secure_clients)
    } else {
        Cluster::start(&paths, &flags)
    };
    let outcome = kubeload::run(&cluster.servers, args.tail_time(), &load)?;
    let writes = outcome.writes as f64;
    let values = [
        writes / outcome.seconds,
        outcome.cpu.as_secs_f64() * 1e6 / writes,
        outcome.p50,
        outcome.p99,
        outcome.p999,
        outcome.event_p99,
        outcome.heap as f64 / f64::from(1 << 20),
    ];
    Ok(values.map(Some).to_vec())
}
