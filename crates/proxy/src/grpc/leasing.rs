//! `--experimental-leasing-prefix`: linearizable reads that no member is asked for.
//!
//! Who reads a key may own it: a key of the same name behind the prefix, under the lease of this proxy, says so. While it is
//! there, nobody changes the key without asking; so the owner can answer reads by itself. To change a key, its owner is
//! asked to give it back (the word `REVOKE` as value), and the change waits until the owner's key is gone. All proxies and
//! clients with the prefix have to do so, those written in Go included: the keys and words are theirs.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::RawKv;
use api::etcdserverpb as pb;
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use frontend::grpc::relay::Asked;
use http::HeaderMap;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message as _;
use service::method::Method;
use tonic::{Code, Status};

use super::cache::Span;
use super::calls::{self, Watching};
use super::namespace::Namespace;
use crate::upstream::Upstream;

const REVOKE: &[u8] = b"REVOKE";
/// Life of this proxy's lease in seconds.
const TTL: i64 = 60;
/// A key that was given back is not owned again at once.
const MODESTY: Duration = Duration::from_secs(2);
/// How long ended changes are remembered, and thus how long a read may take that makes an owner.
const MEMORY: Duration = Duration::from_secs(5);
/// Pause before anything is tried again.
const PAUSE: Duration = Duration::from_millis(200);

/// Bytes of cached keys and values at which the cache is emptied.
const MAX_OWNED_BYTES: usize = 64 << 20;

/// The keys this proxy owns.
pub(crate) struct Leasing {
    upstream: Arc<Upstream>,
    namespace: Namespace,
    /// Where the owners' keys are.
    owners: Namespace,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lease: i64,
    /// The lease lives at least until then.
    until: Option<Instant>,
    /// What is known of owned keys.
    owned: HashMap<Bytes, pb::RangeResponse>,
    /// Bytes added to `owned` since it was last emptied.
    owned_bytes: usize,
    /// Keys that were given back, and the revision of the wish.
    revoked: HashMap<Bytes, (Instant, i64)>,
    /// Changes under way, by number.
    changes: HashMap<u64, Vec<Span>>,
    /// Changes that have ended, and at which revision.
    ended: VecDeque<(Instant, Vec<Span>, i64)>,
    last_change: u64,
}

