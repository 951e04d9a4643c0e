//! Failovers: what etcd's Go client, with all endpoints, sees while one of three members fails.

mod cells;
mod run;

use primitives::Mutex;
use testkit::inject::links::Cut;
use testkit::interop;

use self::cells::{Cell, DATABASE, Fault, SUBJECTS};
use super::verdict::{self, Metric, metric};
use crate::Error;
use crate::args::Args;
use crate::pair::Binaries;
use crate::report::{BASE, OURS, Table};

/// Number of `--jobs` that a run counts as. A gap in writes is sensitive to a busy CPU.
const JOBS_PER_RUN: usize = 2;
/// After a crash of the leader, etcd's gap must be this many times Stele's.
const MIN_GAP_FACTOR: f64 = 5.0;
/// The gap that is allowed when the leader's database hangs, in seconds: two election timeouts.
/// etcd keeps that leader, so it has no gap, but it loses leases.
const HUNG_DATABASE_GAP_SECONDS: f64 = 2.0;
/// The failures that are tolerated when a tunnel restarts: one request that was in flight.
const TUNNEL_FAILURES: f64 = 1.0;

/// The tolerances cover one random election timeout.
const METRICS: [Metric; 6] = [
    metric("gap s", 2, false, 1.0),
    metric("late failures", 0, false, 30.0),
    metric("leases lost", 0, false, 0.0),
    metric("repeated puts", 0, false, 0.0),
    metric("all failures", 0, false, 30.0),
    metric("new terms", 0, false, 1.0),
];
const GAP_COLUMN: usize = 0;
const LATE_COLUMN: usize = 1;
const FAILURES_COLUMN: usize = 4;
/// The columns that must be 0 in every run of three Stele members.
const ZERO_COLUMNS: [usize; 3] = [LATE_COLUMN, 2, 3];

const NOTE: &str = "etcd's Go client sends 20 puts and 10 reads a second to three endpoints, with deadlines of 5 s, \
    and renews six leases of 10 s. *Gap*: the longest time without an acknowledged put. *Late failures*: of requests \
    that began at least 5 s after the fault. In *ours among go*, the failing member is Stele and the others are etcd.";

/// Runs the cells that match the filter.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Table, Error> {
    let mut subjects = SUBJECTS.to_vec();
    subjects.retain(|subject| !args.ours_only || subject.name == OURS);
    subjects.retain(|subject| !args.unmixed || subject.victim == subject.others);
    let names: Vec<&str> = subjects.iter().map(|subject| subject.name).collect();
    let columns = METRICS.map(|metric| metric.column);
    let table = Table::with_subjects("One failing member", NOTE.to_owned(), &columns, &names);
    let mut cells = cells::all();
    cells.retain(|cell| args.matches_filter(&cell.name));
    if cells.is_empty() {
        return Ok(table);
    }
    let load = interop::build_go_binary("steadyload")?;
    let (table, mut runs) = (Mutex::new(table), Vec::new());
    for round in 0..args.rounds() {
        for cell in &cells {
            runs.extend(subjects.iter().map(|subject| (cell, *subject, round)));
        }
    }
    super::in_parallel(runs, args.jobs / JOBS_PER_RUN, |(cell, subject, round)| {
        let logs = super::log_dir(args, &cell.name, subject.name, round);
        let run = || run::run(binaries, &load, cell, subject, args.failover_time(), logs);
        // The test kit panics on a timeout, which must not cost the other runs.
        let result =
            std::panic::catch_unwind(run).unwrap_or(Err(Error::TimedOut("a start or stop")));
        table.lock().add(&cell.name, subject.name, round, result);
    });
    let mut table = table.into_inner();
    table
        .runs
        .sort_by_key(|run| cells.iter().position(|cell| cell.name == run.workload));
    for cell in &cells {
        for subject in &names {
            let reasons = verdict::reasons(&table, &metrics_of(cell), &cell.name, subject);
            if !reasons.is_empty() {
                table
                    .behind
                    .push((format!("{}, {subject}", cell.name), reasons.join("; ")));
            }
        }
        table.violations.extend(missed_goals(&table, cell));
    }
    Ok(table)
}

/// Returns the metrics with the limits that apply to `cell`.
fn metrics_of(cell: &Cell) -> [Metric; 6] {
    let mut metrics = METRICS;
    match cell.fault {
        Fault::Hung(DATABASE) if cell.is_on_leader => {
            metrics[GAP_COLUMN].allowance = Some(HUNG_DATABASE_GAP_SECONDS);
        }
        Fault::TunnelRestart => metrics[FAILURES_COLUMN].tolerance = TUNNEL_FAILURES,
        _ => {}
    }
    metrics
}

fn missed_goals(table: &Table, cell: &Cell) -> Vec<String> {
    let (name, mut missed) = (&cell.name, Vec::new());
    for column in ZERO_COLUMNS {
        let values = table.values(name, OURS, column).into_iter();
        let worst = values.map(|(_, value)| value).fold(0.0, f64::max);
        // A member that loses only large packets seems healthy again after each redial.
        let is_expected = column == LATE_COLUMN
            && matches!(
                cell.fault,
                Fault::CannotSend(Cut::LargePackets) | Fault::CannotReceive(Cut::LargePackets)
            );
        if worst > 0.0 && !is_expected {
            missed.push(format!(
                "{name}: up to {worst} {}",
                METRICS[column].column.name
            ));
        }
    }
    let gaps = [OURS, BASE].map(|subject| table.median(name, subject, GAP_COLUMN));
    if let (Fault::Crash, true, [Some(ours), Some(base)]) = (cell.fault, cell.is_on_leader, gaps)
        && ours * MIN_GAP_FACTOR > base
    {
        missed.push(format!("{name}: a gap of {ours:.2} s, against {base:.2} s"));
    }
    missed
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether Stele is behind in the cell `name`, with these values in one column.
    fn is_behind(name: &str, column: usize, ours: f64, base: f64) -> bool {
        let cell = cells::all().into_iter().find(|it| it.name.ends_with(name));
        let mut table = Table::new("", String::new(), &METRICS.map(|metric| metric.column));
        for (subject, value) in [(OURS, ours), (BASE, base)] {
            let mut row = vec![None; METRICS.len()];
            row[column] = Some(value);
            table.add(name, subject, 0, Ok(row));
        }
        !verdict::reasons(&table, &metrics_of(&cell.unwrap()), name, OURS).is_empty()
    }

    #[test]
    fn only_a_leader_with_a_hung_database_may_have_a_gap_of_two_timeouts() {
        let hung = "leader has a hung database";
        assert!(!is_behind(hung, GAP_COLUMN, 2.0, 0.1));
        assert!(is_behind(hung, GAP_COLUMN, 2.1, 0.1));
        for other in ["follower has a hung database", "leader has a hung WAL"] {
            assert!(is_behind(other, GAP_COLUMN, 2.0, 0.1));
        }
    }

    #[test]
    fn few_failures_count_when_a_tunnel_restarts() {
        let tunnel = "leader has a tunnel that restarts";
        assert!(is_behind(tunnel, FAILURES_COLUMN, 2.0, 0.0));
        assert!(!is_behind("leader is isolated", FAILURES_COLUMN, 2.0, 0.0));
    }
}
