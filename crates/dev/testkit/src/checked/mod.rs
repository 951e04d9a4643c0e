//! Checked load: concurrent clients on all members of a cluster, whose history must be linearizable
//! under any fault.
//!
//! [`CheckedLoad::start`] starts clients that put, delete and compare-and-swap registers, transfer
//! amounts between accounts, read (linearizable, serializable and historical), grant, renew and
//! revoke leases, compact and watch. The test injects its faults and then calls
//! [`CheckedLoad::stop`], which verifies the [`history::History`] with [`check`] and returns a
//! [`Report`].
//!
//! Requests may fail during faults. The effect of a failed write is inferred from the watch events.
//! [`Report::unexpected_errors`] lists the errors that no fault explains.

pub mod check;
mod clients;
pub mod history;
pub mod timeline;
mod watchers;
mod worker;

pub use watchers::is_served_by_stele;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::grpc::Clients;
use crate::wait;
use history::{History, KeyState, Request, ResponseBody};
use watchers::WatchResult;
use worker::{LoadState, Record, Worker};

/// Number of watchers that keep a stream open for the whole load.
const STREAMING_WATCHERS: usize = 3;

/// Intensity and composition of the load.
#[derive(Clone, Debug)]
pub struct Config {
    /// Prefix of all keys. Each load on a cluster needs its own.
    pub prefix: String,
    /// Number of clients that work on single keys.
    pub registers: usize,
    /// Maximum pause between two requests of a client.
    pub pause: Duration,
    /// Whether the load compacts the history.
    pub compact: bool,
    /// Whether the load uses leases. They take a few seconds to expire after it stops.
    pub leases: bool,
    /// Disables the lease checks. Set it if the test pauses or partitions an etcd leader: a deposed
    /// etcd leader briefly keeps acknowledging the renewals that other members forward to it.
    pub old_leaders_renew: bool,
    /// Whether watchers request progress notifications. Releases before 3.4 ignore the request, and
    /// 3.4.16 responds before the watcher has caught up.
    pub progress_requests: bool,
    /// Whether a further watcher takes one response at a time, and resumes after its header
    /// revision. Turn it off against Stele 0.1.0, which can make it skip events.
    pub resumes_from_headers: bool,
    /// Seed of all random choices.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            prefix: "checked/".to_owned(),
            registers: 4,
            pause: Duration::from_millis(20),
            compact: true,
            leases: true,
            old_leaders_renew: false,
            progress_requests: true,
            resumes_from_headers: true,
            seed: u64::from(std::process::id()),
        }
    }
}

/// A running load.
#[derive(Debug)]
pub struct CheckedLoad {
    shared: Arc<LoadState>,
    base: i64,
    setup_record: Record,
    clients: JoinSet<Record>,
    watchers: JoinSet<(usize, WatchResult)>,
    seed: u64,
}

/// Statistics and violations of a load.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of requests that received a response.
    pub completed: usize,
    /// Number of writes with an unknown outcome.
    pub unknown: usize,
    /// Number of changes in the reference history.
    pub changes: usize,
    /// The reference history.
    pub reference: Vec<history::Change>,
    /// Number of watchers that were verified.
    pub watchers: usize,
    /// Number of leases granted.
    pub leases: usize,
    /// Error counts by code and message.
    pub errors: BTreeMap<String, u64>,
    /// The longest time without an acknowledged write.
    pub longest_gap: Duration,
    /// Duration of the load.
    pub elapsed: Duration,
    /// The violations found.
    pub violations: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests completed, {} writes unknown, {} changes, {} watchers, {} leases in {:.1} s; longest time \
             without a write {:.1} s; errors {:?}; {} violations",
            self.completed,
            self.unknown,
            self.changes,
            self.watchers,
            self.leases,
            self.elapsed.as_secs_f64(),
            self.longest_gap.as_secs_f64(),
            self.errors,
            self.violations.len()
        )
    }
}

impl Report {
    /// Returns the keys that the load had at `revision`.
    pub fn keys_at(&self, revision: i64) -> BTreeMap<String, KeyState> {
        let mut keys = BTreeMap::new();
        let changes = self.reference.iter();
        for change in changes.filter(|change| change.revision <= revision) {
            match &change.after {
                Some(state) => keys.insert(change.key.clone(), state.clone()),
                None => keys.remove(&change.key),
            };
        }
        keys
    }

