//! A fake member backed by in-memory lists, and a test server in front of it.

#![expect(clippy::unused_async_trait_impl, reason = "the fake responds at once")]

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::{Error, RawKv};
use auth::{AuthOp, AuthResponse};
use bytes::Bytes;
use frontend::grpc::{Services, Settings};
use frontend::http::{Endpoints, Filter};
use frontend::{ClientHandler, MetricsHandler};
use member_api::{
    Auth, Caller, Cluster, DeferredRange, Downgrade, Gauges, Kv, Lease, Maintenance, Partial,
    RaftStatus, Requirement, Snapshot, State, Versions,
};
use metrics::Metrics;
use net::{Options, Threads};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use watch::{Event, EventKind, History, HistoryChunk, HistoryError, Hold, Hub, Location, Revision};

pub const CLUSTER_ID: u64 = 0x00ab;
pub const MEMBER_ID: u64 = 0x00cd;

/// A request that reached the fake, recorded for tests to inspect.
#[derive(Clone, Debug, PartialEq)]
pub enum Recorded {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Txn(pb::TxnRequest),
    Quota(u64),
}

pub struct Fake {
    pub leader: AtomicBool,
    pub learner: AtomicBool,
    pub full: AtomicBool,
    pub revision: AtomicI64,
    /// Sorted by key.
    pub kvs: RwLock<Vec<RawKv>>,
    pub alarms: Mutex<Vec<pb::AlarmMember>>,
    pub recorded: Mutex<Vec<Recorded>>,
    /// Whether linearizable reads block forever.
    pub stuck: AtomicBool,
    /// The errors of the next reads, last first.
    pub read_errors: Mutex<Vec<Error>>,
    /// The next results of `is_stuck`, last first.
    pub stuck_checks: Mutex<Vec<bool>>,
    pub image: Mutex<Vec<Bytes>>,
    pub declared_length: Mutex<Option<u64>>,
    pub log: Arc<Log>,
    pub serving: tokio::sync::watch::Sender<bool>,
    hub: Arc<Hub>,
}

/// An in-memory event history that stands in for the store.
#[derive(Default)]
pub struct Log {
    located: Mutex<Vec<(Location, RawKv)>>,
    pub revisions: RwLock<Vec<Revision>>,
    pub compacted: AtomicI64,
}

impl Log {
    pub fn kv_at(&self, key: &[u8], at: i64) -> Option<RawKv> {
        let all = self.revisions.read().unwrap();
        let mut events = all
            .iter()
            .rev()
            .filter(|revision| revision.revision <= at)
            .flat_map(|revision| revision.events.iter());
        events
            .find(|event| event.key == key)
            .filter(|event| event.kind == EventKind::Put)
            .map(|e| e.kv.clone())
    }
}

impl History for Log {
    fn events_since(
        &self,
        _: &[api::KeyRange<&[u8]>],
        from: i64,
        max: usize,
        _: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        if from < self.compact_revision() {
            return Err(HistoryError::Compacted);
        }
        let all = self.revisions.read().unwrap();
        let revisions: Vec<_> = all
            .iter()
            .filter(|revision| revision.revision >= from)
            .take(max)
            .cloned()
            .collect();
        let next = revisions
            .last()
            .map_or(self.current_revision(), |last| last.revision)
            + 1;
        Ok(HistoryChunk { revisions, next })
    }

    fn locate(&self, keys: &[&[u8]], revision: i64) -> Result<Vec<Option<Location>>, HistoryError> {
        let mut located = self.located.lock().unwrap();
        let locate = |key: &&[u8]| {
            let pair = self.kv_at(key, revision)?;
            let location = Location::identifying(&pair);
            located.push((location, pair));
            Some(location)
        };
        Ok(keys.iter().map(locate).collect())
    }

