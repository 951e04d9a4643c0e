//! Follower section: puts at a fixed rate while a follower stops, restarts and catches up.

use std::time::{Duration, Instant};

use testkit::{Cluster, Server};

use crate::args::Args;
use crate::cluster::{self, Mix};
use crate::load::Outcome;
use crate::pair::{Binaries, Side, order};
use crate::report::{Column, Table};
use crate::{Error, background, database, load};

const COLUMNS: [Column; 7] = [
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
        name: "p99.9 / quiet",
        digits: 1,
    },
    Column {
        name: "max ms",
        digits: 1,
    },
    Column {
        name: "failed",
        digits: 0,
    },
    Column {
        name: "caught up after, ms",
        digits: 0,
    },
];

/// Index of the p99.9 column.
const P999_COLUMN: usize = 2;

/// How the follower catches up, and the server flags that cause it.
const CATCH_UP_MODES: [(&str, &[&str]); 2] = [
    ("the log", &[]),
    (
        "a snapshot",
        &["--snapshot-count=500", "--snapshot-catchup-entries=100"],
    ),
];

/// Number of preloaded keys.
const KEY_COUNT: usize = 100_000;
/// Value size of the preloaded keys.
const VALUE_BYTES: usize = 256;
/// Pause after a cluster has been filled.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(2);

/// Runs the section on a Stele cluster and an etcd cluster.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = format!(
        "{} puts/s of 256 bytes in an open loop to the leader and one follower, with {} keys of {} bytes. The other \
         follower is stopped (SIGTERM) after a sixth of the time and restarted at half time. It catches up from the log \
         (default flags) or from a snapshot (`{}`). *Caught up*: from its start until it has every write that was there \
         at its start. `p99.9 / quiet` compares with the same cluster undisturbed.",
        args.cluster_rate,
        KEY_COUNT,
        VALUE_BYTES,
        CATCH_UP_MODES[1].1.join(" ")
    );
    let mut table = Table::new("A follower comes back", note, &COLUMNS);
    let runtime = tokio::runtime::Runtime::new()?;
    for (mode, flags) in CATCH_UP_MODES {
        for repetition in 0..args.rounds() {
            for side in order(repetition) {
                let mix = match side {
                    Side::Ours => cluster::OURS,
                    Side::Go => cluster::GO,
                };
                rows(args, &mut table, &runtime, mode, repetition, side, || {
                    prepare(&runtime, binaries, mix, flags)
                });
            }
        }
    }
    Ok(vec![table])
}

/// Measures one cluster, first undisturbed and then with a follower restart.
fn rows(
    args: &Args,
    table: &mut Table,
    runtime: &tokio::runtime::Runtime,
    mode: &str,
    repetition: usize,
    side: Side,
    cluster: impl FnOnce() -> Result<Cluster, Error>,
) {
    let quiet = format!("quiet (flags of: {mode})");
    let disturbed = format!("a follower stops, starts, catches up from {mode}");
    let mut cluster = match cluster() {
        Ok(cluster) => cluster,
        Err(error) => return table.add(&quiet, side.label(), repetition, Err(error)),
    };
    let endpoints = [cluster.servers[0].endpoint(), cluster.servers[1].endpoint()];
    let result = load::run(&endpoints, args.cluster_rate, args.tail_time());
    table.add(
        &quiet,
        side.label(),
        repetition,
        result.map(|outcome| values(&outcome, None, None)),
    );
    let idle = table.median(&quiet, side.label(), P999_COLUMN);
    let time = args.tail_time() * 3;
    let (remaining, restarted) = cluster.servers.split_at_mut(2);
    let result = std::thread::scope(|scope| {
        let load = scope.spawn(|| load::run(&endpoints, args.cluster_rate, time));
        let catch_up_time = restart_follower(runtime, &remaining[0], &mut restarted[0], time);
        let outcome = load.join().map_err(|_| Error::ServerExited)??;
        Ok(values(&outcome, idle, Some(catch_up_time?)))
    });
    table.add(&disturbed, side.label(), repetition, result);
}

fn values(
    outcome: &Outcome,
    idle: Option<f64>,
    catch_up_time: Option<Duration>,
) -> Vec<Option<f64>> {
    vec![
        Some(outcome.millis(50.0)),
        Some(outcome.millis(99.0)),
        Some(outcome.millis(99.9)),
        idle.map(|idle| outcome.millis(99.9) / idle),
        Some(outcome.latency.max() as f64 / 1000.0),
        Some(outcome.failed as f64),
        catch_up_time.map(|catch_up_time| catch_up_time.as_secs_f64() * 1000.0),
    ]
}

fn prepare(
    runtime: &tokio::runtime::Runtime,
    binaries: &Binaries,
    mix: Mix,
    flags: &[&str],
) -> Result<Cluster, Error> {
    let cluster = cluster::start(runtime, binaries, mix, flags)?;
    let endpoint = cluster.servers[0].endpoint();
    runtime.block_on(database::fill(
        &endpoint,
        background::PREFIX,
        KEY_COUNT,
        VALUE_BYTES,
    ))?;
    // Keep the disk writes that follow the fill out of the measurement.
    std::thread::sleep(SETTLE_TIME);
    Ok(cluster)
}

/// Stops a member for a third of `time`, restarts it and returns how long it took to catch up.
fn restart_follower(
    runtime: &tokio::runtime::Runtime,
    leader: &Server,
    member: &mut Server,
    time: Duration,
) -> Result<Duration, Error> {
    std::thread::sleep(time / 6);
    member.stop();
    std::thread::sleep(time / 3);
    let missed = runtime.block_on(database::revision(&leader.endpoint()))?;
    let start = Instant::now();
    member.restart()?;
    loop {
        let current = runtime.block_on(database::revision(&member.endpoint()));
        if matches!(current, Ok(revision) if revision >= missed) {
            return Ok(start.elapsed());
        }
        if start.elapsed() > CATCH_UP_TIMEOUT {
            return Err(current.map_or_else(|error| error, |_| Error::ServerExited));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}
