//! Idle section: what a member costs while no client sends a request.

use std::time::{Duration, Instant};

use testkit::{Cluster, Server};

use crate::args::Args;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table, mib};
use crate::{Error, database, process};

const COLUMNS: [Column; 3] = [
    Column::new("CPU ms/s", 2),
    Column::new("wake-ups/s", 0),
    Column::new("heap MiB", 1),
];

const CLUSTERS: [(&str, usize); 2] = [("one member", 1), ("three members", 3)];
const KEY_COUNT: usize = 1000;
const VALUE_BYTES: usize = 512;
/// Time for the members to finish their startup and the work that the writes have caused.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Measures a new cluster of each size and side in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Vec<Table> {
    let note = format!(
        "{KEY_COUNT} keys of {VALUE_BYTES} bytes and no client, for {:?}. Values are means per member. A wake-up is a \
         voluntary context switch of any thread.",
        args.tail_time()
    );
    let mut table = Table::new("Idle cost", note, &COLUMNS);
    for &(name, members) in CLUSTERS
        .iter()
        .filter(|(name, _)| args.matches_filter(name))
    {
        for repetition in 0..args.rounds() {
            for side in args.sides_in_order(repetition) {
                let row = measure(binaries, side, members, args.tail_time());
                table.add(name, side.label(), repetition, row);
            }
        }
    }
    vec![table]
}

fn measure(
    binaries: &Binaries,
    side: Side,
    members: usize,
    time: Duration,
) -> Result<Vec<Option<f64>>, Error> {
    let cluster = Cluster::start(&vec![binaries.of(side); members], &binaries.flags(side));
    let endpoint = cluster.servers[0].endpoint();
    // The runtime ends with this statement, and closes the connection.
    tokio::runtime::Runtime::new()?.block_on(database::fill(
        &endpoint,
        "data/",
        KEY_COUNT,
        VALUE_BYTES,
    ))?;
    std::thread::sleep(SETTLE_TIME);
    let before = Totals::of(&cluster.servers)?;
    let start = Instant::now();
    std::thread::sleep(time);
    let after = Totals::of(&cluster.servers)?;
    let member_seconds = start.elapsed().as_secs_f64() * members as f64;
    Ok(vec![
        Some(after.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e3 / member_seconds),
        Some(after.wake_ups.saturating_sub(before.wake_ups) as f64 / member_seconds),
        Some(mib(after.heap) / members as f64),
    ])
}

/// The sums of the members' counters.
#[derive(Default)]
struct Totals {
    cpu: Duration,
    wake_ups: u64,
    heap: u64,
}

impl Totals {
    fn of(servers: &[Server]) -> Result<Self, Error> {
        let mut totals = Self::default();
        for server in servers {
            let sample = process::sample(server.pid())?;
            totals.cpu += sample.cpu;
            totals.heap += sample.anonymous;
            totals.wake_ups += server.pid().map_or(0, process::wake_ups);
        }
        Ok(totals)
    }
}
