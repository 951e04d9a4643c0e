//! Cluster section: closed loops on three-member clusters of Stele, etcd or both, with either one
//! as the leader.

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb::{MoveLeaderRequest, StatusRequest};
use testkit::{Cluster, Server};

use crate::args::Args;
use crate::pair::{Binaries, FLAGS, Side};
use crate::report::{BASE, Column, Table};
use crate::workload::{self, Measured, Target, Workload};
use crate::{Error, database, light};

const COLUMNS: [Column; 9] = [
    Column {
        name: "op/s",
        digits: 0,
    },
    Column {
        name: "p50 ms",
        digits: 2,
    },
    Column {
        name: "p99 ms",
        digits: 2,
    },
    Column {
        name: "p99.9 ms",
        digits: 2,
    },
    Column {
        name: "CPU µs/op, all",
        digits: 1,
    },
    Column {
        name: "leader",
        digits: 1,
    },
    Column {
        name: "follower of ours",
        digits: 1,
    },
    Column {
        name: "follower of Go",
        digits: 1,
    },
    Column {
        name: "RSS MiB, all",
        digits: 0,
    },
];

const WORKLOADS: [Workload; 6] = [
    workload::SEQUENTIAL_PUT,
    workload::PUT,
    workload::TXN,
    workload::LINEARIZABLE,
    workload::SERIALIZABLE,
    workload::KEEPALIVE,
];

/// Timeout for a cluster to serve reads, and for a leadership transfer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The composition of a cluster. The first member is the leader.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// The name in the report.
    pub name: &'static str,
    members: [Side; 3],
}

/// Three etcd members: the baseline.
pub const GO: Mix = Mix {
    name: BASE,
    members: [Side::Go, Side::Go, Side::Go],
};

/// Three Stele members.
pub const OURS: Mix = Mix {
    name: "ours",
    members: [Side::Ours, Side::Ours, Side::Ours],
};

const MIXES: [Mix; 6] = [
    GO,
    OURS,
    Mix {
        name: "2 go, 1 ours; go leads",
        members: [Side::Go, Side::Go, Side::Ours],
    },
    Mix {
        name: "2 go, 1 ours; ours leads",
        members: [Side::Ours, Side::Go, Side::Go],
    },
    Mix {
        name: "1 go, 2 ours; go leads",
        members: [Side::Go, Side::Ours, Side::Ours],
    },
    Mix {
        name: "1 go, 2 ours; ours leads",
        members: [Side::Ours, Side::Ours, Side::Go],
    },
];

/// Runs all workloads on each kind of cluster, one cluster at a time.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = "Three members on one machine, the load spread over all of them; the same number of requests for each \
        cluster. CPU is user and system time per operation: of all members together, of the leader, and of one \
        follower (the mean, where there are two of a kind). In parentheses: ratio to `go`, three etcd members.";
    let subjects = MIXES.map(|mix| mix.name);
    let mut table = Table::with_subjects("Clusters of three", note.to_owned(), &COLUMNS, &subjects);
    let chosen = |mix: &&Mix, workload: &&Workload| {
        args.matches_filter(mix.name) || args.matches_filter(workload.name)
    };
    let runtime = tokio::runtime::Runtime::new()?;
    // Size each workload on the first cluster, and use the same request count for the others.
    let mut totals = [None; WORKLOADS.len()];
    for repetition in 0..args.rounds() {
        for mix in &MIXES {
            let wanted: Vec<&Workload> = WORKLOADS.iter().filter(|w| chosen(&mix, w)).collect();
            if wanted.is_empty() {
                continue;
            }
            let cluster = start(&runtime, binaries, *mix, &[])?;
            let target = target(&cluster.servers);
            for (workload, total) in WORKLOADS.iter().zip(&mut totals) {
                if !chosen(&mix, &workload) {
                    continue;
                }
                let result = match *total {
                    Some(total) => target
                        .run_tool(workload, workload.probe)
                        .map(|_warmed_up| total),
                    None => target.calibrate(workload, args.run_time()),
                };
                let result = result.and_then(|of_this| {
                    *total = Some(of_this);
                    measure(&target, *mix, workload, of_this)
                });
                table.add(workload.name, mix.name, repetition, result);
            }
            // The figures are valid only if the leader did not change.
            let leader = runtime.block_on(cluster.leader());
            if leader != 0 {
                table
                    .failures
                    .push(format!("{}: leadership moved during the runs", mix.name));
            }
        }
    }
    Ok(vec![table, light(args, &runtime, binaries)?])
}

