//! Fairness section: the latency of a modest client while another client floods the member.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb::RangeRequest;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use client::Client;
use futures_util::future::join_all;
use prost::Message as _;
use testkit::Server;

use crate::args::Args;
use crate::pair::Binaries;
use crate::report::{Column, Table};
use crate::{Error, database, load};

const COLUMNS: [Column; 6] = [
    Column::new("p50 ms", 2),
    Column::new("p99 ms", 2),
    Column::new("p99 / idle", 1),
    Column::new("failed", 0),
    Column::new("flood MiB/s", 0),
    Column::new("flood failed", 0),
];

const PREFIX: &str = "data/";
/// Number of keys that the flood lists.
const KEY_COUNT: usize = 20_000;
const VALUE_BYTES: usize = 512;
/// Number of requests that the flood keeps in flight, on one connection.
const FLOOD_CONCURRENCY: usize = 32;
/// Requests per second of the modest client.
const MODEST_RATE: u32 = 500;
/// Time for the flood to reach a steady state.
const WARM_UP: Duration = Duration::from_millis(300);

/// What the noisy client sends.
#[derive(Clone, Copy, Debug)]
enum Flood {
    /// Lists of this many keys.
    Lists(i64),
    /// Lists that sort all keys by value and return the first: much work for a small response.
    SortedLists,
    /// Puts of this many bytes.
    Puts(usize),
}

/// What the modest client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Modest {
    /// Gets and puts on its own connection.
    Separate,
    /// Scans of an empty prefix on the flood's connection, as behind a proxy or an API server.
    Shared,
}

#[rustfmt::skip]
const CASES: [(&str, Flood, Modest); 6] = [
    ("lists of 20,000 keys", Flood::Lists(0), Modest::Separate),
    ("pages of 500 keys", Flood::Lists(500), Modest::Separate),
    ("puts of 100 KiB", Flood::Puts(100 << 10), Modest::Separate),
    ("puts of 1 MiB", Flood::Puts(1 << 20), Modest::Separate),
    ("empty prefix, same connection as large lists", Flood::Lists(0), Modest::Shared),
    ("empty prefix, same connection as sorted lists", Flood::SortedLists, Modest::Shared),
];

/// What the flood has achieved.
#[derive(Debug, Default)]
struct Progress {
    bytes: AtomicU64,
    failed: AtomicU64,
}

/// Measures each flood against a new server, after measuring that server without it.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = format!(
        "One client alternates gets and puts of 256 bytes at {MODEST_RATE} requests/s in an open loop. Another \
         keeps {FLOOD_CONCURRENCY} requests in flight on one connection. In the `empty prefix` rows, the first \
         client instead scans a prefix without keys, on that connection. `p99 / idle` compares with the same \
         server just before the flood."
    );
    let mut table = Table::new("Fairness", note, &COLUMNS);
    let cases = CASES.iter().filter(|(name, ..)| args.matches_filter(name));
    for &(name, flood, modest) in cases {
        for repetition in 0..args.rounds() {
            for side in args.sides_in_order(repetition) {
                let server = binaries.start(side)?;
                let row = measure(args, &server, flood, modest);
                table.add(name, side.label(), repetition, row);
            }
        }
    }
    Ok(vec![table])
}

fn measure(
    args: &Args,
    server: &Server,
    flood: Flood,
    modest: Modest,
) -> Result<Vec<Option<f64>>, Error> {
    let endpoint = server.endpoint();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        // The flooding client stands for another machine, so it must not take the server's CPU. A
        // shared connection keeps its priority, because it also carries the measured requests.
        .on_thread_start(move || {
            if modest == Modest::Separate {
                let _ = rustix::process::setpriority_process(None, 19);
            }
        })
        .enable_all()
        .build()?;
    runtime.block_on(database::fill(&endpoint, PREFIX, KEY_COUNT, VALUE_BYTES))?;
    let client = runtime.block_on(database::connect(&endpoint))?;
    let run_modest = || match modest {
        Modest::Separate => load::reads_and_writes(&endpoint, MODEST_RATE, args.run_time()),
        Modest::Shared => load::empty_scans(&client, MODEST_RATE, args.run_time()),
    };
    let idle = run_modest()?;

    let progress = std::sync::Arc::new(Progress::default());
    let shared = std::sync::Arc::clone(&progress);
    let flooder = client.clone();
    runtime.spawn(async move {
        join_all((0..FLOOD_CONCURRENCY).map(|number| flood.run(&flooder, number, &shared))).await
    });
    std::thread::sleep(WARM_UP);
    progress.bytes.store(0, Ordering::Relaxed);
    let start = Instant::now();
    let flooded = run_modest()?;
    let mebibytes = progress.bytes.load(Ordering::Relaxed) as f64 / f64::from(1 << 20);
    Ok(vec![
        Some(flooded.millis(50.0)),
        Some(flooded.millis(99.0)),
        Some(flooded.millis(99.0) / idle.millis(99.0)),
        Some(flooded.failed as f64),
        Some(mebibytes / start.elapsed().as_secs_f64()),
        Some(progress.failed.load(Ordering::Relaxed) as f64),
    ])
}

impl Flood {
    /// Sends requests back to back until the future is dropped.
    async fn run(self, client: &Client, number: usize, progress: &Progress) {
        let (method, request) = match self {
            Self::Lists(limit) => {
                let list = RangeRequest {
                    range_end: database::key(PREFIX, KEY_COUNT).into(),
                    limit,
                    ..client::get(PREFIX)
                };
                ("/etcdserverpb.KV/Range", list.encode_to_vec())
            }
            Self::SortedLists => {
                let list = RangeRequest {
                    limit: 1,
                    sort_order: SortOrder::Descend as i32,
                    sort_target: SortTarget::Value as i32,
                    ..client::get_prefix(PREFIX)
                };
                ("/etcdserverpb.KV/Range", list.encode_to_vec())
            }
            Self::Puts(bytes) => {
                let put = client::put(format!("flood/{number}"), database::value(1, bytes));
                ("/etcdserverpb.KV/Put", put.encode_to_vec())
            }
        };
        let request = bytes::Bytes::from(request);
        loop {
            match client.relay(method, request.clone()).await {
                Ok(response) => {
                    let bytes = request.len() + response.len();
                    progress.bytes.fetch_add(bytes as u64, Ordering::Relaxed)
                }
                Err(_) => progress.failed.fetch_add(1, Ordering::Relaxed),
            };
        }
    }
}
