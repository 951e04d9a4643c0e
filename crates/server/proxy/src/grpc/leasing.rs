//! `--experimental-leasing-prefix`: linearizable reads served from the proxy's memory.
//!
//! A proxy that reads a key can become its owner by creating an owner key, the same key under the
//! leasing prefix, attached to the proxy's lease. While the owner key exists, no writer changes the
//! key without asking, so the owner can serve reads locally. A writer requests the key by setting
//! the owner key's value to `REVOKE`, and waits until the owner key is deleted. All proxies and
//! clients that share the prefix must follow this protocol, which is that of etcd's Go
//! implementation.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::RawKv;
use api::etcdserverpb as pb;
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use api::namespace::Namespace;
use bytes::Bytes;
use frontend::grpc::relay::CallInfo;
use http::HeaderMap;
use member_api::method::Method;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use primitives::Mutex;
use prost::Message as _;
use tonic::{Code, Status};

use super::cache::Span;
use super::calls::{self, SingleWatch};
use super::deep_txn;
use crate::upstream::Upstream;

const REVOKE: &[u8] = b"REVOKE";
/// TTL of this proxy's lease.
const LEASE_TTL_SECONDS: i64 = 60;
/// How long a revoked key is not acquired again.
const REACQUIRE_DELAY: Duration = Duration::from_secs(2);
/// How long finished writes and revocations are remembered, and therefore the longest that an
/// acquiring read may take.
const HISTORY_WINDOW: Duration = Duration::from_secs(5);
/// Delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Bytes of cached keys and values at which the cache is emptied.
const MAX_OWNED_BYTES: usize = 64 << 20;

/// The keys that this proxy owns.
pub(crate) struct Leasing {
    upstream: Arc<Upstream>,
    namespace: Namespace,
    /// The namespace of the owner keys.
    owners: Namespace,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lease: i64,
    /// The time until which the lease is known to be alive.
    valid_until: Option<Instant>,
    /// The cached Range response of each owned key.
    owned: HashMap<Bytes, pb::RangeResponse>,
    /// Bytes added to `owned` since it was last emptied.
    owned_bytes: usize,
    /// Recently revoked keys, with the time and revision of the revocation.
    revoked: HashMap<Bytes, (Instant, i64)>,
    /// The spans of the writes in progress, by sequence number.
    changes: HashMap<u64, Vec<Span>>,
    /// Recently finished writes, with their completion time and revision.
    finished: VecDeque<(Instant, Vec<Span>, i64)>,
    last_change: u64,
}

/// A guard for a write in progress. The keys that it touches are not cached until it is dropped.
struct WriteGuard<'a> {
    leasing: &'a Leasing,
    number: u64,
    revision: i64,
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.leasing.state.lock();
        state.trim_finished();
        if let Some(spans) = state.changes.remove(&self.number) {
            state
                .finished
                .push_back((Instant::now(), spans, self.revision));
        }
    }
}

impl Leasing {
    pub fn new(upstream: Arc<Upstream>, namespace: &str, prefix: &str) -> Self {
        Self {
            upstream,
            namespace: Namespace::new(namespace),
            owners: Namespace::new(&format!("{namespace}{prefix}")),
            state: Mutex::default(),
        }
    }

    /// Empties the cache.
    pub fn forget_all(&self) {
        self.state.lock().forget_all();
    }

    /// Serves a read of one key at the current revision; `None` leaves it to a member. Keys are as clients see them.
    pub async fn read(
        &self,
        info: &CallInfo,
        range: &pb::RangeRequest,
    ) -> Option<pb::RangeResponse> {
        let has_user = ["token", "authorization"]
            .iter()
            .any(|name| info.headers.contains_key(*name));
        // Cached keys were read without a permission check.
        if has_user || !range.range_end.is_empty() || range.revision > 0 || range.key.is_empty() {
            return None;
        }
        {
            let state = self.state.lock();
            if !state.is_alive() {
                return None;
            }
            if let Some(cached) = state.owned.get(&range.key) {
                return Some(select(cached, range));
            }
            let revoked = state.revoked.get(&range.key);
            if range.serializable || revoked.is_some_and(|(at, _)| at.elapsed() < REACQUIRE_DELAY) {
                return None;
            }
        }
        // Acquiring is a write and can fail where the read would not, as when the database is full.
        let response = self.acquire(info, &range.key).await.ok()?;
        Some(select(&response, range))
    }

