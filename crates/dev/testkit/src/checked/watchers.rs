//! Watchers of a checked load. After a lost connection, they resume from their last revision on any
//! member. One of them instead resumes after the header revision of each response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use api::mvccpb::event::EventType;
use api::stelepb::TopRequest;
use tonic::Status;

use super::clients::prefix_end;
use super::history::{Change, KeyState, Observation, WatchLog};
use super::worker::{LoadState, error_kind};
use crate::grpc::{Clients, WatchStream, is_full_batch};
use primitives::Rng;

/// A stream is abandoned if it stays silent for this long despite progress requests.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// Interval between progress requests.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// What a watcher task returns when it finishes.
#[derive(Debug, Default)]
pub(super) struct WatchResult {
    pub(super) logs: Vec<WatchLog>,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) violations: Vec<String>,
}

/// A running watcher.
struct Watcher {
    shared: Arc<LoadState>,
    clients: Vec<Clients>,
    endpoint: usize,
    rng: Rng,
    log: WatchLog,
    /// All events up to this revision have been delivered, according to an event or a progress
    /// notification.
    delivered: i64,
    /// The current stream has not yet sent an event that needs a previous value.
    is_stream_new: bool,
    errors: BTreeMap<String, u64>,
    violations: Vec<String>,
}

impl Watcher {
    fn new(shared: &Arc<LoadState>, name: &str, endpoint: usize, first: i64) -> Self {
        Self {
            shared: Arc::clone(shared),
            clients: shared.urls.iter().map(|url| Clients::new(url)).collect(),
            endpoint,
            rng: Rng::new(first as u64 + endpoint as u64),
            log: WatchLog {
                name: name.to_owned(),
                from: shared.prefix.clone(),
                end: prefix_end(&shared.prefix),
                first,
                ..Default::default()
            },
            delivered: first - 1,
            is_stream_new: true,
            errors: BTreeMap::new(),
            violations: Vec::new(),
        }
    }

    async fn open(&mut self) -> Result<WatchStream, Status> {
        self.is_stream_new = true;
        let request = WatchCreateRequest {
            key: self.log.from.clone().into(),
            range_end: self.log.end.clone().into(),
            start_revision: self.delivered + 1,
            prev_kv: true,
            ..Default::default()
        };
        let open = WatchStream::open(&self.clients[self.endpoint], request);
        let result = tokio::time::timeout(SILENCE_TIMEOUT, open).await;
        result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no watch stream")))
    }

    /// Returns the next response, if one arrives in time.
    ///
    /// etcd starts a watcher before it records `prev_kv`, so the first events can lack their
    /// previous values. The stream is then reopened once, on the same member. On Stele this is a
    /// violation, unless a compaction has removed the value.
    async fn next(
        &mut self,
        stream: &mut WatchStream,
        timeout: Duration,
    ) -> Result<Option<WatchResponse>, Status> {
        let response = stream.next(timeout).await?;
        let mut events = response.iter().flat_map(|response| &response.events);
        let change = events.find(|event| event.kv.as_ref().is_some_and(|kv| kv.version() != 1));
        if !self.is_stream_new {
            return Ok(response);
        }
        let Some(change) = change else {
            return Ok(response);
        };
        let has_previous = change.prev_kv.is_some();
        if !has_previous {
            let revision = change.kv.as_ref().map_or(0, api::RawKv::mod_revision);
            if revision > self.shared.compacted.load(Ordering::SeqCst)
                && is_served_by_stele(&self.clients[self.endpoint], stream).await
            {
                self.violations.push(format!(
                    "{}: member {} sent revision {revision} without its previous value",
                    self.log.name, self.endpoint
                ));
            }
            *stream = self.open().await?;
        }
        self.is_stream_new = false;
        Ok(response.filter(|_| has_previous))
    }