    fn read(
        &self,
        pairs: &[Location],
        _: Option<&Hold>,
    ) -> Result<Vec<Option<RawKv>>, HistoryError> {
        let located = self.located.lock().unwrap();
        let read =
            |location: &Location| Some(located.iter().rfind(|it| it.0 == *location)?.1.clone());
        Ok(pairs.iter().map(read).collect())
    }

    fn current_revision(&self) -> i64 {
        self.revisions
            .read()
            .unwrap()
            .last()
            .map_or(1, |last| last.revision)
    }

    fn compact_revision(&self) -> i64 {
        self.compacted.load(Ordering::SeqCst)
    }
}

impl Default for Fake {
    fn default() -> Self {
        let log = Arc::new(Log::default());
        let hub = Hub::start(Arc::clone(&log) as _, watch::Config::default()).unwrap();
        Self {
            leader: AtomicBool::new(true),
            learner: AtomicBool::new(false),
            full: AtomicBool::new(false),
            revision: AtomicI64::new(7),
            kvs: RwLock::default(),
            alarms: Mutex::default(),
            recorded: Mutex::default(),
            stuck: AtomicBool::new(false),
            read_errors: Mutex::default(),
            stuck_checks: Mutex::default(),
            image: Mutex::default(),
            declared_length: Mutex::default(),
            log,
            serving: tokio::sync::watch::Sender::new(true),
            hub: Arc::new(hub),
        }
    }
}

impl Fake {
    /// Publishes a put event at a new revision.
    pub fn publish(&self, key: &str, value: &str) -> i64 {
        let revision = self.log.current_revision() + 1;
        let kv = RawKv::encode(key.as_bytes(), revision, revision, 1, value.as_bytes(), 0);
        let key = kv.key();
        let event = Event {
            kind: EventKind::Put,
            key,
            kv,
            create: true,
            prev: None,
            sub: 0,
        };
        self.publish_all(revision, vec![event]);
        revision
    }

    pub fn publish_all(&self, revision: i64, events: Vec<Event>) {
        let events: Arc<[Event]> = events.into();
        self.log
            .revisions
            .write()
            .unwrap()
            .push(Revision::new(revision, Arc::clone(&events)));
        self.hub.append(revision, events);
    }

    pub fn take_recorded(&self) -> Vec<Recorded> {
        std::mem::take(&mut self.recorded.lock().unwrap())
    }

    fn record(&self, request: Recorded) {
        self.recorded.lock().unwrap().push(request);
    }

    fn range_response(&self, request: &pb::RangeRequest) -> pb::RangeResponse {
        let kvs = self.kvs.read().unwrap();
        let inside = |kv: &&RawKv| {
            let key = kv.key();
            let end = &request.range_end;
            match &end[..] {
                b"" => key == request.key,
                b"\0" => key >= request.key,
                _ => key >= request.key && key < end,
            }
        };
        let mut matches: Vec<_> = kvs.iter().filter(inside).cloned().collect();
        let count = matches.len() as i64;
        let more = request.limit > 0 && count > request.limit;
        if request.count_only {
            matches.clear();
        } else if more {
            matches.truncate(request.limit as usize);
        }
        pb::RangeResponse {
            header: Some(self.header()),
            kvs: matches,
            more: more && !request.count_only,
            count,
        }
    }
}

impl State for Fake {
    fn header(&self) -> pb::ResponseHeader {
        let revision = self.revision.load(Ordering::SeqCst);
        pb::ResponseHeader {
            cluster_id: CLUSTER_ID,
            member_id: MEMBER_ID,
            revision,
            raft_term: 2,
        }
    }

    fn has_leader(&self) -> bool {
        self.leader.load(Ordering::SeqCst)
    }

    fn is_stuck(&self) -> bool {
        self.stuck_checks.lock().unwrap().pop().unwrap_or(false)
    }

    fn is_leader(&self) -> bool {
        self.has_leader()
    }

    fn is_learner(&self) -> bool {
        self.learner.load(Ordering::SeqCst)
    }