    /// Reads a key and becomes its owner, unless it has an owner or a lease.
    async fn acquire(&self, info: &CallInfo, key: &Bytes) -> Result<pb::RangeResponse, Status> {
        let started = Instant::now();
        let lease = self.state.lock().lease;
        let real = self.namespace.key(key);
        let owner = self.owners.key(key);
        let get = |key: &Bytes| {
            op(Request::RequestRange(pb::RangeRequest {
                key: key.clone(),
                ..Default::default()
            }))
        };
        let own = pb::PutRequest {
            key: owner.clone(),
            lease,
            ..Default::default()
        };
        let free = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Lease.into(),
            key: real.clone(),
            target_union: Some(TargetUnion::Lease(0)),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![created(&owner, CompareResult::Equal, 0), free],
            success: vec![get(&real), op(Request::RequestPut(own))],
            failure: vec![get(&real), get(&owner)],
        };
        let txn_response = self.txn(&info.headers, &txn).await?;
        let mut responses = txn_response.responses.into_iter().map(|op| op.response);
        let Some(Some(Response::ResponseRange(mut found))) = responses.next() else {
            return Err(Status::internal(
                "grpcproxy: malformed response from member",
            ));
        };
        found.header = txn_response.header;
        self.namespace.strip_range(&mut found);
        let is_mine = txn_response.succeeded
            || matches!(responses.next(), Some(Some(Response::ResponseRange(owner)))
                if owner.kvs.first().is_some_and(|kv| kv.lease() == lease));
        if is_mine {
            self.state.lock().own(key, lease, started, &found);
        }
        Ok(found)
    }

    /// Executes a write once no other proxy owns any of its keys. The keys in `spans` exclude the
    /// namespace prefix, and those in `request` include it.
    pub async fn write(
        &self,
        info: &CallInfo,
        spans: Vec<Span>,
        request: Request,
    ) -> Result<(pb::ResponseHeader, Response), Status> {
        let mut change = self.begin(spans.clone());
        let owners: Vec<(Bytes, Bytes)> = spans
            .iter()
            .map(|span| (self.owners.key(&span.key), self.owners.range_end(&span.end)))
            .collect();
        // Any remaining owner key created at or before this revision belongs to this proxy.
        let mut checked_revision = 0;
        loop {
            let unowned = owners.iter().map(|(key, range_end)| pb::Compare {
                range_end: range_end.clone(),
                ..created(key, CompareResult::Less, checked_revision + 1)
            });
            let read_owners = owners.iter().map(|(key, range_end)| {
                op(Request::RequestRange(pb::RangeRequest {
                    key: key.clone(),
                    range_end: range_end.clone(),
                    ..Default::default()
                }))
            });
            let txn = pb::TxnRequest {
                compare: unowned.collect(),
                success: vec![op(request.clone())],
                failure: read_owners.collect(),
            };
            let txn_response = self.txn(&info.headers, &txn).await?;
            let header = txn_response.header.unwrap_or_default();
            let mut responses = txn_response
                .responses
                .into_iter()
                .filter_map(|op| op.response);
            if txn_response.succeeded {
                change.revision = header.revision;
                let response = responses.next();
                let malformed = || Status::internal("grpcproxy: malformed response from member");
                return Ok((header, response.ok_or_else(malformed)?));
            }
            let lease = self.state.lock().lease;
            for response in responses {
                let Response::ResponseRange(found) = response else {
                    continue;
                };
                for owner in found.kvs.iter().filter(|kv| kv.lease() != lease) {
                    self.revoke(info, owner, header.revision).await?;
                }
            }
            checked_revision = header.revision;
        }
    }

    fn begin(&self, spans: Vec<Span>) -> WriteGuard<'_> {
        let mut state = self.state.lock();
        state
            .owned
            .retain(|key, _| !spans.iter().any(|span| span.contains(key)));
        state.last_change += 1;
        let number = state.last_change;
        state.changes.insert(number, spans);
        WriteGuard {
            leasing: self,
            number,
            // Until the write's revision is known, treat every read as older.
            revision: i64::MAX,
        }
    }

    /// Requests a key from its owner and waits until the owner has released it.
    async fn revoke(&self, info: &CallInfo, owner: &RawKv, revision: i64) -> Result<(), Status> {
        let revocation = pb::PutRequest {
            key: owner.key(),
            value: Bytes::from_static(REVOKE),
            ignore_lease: true,
            ..Default::default()
        };
        let still_there = created(&owner.key(), CompareResult::Equal, owner.create_revision());
        let txn = pb::TxnRequest {
            compare: vec![still_there],
            success: vec![op(Request::RequestPut(revocation))],
            failure: Vec::new(),
        };
        if !self.txn(&info.headers, &txn).await?.succeeded {
            return Ok(());
        }
        let create = pb::WatchCreateRequest {
            key: owner.key(),
            start_revision: revision + 1,
            ..Default::default()
        };
        // If the stream fails, the caller checks the owners again.
        if let Ok(mut watch) = SingleWatch::start(&self.upstream, &info.headers, create) {
            while let Ok(response) = watch.next().await {
                let mut events = response.events.iter();
                if events.any(|event| event.r#type() == EventType::Delete) {
                    return Ok(());
                }
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }

    async fn txn(
        &self,
        headers: &HeaderMap,
        txn: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        let request = txn.encode_to_vec().into();
        let response = self.upstream.unary(Method::Txn, headers, None, request);
        deep_txn::decode_response(&response.await?)
    }

    /// Maintains a session for as long as the proxy runs.
    pub async fn run_sessions(self: Arc<Self>) {
        loop {
            let Err(error) = self.session().await;
            tracing::warn!(error = error.message(), "the leasing session ended");
            let lease = {
                let mut state = self.state.lock();
                state.forget_all();
                state.valid_until = None;
                std::mem::take(&mut state.lease)
            };
            self.release(lease).await;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Revokes the lease of a finished session, so that writers need not wait until it expires.
    async fn release(&self, id: i64) {
        let no_headers = HeaderMap::new();
        let revoke = pb::LeaseRevokeRequest { id };
        let call = || {
            calls::call::<pb::LeaseRevokeResponse>(
                &self.upstream,
                Method::LeaseRevoke,
                &no_headers,
                &revoke,
            )
        };
        let is_transient = |status: Status| status.code() == Code::Unavailable;
        while id != 0 && call().await.is_err_and(is_transient) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Holds a lease and releases keys on request. The session ends with its watch stream, because
    /// the cluster may have been restored from a snapshot by the time another stream is open.
    async fn session(self: &Arc<Self>) -> Result<Infallible, Status> {
        let no_headers = HeaderMap::new();
        let started = Instant::now();
        let grant = pb::LeaseGrantRequest {
            ttl: LEASE_TTL_SECONDS,
            id: 0,
        };
        let lease: pb::LeaseGrantResponse =
            calls::call(&self.upstream, Method::LeaseGrant, &no_headers, &grant).await?;
        let ttl = calls::granted_ttl(&lease);
        {
            let mut state = self.state.lock();
            state.lease = lease.id;
            state.valid_until = Some(started + ttl);
        }
        let (key, range_end) = self.owners.full_range();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: lease.header.unwrap_or_default().revision + 1,
            ..Default::default()
        };
        let mut watch = SingleWatch::start(&self.upstream, &no_headers, create)?;
        let mut renewal = tokio::time::interval(ttl / 3);
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while self.state.lock().is_alive() {
            tokio::select! {
                _ = renewal.tick() => {
                    let sent_at = Instant::now();
                    match calls::renew(&self.upstream, lease.id).await {
                        Ok(0) => return Err(Status::not_found("the lease has expired")),
                        Ok(_) => self.state.lock().valid_until = Some(sent_at + ttl),
                        Err(error) => tracing::debug!(error = error.message(), "the lease was not renewed"),
                    }
                }
                response = watch.next() => self.on_owner_events(lease.id, response?.events),
            }
        }
        Err(Status::deadline_exceeded(
            "the lease was not renewed in time",
        ))
    }

    /// Releases keys whose owner key another writer has revoked or deleted.
    fn on_owner_events(self: &Arc<Self>, lease: i64, events: Vec<Event>) {
        let mut state = self.state.lock();
        state
            .revoked
            .retain(|_, (at, _)| at.elapsed() < HISTORY_WINDOW);
        for event in events {
            let deleted = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            let requested = !deleted && kv.lease() == lease && kv.value_slice() == REVOKE;
            if deleted || requested {
                state.disown(self.owners.strip_key(&kv.key()), kv.mod_revision());
            }
            if requested {
                tokio::spawn(Arc::clone(self).delete_owner_key(kv));
            }
        }
    }

    async fn delete_owner_key(self: Arc<Self>, owner: RawKv) {
        let revision = owner.mod_revision();
        let delete = pb::DeleteRangeRequest {
            key: owner.key(),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![created(&owner.key(), CompareResult::Less, revision)],
            success: vec![op(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        while self.state.lock().lease == owner.lease() {
            if self.txn(&HeaderMap::new(), &txn).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl State {
    fn is_alive(&self) -> bool {
        self.valid_until
            .is_some_and(|valid_until| Instant::now() < valid_until)
    }

    fn trim_finished(&mut self) {
        while self
            .finished
            .front()
            .is_some_and(|(at, ..)| at.elapsed() >= HISTORY_WINDOW)
        {
            self.finished.pop_front();
        }
    }

    fn forget_all(&mut self) {
        self.owned = HashMap::new();
        self.owned_bytes = 0;
    }

    /// Stops serving a key whose ownership ends at this revision.
    fn disown(&mut self, key: Bytes, revision: i64) {
        self.owned.remove(&key);
        self.revoked.insert(key, (Instant::now(), revision));
    }

    /// Caches a key that this proxy has read as its owner, unless it was written or revoked
    /// meanwhile.
    fn own(&mut self, key: &Bytes, lease: i64, started: Instant, found: &pb::RangeResponse) {
        let revision = found.header.unwrap_or_default().revision;
        self.trim_finished();
        let touches = |spans: &Vec<Span>| spans.iter().any(|span| span.contains(key));
        let changed = self.changes.values().any(touches)
            || self
                .finished
                .iter()
                .any(|(_, spans, at)| *at > revision && touches(spans));
        let revoked = self.revoked.get(key).is_some_and(|(_, at)| *at > revision);
        // A key with a lease disappears without a write that would ask its owner first.
        let may_expire = found.kvs.iter().any(|kv| kv.lease() != 0);
        if self.lease == lease
            && started.elapsed() < HISTORY_WINDOW
            && !changed
            && !revoked
            && !may_expire
        {
            if self.owned_bytes > MAX_OWNED_BYTES {
                self.forget_all();
            }
            self.owned_bytes += key.len() + found.encoded_len() + size_of_val(found);
            self.owned
                .insert(Bytes::copy_from_slice(key), found.clone());
        }
    }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

/// Returns a comparison of a key's create revision.
fn created(key: &Bytes, result: CompareResult, revision: i64) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

/// Applies the options of `range` to a cached single-key response, as a member would.
fn select(cached: &pb::RangeResponse, range: &pb::RangeRequest) -> pb::RangeResponse {
    let within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    let mut response = cached.clone();
    response.kvs.retain(|kv| {
        !range.count_only
            && within(
                kv.mod_revision(),
                range.min_mod_revision,
                range.max_mod_revision,
            )
            && within(
                kv.create_revision(),
                range.min_create_revision,
                range.max_create_revision,
            )
    });
    if range.keys_only {
        for kv in &mut response.kvs {
            let pair = kv.to_kv();
            let created = pair.create_revision;
            let modified = pair.mod_revision;
            *kv = RawKv::encode(&pair.key, created, modified, pair.version, b"", pair.lease);
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(revision: i64) -> pb::RangeResponse {
        pb::RangeResponse {
            header: Some(pb::ResponseHeader {
                revision,
                ..Default::default()
            }),
            kvs: vec![RawKv::encode(b"k", 2, 3, 2, b"v", 0)],
            more: false,
            count: 1,
        }
    }

    #[test]
    fn does_not_cache_concurrently_changed_key() {
        let key = Bytes::from_static(b"k");
        let span = Span {
            key: key.clone(),
            end: Bytes::new(),
        };
        let now = Instant::now();
        let mut state = State::default();
        state.changes.insert(1, vec![span.clone()]);
        state.own(&key, 0, now, &found(5));
        assert!(state.owned.is_empty());
        state.changes.clear();
        state.finished.push_back((now, vec![span], 6));
        state.own(&key, 0, now, &found(5));
        assert!(state.owned.is_empty());
        state.revoked.insert(key.clone(), (now, 7));
        state.own(&key, 0, now, &found(6));
        assert!(state.owned.is_empty());
        state.own(&key, 0, now, &found(7));
        assert!(state.owned.contains_key(&key));
    }

    #[test]
    fn cached_keys_honour_range_options() {
        let read = |range: pb::RangeRequest| select(&found(5), &range);
        let whole = read(pb::RangeRequest::default());
        assert_eq!((whole.kvs.len(), whole.count), (1, 1));
        let keys = read(pb::RangeRequest {
            keys_only: true,
            ..Default::default()
        });
        assert_eq!(keys.kvs[0].value_slice(), b"");
        let newer = read(pb::RangeRequest {
            min_mod_revision: 4,
            ..Default::default()
        });
        assert_eq!((newer.kvs.len(), newer.count), (0, 1));
    }
}
