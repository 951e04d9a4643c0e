//! Tails section: tail latency of puts during heavy background work.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use testkit::Server;

use crate::args::Args;
use crate::background::{self, Backups, Work};
use crate::pair::{Binaries, Pair, Side, order};
use crate::report::{Column, Table};
use crate::{Error, database, load, process};

const COLUMNS: [Column; 9] = [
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
        name: "p99.9 / idle",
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
        name: "CPU µs/put",
        digits: 0,
    },
    Column {
        name: "RSS MiB",
        digits: 0,
    },
    Column {
        name: "pieces of background work/s",
        digits: 2,
    },
];

/// Time until etcd has purged the WAL files of the fill, which stalls the disk for both servers.
const WAL_PURGE_DELAY: Duration = Duration::from_secs(35);
/// A fill of up to this size stays well within the five WAL files that etcd keeps.
const MAX_UNPURGED_BYTES: usize = 128 << 20;
/// How long the servers must use almost no CPU before the next measurement.
const IDLE_WINDOW: Duration = Duration::from_secs(1);
/// Maximum time to wait for the servers to become idle.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// Index of the p99.9 column.
const P999_COLUMN: usize = 2;

/// Sends puts at a fixed rate to both servers in turn, for each kind of background work and
/// repetition.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = format!(
        "{} puts/s of 256 bytes in an open loop with {} keys of {} bytes; latency counts from the moment a put \
         was due. CPU is the server's total, divided by the puts. `p99.9 / idle` compares with the same \
         server's row *nothing*.",
        args.rate,
        args.tail_keys,
        background::VALUE_BYTES
    );
    let mut table = Table::new("Tails", note, &COLUMNS);
    let pair = binaries.start_both()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    for side in order(0) {
        let endpoint = pair.get(side).endpoint();
        let filling = database::fill(
            &endpoint,
            background::PREFIX,
            args.tail_keys,
            background::VALUE_BYTES,
        );
        runtime.block_on(filling)?;
    }
    if args.tail_keys * background::VALUE_BYTES > MAX_UNPURGED_BYTES {
        std::thread::sleep(WAL_PURGE_DELAY);
    }
    for work in Work::ALL
        .into_iter()
        .filter(|work| args.matches_filter(work.name()))
    {
        for repetition in 0..args.rounds() {
            for side in order(repetition) {
                wait_until_idle(&pair)?;
                let idle = table.median(Work::Nothing.name(), side.label(), P999_COLUMN);
                let dir = tempfile::tempdir()?;
                let backups = Backups {
                    etcdctl: binaries.of(side).with_file_name("etcdctl"),
                    dir: dir.path().to_owned(),
                };
                let result = measure(args, &runtime, pair.get(side), work, backups, idle);
                table.add(work.name(), side.label(), repetition, result);
            }
        }
    }
    Ok(vec![table])
}

/// Waits until both servers are idle. Work continues after its request is cancelled, and would
/// distort the other server's measurement.
fn wait_until_idle(pair: &Pair) -> Result<(), Error> {
    let cpu = || {
        let used = |side| Ok::<_, Error>(process::sample(pair.get(side).pid())?.cpu);
        Ok::<_, Error>(used(Side::Ours)? + used(Side::Go)?)
    };
    let deadline = Instant::now() + IDLE_TIMEOUT;
    let mut before = cpu()?;
    while Instant::now() < deadline {
        std::thread::sleep(IDLE_WINDOW);
        let now = cpu()?;
        let mut pids = [&pair.ours, &pair.go].into_iter().filter_map(Server::pid);
        if now.saturating_sub(before) < IDLE_WINDOW / 20 && !pids.any(process::holds_removed_files)
        {
            break;
        }
        before = now;
    }
    // Flush the journal now, so that deleted files do not cost disk time during the measurement.
    rustix::fs::sync();
    Ok(())
}

fn measure(
    args: &Args,
    runtime: &tokio::runtime::Runtime,
    server: &Server,
    work: Work,
    backups: Backups,
    idle: Option<f64>,
) -> Result<Vec<Option<f64>>, Error> {
    let endpoint = server.endpoint();
    let done = std::sync::Arc::new(AtomicU64::new(0));
    let background_task = {
        let endpoint = endpoint.clone();
        let done = std::sync::Arc::clone(&done);
        runtime.spawn(async move { work.run(&endpoint, &backups, &done).await })
    };
    let before = process::sample(server.pid())?;
    let start = Instant::now();
    let outcome = load::run(&[endpoint], args.rate, args.tail_time());
    let elapsed = start.elapsed().as_secs_f64();
    let after = process::sample(server.pid())?;
    // Background work runs until it is aborted, so finishing early means that it failed.
    if background_task.is_finished() {
        runtime
            .block_on(background_task)
            .map_err(|_| Error::ServerExited)??;
        return Err(Error::ServerExited);
    }
    background_task.abort();
    // Wait for the task, so that any tool it started is killed before its files are deleted.
    let _ = runtime.block_on(background_task);
    let outcome = outcome?;
    let puts = f64::from(args.rate) * args.tail_time().as_secs_f64();
    // A server that never responded has no latency.
    let if_any_response = |value: f64| (!outcome.latency.is_empty()).then_some(value);
    Ok(vec![
        if_any_response(outcome.millis(50.0)),
        if_any_response(outcome.millis(99.0)),
        if_any_response(outcome.millis(99.9)),
        idle.filter(|_| work != Work::Nothing)
            .and_then(|idle| if_any_response(outcome.millis(99.9) / idle)),
        if_any_response(outcome.latency.max() as f64 / 1000.0),
        Some(outcome.failed as f64),
        Some(after.cpu_since(&before).as_secs_f64() * 1e6 / puts),
        Some(after.rss as f64 / f64::from(1 << 20)),
        (work != Work::Nothing).then(|| done.load(Ordering::Relaxed) as f64 / elapsed),
    ])
}
