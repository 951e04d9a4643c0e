//! Latency of puts while something heavy goes on beside them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use testkit::Server;

use crate::args::Args;
use crate::background::{self, Backups, Work};
use crate::pair::{Pair, Programs, Side, order};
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

/// After this etcd has removed the logs of the fill, which holds up the disk for everybody.
const PURGED: Duration = Duration::from_secs(35);
/// How long servers have to use next to no CPU before the next measurement.
const REST: Duration = Duration::from_secs(1);
/// How long to wait for that.
const REST_LIMIT: Duration = Duration::from_mins(2);

/// Where p99.9 stands among the columns.
const P999: usize = 2;

/// Puts at a fixed rate on both servers in turn, once per kind of background work and round.
pub fn run(args: &Args, programs: &Programs) -> Result<Vec<Table>, Error> {
    let note = format!(
        "{} puts/s of 256 bytes in an open loop beside {} keys of {} bytes; latency counts from the moment a put \
         was due. CPU is the server's for everything, divided by the puts. `p99.9 / idle` compares with the same \
         server's row *nothing*.",
        args.rate,
        args.tail_keys,
        background::VALUE
    );
    let mut table = Table::new("Tails", note, &COLUMNS);
    let pair = programs.start_both()?;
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
            background::VALUE,
        );
        runtime.block_on(filling)?;
    }
    std::thread::sleep(PURGED);
    for work in Work::ALL.into_iter().filter(|work| args.wants(work.name())) {
        for round in 0..args.rounds() {
            for side in order(round) {
                wait_for_rest(&pair)?;
                let idle = table.median(Work::Nothing.name(), side.label(), P999);
                let dir = tempfile::tempdir()?;
                let backups = Backups {
                    etcdctl: programs.of(side).with_file_name("etcdctl"),
                    dir: dir.path().to_owned(),
                };
                let result = measure(args, &runtime, pair.get(side), work, backups, idle);
                table.add(work.name(), side.label(), round, result);
            }
        }
    }
    Ok(vec![table])
}

/// Waits until neither server has anything left to do: what one of them was asked for goes on when nobody waits for it,
/// and would be measured with the other.
fn wait_for_rest(pair: &Pair) -> Result<(), Error> {
    let cpu = || {
        let used = |side| Ok::<_, Error>(process::sample(pair.get(side).pid())?.cpu);
        Ok::<_, Error>(used(Side::Ours)? + used(Side::Go)?)
    };
    let end = Instant::now() + REST_LIMIT;
    let mut before = cpu()?;
    while Instant::now() < end {
        std::thread::sleep(REST);
        let now = cpu()?;
        let mut pids = [&pair.ours, &pair.go].into_iter().filter_map(Server::pid);
        if now.saturating_sub(before) < REST / 20 && !pids.any(process::holds_removed_files) {
            break;
        }
        before = now;
    }
    // What they have removed costs the disk something when the file system writes its journal.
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
    let beside = {
        let (endpoint, done) = (endpoint.clone(), std::sync::Arc::clone(&done));
        runtime.spawn(async move { work.run(&endpoint, &backups, &done).await })
    };
    let before = process::sample(server.pid())?;
    let start = Instant::now();
    let outcome = load::run(&[endpoint], args.rate, args.tail_time());
    let took = start.elapsed().as_secs_f64();
    let after = process::sample(server.pid())?;
    // It works until it is stopped; if it has ended, it failed.
    if beside.is_finished() {
        runtime.block_on(beside).map_err(|_| Error::Ended)??;
        return Err(Error::Ended);
    }
    beside.abort();
    // A tool that it has started ends before its files go.
    let _ = runtime.block_on(beside);
    let outcome = outcome?;
    let puts = f64::from(args.rate) * args.tail_time().as_secs_f64();
    // A server that answered nothing has no latency.
    let answered = |value: f64| (!outcome.latency.is_empty()).then_some(value);
    Ok(vec![
        answered(outcome.millis(50.0)),
        answered(outcome.millis(99.0)),
        answered(outcome.millis(99.9)),
        idle.filter(|_| work != Work::Nothing)
            .and_then(|idle| answered(outcome.millis(99.9) / idle)),
        answered(outcome.latency.max() as f64 / 1000.0),
        Some(outcome.failed as f64),
        Some(after.cpu_since(&before).as_secs_f64() * 1e6 / puts),
        Some(after.rss as f64 / f64::from(1 << 20)),
        (work != Work::Nothing).then(|| done.load(Ordering::Relaxed) as f64 / took),
    ])
}
