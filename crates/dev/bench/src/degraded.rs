//! Degraded section: the saved scenarios of the twin search, as tables.

use std::collections::BTreeMap;

use crate::Error;
use crate::args::Args;
use crate::report::{BASE, Column, OURS, Table};
use crate::twin::judge::{self, Harm, Outcome, Pair, Verdict};
use crate::twin::scenario::{FaultKind, Scenario};
use crate::twin::{Lab, file};

const LASTING: &str = include_str!("../scenarios/lasting.yaml");
const FAILOVERS: &str = include_str!("../scenarios/failovers.yaml");

/// After a crash of the leader, etcd's gap must be this many times Stele's.
const MIN_GAP_FACTOR: f64 = 5.0;

/// A column, and its value in a run.
type Figure = (Column, fn(&Outcome) -> f64);

const FIGURES: [Figure; 9] = [
    (Column::new("puts %", 1), |it| it.puts_served),
    (Column::new("reads %", 1), |it| it.reads_served),
    (Column::new("all failures", 0), |it| {
        it.get(Harm::FailedRequests)
    }),
    (Column::new("late failures", 0), |it| {
        it.late_failures as f64
    }),
    (Column::new("gap s", 2), |it| it.get(Harm::Gap)),
    (Column::new("new terms", 0), |it| it.get(Harm::NewTerms)),
    (Column::new("leases lost", 0), |it| it.get(Harm::LostLeases)),
    (Column::new("leases overdue", 0), |it| {
        it.get(Harm::OverdueLeases)
    }),
    (Column::new("catch-up s", 1), |it| it.get(Harm::CatchUp)),
];

const NOTE: &str = "The scenarios of `crates/dev/bench/scenarios`, with etcd's Go client and deadlines of 5 s. \
    *Late failures*: of requests that began at least 5 s after the fault. `docs/internals/testing.md` explains the others.";

/// Runs the scenarios that match the filter.
pub fn run(args: &Args) -> Result<Vec<Table>, Error> {
    let mut scenarios = all(args.unmixed)?;
    scenarios.retain(|scenario| args.matches_filter(&scenario.name));
    let columns = FIGURES.map(|(column, _)| column);
    let mut table = Table::new("Degraded clusters", NOTE.to_owned(), &columns);
    let mut pairs: BTreeMap<usize, Vec<Pair>> = BTreeMap::new();
    let rounds = std::iter::repeat_n(&scenarios, args.rounds()).flatten();
    Lab::new(args)?.run_all(rounds.cloned(), |number, scenario, pair| {
        let round = number / scenarios.len();
        for (subject, outcome) in [(OURS, &pair.ours), (BASE, &pair.etcd)] {
            table.add(&scenario.name, subject, round, row(outcome));
        }
        pairs
            .entry(number % scenarios.len())
            .or_default()
            .push(pair);
    });
    table
        .runs
        .sort_by_key(|run| scenarios.iter().position(|it| it.name == run.workload));
    for (scenario, pairs) in scenarios.iter().zip(pairs.values()) {
        let name = &scenario.name;
        let verdict = judge::judge(scenario, pairs);
        match verdict {
            Verdict::Broken(_) => table.violations.push(format!("{name}: {verdict}")),
            Verdict::Undecided(_) => table.failures.push(format!("{name}: {verdict}")),
            Verdict::Worse(_) => table.behind.push((name.clone(), verdict.to_string())),
            Verdict::Passed(_) => {}
        }
        let missed = missed_goals(&table, scenario);
        table.violations.extend(missed);
    }
    Ok(vec![table])
}

/// Returns the saved scenarios. Each failover also runs with its failing member among two of the
/// other kind.
fn all(is_unmixed: bool) -> Result<Vec<Scenario>, Error> {
    let mut all = Vec::new();
    for scenario in file::parse(FAILOVERS)? {
        let victim = scenario.faults[0].members[0];
        let mixed = |name: &str, is_victim_etcd: bool| Scenario {
            name: format!("{}, {name}", scenario.name),
            etcd_members: (0..scenario.voters)
                .filter(|it| (*it == victim) == is_victim_etcd)
                .collect(),
            ..scenario.clone()
        };
        let mixed = [mixed("ours among go", false), mixed("go among ours", true)];
        all.push(scenario);
        all.extend(mixed.into_iter().filter(|_| !is_unmixed));
    }
    all.extend(file::parse(LASTING)?);
    Ok(all)
}

fn row(outcome: &Outcome) -> Result<Vec<Option<f64>>, Error> {
    if outcome.get(Harm::Incomplete) > 0.0 {
        return Err(Error::Scenario(outcome.notes[0].clone()));
    }
    if outcome.is_saturated {
        return Err(Error::Scenario(judge::SATURATED.to_owned()));
    }
    Ok(FIGURES
        .iter()
        .map(|(_, value)| Some(value(outcome)))
        .collect())
}

/// Checks the goals of a failover among Stele members, which go beyond doing as well as etcd.
fn missed_goals(table: &Table, scenario: &Scenario) -> Vec<String> {
    let name = &scenario.name;
    let fault = &scenario.faults[0];
    if !name.starts_with("failover:") || !scenario.etcd_members.is_empty() {
        return Vec::new();
    }
    let index = |column: &str| {
        FIGURES
            .iter()
            .position(|(it, _)| it.name == column)
            .expect("a column")
    };
    // A member that loses only large packets seems healthy again after each redial.
    let may_fail_late = matches!(
        fault.kind,
        FaultKind::CannotSendLarge | FaultKind::CannotReceiveLarge
    );
    let mut missed = Vec::new();
    for column in ["leases lost", "late failures"]
        .into_iter()
        .take(if may_fail_late { 1 } else { 2 })
    {
        let values = table.values(name, OURS, index(column)).into_iter();
        let worst = values.map(|(_, value)| value).fold(0.0, f64::max);
        missed.extend((worst > 0.0).then(|| format!("{name}: up to {worst} {column}")));
    }
    let gaps = [OURS, BASE].map(|subject| table.median(name, subject, index("gap s")));
    if let (FaultKind::Crash, [0], [Some(ours), Some(base)]) =
        (fault.kind, &fault.members[..], gaps)
        && ours * MIN_GAP_FACTOR > base
    {
        missed.push(format!("{name}: a gap of {ours:.2} s, against {base:.2} s"));
    }
    missed
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn saved_scenarios_can_run_and_have_distinct_names() {
        let all = all(false).unwrap();
        assert!(
            all.iter()
                .all(|it| it.problem().is_none() && !it.faults.is_empty())
        );
        let names: BTreeSet<&str> = all.iter().map(|it| &*it.name).collect();
        assert_eq!(names.len(), all.len());
    }

    #[test]
    fn crash_of_the_leader_must_cost_a_fifth_of_etcds_gap() {
        let scenarios = all(true).unwrap();
        let crash = scenarios
            .iter()
            .find(|it| it.name == "failover: leader crashes")
            .unwrap();
        for (gap, missed) in [(0.1, 0), (0.5, 1)] {
            let mut table = Table::new("", String::new(), &FIGURES.map(|(column, _)| column));
            let pair = judge::tests::pair(Harm::Gap, gap, 1.5);
            table.add(&crash.name, OURS, 0, row(&pair.ours));
            table.add(&crash.name, BASE, 0, row(&pair.etcd));
            assert_eq!(missed_goals(&table, crash).len(), missed);
        }
    }
}
