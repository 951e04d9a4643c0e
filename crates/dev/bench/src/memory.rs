//! Memory section: memory use under pressure and at rest.

use std::time::Duration;

use testkit::Server;

use crate::args::Args;
use crate::background::{PREFIX, VALUE_BYTES};
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table, mib};
use crate::{Error, database, pressure, process};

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

/// Runs the loads of careless clients, and then the measurement at rest.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut tables = pressure::run(args, binaries);
    if args.matches_filter("at rest") {
        tables.push(at_rest(args, binaries)?);
    }
    Ok(tables)
}

/// Takes the servers through the same phases, and measures their memory after an idle period in
/// each.
fn at_rest(args: &Args, binaries: &Binaries) -> Result<Table, Error> {
    let keys = args.restart_keys();
    let idle_time = args.idle_time();
    let note = format!(
        "{keys} keys of {VALUE_BYTES} bytes; each row after {idle_time:?} without a request."
    );
    let mut table = Table::new("Memory at rest", note, &COLUMNS);
    let mut servers = Vec::new();
    for side in args.sides_in_order(0) {
        servers.push((side, binaries.start(side)?));
    }
    let runtime = tokio::runtime::Runtime::new()?;
    measure_idle(&mut table, "empty", &servers, idle_time);
    for (_, server) in &servers {
        let endpoint = server.endpoint();
        runtime.block_on(database::fill(&endpoint, PREFIX, keys, VALUE_BYTES))?;
    }
    measure_idle(&mut table, "all keys written", &servers, idle_time);
    for (_, server) in &servers {
        runtime.block_on(read_all(&server.endpoint(), keys))?;
    }
    measure_idle(&mut table, "all keys read", &servers, idle_time);
    for (_, server) in &mut servers {
        server.stop();
        server.restart()?;
    }
    measure_idle(&mut table, "started again", &servers, idle_time);
    Ok(table)
}

async fn read_all(endpoint: &str, keys: usize) -> Result<(), Error> {
    let client = database::connect(endpoint).await?;
    for first in (0..keys).step_by(KEYS_PER_PAGE) {
        database::list_discarding(&client, PREFIX, first..first + KEYS_PER_PAGE).await?;
    }
    Ok(())
}

fn measure_idle(table: &mut Table, name: &str, servers: &[(Side, Server)], idle_time: Duration) {
    std::thread::sleep(idle_time);
    for (side, server) in servers {
        let sample = process::sample(server.pid());
        let values = sample.map(|sample| vec![Some(mib(sample.rss)), Some(mib(sample.anonymous))]);
        table.add(name, side.label(), 0, values);
    }
}
