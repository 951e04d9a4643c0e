//! One run of a failover: the cluster, its fault, and `interop/steadyload`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use testkit::inject::links::Cut;
use testkit::{Builder, Cluster, Server};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{Instant, sleep, sleep_until};

use super::cells::{Cell, DATABASE, Fault, Obstacle, SlowWal, Subject, WAL};
use crate::Error;
use crate::pair::{Binaries, FLAGS};

/// The index of the member that fails.
const VICTIM: usize = 0;
/// The pause after each member of a rolling restart, in which the client reconnects.
const RESTART_PAUSE: Duration = Duration::from_secs(3);
/// How long a tunnel takes to restart.
const TUNNEL_DOWNTIME: Duration = Duration::from_millis(300);

/// The result of the load.
#[derive(Deserialize)]
struct Outcome {
    gap_seconds: f64,
    late_failures: f64,
    lost_leases: f64,
    repeated_puts: f64,
    failures: f64,
    new_terms: f64,
}

/// Runs a cell for `time`, and returns the values of [`super::METRICS`].
pub fn run(
    binaries: &Binaries,
    load: &Path,
    cell: &Cell,
    subject: Subject,
    time: Duration,
    logs: Option<PathBuf>,
) -> Result<Vec<Option<f64>>, Error> {
    // The worker runs the proxies, so this thread may block.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let mut cluster = runtime.block_on(start(binaries, cell, subject));
    let outcome = runtime.block_on(measure(&mut cluster, load, cell.fault, time));
    if let Some(dir) = logs {
        std::fs::create_dir_all(&dir)?;
        for (server, name) in cluster
            .servers
            .iter()
            .zip(["victim.log", "other1.log", "other2.log"])
        {
            std::fs::copy(server.home().join("etcd.log"), dir.join(name))?;
        }
    }
    if cluster.servers.iter_mut().any(|it| it.exited().is_some()) {
        return Err(Error::ServerExited);
    }
    let it = outcome?;
    let values = [
        it.gap_seconds,
        it.late_failures,
        it.lost_leases,
        it.repeated_puts,
        it.failures,
        it.new_terms,
    ];
    Ok(values.map(Some).to_vec())
}

async fn start(binaries: &Binaries, cell: &Cell, subject: Subject) -> Cluster {
    let paths = [subject.victim, subject.others, subject.others].map(|side| binaries.of(side));
    let flags = if subject.victim == subject.others {
        binaries.flags(subject.victim)
    } else {
        FLAGS.to_vec()
    };
    let cluster = match cell.fault {
        Fault::Hung(_) => Cluster::start_with(&paths, &flags, Builder::syncs),
        Fault::Crash | Fault::RollingRestart => Cluster::start(&paths, &flags),
        Fault::SlowLeader(..) => Cluster::start_linked_with(&paths, &flags, Builder::syncs).await,
        _ => Cluster::start_linked(&paths, &flags).await,
    };
    // Setting the cluster version makes apply wait for the database, so it must precede the fault.
    cluster
        .servers
        .iter()
        .for_each(Server::wait_storage_version);
    let last = paths.len() - 1;
    cluster
        .move_leader(if cell.is_on_leader { VICTIM } else { last })
        .await;
    cluster
}

async fn measure(
    cluster: &mut Cluster,
    load: &Path,
    fault: Fault,
    time: Duration,
) -> Result<Outcome, Error> {
    let failed = |problem: String| Error::Tool {
        args: "steadyload".to_owned(),
        problem,
    };
    let mut ids = Vec::new();
    for index in 0..cluster.servers.len() {
        ids.push(cluster.member_id(index).await);
    }
    let endpoints = match fault {
        Fault::TunnelRestart => &cluster.servers[VICTIM..=VICTIM],
        _ => &cluster.servers[..],
    };
    // It exits when its input closes, so it cannot outlive this process.
    let mut child = Command::new(load)
        .args(endpoints.iter().map(Server::url))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut next_line = async || {
        let line = lines.next_line().await?;
        line.ok_or_else(|| failed("it exited without a result".to_owned()))
    };
    next_line().await?;
    let end = Instant::now() + time;
    inject(cluster, fault, &ids).await?;
    sleep_until(end).await;
    drop(child.stdin.take());
    let json = next_line().await?;
    child.wait().await?;
    serde_json::from_str(&json).map_err(|error| failed(error.to_string()))
}

async fn inject(cluster: &mut Cluster, fault: Fault, ids: &[u64]) -> Result<(), Error> {
    let id = ids[VICTIM];
    match fault {
        Fault::Isolated => cluster.links().isolate(VICTIM, id, Cut::Stall),
        Fault::CannotSend(cut) => cluster.links().cut(None, VICTIM, cut),
        Fault::CannotReceive(cut) => {
            for peer in 0..cluster.servers.len() {
                cluster.links().cut(Some(id), peer, cut);
            }
        }
        Fault::Hung(part) => cluster.servers[VICTIM].syncs().hang(part),
        Fault::Crash => cluster.servers[VICTIM].kill(),
        Fault::RollingRestart => {
            for server in &mut cluster.servers {
                server.stop();
                server.restart()?;
                sleep(RESTART_PAUSE).await;
            }
        }
        Fault::TunnelRestart => {
            cluster.links().stop_tunnel(VICTIM, id).await;
            sleep(TUNNEL_DOWNTIME).await;
            cluster.links().start_tunnel().await;
        }
        Fault::SlowLeader(wal, obstacle) => {
            place(cluster, obstacle, ids);
            let syncs = cluster.servers[VICTIM].syncs();
            match wal {
                SlowWal::Syncs(delay) => syncs.delay(WAL, delay),
                SlowWal::Stall(time) => {
                    syncs.hang(WAL);
                    sleep(time).await;
                    syncs.clear();
                }
            }
        }
    }
    Ok(())
}

fn place(cluster: &Cluster, obstacle: Obstacle, ids: &[u64]) {
    // Among equal followers, a Stele leader hands over to the one with the next higher ID.
    let mut followers = [1, 2];
    followers.sort_by_key(|index| ids[*index].wrapping_sub(ids[VICTIM]));
    let [successor, other] = followers;
    let separate = |one: usize, two: usize| {
        cluster.links().cut(Some(ids[one]), two, Cut::Stall);
        cluster.links().cut(Some(ids[two]), one, Cut::Stall);
    };
    match obstacle {
        Obstacle::FollowersApart => separate(successor, other),
        Obstacle::HungSuccessor => cluster.servers[successor].syncs().hang(DATABASE),
        Obstacle::VoterCutOff => separate(VICTIM, other),
    }
}
