//! Simulator binary: runs new seeds until one fails, then shrinks its script.
//!
//! Usage: `sim [seconds] [first seed] [runs] [fault]`. `runs` limits the runs spent on shrinking.
//! Each seed gives a run of every family in [`generate::all_families`]. `fault` instead focuses every
//! run on one kind of fault or trial, by its name in scripts. `sim --play FILE` replays a script.
//! `sim --traces SEEDS` prints the hash of each run's trace, which a refactoring must not change.

// The time limit and the default first seed come from the real clock.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sim::exercise::Goal;
use sim::shrink::{shrink, simulate_catching_panics};
use sim::{Action, Report, Script, generate};

/// Default number of runs spent on shrinking a script.
const DEFAULT_SHRINK_RUNS: u64 = 300;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, file] = &arguments[..]
        && flag == "--play"
    {
        return replay_file(file);
    }
    let number = |at: usize| arguments.get(at).and_then(|text| text.parse::<u64>().ok());
    if arguments.first().is_some_and(|flag| flag == "--traces") {
        let Some(seeds) = number(1) else {
            eprintln!("usage: sim --traces SEEDS");
            return ExitCode::from(2);
        };
        return print_traces(seeds);
    }
    let seconds = number(0).unwrap_or(u64::MAX);
    let unix = SystemTime::now().duration_since(UNIX_EPOCH);
    let first = number(1).unwrap_or_else(|| unix.unwrap_or_default().as_nanos() as u64 >> 10);
    let runs = number(2).unwrap_or(DEFAULT_SHRINK_RUNS) as usize;
    let fault = arguments.get(3).map(|word| Action::from_name(word));
    if fault == Some(None) {
        eprintln!("no such fault");
        return ExitCode::from(2);
    }
    run(Duration::from_secs(seconds), first, runs, fault.flatten())
}

/// Prints the hashes of the traces of all families for the first `seeds` seeds, one line for each seed.
fn print_traces(seeds: u64) -> ExitCode {
    for seed in 0..seeds {
        print!("seed {seed}:");
        for script in generate::all_families(seed) {
            let report = simulate_catching_panics(&script);
            if !report.violations.is_empty() {
                println!(" {:#?}", report.violations);
                return ExitCode::FAILURE;
            }
            print!(" {:016x}", report.trace);
        }
        println!();
    }
    ExitCode::SUCCESS
}

/// Runs one script, with the members' logs on standard error.
fn replay_file(file: &str) -> ExitCode {
    logging::init();
    let text = std::fs::read_to_string(file).unwrap_or_default();
    match text.parse::<Script>() {
        Ok(script) => {
            let report = simulate_catching_panics(&script);
            logging::flush();
            println!("{report:#?}");
            ExitCode::from(u8::from(!report.violations.is_empty()))
        }
        Err(error) => {
            eprintln!("{file}: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(time_limit: Duration, first: u64, runs: usize, fault: Option<Action>) -> ExitCode {
    let start = Instant::now();
    let mut last_progress = Instant::now();
    let mut total = Report::default();
    let mut seeds_run = 0;
    let mut unreached = Goal::all();
    let scripts = (first..).flat_map(|seed| match fault {
        Some(fault) => vec![generate::focused_on(fault, seed)],
        None => generate::all_families(seed).into(),
    });
    for script in scripts {
        let seed = script.seed;
        let report = simulate_catching_panics(&script);
        seeds_run += 1;
        unreached.retain(|goal| !goal.is_reached(&report));
        total.completed += report.completed;
        total.changes += report.changes;
        total.faults += report.faults;
        total.starts += report.starts;
        total.transfers += report.transfers;
        total.elections += report.elections;
        total.corruption_shutdowns += report.corruption_shutdowns;
        total.repaired += report.repaired;
        total.old_logs += report.old_logs;
        total.downgrades += report.downgrades;
        total.wipes += report.wipes;
        total.trials += report.trials;
        total.joins += report.joins;
        let over = start.elapsed() >= time_limit;
        if over
            || !report.violations.is_empty()
            || last_progress.elapsed() > Duration::from_secs(10)
        {
            last_progress = Instant::now();
            println!(
                "{seeds_run} runs up to seed {seed}: {} operations, {} changes, {} faults, {} starts, {} snapshots sent, {} \
                 elections, {} records repaired, {} members stopped, {} old logs, {} downgrades, {} wipes, {} joins, {} trials",
                total.completed,
                total.changes,
                total.faults,
                total.starts,
                total.transfers,
                total.elections,
                total.repaired,
                total.corruption_shutdowns,
                total.old_logs,
                total.downgrades,
                total.wipes,
                total.joins,
                total.trials
            );
        }
        if !report.violations.is_empty() {
            println!("seed {seed}: {:#?}", report.violations);
            let shrunk = shrink(&script, runs);
            println!(
                "{shrunk}\n{:#?}",
                simulate_catching_panics(&shrunk).violations
            );
            return ExitCode::FAILURE;
        }
        if over {
            break;
        }
    }
    if fault.is_none() && !unreached.is_empty() {
        let names: Vec<String> = unreached.iter().map(Goal::to_string).collect();
        println!("not exercised in this time: {}", names.join(", "));
    }
    ExitCode::SUCCESS
}