    /// Returns the errors that neither a lost connection nor a missing leader explains.
    pub fn unexpected_errors(&self) -> Vec<&String> {
        self.errors
            .keys()
            .filter(|error| !is_expected(error))
            .collect()
    }

    /// Prints the report and asserts that the run was valid.
    ///
    /// # Panics
    /// If there is a violation or an unexpected error, or if no more than 100 requests completed.
    pub fn assert_valid(&self) {
        println!("{self}");
        assert!(self.violations.is_empty(), "{self}\n{:#?}", self.violations);
        assert!(
            self.unexpected_errors().is_empty(),
            "{self}\n{:#?}",
            self.unexpected_errors()
        );
        assert!(self.completed > 100, "{self}");
    }
}

/// Reads the keys with `prefix` at `revision` (0 for the latest), to compare them with
/// [`Report::keys_at`].
pub async fn read_keys(
    clients: &mut Clients,
    prefix: &str,
    revision: i64,
) -> Result<BTreeMap<String, KeyState>, tonic::Status> {
    let request = api::etcdserverpb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: clients::prefix_end(prefix).into(),
        revision,
        ..Default::default()
    };
    let response = clients.kv.range(request).await?.into_inner();
    Ok(response.kvs.iter().map(KeyState::from_kv).collect())
}

/// Returns whether clients can legitimately get `error` during faults.
fn is_expected(error: &str) -> bool {
    const CODES: [&str; 2] = ["Unavailable: ", "DeadlineExceeded: "];
    const MESSAGES: [&str; 12] = [
        // The connection broke while the request was in flight.
        "transport error",
        "error reading a body from connection",
        "h2 protocol error",
        "operation was canceled",
        "connection closed",
        "raft proposal dropped",
        "etcdserver: server stopped",
        // The request reached a deposed leader.
        "not a primary lessor",
        // The lease expired before a paused member processed the put.
        "etcdserver: requested lease not found",
        "etcdserver: request timed out",
        "the watch stream has ended",
        // A short-lived watcher on a stalled member. If the watcher was not lagging, that is
        // recorded as a violation.
        "outrun by a compaction",
    ];
    let error = error.strip_prefix("watch: ").unwrap_or(error);
    error == worker::ALLOWED_LEARNER
        || CODES.iter().any(|code| error.starts_with(code))
        || MESSAGES.iter().any(|text| error.contains(text))
}

impl CheckedLoad {
    /// Starts the load on all members of `cluster`, which must all be serving.
    ///
    /// # Panics
    /// If the cluster is not working at the start.
    pub async fn start(cluster: &Cluster, config: Config) -> Self {
        let urls = cluster.servers.iter().map(crate::Server::url).collect();
        Self::start_on(urls, config).await
    }

    /// Like [`CheckedLoad::start`], for the members with these client URLs.
    pub async fn start_on(urls: Vec<String>, config: Config) -> Self {
        let base = current_revision(&urls[0]).await;
        let shared = Arc::new(LoadState {
            start: Instant::now(),
            stop: AtomicBool::new(false),
            urls,
            prefix: config.prefix.clone(),
            max_pause_micros: config.pause.as_micros() as usize,
            completed: AtomicU64::new(0),
            last_write: AtomicU64::new(0),
            longest_gap: AtomicU64::new(0),
            compacted: AtomicI64::new(base),
            base,
            old_leaders_renew: config.old_leaders_renew,
            progress_requests: config.progress_requests,
            watched: (0..STREAMING_WATCHERS + usize::from(config.resumes_from_headers))
                .map(|_| AtomicI64::new(base))
                .collect(),
            end: AtomicI64::new(0),
            allowed_learner: usize::MAX.into(),
        });
        let mut first = Worker::new(&shared, "first", config.seed);
        assert!(
            clients::open_bank(&mut first).await,
            "cannot create the accounts: {:?}",
            first.record
        );
        let mut load = Self {
            shared,
            base,
            setup_record: first.record,
            clients: JoinSet::new(),
            watchers: JoinSet::new(),
            seed: config.seed,
        };
        load.spawn(&config);
        load
    }