/// Runs the light load on the two unmixed clusters.
fn light(
    args: &Args,
    runtime: &tokio::runtime::Runtime,
    binaries: &Binaries,
) -> Result<Table, Error> {
    let note = "Members and columns as in *Clusters of three*, load as in *Light load*.".to_owned();
    let mixes = [GO, OURS];
    let subjects = mixes.map(|mix| mix.name);
    let mut table =
        Table::with_subjects("Clusters of three, light load", note, &COLUMNS, &subjects);
    let workloads = &light::KV_WORKLOADS;
    let chosen = |workload: &light::Workload| args.matches_filter(workload.name);
    if !workloads.iter().any(chosen) {
        return Ok(table);
    }
    let mut totals = [None; light::KV_WORKLOADS.len()];
    for repetition in 0..args.rounds() {
        for mix in mixes {
            let cluster = start(runtime, binaries, mix, &[])?;
            let target = target(&cluster.servers);
            let endpoints: Vec<String> = cluster.servers.iter().map(Server::endpoint).collect();
            light::execute(&endpoints, &workloads[0], 100)?;
            for (workload, total) in workloads.iter().zip(&mut totals) {
                if !chosen(workload) {
                    continue;
                }
                let size = workload.calibrate(&endpoints, args.run_time())?;
                let total = *total.get_or_insert(size);
                let result =
                    target.measure_during(total, || light::execute(&endpoints, workload, total));
                let row = result.map(|measured| columns(&measured, mix));
                table.add(workload.name, mix.name, repetition, row);
            }
        }
    }
    Ok(table)
}

fn measure(
    target: &Target,
    mix: Mix,
    workload: &Workload,
    total: u64,
) -> Result<Vec<Option<f64>>, Error> {
    let measured = target.measure(workload, total)?;
    Ok(columns(&measured, mix))
}

fn columns(measured: &Measured, mix: Mix) -> Vec<Option<f64>> {
    let follower = |side: Side| {
        let followers = mix.members.iter().zip(&measured.cpu).skip(1);
        let cpu: Vec<f64> = followers
            .filter(|(of, _)| **of == side)
            .map(|(_, cpu)| *cpu)
            .collect();
        (!cpu.is_empty()).then(|| cpu.iter().sum::<f64>() / cpu.len() as f64)
    };
    let mut values = measured.rate_and_latencies();
    values.push(Some(measured.cpu.iter().sum()));
    values.push(measured.cpu.first().copied());
    values.push(follower(Side::Ours));
    values.push(follower(Side::Go));
    values.push(Some(measured.rss));
    values
}

/// Combines the members of a cluster into one load target.
fn target(servers: &[Server]) -> Target {
    let endpoints: Vec<String> = servers.iter().map(Server::endpoint).collect();
    Target {
        endpoints: endpoints.join(","),
        pids: servers.iter().map(Server::pid).collect(),
        flags: Vec::new(),
    }
}

/// Starts a cluster and makes its first member the leader.
pub fn start(
    runtime: &tokio::runtime::Runtime,
    binaries: &Binaries,
    mix: Mix,
    flags: &[&str],
) -> Result<Cluster, Error> {
    let paths: Vec<&Path> = mix.members.iter().map(|side| binaries.of(*side)).collect();
    let flags: Vec<&str> = FLAGS.iter().chain(flags).copied().collect();
    let cluster = Cluster::start(&paths, &flags);
    runtime.block_on(async {
        let endpoint = cluster.servers[0].endpoint();
        database::wait_for_reads(&endpoint, LEADER_TIMEOUT).await?;
        transfer_leadership(&cluster, 0).await?;
        database::put(&endpoint, "one", database::value(1, 256)).await
    })?;
    Ok(cluster)
}

/// Transfers leadership to the member at index `to`.
async fn transfer_leadership(cluster: &Cluster, to: usize) -> Result<(), Error> {
    let member = database::connect(&cluster.servers[to].endpoint()).await?;
    let header = member.status(StatusRequest {}).await?.header;
    let target_id = header.map_or(0, |header| header.member_id);
    let start = Instant::now();
    loop {
        let now = cluster.leader().await;
        if now == to {
            return Ok(());
        }
        let leader = database::connect(&cluster.servers[now].endpoint()).await?;
        let moved = leader.move_leader(MoveLeaderRequest { target_id }).await;
        if start.elapsed() > LEADER_TIMEOUT {
            return Err(moved.map_or_else(Error::from, |_| Error::ServerExited));
        }
    }
}
