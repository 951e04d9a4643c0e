//! Memory of servers that nobody asks for anything.

use std::time::Duration;

use crate::args::Args;
use crate::background::{PREFIX, VALUE};
use crate::pair::{Pair, Programs, order};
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

/// Keys in one answer, as Kubernetes asks for them.
const PAGE: usize = 10_000;

/// Takes both servers through the same life, with a rest before each look.
pub fn run(args: &Args, programs: &Programs) -> Result<Vec<Table>, Error> {
    let (keys, rest) = (args.restart_keys(), args.rest_time());
    let note = format!("{keys} keys of {VALUE} bytes; each row after {rest:?} without a request.");
    let mut table = Table::new("Memory at rest", note, &COLUMNS);
    let mut pair = programs.start_both()?;
    let runtime = tokio::runtime::Runtime::new()?;
    look(&mut table, "empty", &pair, rest);
    for side in order(0) {
        runtime.block_on(database::fill(
            &pair.get(side).endpoint(),
            PREFIX,
            keys,
            VALUE,
        ))?;
    }
    look(&mut table, "all keys written", &pair, rest);
    for side in order(0) {
        runtime.block_on(read_all(&pair.get(side).endpoint(), keys))?;
    }
    look(&mut table, "all keys read", &pair, rest);
    for side in order(0) {
        pair.get_mut(side).stop();
        pair.get_mut(side).restart()?;
    }
    look(&mut table, "started again", &pair, rest);
    Ok(vec![table])
}

async fn read_all(endpoint: &str, keys: usize) -> Result<(), Error> {
    let client = database::connect(endpoint).await?;
    for first in (0..keys).step_by(PAGE) {
        database::list_discarding(&client, PREFIX, first..first + PAGE).await?;
    }
    Ok(())
}

fn look(table: &mut Table, name: &str, pair: &Pair, rest: Duration) {
    std::thread::sleep(rest);
    let mib = |bytes: u64| Some(bytes as f64 / f64::from(1 << 20));
    for side in order(0) {
        let sample = process::sample(pair.get(side).pid());
        let values = sample.map(|sample| vec![mib(sample.rss), mib(sample.anonymous)]);
        table.add(name, side.label(), 0, values);
    }
}
