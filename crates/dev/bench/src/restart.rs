//! Restart section: startup time and memory with many keys.

use std::time::{Duration, Instant};

use testkit::Server;

use crate::args::Args;
use crate::pair::{Binaries, order};
use crate::report::{Column, Table};
use crate::{Error, database, process};

const COLUMNS: [Column; 4] = [
    Column {
        name: "until a linearizable read is answered, ms",
        digits: 0,
    },
    Column {
        name: "CPU ms until then",
        digits: 0,
    },
    Column {
        name: "RSS MiB then",
        digits: 0,
    },
    Column {
        name: "RSS MiB after the fill",
        digits: 0,
    },
];

const VALUE_BYTES: usize = 512;
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Restarts are quick, so they get more repetitions than other sections.
const EXTRA_REPETITIONS: usize = 2;

/// Fills both servers, then restarts them in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let keys = args.restart_keys();
    let note = format!(
        "{keys} keys of {VALUE_BYTES} bytes, files in the page cache, after a clean shutdown and after SIGKILL."
    );
    let mut table = Table::new("Restart", note, &COLUMNS);
    let mut pair = binaries.start_both()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let mut filled = Vec::new();
    for side in order(0) {
        let server = pair.get(side);
        runtime.block_on(database::fill(
            &server.endpoint(),
            "restart/",
            keys,
            VALUE_BYTES,
        ))?;
        filled.push((side, process::sample(server.pid())?.rss));
    }
    for (name, clean) in [
        ("start after a clean end", true),
        ("start after SIGKILL", false),
    ] {
        for repetition in 0..args.rounds() + EXTRA_REPETITIONS {
            for side in order(repetition) {
                let rss = filled
                    .iter()
                    .find(|(of, _)| *of == side)
                    .map(|(_, rss)| *rss);
                let result = measure(&runtime, pair.get_mut(side), clean).map(|mut values| {
                    values.push(rss.map(|rss| rss as f64 / f64::from(1 << 20)));
                    values
                });
                table.add(name, side.label(), repetition, result);
            }
        }
    }
    Ok(vec![table])
}

fn measure(
    runtime: &tokio::runtime::Runtime,
    server: &mut Server,
    clean: bool,
) -> Result<Vec<Option<f64>>, Error> {
    if clean {
        server.stop();
    } else {
        server.kill();
    }
    let endpoint = server.endpoint();
    let start = Instant::now();
    server.restart()?;
    runtime.block_on(database::wait_for_reads(&endpoint, START_TIMEOUT))?;
    let elapsed = start.elapsed();
    let sample = process::sample(server.pid())?;
    Ok(vec![
        Some(elapsed.as_secs_f64() * 1000.0),
        Some(sample.cpu.as_secs_f64() * 1000.0),
        Some(sample.rss as f64 / f64::from(1 << 20)),
    ])
}
