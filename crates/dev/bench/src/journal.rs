//! Journal section: the cost of one client's puts on file systems with a journal.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

use testkit::Cluster;

use crate::args::Args;
use crate::pair::{Binaries, Side};
use crate::profile::quantile;
use crate::report::{Column, OURS, Table};
use crate::volume::{DeviceCounters, Volume};
use crate::{Error, database};

const COLUMNS: [Column; 4] = [
    Column::new("p50 ms", 2),
    Column::new("p99 ms", 2),
    Column::new("flushes/put", 2),
    Column::new("KiB/put", 1),
];

const NOTE: &str = "One client puts values at the leader, one after another. All members share a new file system on a \
    loop device, whose flushes and written bytes are counted. The floor is a write and a sync of one value, over blocks \
    that were written before.";

/// The name of each file system, and the command that creates it without work in the background.
const FILE_SYSTEMS: [(&str, &[&str]); 2] = [
    (
        "ext4",
        &[
            "mkfs.ext4",
            "-q",
            "-E",
            "nodiscard,lazy_itable_init=0,lazy_journal_init=0",
        ],
    ),
    ("XFS", &["mkfs.xfs", "-q", "-K"]),
];

/// A cluster and its load.
struct Load {
    name: &'static str,
    members: usize,
    value_bytes: usize,
    puts: usize,
}

const ONE_MEMBER: Load = Load {
    name: "one member",
    members: 1,
    value_bytes: 4500,
    puts: 2000,
};
const THREE_MEMBERS: Load = Load {
    name: "three members",
    members: 3,
    ..ONE_MEMBER
};
const LARGE_VALUES: Load = Load {
    name: "large values",
    value_bytes: 200_000,
    puts: 500,
    ..ONE_MEMBER
};

type Values = Result<Vec<Option<f64>>, Error>;

/// Measures each load on each file system, and the floor of that file system.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut table = Table::new("Journaled file systems", NOTE.to_owned(), &COLUMNS);
    for (name, mkfs) in FILE_SYSTEMS {
        let volume = Volume::create(mkfs)?;
        for round in 0..args.rounds() {
            table.add(&format!("{name}, floor"), OURS, round, floor(volume.path()));
            for load in [ONE_MEMBER, THREE_MEMBERS, LARGE_VALUES] {
                let row = format!("{name}, {}", load.name);
                if !args.matches_filter(&row) {
                    continue;
                }
                for side in args.sides_in_order(round) {
                    let values = puts(binaries, side, &load, volume.path());
                    table.add(&row, side.label(), round, values);
                }
            }
        }
    }
    Ok(vec![table])
}

fn puts(binaries: &Binaries, side: Side, load: &Load, volume: &Path) -> Values {
    let dir = tempfile::tempdir_in(volume)?;
    let paths = vec![binaries.of(side); load.members];
    let parent = dir.path().to_owned();
    let cluster = Cluster::start_with(&paths, &binaries.flags(side), move |member| {
        member.data_dir(parent.join(fastrand::u64(..).to_string()))
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let leader = &cluster.servers[runtime.block_on(cluster.leader())];
    let client = runtime.block_on(database::connect(&leader.endpoint()))?;
    let value = bytes::Bytes::from(vec![b'v'; load.value_bytes]);
    measure(volume, load.puts, |number| {
        let put = client::put(database::key("data/", number % 1000), value.clone());
        runtime.block_on(async { client.put(put).await })?;
        Ok(())
    })
}

fn floor(volume: &Path) -> Values {
    let file = tempfile::tempfile_in(volume)?;
    let value = vec![b'v'; ONE_MEMBER.value_bytes];
    let write = |number: usize| file.write_all_at(&value, (number * value.len()) as u64);
    (0..ONE_MEMBER.puts).try_for_each(write)?;
    file.sync_all()?;
    measure(volume, ONE_MEMBER.puts, |number| {
        write(number)?;
        Ok(file.sync_data()?)
    })
}

/// Calls `write` with the numbers up to `count`, and returns the values for [`COLUMNS`].
fn measure(volume: &Path, count: usize, write: impl Fn(usize) -> Result<(), Error>) -> Values {
    let before = DeviceCounters::of(volume);
    let mut latencies = Vec::new();
    for number in 0..count {
        let start = Instant::now();
        write(number)?;
        latencies.push(start.elapsed());
    }
    let after = DeviceCounters::of(volume);
    let per_put = |counter: fn(DeviceCounters) -> u64| {
        Some((counter(after?) - counter(before?)) as f64 / count as f64)
    };
    Ok(vec![
        quantile(&mut latencies, 0.5),
        quantile(&mut latencies, 0.99),
        per_put(|it| it.flushes),
        per_put(|it| it.written_bytes / 1024),
    ])
}