/// A change under way; until it ends, nothing it touches is known.
struct Change<'a> {
    leasing: &'a Leasing,
    number: u64,
    revision: i64,
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        let mut state = self.leasing.lock();
        state.trim_ended();
        if let Some(spans) = state.changes.remove(&self.number) {
            state
                .ended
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

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empties the cache.
    pub fn forget_all(&self) {
        self.lock().forget_all();
    }

    /// Serves a read of one key at the current revision; `None` leaves it to a member. Keys are as clients see them.
    pub async fn read(&self, asked: &Asked, range: &pb::RangeRequest) -> Option<pb::RangeResponse> {
        let has_user = ["token", "authorization"]
            .iter()
            .any(|name| asked.headers.contains_key(*name));
        // Cached keys were read without a permission check.
        if has_user || !range.range_end.is_empty() || range.revision > 0 || range.key.is_empty() {
            return None;
        }
        {
            let state = self.lock();
            if !state.is_alive() {
                return None;
            }
            if let Some(known) = state.owned.get(&range.key) {
                return Some(select(known, range));
            }
            let revoked = state.revoked.get(&range.key);
            if range.serializable || revoked.is_some_and(|(at, _)| at.elapsed() < MODESTY) {
                return None;
            }
        }
        // Acquiring is a write and can fail where the read would not, as when the database is full.
        let answer = self.acquire(asked, &range.key).await.ok()?;
        Some(select(&answer, range))
    }

    /// Reads a key and becomes its owner, unless there is one or the key has a lease.
    async fn acquire(&self, asked: &Asked, key: &Bytes) -> Result<pb::RangeResponse, Status> {
        let begun = Instant::now();
        let lease = self.lock().lease;
        let (real, owner) = (self.namespace.key(key), self.owners.key(key));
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
        let answer = self.txn(&asked.headers, &txn).await?;
        let mut responses = answer.responses.into_iter().map(|op| op.response);
        let Some(Some(Response::ResponseRange(mut found))) = responses.next() else {
            return Err(Status::internal("a member gave a malformed answer"));
        };
        found.header = answer.header;
        self.namespace.range_answer(&mut found);
        let is_mine = answer.succeeded
            || matches!(responses.next(), Some(Some(Response::ResponseRange(owner)))
                if owner.kvs.first().is_some_and(|kv| kv.lease() == lease));
        if is_mine {
            self.lock().own(key, lease, begun, &found);
        }
        Ok(found)
    }

    /// Makes a change that touches these keys once nobody else owns any of them; keys in `spans` are as clients know them,
    /// those in `request` as members do.
    pub async fn write(
        &self,
        asked: &Asked,
        spans: Vec<Span>,
        request: Request,
    ) -> Result<(pb::ResponseHeader, Response), Status> {
        let mut change = self.begin(spans.clone());
        let owners: Vec<(Bytes, Bytes)> = spans
            .iter()
            .map(|span| (self.owners.key(&span.key), self.owners.range_end(&span.end)))
            .collect();
        // Owners that are older than this are this proxy.
        let mut known = 0;
        loop {
            let unowned = owners.iter().map(|(key, range_end)| pb::Compare {
                range_end: range_end.clone(),
                ..created(key, CompareResult::Less, known + 1)
            });
            let who = owners.iter().map(|(key, range_end)| {
                op(Request::RequestRange(pb::RangeRequest {
                    key: key.clone(),
                    range_end: range_end.clone(),
                    ..Default::default()
                }))
            });
            let txn = pb::TxnRequest {
                compare: unowned.collect(),
                success: vec![op(request.clone())],
                failure: who.collect(),
            };
            let answer = self.txn(&asked.headers, &txn).await?;
            let header = answer.header.unwrap_or_default();
            let mut responses = answer.responses.into_iter().filter_map(|op| op.response);
            if answer.succeeded {
                change.revision = header.revision;
                let response = responses.next();
                let malformed = || Status::internal("a member gave a malformed answer");
                return Ok((header, response.ok_or_else(malformed)?));
            }
            let lease = self.lock().lease;
            for response in responses {
                let Response::ResponseRange(found) = response else {
                    continue;
                };
                for owner in found.kvs.iter().filter(|kv| kv.lease() != lease) {
                    self.revoke(asked, owner, header.revision).await?;
                }
            }
            known = header.revision;
        }
    }

    fn begin(&self, spans: Vec<Span>) -> Change<'_> {
        let mut state = self.lock();
        state
            .owned
            .retain(|key, _| !spans.iter().any(|span| span.holds(key)));
        state.last_change += 1;
        let number = state.last_change;
        state.changes.insert(number, spans);
        Change {
            leasing: self,
            number,
            // Unless it is told otherwise, no answer is newer.
            revision: i64::MAX,
        }
    }

    /// Asks an owner to give a key back, and waits until it has.
    async fn revoke(&self, asked: &Asked, owner: &RawKv, revision: i64) -> Result<(), Status> {
        let wish = pb::PutRequest {
            key: owner.key(),
            value: Bytes::from_static(REVOKE),
            ignore_lease: true,
            ..Default::default()
        };
        let still_there = created(&owner.key(), CompareResult::Equal, owner.create_revision());
        let txn = pb::TxnRequest {
            compare: vec![still_there],
            success: vec![op(Request::RequestPut(wish))],
            failure: Vec::new(),
        };
        if !self.txn(&asked.headers, &txn).await?.succeeded {
            return Ok(());
        }
        let create = pb::WatchCreateRequest {
            key: owner.key(),
            start_revision: revision + 1,
            ..Default::default()
        };
        // When the stream is lost, the caller looks again.
        if let Ok(mut watching) = Watching::start(&self.upstream, &asked.headers, create) {
            while let Ok(answer) = watching.next().await {
                let mut events = answer.events.iter();
                if events.any(|event| event.r#type() == EventType::Delete) {
                    return Ok(());
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }

    async fn txn(
        &self,
        headers: &HeaderMap,
        txn: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        calls::call(&self.upstream, Method::Txn, headers, txn).await
    }

    /// Maintains a session for as long as the proxy runs.
    pub async fn keep(self: Arc<Self>) {
        loop {
            let Err(error) = self.session().await;
            tracing::warn!(error = error.message(), "the leasing session ended");
            let lease = {
                let mut state = self.lock();
                state.forget_all();
                state.until = None;
                std::mem::take(&mut state.lease)
            };
            self.release(lease).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Revokes the lease of an ended session, so that writers need not wait until it expires.
    async fn release(&self, id: i64) {
        let (none, revoke) = (HeaderMap::new(), pb::LeaseRevokeRequest { id });
        let call = || {
            calls::call::<pb::LeaseRevokeResponse>(
                &self.upstream,
                Method::LeaseRevoke,
                &none,
                &revoke,
            )
        };
        let is_transient = |status: Status| status.code() == Code::Unavailable;
        while id != 0 && call().await.is_err_and(is_transient) {
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Holds a lease and gives keys back on request. The session ends with its watch stream: the cluster may have been
    /// restored from a snapshot by the time another stream is open.
    async fn session(self: &Arc<Self>) -> Result<Infallible, Status> {
        let (none, begun) = (HeaderMap::new(), Instant::now());
        let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 };
        let lease: pb::LeaseGrantResponse =
            calls::call(&self.upstream, Method::LeaseGrant, &none, &grant).await?;
        let life = Duration::from_secs(lease.ttl.max(1).unsigned_abs());
        {
            let mut state = self.lock();
            (state.lease, state.until) = (lease.id, Some(begun + life));
        }
        let (key, range_end) = self.owners.everything();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: lease.header.unwrap_or_default().revision + 1,
            ..Default::default()
        };
        let mut watching = Watching::start(&self.upstream, &none, create)?;
        let mut renewal = tokio::time::interval(life / 3);
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while self.lock().is_alive() {
            tokio::select! {
                _ = renewal.tick() => {
                    let asked = Instant::now();
                    match calls::renew(&self.upstream, lease.id).await {
                        Ok(0) => return Err(Status::not_found("the lease is gone")),
                        Ok(_) => self.lock().until = Some(asked + life),
                        Err(error) => tracing::debug!(error = error.message(), "the lease was not renewed"),
                    }
                }
                response = watching.next() => self.on_owner_events(lease.id, response?.events),
            }
        }
        Err(Status::deadline_exceeded(
            "the lease was not renewed in time",
        ))
    }

    /// Gives up keys whose ownership another writer has requested or deleted.
    fn on_owner_events(self: &Arc<Self>, lease: i64, events: Vec<Event>) {
        let mut state = self.lock();
        state.revoked.retain(|_, (at, _)| at.elapsed() < MEMORY);
        for event in events {
            let deleted = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            let requested = !deleted && kv.lease() == lease && kv.value_slice() == REVOKE;
            if deleted || requested {
                state.disown(self.owners.shown(&kv.key()), kv.mod_revision());
            }
            if requested {
                tokio::spawn(Arc::clone(self).give_back(kv));
            }
        }
    }

    async fn give_back(self: Arc<Self>, wish: RawKv) {
        let revision = wish.mod_revision();
        let delete = pb::DeleteRangeRequest {
            key: wish.key(),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![created(&wish.key(), CompareResult::Less, revision)],
            success: vec![op(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        while self.lock().lease == wish.lease() {
            if self.txn(&HeaderMap::new(), &txn).await.is_ok() {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl State {
    fn is_alive(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    fn trim_ended(&mut self) {
        while self
            .ended
            .front()
            .is_some_and(|(at, ..)| at.elapsed() >= MEMORY)
        {
            self.ended.pop_front();
        }
    }

    fn forget_all(&mut self) {
        (self.owned, self.owned_bytes) = (HashMap::new(), 0);
    }

    /// Stops serving a key whose ownership ends at this revision.
    fn disown(&mut self, key: Bytes, revision: i64) {
        self.owned.remove(&key);
        self.revoked.insert(key, (Instant::now(), revision));
    }

    /// Remembers a key that was read by its owner, unless something has happened since.
    fn own(&mut self, key: &Bytes, lease: i64, begun: Instant, found: &pb::RangeResponse) {
        let revision = found.header.unwrap_or_default().revision;
        self.trim_ended();
        let touches = |spans: &Vec<Span>| spans.iter().any(|span| span.holds(key));
        let changed = self.changes.values().any(touches)
            || self
                .ended
                .iter()
                .any(|(_, spans, at)| *at > revision && touches(spans));
        let revoked = self.revoked.get(key).is_some_and(|(_, at)| *at > revision);
        // A key with a lease disappears without a write that would ask its owner first.
        let may_expire = found.kvs.iter().any(|kv| kv.lease() != 0);
        if self.lease == lease && begun.elapsed() < MEMORY && !changed && !revoked && !may_expire {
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

/// Compares when a key was created.
fn created(key: &Bytes, result: CompareResult, revision: i64) -> pb::Compare {
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

/// What a member would answer to this read of the one key that is known.
fn select(known: &pb::RangeResponse, range: &pb::RangeRequest) -> pb::RangeResponse {
    let within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    let mut answer = known.clone();
    answer.kvs.retain(|kv| {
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
        for kv in &mut answer.kvs {
            let pair = kv.to_kv();
            let (created, modified) = (pair.create_revision, pair.mod_revision);
            *kv = RawKv::encode(&pair.key, created, modified, pair.version, b"", pair.lease);
        }
    }
    answer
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
    fn what_changed_meanwhile_is_not_owned() {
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
        state.ended.push_back((now, vec![span], 6));
        state.own(&key, 0, now, &found(5));
        assert!(state.owned.is_empty());
        state.revoked.insert(key.clone(), (now, 7));
        state.own(&key, 0, now, &found(6));
        assert!(state.owned.is_empty());
        state.own(&key, 0, now, &found(7));
        assert!(state.owned.contains_key(&key));
    }

    #[test]
    fn known_keys_answer_as_a_member_does() {
        let answer = |range: pb::RangeRequest| select(&found(5), &range);
        let whole = answer(pb::RangeRequest::default());
        assert_eq!((whole.kvs.len(), whole.count), (1, 1));
        let keys = answer(pb::RangeRequest {
            keys_only: true,
            ..Default::default()
        });
        assert_eq!(keys.kvs[0].value_slice(), b"");
        let newer = answer(pb::RangeRequest {
            min_mod_revision: 4,
            ..Default::default()
        });
        assert_eq!((newer.kvs.len(), newer.count), (0, 1));
    }
}
