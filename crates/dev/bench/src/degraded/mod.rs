//! Degraded section: the availability of three members on slow disks, thin links and little CPU,
//! and with one failing member.
//!
//! A run mostly waits, so many clusters run at once, each driven by its own thread.

mod cells;
mod clients;
mod failover;
mod members;
mod run;
mod verdict;

use std::path::PathBuf;
use std::time::Duration;

use primitives::Mutex;

use self::cells::Cell;
use crate::Error;
use crate::args::Args;
use crate::pair::{Binaries, Side, order};
use crate::report::{OURS, Table};

/// Number of `--jobs` that a cluster with bulk traffic counts as.
const JOBS_PER_BULK_RUN: usize = 3;
/// Time between the starts of the first clusters, so that their setups do not all coincide.
const STAGGER: Duration = Duration::from_secs(1);

const NOTE: &str = "Three members under a lasting fault. The percentages are the requests that were served within 10 s. \
    *Lost*: leases that expired although their client kept renewing them. *Overdue*: whether an abandoned 10 s lease \
    is alive at the end. *Catch-up*: from `member add` until the new member serves a linearizable read; without a new \
    member, from the end of the load until all members have its writes. The wait ends 10 s after the load.";

/// Runs the cells that match the filter.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut tables = vec![
        failover::run(args, binaries)?,
        lasting_faults(args, binaries),
    ];
    tables.retain(|table| !table.runs.is_empty() || !table.failures.is_empty());
    Ok(tables)
}

fn lasting_faults(args: &Args, binaries: &Binaries) -> Table {
    let columns = verdict::METRICS.map(|metric| metric.column);
    let table = Mutex::new(Table::new("Degraded clusters", NOTE.to_owned(), &columns));
    let mut cells = cells::all();
    cells.retain(|cell| args.matches_filter(&cell.to_string()));
    // Bulk traffic runs apart, because it would slow down the disk and the CPU of the other cells.
    let (bulk, light): (Vec<Cell>, Vec<Cell>) =
        cells.iter().partition(|cell| cell.fault.has_bulk());
    run_cells(args, binaries, &light, args.jobs, &table);
    run_cells(args, binaries, &bulk, args.jobs / JOBS_PER_BULK_RUN, &table);
    let mut table = table.into_inner();
    let names: Vec<String> = cells.iter().map(Cell::to_string).collect();
    table
        .runs
        .sort_by_key(|run| names.iter().position(|name| *name == run.workload));
    for name in names {
        let reasons = verdict::reasons(&table, &verdict::METRICS, &name, OURS);
        if !reasons.is_empty() {
            table.behind.push((name, reasons.join("; ")));
        }
    }
    eprintln!("behind in {} of {} cells", table.behind.len(), cells.len());
    table
}

/// Runs up to `jobs` clusters at once. The two servers of a cell run at about the same time, and its
/// repetitions at different times.
fn run_cells(args: &Args, binaries: &Binaries, cells: &[Cell], jobs: usize, table: &Mutex<Table>) {
    let mut runs: Vec<(Cell, usize, Side)> = Vec::new();
    for round in 0..args.rounds() {
        runs.extend(
            cells
                .iter()
                .flat_map(|cell| order(round).map(|side| (*cell, round, side))),
        );
    }
    in_parallel(runs, jobs, |(cell, round, side)| {
        let name = cell.to_string();
        let logs = log_dir(args, &name, side.label(), round);
        let result = run::run(
            binaries.builder(side),
            cell,
            args.fault_time(),
            logs.as_deref(),
        );
        table.lock().add(&name, side.label(), round, result);
    });
}

/// Returns the directory for the logs of a run, if they are kept.
fn log_dir(args: &Args, cell: &str, subject: &str, round: usize) -> Option<PathBuf> {
    let words = cell.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let run = format!("{}-{}", subject.replace(' ', "-"), round + 1);
    Some(args.keep_logs.as_ref()?.join(words.join("-")).join(run))
}

/// Performs `runs` in their order, on up to `jobs` threads.
fn in_parallel<T: Send>(runs: Vec<T>, jobs: usize, perform: impl Fn(T) + Sync) {
    let threads = jobs.max(1).min(runs.len());
    let queue = Mutex::new(runs.into_iter());
    let work = || std::iter::from_fn(|| queue.lock().next()).for_each(&perform);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
            std::thread::sleep(STAGGER);
        }
    });
}
