//! Plays new seeds until one fails, and makes a short script of that.
//!
//! `sim [seconds] [first seed] [runs] [fault]`, where so many runs may be spent on making a script shorter, and every run is
//! about one kind of fault if that is named as scripts do; `sim --play file` plays a script.

// The edge: how long it runs is real time, and seeds are new each time.
#![allow(clippy::disallowed_methods)]

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sim::shrink::{play_caught, shrink};
use sim::{Report, Script, What, generate};

/// Runs that a script may cost to shorten.
const SHRINK: u64 = 300;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, file] = &arguments[..]
        && flag == "--play"
    {
        return play_file(file);
    }
    let number = |at: usize| arguments.get(at).and_then(|text| text.parse::<u64>().ok());
    let seconds = number(0).unwrap_or(u64::MAX);
    let unix = SystemTime::now().duration_since(UNIX_EPOCH);
    let first = number(1).unwrap_or_else(|| unix.unwrap_or_default().as_nanos() as u64 >> 10);
    let runs = number(2).unwrap_or(SHRINK) as usize;
    let fault = arguments.get(3).map(|word| What::named(word));
    if fault == Some(None) {
        eprintln!("no such fault");
        return ExitCode::from(2);
    }
    run(Duration::from_secs(seconds), first, runs, fault.flatten())
}

/// Runs one script, with the members' logs on standard error.
fn play_file(file: &str) -> ExitCode {
    logging::init();
    let text = std::fs::read_to_string(file).unwrap_or_default();
    match text.parse::<Script>() {
        Ok(script) => {
            let report = play_caught(&script);
            logging::flush();
            println!("{report:#?}");
            ExitCode::from(u8::from(!report.broken.is_empty()))
        }
        Err(error) => {
            eprintln!("{file}: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(length: Duration, first: u64, runs: usize, fault: Option<What>) -> ExitCode {
    let (start, mut told) = (Instant::now(), Instant::now());
    let mut total = Report::default();
    let mut rounds = 0;
    for seed in first.. {
        let script = match fault {
            Some(fault) => generate::about(fault, seed),
            None => generate::script(seed),
        };
        let report = play_caught(&script);
        rounds += 1;
        total.answered += report.answered;
        total.changes += report.changes;
        total.faults += report.faults;
        total.starts += report.starts;
        total.transfers += report.transfers;
        total.elections += report.elections;
        total.condemned += report.condemned;
        total.repaired += report.repaired;
        total.old_logs += report.old_logs;
        total.downgrades += report.downgrades;
        let over = start.elapsed() >= length;
        if over || !report.broken.is_empty() || told.elapsed() > Duration::from_secs(10) {
            told = Instant::now();
            println!(
                "{rounds} rounds to seed {seed}: {} operations, {} changes, {} faults, {} starts, {} snapshots sent, {} \
                 elections, {} records repaired, {} members stopped, {} old logs, {} downgrades",
                total.answered,
                total.changes,
                total.faults,
                total.starts,
                total.transfers,
                total.elections,
                total.repaired,
                total.condemned,
                total.old_logs,
                total.downgrades
            );
        }
        if !report.broken.is_empty() {
            println!("seed {seed}: {:#?}", report.broken);
            let short = shrink(&script, runs);
            println!("{short}\n{:#?}", play_caught(&short).broken);
            return ExitCode::FAILURE;
        }
        if over {
            break;
        }
    }
    ExitCode::SUCCESS
}