    async fn check_quota(&self, cost: u64) -> Result<(), Error> {
        self.record(Recorded::Quota(cost));
        if self.full.load(Ordering::SeqCst) {
            Err(Error::NoSpace)
        } else {
            Ok(())
        }
    }

    fn versions(&self) -> Versions {
        Versions {
            server: "3.7.1".into(),
            cluster: "3.7.0".into(),
            storage: String::new(),
        }
    }

    fn raft_status(&self) -> RaftStatus {
        RaftStatus {
            id: MEMBER_ID,
            term: 2,
            vote: MEMBER_ID,
            commit: 9,
            applied: 8,
            leader: MEMBER_ID,
        }
    }

    fn gauges(&self) -> Gauges {
        Gauges {
            db_size: 4096,
            quota_bytes: 2147483648,
            ..Gauges::default()
        }
    }

    fn serving(&self) -> tokio::sync::watch::Receiver<bool> {
        self.serving.subscribe()
    }

    fn watch_hub(&self) -> &Arc<Hub> {
        &self.hub
    }
}

impl Auth for Fake {
    /// Denies watches on keys that start with `secret`.
    async fn authorize(&self, _: &Caller, need: Requirement<'_>) -> Result<(), Error> {
        match need {
            Requirement::Watch(key, _) if key.starts_with(b"secret") => {
                Err(Error::PermissionDenied)
            }
            _ => Ok(()),
        }
    }

    async fn read_as<T, R>(
        &self,
        caller: &Caller,
        need: Requirement<'_>,
        read: impl FnOnce() -> R + Send,
    ) -> Result<T, Error>
    where
        T: Send,
        R: Future<Output = Result<T, Error>> + Send,
    {
        self.authorize(caller, need).await?;
        read().await
    }

    async fn auth(&self, _: &Caller, _: AuthOp) -> Result<AuthResponse, Error> {
        Err(Error::AuthNotEnabled)
    }

    async fn authenticate(
        &self,
        _: Option<std::net::SocketAddr>,
        _: pb::AuthenticateRequest,
    ) -> Result<String, Error> {
        Err(Error::AuthNotEnabled)
    }
}

impl Kv for Fake {
    async fn begin_range(
        &self,
        _: &Caller,
        request: pb::RangeRequest,
    ) -> Result<Partial<pb::RangeResponse>, Error> {
        if self.stuck.load(Ordering::SeqCst) && !request.serializable {
            std::future::pending::<()>().await;
        }
        if let Some(error) = self.read_errors.lock().unwrap().pop() {
            return Err(error);
        }
        let response = self.range_response(&request);
        self.record(Recorded::Range(request));
        Ok(response.into())
    }

    async fn put(&self, _: &Caller, request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        self.record(Recorded::Put(request));
        Ok(pb::PutResponse {
            header: Some(self.header()),
            prev_kv: None,
        })
    }

    async fn begin_delete_range(
        &self,
        _: &Caller,
        _: pb::DeleteRangeRequest,
    ) -> Result<Partial<pb::DeleteRangeResponse>, Error> {
        Ok(pb::DeleteRangeResponse {
            header: Some(self.header()),
            deleted: 0,
            prev_kvs: Vec::new(),
        }
        .into())
    }

    async fn begin_txn(
        &self,
        _: &Caller,
        request: pb::TxnRequest,
    ) -> Result<Partial<pb::TxnResponse>, Error> {
        self.record(Recorded::Txn(request));
        Ok(pb::TxnResponse {
            header: Some(self.header()),
            succeeded: true,
            responses: Vec::new(),
        }
        .into())
    }

    async fn read_deferred(&self, _: &DeferredRange) -> Result<Vec<RawKv>, Error> {
        unreachable!("the fake defers nothing")
    }

    async fn compact(&self, _: pb::CompactionRequest) -> Result<pb::CompactionResponse, Error> {
        Err(Error::Compacted)
    }
}