    fn spawn(&mut self, config: &Config) {
        for number in 0..STREAMING_WATCHERS {
            let shared = Arc::clone(&self.shared);
            let first = self.base + 1;
            let watch = async move { (number, watchers::long_lived(shared, number, first).await) };
            self.watchers.spawn(watch);
        }
        if config.resumes_from_headers {
            let shared = Arc::clone(&self.shared);
            let number = STREAMING_WATCHERS;
            let poll = watchers::long_polling(shared, number, self.base + 1);
            self.watchers.spawn(async move { (number, poll.await) });
        }
        let shared = Arc::clone(&self.shared);
        let seed = config.seed;
        let base = self.base;
        let number = shared.watched.len();
        let hop = async move { (number, watchers::short_lived(shared, seed, base).await) };
        if config.progress_requests {
            self.watchers.spawn(hop);
        }
        for number in 0..config.registers {
            let worker = self.worker(&format!("r{number}"));
            self.clients.spawn(clients::registers(worker));
        }
        for number in 0..2 {
            let worker = self.worker(&format!("b{number}"));
            self.clients.spawn(clients::bank(worker));
        }
        for number in 0..2 {
            let worker = self.worker(&format!("g{number}"));
            self.clients.spawn(clients::readers(worker));
        }
        if config.leases {
            for number in 0..6 {
                let worker = self.worker(&format!("l{number}"));
                self.clients.spawn(clients::leases(worker));
            }
        }
        if config.compact {
            let worker = self.worker("c");
            self.clients.spawn(clients::compactor(worker));
        }
    }

    fn worker(&mut self, name: &str) -> Worker {
        self.seed += 1;
        Worker::new(&self.shared, name, self.seed)
    }

    /// Lets the member with this index reject requests because it is a learner, until the next call.
    /// From any other member, that error is unexpected.
    pub fn allow_learner(&self, member: Option<usize>) {
        let member = member.unwrap_or(usize::MAX);
        self.shared.allowed_learner.store(member, Ordering::SeqCst);
    }

    /// Returns the number of requests completed so far.
    pub fn completed(&self) -> u64 {
        self.shared.completed.load(Ordering::Relaxed)
    }

