//! History section: repeated compactions of a very large database under saturating writes.
//!
//! A *cycle* rewrites random keys, half as many as there are. At its start, a compaction removes
//! what is older than the previous cycle. The history thus peaks at the size of the live data.

use std::time::{Duration, Instant};

use api::etcdserverpb::{CompactionRequest, HashKvRequest};
use client::Client;
use primitives::Mutex;
use prost::Message as _;
use testkit::Server;
use tokio::runtime::Runtime;

use crate::args::Args;
use crate::loops::{self, Load};
use crate::pair::{Binaries, Side};
use crate::report::{Column, OURS, Table, mib};
use crate::wire::call_error;
use crate::{Error, database, process, scale};

const CYCLE_COLUMNS: [Column; 8] = [
    Column::new("puts/s", 0),
    Column::new("puts/s, compacting", 0),
    Column::new("puts/s, otherwise", 0),
    Column::new("compaction s", 1),
    Column::new("cycle s", 1),
    Column::new("file GB", 2),
    Column::new("file / values", 2),
    Column::new("peak heap MiB", 0),
];
const RESTART_COLUMNS: [Column; 2] = [Column::new("seconds", 1), Column::new("peak heap MiB", 0)];

const PREFIX: &str = "/registry/pods/default/";
const VALUE_BYTES: usize = 15_000;
/// A quota of 64 GiB, so that the file's growth is measured and not cut off.
const QUOTA_FLAG: &str = "--quota-backend-bytes=68719476736";
/// The cycles that write the first history, before any compaction.
const PLAIN_CYCLES: usize = 2;
/// The cycles that begin with a compaction.
const COMPACTING_CYCLES: usize = 5;
/// The puts between two checks whether the compaction has finished.
const PUTS_PER_STEP: usize = 2000;
/// The disk space that the run needs, as a multiple of the live values.
const DISK_FACTOR: f64 = 2.8;
const START_TIMEOUT: Duration = Duration::from_hours(1);

/// Runs the cycles on Stele, and then starts Stele and etcd on the resulting file.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let keys = args.large_values;
    scale::check_disk_space((keys * VALUE_BYTES) as f64 * DISK_FACTOR)?;
    let builder = binaries.builder(Side::Ours).arg(QUOTA_FLAG);
    let mut server = builder.start_timeout(START_TIMEOUT).start()?;
    let runtime = Runtime::new()?;
    let endpoint = server.endpoint();
    runtime.block_on(database::fill(&endpoint, PREFIX, keys, VALUE_BYTES))?;
    let note = format!(
        "{keys} keys with values of {VALUE_BYTES} bytes on one member, and the light load generator with 64 puts in \
         flight. A cycle rewrites half as many random keys. \"Values\" are the live ones and as many old ones."
    );
    let mut cycles = Table::with_subjects("History", note, &CYCLE_COLUMNS, &[OURS]);
    let pids = Mutex::new(server.pid().into_iter().collect());
    let mut previous = 0;
    for number in 1..=PLAIN_CYCLES + COMPACTING_CYCLES {
        let compact_to = (number > PLAIN_CYCLES).then_some(previous);
        previous = runtime.block_on(database::revision(&endpoint))?;
        let (values, heap) =
            process::with_peak_heap(&pids, || cycle(&runtime, &endpoint, keys, compact_to));
        let mut values = values?;
        let file = std::fs::metadata(scale::database_file(&server))?.len() as f64;
        let ratio = file / (2 * keys * VALUE_BYTES) as f64;
        values.extend([file / 1e9, ratio, mib(heap)].map(Some));
        cycles.add(&format!("cycle {number}"), OURS, 0, Ok(values));
    }
    Ok(vec![cycles, restarts(&runtime, &mut server, binaries)?])
}

/// A number of puts, and the time that they took.
#[derive(Clone, Copy, Default)]
struct Tally(usize, Duration);

impl Tally {
    fn rate(self) -> Option<f64> {
        (self.0 > 0).then(|| self.0 as f64 / self.1.as_secs_f64())
    }
}