impl Lease for Fake {
    async fn lease_grant(
        &self,
        _: &Caller,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, Error> {
        let pb::LeaseGrantRequest { ttl, id } = request;
        Ok(pb::LeaseGrantResponse {
            header: Some(self.header()),
            id,
            ttl,
            error: String::new(),
        })
    }

    async fn lease_revoke(
        &self,
        _: &Caller,
        _: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, Error> {
        Err(Error::LeaseNotFound)
    }

    fn lease_keep_alive<'a>(&'a self, _: &'a Caller, _: bool) -> impl member_api::KeepAlive + 'a {
        crate::renewals::FakeRenewals::new(self.header())
    }

    fn lease_renew_now(&self, id: i64, _: std::time::Instant) -> Option<i64> {
        (id > 0).then(|| id + 1)
    }

    async fn lease_time_to_live(
        &self,
        _: &Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let header = Some(self.header());
        Ok(pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: -1,
            ..Default::default()
        })
    }

    async fn lease_leases(&self, _: &Caller) -> Result<Vec<i64>, Error> {
        Ok(vec![3, -4])
    }
}

impl Cluster for Fake {
    async fn member_add(&self, _: Vec<String>, _: bool) -> Result<pb::Member, Error> {
        Err(Error::Unhealthy)
    }

    async fn member_remove(&self, _: u64) -> Result<(), Error> {
        Err(Error::Unhealthy)
    }

    async fn member_update(&self, _: u64, _: Vec<String>) -> Result<(), Error> {
        Err(Error::MemberNotFound)
    }

    async fn member_promote(&self, _: &Caller, _: u64) -> Result<(), Error> {
        Err(Error::MemberNotFound)
    }

    async fn member_list(&self, linearizable: bool) -> Result<Vec<pb::Member>, Error> {
        if linearizable && !self.has_leader() {
            return Err(Error::Timeout);
        }
        let peer_urls = vec!["http://localhost:2380".to_owned()];
        Ok(vec![pb::Member {
            id: MEMBER_ID,
            name: "m".to_owned(),
            peer_urls,
            ..Default::default()
        }])
    }
}

impl Maintenance for Fake {
    async fn alarm(&self, _: pb::AlarmRequest) -> Result<pb::AlarmResponse, Error> {
        Ok(pb::AlarmResponse {
            header: Some(self.header()),
            alarms: self.alarms(),
        })
    }

    fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.alarms.lock().unwrap().clone()
    }

    fn status(&self) -> pb::StatusResponse {
        pb::StatusResponse {
            header: Some(self.header()),
            version: "3.7.1".to_owned(),
            ..Default::default()
        }
    }

    async fn defragment(&self, _: Option<std::time::Instant>) -> Result<(), Error> {
        Ok(())
    }

    async fn hash(&self) -> Result<u32, Error> {
        Ok(17)
    }

    async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        if revision > 7 {
            return Err(Error::FutureRev);
        }
        let header = Some(self.header());
        let hash_revision = revision;
        Ok(pb::HashKvResponse {
            header,
            hash: 5,
            compact_revision: -1,
            hash_revision,
        })
    }

    async fn snapshot(&self, _: Option<std::time::Instant>) -> Result<Snapshot, Error> {
        let chunks = self.image.lock().unwrap().clone();
        let length = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        Ok(Snapshot {
            length: self.declared_length.lock().unwrap().unwrap_or(length),
            version: "3.7.0".to_owned(),
            image: Box::new(ChunkedImage(chunks)),
        })
    }

    async fn move_leader(&self, _: u64) -> Result<(), Error> {
        Err(Error::BadLeaderTransferee)
    }
}

/// A chunk that fails the integrity check.
pub const CORRUPT_CHUNK: &[u8] = b"damaged";

/// A database image whose reads stop at chunk boundaries.
#[derive(Debug)]
struct ChunkedImage(Vec<Bytes>);

/// A chunk whose integrity check lasts until the client disconnects.
pub const SLOW_CHUNK: &[u8] = b"slow to verify";