    /// Waits until `requests` more requests have completed.
    ///
    /// # Panics
    /// On timeout.
    pub async fn wait_for_responses(&self, requests: u64) {
        let goal = self.completed() + requests;
        let start = Instant::now();
        while self.completed() < goal {
            assert!(start.elapsed() < wait::TIMEOUT, "the load has stalled");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops the load and verifies its history.
    ///
    /// Waits until every member responds, all leases have expired and all watchers have reached the
    /// last revision. Call it after the last fault: from then on, a member that does not respond in
    /// time is a violation.
    ///
    /// # Panics
    /// If a client panicked.
    pub async fn stop(mut self) -> Report {
        let mut last = self.worker("last");
        wait_until_all_respond(&mut last).await;
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut all = vec![std::mem::take(&mut self.setup_record)];
        while let Some(record) = self.clients.join_next().await {
            all.push(record.expect("a client does not panic"));
        }
        let elapsed = self.shared.now();
        let gap = self.shared.longest_gap.load(Ordering::SeqCst);
        wait_for_lease_expiry(&mut last).await;
        let end = write_end_marker(&mut last).await;
        all.push(last.record);
        let results = self.join_watchers(end).await;
        let mut report = Report {
            elapsed,
            longest_gap: Duration::from_millis(gap),
            ..Default::default()
        };
        let mut history = merge_records(self.base, all, results, &mut report);
        history.old_leaders_renew = self.shared.old_leaders_renew;
        report.violations.extend(check::check(&history));
        let reference = history.watch_logs.into_iter().next();
        report.reference = reference.map_or_default(|log| log.changes);
        report
    }

    /// Waits for the watchers to reach revision `end`, and stops those that time out.
    async fn join_watchers(&mut self, end: i64) -> Vec<WatchResult> {
        self.shared.end.store(end, Ordering::SeqCst);
        let shared = Arc::clone(&self.shared);
        let timer = tokio::spawn(async move {
            tokio::time::sleep(wait::TIMEOUT).await;
            shared.end.store(-1, Ordering::SeqCst);
        });
        let mut results = Vec::new();
        while let Some(result) = self.watchers.join_next().await {
            results.push(result.expect("a watcher does not panic"));
        }
        timer.abort();
        // The reference watcher must come first.
        results.sort_by_key(|(number, _)| *number);
        let mut results: Vec<WatchResult> = results.into_iter().map(|(_, result)| result).collect();
        for result in results.iter_mut().take(self.shared.watched.len()) {
            let late: Vec<String> = result
                .logs
                .iter()
                .filter(|seen| seen.last < end)
                .map(|seen| format!("{} is at {}, the end is {end}", seen.name, seen.last))
                .collect();
            result.violations.extend(late);
        }
        results
    }
}

/// Returns the current revision, retrying until the member responds.
async fn current_revision(url: &str) -> i64 {
    let start = Instant::now();
    loop {
        match Clients::new(url).revision().await {
            Ok(revision) => return revision,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits, with the load still running, until every member accepts a write and serves a read.
async fn wait_until_all_respond(worker: &mut Worker) {
    for endpoint in 0..worker.clients.len() {
        let start = Instant::now();
        while !probe_member(worker, endpoint).await {
            if start.elapsed() > wait::TIMEOUT {
                let violation = format!("member {endpoint} does not respond after the last fault");
                worker.record.violations.push(violation);
                break;
            }
        }
    }
}

/// Tries one write and one read. They may still fail with a timeout or a leader change caused by
/// the last fault.
async fn probe_member(worker: &mut Worker, endpoint: usize) -> bool {
    worker.endpoint = endpoint;
    let key = worker.shared.key(&format!("answers/{endpoint}"));
    let request = Request::Put {
        value: worker.value(""),
        key: key.clone(),
        lease: 0,
    };
    // An error moves the worker to another member, so skip the read in that case.
    worker.request(request).await.is_some() && worker.get(&key).await.is_some()
}

/// Waits until all keys attached to leases are gone.
async fn wait_for_lease_expiry(worker: &mut Worker) {
    let start = Instant::now();
    let from = worker.shared.key("lease/");
    let request = Request::Read {
        end: clients::prefix_end(&from),
        from,
        serializable: false,
        revision: 0,
    };
    loop {
        let response = worker.request(request.clone()).await;
        match response.map(|response| response.body) {
            Some(ResponseBody::Read(pairs)) if pairs.is_empty() => return,
            left => {
                if start.elapsed() > wait::TIMEOUT {
                    worker
                        .record
                        .violations
                        .push(format!("leases do not expire: {left:?}"));
                    return;
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Writes a final change, which marks the end of the history for the watchers. Returns its
/// revision, or -1 on timeout.
async fn write_end_marker(worker: &mut Worker) -> i64 {
    let start = Instant::now();
    loop {
        let request = Request::Put {
            key: worker.shared.key("end"),
            value: worker.value(""),
            lease: 0,
        };
        if let Some(response) = worker.request(request).await {
            return response.revision;
        }
        if start.elapsed() > wait::TIMEOUT {
            worker
                .record
                .violations
                .push("the final write timed out".to_owned());
            return -1;
        }
    }
}

/// Merges the records of all clients and watchers into one history, and fills in the statistics of
/// `report`.
fn merge_records(
    base: i64,
    records: Vec<Record>,
    results: Vec<WatchResult>,
    report: &mut Report,
) -> History {
    let mut history = History {
        base,
        ..Default::default()
    };
    for record in records {
        history.ops.extend(record.ops);
        history.leases.extend(record.leases);
        report.violations.extend(record.violations);
        add_error_counts(&mut report.errors, record.errors);
    }
    for result in results {
        history.watch_logs.extend(result.logs);
        report.violations.extend(result.violations);
        add_error_counts(&mut report.errors, result.errors);
    }
    report.completed = history
        .ops
        .iter()
        .filter(|op| op.response.is_some())
        .count();
    report.unknown = history.ops.len() - report.completed;
    report.changes = history
        .watch_logs
        .first()
        .map_or(0, |seen| seen.changes.len());
    report.watchers = history.watch_logs.len();
    report.leases = history.leases.len();
    history
}

fn add_error_counts(all: &mut BTreeMap<String, u64>, more: BTreeMap<String, u64>) {
    for (error, times) in more {
        *all.entry(error).or_default() += times;
    }
}
