//! Memory section: memory use of idle servers.

use std::time::Duration;

use crate::args::Args;
use crate::background::{PREFIX, VALUE_BYTES};
use crate::pair::{Binaries, Pair, order};
use crate::report::{Column, Table};
use crate::{Error, database, process};

const COLUMNS: [Column; 2] = [
    Column {
        name: "RSS MiB",
        digits: 0,
    },
    Column {
        name: "without mapped files",
        digits: 0,
    },
];

/// Number of keys per list page, as Kubernetes requests them.
const KEYS_PER_PAGE: usize = 10_000;

/// Takes both servers through the same phases, and measures their memory after an idle period in
/// each.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let (keys, idle_time) = (args.restart_keys(), args.idle_time());
    let note = format!(
        "{keys} keys of {VALUE_BYTES} bytes; each row after {idle_time:?} without a request."
    );
    let mut table = Table::new("Memory at rest", note, &COLUMNS);
    let mut pair = binaries.start_both()?;
    let runtime = tokio::runtime::Runtime::new()?;
    measure_idle(&mut table, "empty", &pair, idle_time);
    for side in order(0) {
        runtime.block_on(database::fill(
            &pair.get(side).endpoint(),
            PREFIX,
            keys,
            VALUE_BYTES,
        ))?;
    }
    measure_idle(&mut table, "all keys written", &pair, idle_time);
    for side in order(0) {
        runtime.block_on(read_all(&pair.get(side).endpoint(), keys))?;
    }
    measure_idle(&mut table, "all keys read", &pair, idle_time);
    for side in order(0) {
        pair.get_mut(side).stop();
        pair.get_mut(side).restart()?;
    }
    measure_idle(&mut table, "started again", &pair, idle_time);
    Ok(vec![table])
}

async fn read_all(endpoint: &str, keys: usize) -> Result<(), Error> {
    let client = database::connect(endpoint).await?;
    for first in (0..keys).step_by(KEYS_PER_PAGE) {
        database::list_discarding(&client, PREFIX, first..first + KEYS_PER_PAGE).await?;
    }
    Ok(())
}

fn measure_idle(table: &mut Table, name: &str, pair: &Pair, idle_time: Duration) {
    std::thread::sleep(idle_time);
    let mib = |bytes: u64| Some(bytes as f64 / f64::from(1 << 20));
    for side in order(0) {
        let sample = process::sample(pair.get(side).pid());
        let values = sample.map(|sample| vec![mib(sample.rss), mib(sample.anonymous)]);
        table.add(name, side.label(), 0, values);
    }
}