impl member_api::Image for ChunkedImage {
    fn read_at(&self, mut offset: u64, buf: &mut [u8]) -> std::io::Result<usize> {
        for chunk in &self.0 {
            match chunk.get(offset as usize..) {
                Some(rest) if !rest.is_empty() => {
                    let read = rest.len().min(buf.len());
                    buf[..read].copy_from_slice(&rest[..read]);
                    return Ok(read);
                }
                _ => offset -= chunk.len() as u64,
            }
        }
        Ok(0)
    }

    fn check(&self, is_wanted: &dyn Fn() -> bool) -> Result<(), Error> {
        while self.0.iter().any(|chunk| chunk == SLOW_CHUNK) && is_wanted() {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        if self.0.iter().any(|chunk| chunk == CORRUPT_CHUNK) {
            return Err(Error::Corrupt);
        }
        Ok(())
    }
}

impl member_api::Inspect for Fake {}

impl Downgrade for Fake {
    async fn downgrade(&self, _: pb::DowngradeRequest) -> Result<pb::DowngradeResponse, Error> {
        Err(Error::NotLeader)
    }
}

/// A server with a client and a metrics listener.
pub struct TestServer {
    pub fake: Arc<Fake>,
    pub client: SocketAddr,
    pub metrics: SocketAddr,
    threads: Option<Threads>,
}

pub const MAX_REQUEST_BYTES: usize = 16 * 1024;
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(50);

impl TestServer {
    pub fn start() -> Self {
        Self::start_filtered(Filter::new(["*".to_owned()], ["*".to_owned()], false))
    }

    pub fn start_filtered(filter: Filter) -> Self {
        let fake = Arc::new(Fake::default());
        let metrics = Arc::new(Metrics::new("3.7.1", MEMBER_ID));
        let stop = CancellationToken::new();
        #[allow(
            clippy::disallowed_methods,
            reason = "the frontend uses the real clock"
        )]
        let now = std::time::Instant::now();
        let settings = Settings {
            max_request_bytes: MAX_REQUEST_BYTES,
            max_txn_ops: 128,
            election_timeout: ELECTION_TIMEOUT,
            watch_progress_interval: Duration::from_millis(200),
            warning_unary_duration: Duration::from_millis(300),
            tracer: None,
            audit: None,
            activity: Some(Arc::new(activity::Activity::new(now))),
            backup: None,
        };
        let services = Services::new(
            Arc::clone(&fake),
            settings,
            Arc::clone(&metrics),
            stop.clone(),
        );
        let endpoints = Endpoints::new(Arc::clone(&fake), metrics, Duration::from_millis(300));
        let threads = Threads::start(2, stop).unwrap();
        let bind = || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            (listener.local_addr().unwrap(), listener)
        };
        let (client, on_client) = bind();
        let (at_metrics, on_metrics) = bind();
        let handler = ClientHandler::new(Some(services), Some(Arc::clone(&endpoints)), filter);
        threads
            .serve(on_client, handler, Options::default())
            .unwrap();
        threads
            .serve(
                on_metrics,
                MetricsHandler::new(endpoints),
                Options::default(),
            )
            .unwrap();
        Self {
            fake,
            client,
            metrics: at_metrics,
            threads: Some(threads),
        }
    }

    /// Opens a gRPC connection.
    pub async fn channel(&self) -> Channel {
        let endpoint =
            tonic::transport::Endpoint::try_from(format!("http://{}", self.client)).unwrap();
        endpoint.connect().await.unwrap()
    }

    /// Stops the server gracefully. Its clients must be able to run concurrently.
    pub fn stop(&mut self) {
        self.stop_within(Duration::from_secs(5));
    }

    fn stop_within(&mut self, limit: Duration) {
        if let Some(threads) = self.threads.take() {
            threads.stop(limit);
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // The clients may run on this thread and so cannot close their connections. Do not wait for
        // them.
        self.stop_within(Duration::from_millis(1));
    }
}
