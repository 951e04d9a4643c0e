//! Throughput section: closed loops on one member with etcd's `benchmark` tool.

use crate::args::Args;
use crate::pair::{Binaries, Pair, Side, order};
use crate::report::{Column, Table};
use crate::workload::{self, Target, Workload};
use crate::{Error, database};

const COLUMNS: [Column; 7] = [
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
        name: "CPU µs/op",
        digits: 1,
    },
    Column {
        name: "RSS MiB",
        digits: 0,
    },
    Column {
        name: "KiB written/op",
        digits: 2,
    },
];

const WORKLOADS: [Workload; 8] = [
    workload::SEQUENTIAL_PUT,
    workload::PUT,
    workload::TXN,
    workload::LINEARIZABLE,
    workload::SERIALIZABLE,
    workload::LIST,
    workload::KEEPALIVE,
    workload::WATCH,
];

/// Runs all workloads on both servers in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = "Load: upstream's `benchmark` tool, one member, values of 256 bytes unless said otherwise. \
        CPU is the server's user and system time. Each row of a watch is an event delivered.";
    let mut table = Table::new("Throughput", note.to_owned(), &COLUMNS);
    let pair = binaries.start_both()?;
    prepare(&pair)?;
    for workload in WORKLOADS.iter().filter(|w| args.matches_filter(w.name)) {
        compare(args, &mut table, workload, workload.name, &|side| {
            target(&pair, side)
        });
    }
    Ok(vec![table])
}

/// Writes the keys that the read workloads need.
fn prepare(pair: &Pair) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    for side in order(0) {
        let endpoint = pair.get(side).endpoint();
        runtime.block_on(async {
            database::fill(&endpoint, "list/", 1000, 1024).await?;
            database::put(&endpoint, "one", database::value(1, 256)).await
        })?;
    }
    Ok(())
}

fn target(pair: &Pair, side: Side) -> Target {
    Target {
        endpoints: pair.get(side).endpoint(),
        pids: vec![pair.get(side).pid()],
        flags: Vec::new(),
    }
}

/// Runs one workload on both sides in turn, and adds the results to a table with this section's
/// columns.
pub fn compare(
    args: &Args,
    table: &mut Table,
    workload: &Workload,
    name: &str,
    target: &dyn Fn(Side) -> Target,
) {
    // Both get the same work, sized by the slower one.
    let mut total = u64::MAX;
    for side in order(0) {
        match target(side).calibrate(workload, args.run_time()) {
            Ok(own) => total = total.min(own),
            Err(error) => return table.add(name, side.label(), 0, Err(error)),
        }
    }
    for repetition in 0..args.rounds() {
        for side in order(repetition) {
            let result = target(side).measure(workload, total).map(|measured| {
                let mut values = measured.rate_and_latencies();
                values.push(Some(measured.cpu.iter().sum()));
                values.push(Some(measured.rss));
                values.push(Some(measured.written));
                values
            });
            table.add(name, side.label(), repetition, result);
        }
    }
}

/// Returns the columns that [`compare`] fills.
pub fn columns() -> &'static [Column] {
    &COLUMNS
}
