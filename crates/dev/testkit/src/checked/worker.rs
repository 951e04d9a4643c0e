//! Worker of a checked load: a client that records every request and response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request as OpRequest;
use api::etcdserverpb::response_op::Response as OpResponse;
use tonic::{Code, Status};

use super::history::{KeyState, LeaseHistory, Op, Request, Response, ResponseBody};
use crate::grpc::Clients;
use primitives::Rng;

/// The usual request timeout. It exceeds the server's own timeout (7 s), so that late responses
/// from a paused server are checked too.
const LONG_REQUEST_TIMEOUT: Duration = Duration::from_secs(9);

/// The timeout of some requests, short enough that the client moves to another member while a
/// server is paused.
const SHORT_REQUEST_TIMEOUT: Duration = Duration::from_millis(900);

/// The name of the errors that [`super::CheckedLoad::allow_learner`] excuses.
pub(super) const ALLOWED_LEARNER: &str = "rejected by the member that may be a learner";

/// State shared by all clients of a load.
#[derive(Debug)]
pub(super) struct LoadState {
    pub(super) start: Instant,
    pub(super) stop: AtomicBool,
    pub(super) urls: Vec<String>,
    /// Prefix of all keys.
    pub(super) prefix: String,
    /// Maximum pause between two requests of a client, in microseconds.
    pub(super) max_pause_micros: usize,
    /// Number of acknowledged requests.
    pub(super) completed: AtomicU64,
    /// Time of the last acknowledged write, in milliseconds since the start.
    pub(super) last_write: AtomicU64,
    /// The longest time without an acknowledged write, in milliseconds.
    pub(super) longest_gap: AtomicU64,
    /// The highest revision that the load may have compacted.
    pub(super) compacted: AtomicI64,
    /// The revision before the load.
    pub(super) base: i64,
    /// Disables the lease checks; see [`super::Config::old_leaders_renew`].
    pub(super) old_leaders_renew: bool,
    /// See [`super::Config::progress_requests`].
    pub(super) progress_requests: bool,
    /// The revision that each long-lived watcher has reached.
    pub(super) watched: Vec<AtomicI64>,
    /// The last revision of the load; 0 while it runs, and -1 if the watchers must stop.
    pub(super) end: AtomicI64,
    /// The member that [`super::CheckedLoad::allow_learner`] has named, or `usize::MAX`.
    pub(super) allowed_learner: AtomicUsize,
}

impl LoadState {
    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    pub(super) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn acknowledge(&self, write: bool) {
        self.completed.fetch_add(1, Ordering::Relaxed);
        if write {
            let now = self.now().as_millis() as u64;
            let last = self.last_write.swap(now, Ordering::SeqCst);
            self.longest_gap
                .fetch_max(now.saturating_sub(last), Ordering::SeqCst);
        }
    }

    /// Returns `suffix` with the load's prefix prepended.
    pub(super) fn key(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.prefix)
    }
}

/// What a client task returns when it finishes.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) ops: Vec<Op>,
    pub(super) leases: Vec<LeaseHistory>,
    /// Error counts by code and message.
    pub(super) errors: BTreeMap<String, u64>,
    /// Violations that this client detected by itself.
    pub(super) violations: Vec<String>,
}

/// A client with its own connections to all members.
pub(super) struct Worker {
    pub(super) shared: Arc<LoadState>,
    pub(super) rng: Rng,
    pub(super) record: Record,
    pub(super) clients: Vec<Clients>,
    pub(super) endpoint: usize,
    name: String,
    count: u64,
}

impl Worker {
    pub(super) fn new(shared: &Arc<LoadState>, name: &str, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            clients: shared.urls.iter().map(|url| Clients::new(url)).collect(),
            endpoint: rng.below(shared.urls.len()),
            shared: Arc::clone(shared),
            rng,
            record: Record::default(),
            name: name.to_owned(),
            count: 0,
        }
    }

    /// Returns a unique value that starts with `prefix`.
    pub(super) fn value(&mut self, prefix: &str) -> String {
        self.count += 1;
        let fill = ".".repeat(self.rng.below(200));
        format!("{prefix}{}-{}{fill}", self.name, self.count)
    }

    /// Sleeps briefly, and sometimes switches to another member.
    pub(super) async fn pause(&mut self) {
        if self.rng.chance(5) {
            self.endpoint = self.rng.below(self.clients.len());
        }
        let pause = self.rng.below(self.shared.max_pause_micros.max(1));
        tokio::time::sleep(Duration::from_micros(pause as u64)).await;
    }

    /// Sends a request to the current member and records the outcome. After an error, switches to
    /// the next member.
    pub(super) async fn request(&mut self, request: Request) -> Option<Response> {
        let sent = self.shared.now();
        let endpoint = self.endpoint;
        let call = send(&mut self.clients[endpoint], &request);
        let limit = if self.rng.chance(30) {
            SHORT_REQUEST_TIMEOUT
        } else {
            LONG_REQUEST_TIMEOUT
        };
        let result = tokio::time::timeout(limit, call).await;
        let response = match result {
            Ok(Ok((revision, body))) => Some(Response {
                at: self.shared.now(),
                revision,
                body,
            }),
            // The revision was compacted after the client chose it.
            Ok(Err(status)) if self.is_compacted_read(&request, &status) => None,
            Ok(Err(status)) => {
                self.failed(&status).await;
                None
            }
            Err(_) => {
                self.failed(&Status::deadline_exceeded("no response")).await;
                None
            }
        };
        if response.is_some() {
            self.shared.acknowledge(request.is_write());
        }
        if response.is_some() || request.is_write() {
            self.record.ops.push(Op {
                endpoint,
                sent,
                request,
                response: response.clone(),
            });
        }
        response
    }

    /// Returns whether a historical read failed because the load compacted its revision.
    fn is_compacted_read(&self, request: &Request, status: &Status) -> bool {
        let compacted = self.shared.compacted.load(Ordering::SeqCst);
        status.code() == Code::OutOfRange
            && matches!(request, Request::Read { revision, .. } if (1..compacted).contains(revision))
    }

    /// Counts an error and switches to the next member.
    pub(super) async fn failed(&mut self, status: &Status) {
        let name = error_kind(&self.shared, self.endpoint, status);
        *self.record.errors.entry(name).or_default() += 1;
        self.endpoint = (self.endpoint + 1) % self.clients.len();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    /// Reads one key linearizably. Returns `None` if the request failed.
    pub(super) async fn get(&mut self, key: &str) -> Option<Option<KeyState>> {
        let request = Request::Read {
            from: key.to_owned(),
            end: String::new(),
            serializable: false,
            revision: 0,
        };
        match self.request(request).await?.body {
            ResponseBody::Read(mut pairs) => Some(pairs.remove(key)),
            _ => None,
        }
    }
}

