//! Open-loop load generator: puts at a fixed rate, regardless of the server's responses.
//!
//! A pacer thread hands over the time at which each put is due, and latency counts from that time.
//! This avoids coordinated omission: a server that stalls for a second is charged for every put of
//! that second.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::PutRequest;
use client::Client;
use hdrhistogram::Histogram;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use crate::Error;
use crate::database;

/// Number of connections that share the load.
const CONNECTIONS: usize = 8;
/// Number of keys that are written.
const KEY_COUNT: u64 = 10_000;
const VALUE_BYTES: usize = 256;
/// Maximum number of puts that are due but not yet sent. Any more count as failed.
const MAX_BACKLOG: usize = 65_536;
/// Upper bound of the latency histogram.
const MAX_LATENCY_MICROS: u64 = 120_000_000;
/// How long to wait for the last responses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The requests of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mix {
    Puts,
    GetsAndPuts,
    /// Scans of a prefix that has no keys.
    EmptyScans,
}

/// The results of an open-loop run.
#[derive(Debug)]
pub struct Outcome {
    /// Latencies from due time to response, in microseconds.
    pub latency: Histogram<u64>,
    /// Number of puts that failed or received no response.
    pub failed: u64,
}

impl Outcome {
    /// Returns a latency percentile in milliseconds.
    pub fn millis(&self, percentile: f64) -> f64 {
        self.latency.value_at_percentile(percentile) as f64 / 1000.0
    }
}

/// Sends `rate` puts per second for `time`, spread over `endpoints`. Blocks the caller, and uses
/// its own runtime and pacer thread.
pub fn run(endpoints: &[String], rate: u32, time: Duration) -> Result<Outcome, Error> {
    let total = (f64::from(rate) * time.as_secs_f64()) as u64;
    run_while(endpoints, rate, Mix::Puts, move |sent| sent < total)
}

/// Like [`run`], but alternates gets and puts on one connection.
pub fn reads_and_writes(endpoint: &str, rate: u32, time: Duration) -> Result<Outcome, Error> {
    let total = (f64::from(rate) * time.as_secs_f64()) as u64;
    let endpoints = [endpoint.to_owned()];
    run_while(&endpoints, rate, Mix::GetsAndPuts, move |sent| sent < total)
}

/// Like [`run`], but scans an empty prefix on an existing connection.
pub fn empty_scans(client: &Client, rate: u32, time: Duration) -> Result<Outcome, Error> {
    let total = (f64::from(rate) * time.as_secs_f64()) as u64;
    let connections = vec![client.clone()];
    run_on(
        &new_runtime()?,
        connections,
        rate,
        Mix::EmptyScans,
        move |sent| sent < total,
    )
}

/// Like [`run`], but for as long as `work` runs on the calling thread.
pub fn during<T>(
    endpoints: &[String],
    rate: u32,
    work: impl FnOnce() -> T,
) -> Result<(T, Outcome), Error> {
    let running = Arc::new(());
    let observed = Arc::downgrade(&running);
    std::thread::scope(|scope| {
        let load = scope.spawn(move || {
            run_while(endpoints, rate, Mix::Puts, move |_| {
                observed.strong_count() > 0
            })
        });
        let result = work();
        drop(running);
        Ok((result, load.join().map_err(|_| Error::ServerExited)??))
    })
}

/// Sends puts while `continues` returns true for the number that were due so far.
fn run_while(
    endpoints: &[String],
    rate: u32,
    mix: Mix,
    continues: impl Fn(u64) -> bool + Send + 'static,
) -> Result<Outcome, Error> {
    let runtime = new_runtime()?;
    let connections = runtime.block_on(async {
        let mut all = Vec::new();
        for endpoint in
            endpoints
                .iter()
                .cycle()
                .take(if mix == Mix::Puts { CONNECTIONS } else { 1 })
        {
            all.push(database::connect(endpoint).await?);
        }
        Ok::<_, Error>(all)
    })?;
    run_on(&runtime, connections, rate, mix, continues)
}

fn new_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Like [`run_while`], but on existing connections.
fn run_on(
    runtime: &Runtime,
    connections: Vec<Client>,
    rate: u32,
    mix: Mix,
    continues: impl Fn(u64) -> bool + Send + 'static,
) -> Result<Outcome, Error> {
    let (due, queue) = mpsc::channel(MAX_BACKLOG);
    let pacer = std::thread::Builder::new()
        .name("pacer".into())
        .spawn(move || {
            let start = Instant::now();
            let mut dropped = 0;
            for i in (0..u64::MAX).take_while(|i| continues(*i)) {
                let at = start + Duration::from_secs_f64(i as f64 / f64::from(rate));
                if let Some(wait) = at.checked_duration_since(Instant::now()) {
                    std::thread::sleep(wait);
                }
                dropped += u64::from(due.try_send(at).is_err());
            }
            dropped
        })?;
    let local = tokio::task::LocalSet::new();
    let mut outcome = local.block_on(runtime, drive(connections, mix, queue))?;
    outcome.failed += pacer.join().map_err(|_| Error::ServerExited)?;
    Ok(outcome)
}

/// Sends each put when it is due and records the responses.
async fn drive(
    connections: Vec<Client>,
    mix: Mix,
    mut queue: mpsc::Receiver<Instant>,
) -> Result<Outcome, Error> {
    let latency = Histogram::new_with_bounds(1, MAX_LATENCY_MICROS, 3)
        .map_err(|e| std::io::Error::other(e.to_string()))?;
    let outcome = Rc::new(RefCell::new(Outcome { latency, failed: 0 }));
    let mut tasks = tokio::task::JoinSet::new();
    let mut next = 0u64;
    while let Some(at) = queue.recv().await {
        let connection = connections[next as usize % connections.len()].clone();
        let key = format!("load/{:08}", next.wrapping_mul(2_654_435_761) % KEY_COUNT);
        let value = database::value(next, VALUE_BYTES);
        next += 1;
        let outcome = Rc::clone(&outcome);
        tasks.spawn_local(async move {
            let put = PutRequest {
                key: key.into(),
                value,
                ..Default::default()
            };
            let result = if mix == Mix::EmptyScans {
                connection
                    .range(client::get_prefix("empty/"))
                    .await
                    .map(drop)
            } else if mix == Mix::GetsAndPuts && next.is_multiple_of(2) {
                connection.range(client::get(put.key)).await.map(drop)
            } else {
                connection.put(put).await.map(drop)
            };
            let micros = at.elapsed().as_micros() as u64;
            let mut outcome = outcome.borrow_mut();
            match result {
                Ok(()) => outcome.latency.saturating_record(micros.max(1)),
                Err(_) => outcome.failed += 1,
            }
        });
        while tasks.try_join_next().is_some() {}
    }
    let all = async { while tasks.join_next().await.is_some() {} };
    let in_time = tokio::time::timeout(DRAIN_TIMEOUT, all).await.is_ok();
    let outstanding = if in_time { 0 } else { tasks.len() as u64 };
    tasks.shutdown().await;
    let outcome = Rc::into_inner(outcome).ok_or(Error::ServerExited)?;
    let mut outcome = outcome.into_inner();
    outcome.failed += outstanding;
    Ok(outcome)
}
