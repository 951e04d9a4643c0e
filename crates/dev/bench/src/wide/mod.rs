//! The wide benchmark: every command of both tools and every call, beside etcd.
//!
//! A *case* is an entry of the tables in `wide/`. It gives one *row* for each output format, or for
//! each *access*, which is a way to reach the server. A row runs on a *site*: servers that were
//! restored from one snapshot. Each measurement is a *job* for a worker process.

mod calls;
mod fixture;
mod floor;
mod program;
mod rows;
mod site;
mod step;
mod summary;
pub mod worker;

use std::path::PathBuf;

use self::fixture::{Fixture, Size};
use self::rows::{Row, Tables};
use self::site::Sites;
use self::worker::Outcome;
use crate::Error;
use crate::args::Args;
use crate::pair::{Binaries, Side, order};
use crate::report::{Report, Table};

/// The options of `bench wide`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The data sets, each as KEYSxBYTES: the number of keys, and the size of a value.
    #[arg(long, value_delimiter = ',', default_values = ["1000x100", "1000x100000", "300000x100", "300000x1024"])]
    sizes: Vec<Size>,
    /// Number of times that each row is measured on each server.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Repeat an operation at most this many times in one measurement.
    #[arg(long, default_value_t = u32::MAX, hide_default_value = true, value_parser = clap::value_parser!(u32).range(1..))]
    max_repeats: u32,
    /// Print the names of the rows, and measure nothing.
    #[arg(long)]
    list: bool,
    /// Write all measurements to this file as JSON, after each size.
    #[arg(long)]
    json: Option<PathBuf>,
}

/// Measures the rows that match the filter at each size, and prints them with the worst first.
pub fn run(args: &Args, options: &Options) -> Result<(), Error> {
    let tables = Tables::read()?;
    let mut rows = tables.rows()?;
    rows.retain(|row| args.matches_filter(&row.name));
    if rows.is_empty() {
        return Err(Error::Wide("no row matches the filter".to_owned()));
    }
    if options.list {
        for row in &rows {
            println!("{}", row.name);
        }
        return Ok(());
    }
    let binaries = Binaries::find(args)?;
    let mut report = Report::new(args, &binaries);
    report.settings = format!("{} rounds", options.rounds);
    for size in &options.sizes {
        eprintln!("== {size}");
        let fixture = Fixture::create(&binaries, *size, &tables.setup)?;
        let mut sites = Sites::new(&binaries, &fixture);
        let mut table = summary::table(*size);
        for row in &rows {
            measure(options, &mut sites, row, &mut table);
        }
        rows.retain(|row| !row.case.ignores_size);
        report.tables.push(table);
        if let Some(path) = &options.json {
            std::fs::write(path, report.json())?;
        }
    }
    print!("{}{}", report.heading(), summary::markdown(&report.tables));
    match report.tables.iter().flat_map(|it| &it.failures).count() {
        0 => Ok(()),
        count => Err(Error::Wide(format!("{count} measurements failed"))),
    }
}

/// Adds all rounds of a row to the table, unless Stele's command does not have the row's format.
fn measure(options: &Options, sites: &mut Sites<'_>, row: &Row<'_>, table: &mut Table) {
    let repeats = row.repeats().min(options.max_repeats);
    for round in 0..options.rounds {
        // Stele goes first in the first round, because its tools decide which formats there are.
        for side in order(round + 1) {
            let cost = match sites.measure(row, side, repeats) {
                Ok(Outcome::NoSuchFormat) if side == Side::Ours && row.has_format() => return,
                outcome => outcome.and_then(Outcome::cost),
            };
            table.add(&row.name, side.label(), round, cost.map(summary::values));
        }
        if let Some(floor) = row.case.floor {
            let time = floor.measure(sites.fixture, row.sends_value(), repeats);
            let values = time.map(summary::floor_values);
            table.add(&row.name, summary::FLOOR, round, values);
        }
    }
}