    /// Records a response. An error terminates the stream, but not the watcher.
    fn record_response(&mut self, response: &WatchResponse) -> Result<(), Status> {
        let header = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            let mut reason = format!("cancelled: {}", response.cancel_reason);
            if response.compact_revision > 0 {
                "outrun by a compaction".clone_into(&mut reason);
                let compacted = self.shared.compacted.load(Ordering::SeqCst);
                if response.compact_revision > compacted || self.delivered + 1 >= compacted {
                    self.violations.push(format!(
                        "{} at {} was cancelled by a compaction at {}, but the load compacted at {compacted}",
                        self.log.name, self.delivered, response.compact_revision
                    ));
                }
            }
            return Err(Status::aborted(reason));
        }
        if response.created {
            return Ok(());
        }
        let before = self.delivered;
        for event in &response.events {
            self.event(event, before);
        }
        let reached = if response.events.is_empty() {
            // A progress notification guarantees that all events up to its revision have been sent.
            header
        } else {
            self.log.changes.last().map_or(0, |last| last.revision)
        };
        self.delivered = self.delivered.max(reached);
        self.log.observations.push(Observation {
            endpoint: self.endpoint,
            at: self.shared.now(),
            revision: reached,
        });
        Ok(())
    }

    /// Records an event. `before` is the revision that had been delivered before the event's
    /// response arrived.
    fn event(&mut self, event: &api::mvccpb::Event, before: i64) {
        let Some(kv) = &event.kv else {
            self.violations
                .push(format!("{}: an event without key", self.log.name));
            return;
        };
        let (key, pair) = KeyState::from_kv(kv);
        let revision = pair.mod_revision;
        let last = self.log.changes.last().map_or(0, |last| last.revision);
        if revision <= before || revision < last {
            self.violations.push(format!(
                "{}: {key} at {revision} came from member {} after {before} and {last}",
                self.log.name, self.endpoint
            ));
        }
        let delete = event.r#type == EventType::Delete as i32;
        self.log.changes.push(Change {
            revision,
            key,
            after: (!delete).then_some(pair),
            before: event.prev_kv.as_ref().map(|kv| KeyState::from_kv(kv).1),
        });
    }

    fn failed(&mut self, status: &Status) {
        let name = error_kind(&self.shared, self.endpoint, status);
        *self.errors.entry(format!("watch: {name}")).or_default() += 1;
        self.endpoint = (self.endpoint + 1) % self.clients.len();
    }

    fn finish(mut self) -> WatchResult {
        self.log.last = self.delivered;
        WatchResult {
            logs: vec![self.log],
            errors: self.errors,
            violations: self.violations,
        }
    }

    /// Returns whether a compaction removed previous values between the reading of events and their
    /// delivery. etcd then sends the events without them too.
    fn lost_previous_values(&self) -> bool {
        let compacted = self.shared.compacted.load(Ordering::SeqCst);
        self.log.changes.iter().any(|change| {
            let is_creation = matches!(&change.after, Some(state) if state.version == 1);
            change.revision <= compacted && change.before.is_none() && !is_creation
        })
    }
}

/// Returns whether the process at the other end of `stream` is Stele. Cancels the stream's watcher.
///
/// Only Stele has the Inspect service. Tests replace binaries under load, so its response counts
/// only if the stream is still served afterwards, which shows that both reached the same process.
pub async fn is_served_by_stele(clients: &Clients, stream: &mut WatchStream) -> bool {
    let probe = async {
        clients.inspect().top(TopRequest::default()).await.ok()?;
        // A stream's first watcher has the ID 0.
        stream.cancel(0).await;
        loop {
            let response = stream.next(SILENCE_TIMEOUT).await.ok()??;
            if response.canceled {
                return Some(response.compact_revision == 0);
            }
        }
    };
    tokio::time::timeout(SILENCE_TIMEOUT, probe).await == Ok(Some(true))
}

