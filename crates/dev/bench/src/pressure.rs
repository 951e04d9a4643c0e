//! The loads of careless and well-behaved clients in the memory section: one by one and together, at two budgets.

use testkit::pressure::{self, Ending, Load, Outcome};

use crate::args::Args;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table, mib};

const COLUMNS: [Column; 10] = [
    Column::new("index MiB", 0),
    Column::new("before MiB", 0),
    Column::new("peak MiB", 0),
    Column::new("limit MiB", 0),
    Column::new("after MiB", 0),
    Column::new("modest errors", 0),
    Column::new("modest slowest ms", 0),
    Column::new("load served", 0),
    Column::new("load abandoned", 0),
    Column::new("load rejected", 0),
];

const NOTE: &str = "Each row is a new member. Sizes are anonymous resident memory, sampled every 2 ms. `index` is the \
    empty member plus 150 bytes per key; `before` also has the caches that storing the keys has filled. The limit is the \
    index plus twice the budget, and afterwards the heap must return to the index plus the budget. A modest client \
    beside the load sends small puts and gets over gRPC and JSON, puts of 1 MiB, lease renewals and health checks, and \
    has a watch. Every request of a well-behaved load must be served. A server is killed at 4 GiB.";

/// The values of `--memory-budget-bytes`, in MiB.
const BUDGETS_MIB: [u64; 2] = [64, 256];

/// Returns one table for each budget, and one for etcd, which has none. `--filter` sees names such
/// as `slow lists, 64 MiB` and `all together, etcd`.
pub fn run(args: &Args, binaries: &Binaries) -> Vec<Table> {
    let ours = BUDGETS_MIB.map(|mib| (Side::Ours, format!("{mib} MiB"), Some(mib << 20)));
    let configurations = ours
        .into_iter()
        .chain([(Side::Go, "etcd".to_owned(), None)]);
    let mut tables = Vec::new();
    for (side, label, budget) in configurations.filter(|(side, ..)| args.sides().contains(side)) {
        let title = format!("Memory under pressure: {label}");
        let mut table = Table::with_subjects(&title, NOTE.to_owned(), &COLUMNS, &[side.label()]);
        let loads = Load::CARELESS.into_iter().chain(Load::WELL_BEHAVED);
        let single = loads.map(|load| (load.name(), vec![load]));
        // The smallest budget has no room for all loads at once; see the manual's limits.
        let is_smallest = budget == Some(BUDGETS_MIB[0] << 20);
        let has_all = !is_smallest || args.filter.contains("all together");
        let all = has_all.then(|| ("all together", Load::CARELESS.to_vec()));
        let combined = [("first ten together", Load::COMBINED.to_vec())]
            .into_iter()
            .chain(all);
        for (name, loads) in single.chain(combined) {
            let name = format!("{name}, {label}");
            if !args.matches_filter(&name) {
                continue;
            }
            let outcome = pressure::measure(binaries.builder(side), budget, &loads);
            let violations: Vec<_> = outcome.iter().flat_map(violations).collect();
            let values = outcome.map(|outcome| row(&outcome)).map_err(Into::into);
            table.add(&name, side.label(), 0, values);
            for violation in violations {
                eprintln!("  {violation}");
                if side == Side::Ours {
                    table.violations.push(format!("{name}: {violation}"));
                }
            }
        }
        if !table.runs.is_empty() || !table.failures.is_empty() {
            tables.push(table);
        }
    }
    tables
}

fn violations(outcome: &Outcome) -> Vec<String> {
    let mut found = outcome.violations();
    if !outcome.has_returned() {
        found.push("the heap did not return to the index plus the budget".to_owned());
    }
    found
}

fn row(outcome: &Outcome) -> Vec<Option<f64>> {
    vec![
        Some(mib(outcome.index)),
        Some(mib(outcome.before)),
        Some(mib(outcome.peak)),
        outcome.limit().map(mib),
        Some(mib(outcome.after)),
        Some(outcome.errors.len() as f64),
        Some(outcome.slowest.as_secs_f64() * 1e3),
        Some(outcome.count(&Ending::Served) as f64),
        Some(outcome.count(&Ending::Abandoned) as f64),
        Some(outcome.count(&Ending::Rejected) as f64),
    ]
}