/// Returns the code and message of an error from the member `endpoint`, without details that vary
/// between occurrences.
pub(super) fn error_kind(shared: &LoadState, endpoint: usize, status: &Status) -> String {
    let message = status.message();
    let may_be_learner = shared.allowed_learner.load(Ordering::SeqCst) == endpoint;
    if may_be_learner && message.ends_with("rpc not supported for learner") {
        return ALLOWED_LEARNER.to_owned();
    }
    let message = if message.contains("error trying to connect") || message.contains("tcp connect")
    {
        "cannot connect"
    } else {
        message
    };
    format!("{:?}: {message}", status.code())
}

/// Sends a request and returns the header revision and the response body.
async fn send(clients: &mut Clients, request: &Request) -> Result<(i64, ResponseBody), Status> {
    let revision_of =
        |header: Option<pb::ResponseHeader>| header.map_or(0, |header| header.revision);
    let kv = &mut clients.kv;
    match request {
        Request::Put { key, value, lease } => {
            let proto = pb::PutRequest {
                key: key.clone().into(),
                value: value.clone().into(),
                lease: *lease,
                prev_kv: true,
                ..Default::default()
            };
            let response = kv.put(proto).await?.into_inner();
            let before = response.prev_kv.as_ref().map(|kv| KeyState::from_kv(kv).1);
            Ok((revision_of(response.header), ResponseBody::Put(before)))
        }
        Request::Delete { key } => {
            let proto = pb::DeleteRangeRequest {
                key: key.clone().into(),
                prev_kv: true,
                ..Default::default()
            };
            let response = kv.delete_range(proto).await?.into_inner();
            let before = response.prev_kvs.first().map(|kv| KeyState::from_kv(kv).1);
            if i64::from(before.is_some()) != response.deleted {
                let message = format!("deleted {} but {before:?}", response.deleted);
                return Err(Status::internal(message));
            }
            Ok((revision_of(response.header), ResponseBody::Deleted(before)))
        }
        Request::Swap { expects, writes } => {
            let response = kv.txn(swap(expects, writes)).await?.into_inner();
            let revision = revision_of(response.header);
            if response.succeeded {
                return Ok((revision, ResponseBody::Swapped));
            }
            let mut read = BTreeMap::new();
            for item in response.responses {
                if let Some(OpResponse::ResponseRange(range)) = item.response {
                    read.extend(range.kvs.iter().map(KeyState::from_kv));
                }
            }
            Ok((revision, ResponseBody::CompareFailed(read)))
        }
        Request::Read {
            from,
            end,
            serializable,
            revision,
        } => {
            let proto = pb::RangeRequest {
                key: from.clone().into(),
                range_end: end.clone().into(),
                serializable: *serializable,
                revision: *revision,
                ..Default::default()
            };
            let response = kv.range(proto).await?.into_inner();
            let pairs = response.kvs.iter().map(KeyState::from_kv).collect();
            Ok((revision_of(response.header), ResponseBody::Read(pairs)))
        }
    }
}

fn swap(expects: &[(String, i64)], writes: &[(String, String)]) -> pb::TxnRequest {
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    let compare = expects.iter().map(|(key, modified)| pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::ModRevision(*modified)),
        ..Default::default()
    });
    let puts = writes.iter().map(|(key, value)| {
        op(OpRequest::RequestPut(pb::PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..Default::default()
        }))
    });
    let reads = expects.iter().map(|(key, _)| {
        op(OpRequest::RequestRange(pb::RangeRequest {
            key: key.clone().into(),
            ..Default::default()
        }))
    });
    pb::TxnRequest {
        compare: compare.collect(),
        success: puts.collect(),
        failure: reads.collect(),
    }
}