/// Runs one cycle, and returns the values of the first five columns.
fn cycle(
    runtime: &Runtime,
    endpoint: &str,
    keys: usize,
    compact_to: Option<i64>,
) -> Result<Vec<Option<f64>>, Error> {
    let client = runtime.block_on(database::connect(endpoint))?;
    let compaction = compact_to.map(|revision| runtime.spawn(compact(client, revision)));
    let mut compacting = Tally::default();
    let mut otherwise = Tally::default();
    for done in (0..keys / 2).step_by(PUTS_PER_STEP) {
        let is_compacting = compaction.as_ref().is_some_and(|it| !it.is_finished());
        let tally = if is_compacting {
            &mut compacting
        } else {
            &mut otherwise
        };
        let count = PUTS_PER_STEP.min(keys / 2 - done);
        let start = Instant::now();
        rewrite(endpoint, keys, count)?;
        *tally = Tally(tally.0 + count, tally.1 + start.elapsed());
    }
    let took = compaction.map(|it| runtime.block_on(it).expect("the task does not panic"));
    let whole = Tally(compacting.0 + otherwise.0, compacting.1 + otherwise.1);
    Ok(vec![
        whole.rate(),
        compacting.rate(),
        otherwise.rate(),
        took.transpose()?.map(|it| it.as_secs_f64()),
        Some(whole.1.as_secs_f64()),
    ])
}

/// Compacts, and returns the time until the records were removed.
async fn compact(client: Client, revision: i64) -> Result<Duration, Error> {
    let start = Instant::now();
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    client.compact(request).await?;
    Ok(start.elapsed())
}

/// Rewrites `count` random keys as fast as the member accepts them.
fn rewrite(endpoint: &str, keys: usize, count: usize) -> Result<(), Error> {
    let mut load = Load {
        method: "/etcdserverpb.KV/Put",
        message: &mut |out| {
            let key = database::key(PREFIX, fastrand::usize(..keys));
            client::put(key, database::value(fastrand::u64(..), VALUE_BYTES)).encode_raw(out);
        },
        connections: 8,
        calls: 8,
        streams: false,
    };
    loops::run(&[endpoint.to_owned()], &mut load, count as u64).map(drop)
}

/// Measures a cold start of each server, and fails unless both compute the same hash.
fn restarts(runtime: &Runtime, server: &mut Server, binaries: &Binaries) -> Result<Table, Error> {
    let note = "The member was killed, and its files are not in the page cache. A start lasts until \
                the first linearizable read. Both servers then compute the same hash of all keys.";
    let mut table = Table::new("History: cold start", note.to_owned(), &RESTART_COLUMNS);
    scale::kill_and_evict(server)?;
    let start = Instant::now();
    scale::read_file(&scale::database_file(server))?;
    let seconds = start.elapsed().as_secs_f64();
    table.add(
        "reading the file once",
        OURS,
        0,
        Ok(vec![Some(seconds), None]),
    );
    let mut hashes = Vec::new();
    for side in [Side::Ours, Side::Go] {
        scale::kill_and_evict(server)?;
        let start = Instant::now();
        let endpoint = server.endpoint();
        server.respawn_as(binaries.of(side));
        let pids = Mutex::new(server.pid().into_iter().collect());
        let ready = || runtime.block_on(database::wait_for_reads(&endpoint, START_TIMEOUT));
        let (ready, heap) = process::with_peak_heap(&pids, ready);
        ready?;
        let values = vec![Some(start.elapsed().as_secs_f64()), Some(mib(heap))];
        table.add("start", side.label(), 0, Ok(values));
        hashes.push(runtime.block_on(hash(&endpoint))?);
    }
    if hashes[0] != hashes[1] {
        return Err(call_error(&format!("the hashes differ: {hashes:?}")));
    }
    Ok(table)
}

/// Returns the hash of all keys, and the revisions between which it was computed.
async fn hash(endpoint: &str) -> Result<(u32, i64, i64), Error> {
    let client = database::connect(endpoint).await?;
    let response = client.hash_kv(HashKvRequest { revision: 0 }).await?;
    Ok((
        response.hash,
        response.compact_revision,
        response.hash_revision,
    ))
}