/// Watches all keys up to the last revision of the load.
pub(super) async fn long_lived(shared: Arc<LoadState>, number: usize, first: i64) -> WatchResult {
    let endpoint = number % shared.urls.len();
    let mut watcher = Watcher::new(&shared, &format!("watcher {number}"), endpoint, first);
    let is_done = |watcher: &Watcher| {
        let end = shared.end.load(Ordering::SeqCst);
        end != 0 && watcher.delivered >= end
    };
    while !is_done(&watcher) && shared.end.load(Ordering::SeqCst) >= 0 {
        if let Err(status) = read_stream(&mut watcher, number, &is_done).await {
            watcher.failed(&status);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    watcher.finish()
}

/// Reads one stream until it fails or goes silent, or the load ends. Also switches members at
/// random intervals.
async fn read_stream(
    watcher: &mut Watcher,
    number: usize,
    is_done: &impl Fn(&Watcher) -> bool,
) -> Result<(), Status> {
    let mut stream = watcher.open().await?;
    let opened = watcher.shared.now();
    let lifetime = Duration::from_millis(watcher.rng.between(1000, 8000) as u64);
    let mut last_response = watcher.shared.now();
    let mut last_progress_request = last_response;
    while !is_done(watcher) && watcher.shared.end.load(Ordering::SeqCst) >= 0 {
        let response = watcher
            .next(&mut stream, Duration::from_millis(100))
            .await?;
        let now = watcher.shared.now();
        if let Some(response) = response {
            last_response = now;
            watcher.record_response(&response)?;
            watcher.shared.watched[number].store(watcher.delivered, Ordering::SeqCst);
        }
        if now > last_response + SILENCE_TIMEOUT {
            return Err(Status::deadline_exceeded("silence"));
        }
        if watcher.shared.progress_requests && now > last_progress_request + PROGRESS_INTERVAL {
            last_progress_request = now;
            stream.progress().await;
        }
        if now > opened + lifetime {
            watcher.endpoint = watcher.rng.below(watcher.clients.len());
            return Ok(());
        }
    }
    Ok(())
}

/// Watches all keys up to the last revision of the load, with a new stream for each response. Like
/// many clients of the JSON gateway, it resumes after the response's header revision.
pub(super) async fn long_polling(shared: Arc<LoadState>, number: usize, first: i64) -> WatchResult {
    let mut watcher = Watcher::new(&shared, "watcher that resumes from headers", 0, first);
    loop {
        let end = shared.end.load(Ordering::SeqCst);
        if end < 0 {
            break;
        }
        if end > 0 && watcher.delivered >= end {
            // The reference watcher stops there.
            watcher.delivered = end;
            break;
        }
        let result = poll_once(&mut watcher).await;
        if let Err(status) = &result {
            watcher.failed(status);
        } else if watcher.rng.chance(5) {
            watcher.endpoint = watcher.rng.below(watcher.clients.len());
        }
        shared.watched[number].store(watcher.delivered, Ordering::SeqCst);
        // Fall behind, so that the next response is a catch-up.
        if result.is_err() || !shared.stopped() {
            let pause = watcher.rng.between(50, 200) as u64;
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }
    watcher.finish()
}

/// Opens a stream, and records its first response with events.
async fn poll_once(watcher: &mut Watcher) -> Result<(), Status> {
    let mut stream = watcher.open().await?;
    let deadline = watcher.shared.now() + SILENCE_TIMEOUT;
    while watcher.shared.now() < deadline {
        let end = watcher.shared.end.load(Ordering::SeqCst);
        // The watcher may have received the last revision before the load announced it.
        if end != 0 && watcher.delivered >= end {
            return Ok(());
        }
        let response = watcher.next(&mut stream, Duration::from_millis(100));
        let Some(response) = response.await? else {
            continue;
        };
        watcher.record_response(&response)?;
        if !response.events.is_empty() {
            // After a full batch, resuming from the header skips events with etcd too.
            if !is_full_batch(&response) {
                let header = response.header.map_or(0, |header| header.revision);
                watcher.delivered = watcher.delivered.max(header);
            }
            return Ok(());
        }
    }
    Err(Status::deadline_exceeded("silence"))
}

/// Runs a series of short-lived watchers, on one key or all, from random recent revisions.
pub(super) async fn short_lived(shared: Arc<LoadState>, seed: u64, base: i64) -> WatchResult {
    let mut rng = Rng::new(seed);
    let mut all = WatchResult::default();
    while !shared.stopped() {
        tokio::time::sleep(Duration::from_millis(rng.between(50, 300) as u64)).await;
        let newest = shared.watched[0].load(Ordering::SeqCst);
        // Stay clear of revisions that are about to be compacted.
        let lowest = shared.compacted.load(Ordering::SeqCst).max(base) + 150;
        if newest <= lowest {
            continue;
        }
        let endpoint = rng.below(shared.urls.len());
        let first = rng.between(lowest, newest + 5);
        let name = format!("short watcher from {first} at member {endpoint}");
        let mut watcher = Watcher::new(&shared, &name, endpoint, first);
        if rng.chance(60) {
            watcher.log.from = shared.key(&format!("reg/{:02}", rng.below(12)));
            watcher.log.end = String::new();
        }
        match until_progress(&mut watcher).await {
            Ok(true) if !watcher.lost_previous_values() => {
                let result = watcher.finish();
                all.logs.extend(result.logs);
                all.violations.extend(result.violations);
            }
            Ok(_) => all.violations.extend(watcher.violations),
            Err(status) => {
                let name = error_kind(&shared, watcher.endpoint, &status);
                *all.errors.entry(format!("watch: {name}")).or_default() += 1;
                all.violations.extend(watcher.violations);
            }
        }
    }
    all
}

/// Reads until a progress notification confirms that the watcher is synced. Returns `false` if none
/// arrives because the member is stalled.
async fn until_progress(watcher: &mut Watcher) -> Result<bool, Status> {
    let mut stream = watcher.open().await?;
    let start = watcher.shared.now();
    while watcher.shared.now() < start + SILENCE_TIMEOUT {
        stream.progress().await;
        let received = watcher
            .next(&mut stream, Duration::from_millis(200))
            .await?;
        if let Some(response) = received {
            watcher.record_response(&response)?;
            let progress = response.events.is_empty() && !response.created;
            if progress && watcher.delivered >= watcher.log.first {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
