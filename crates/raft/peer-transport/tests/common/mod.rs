//! Test members: a consensus node and a transport, with a list of applied entries as the state
//! machine.

// Each test file uses only part of this module, and tests may use clocks and threads.
#![allow(dead_code, clippy::disallowed_methods)]

use std::collections::{HashMap, HashSet};
use std::io::Cursor;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Message, Snapshot,
    SnapshotMetadata,
};
use bytes::Bytes;
use consensus::{
    Apply, ApplyBatch, Events, LogStore, Node, Proposal, ReadOutcome, ReadSink, Start, StepError,
    StoreError, Wiring,
};
use membership::Version;
use peer_transport::{
    BoxError, BoxFuture, Config, HashKv, HashKvError, LeaseError, LeaseLookup, Listener,
    ListenerHandle, NoObserver, PeerApi, PeerRuntime, PlainAcceptor, PlainDialer, PromoteError,
    Sink, SnapshotFile, SnapshotToSend, Transport, Versions,
};
use prost::Message as _;

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
pub const CLUSTER: u64 = 0xc1;

pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(3));
    }
}

/// Binds a free loopback port. Returns the listener and its URL.
pub fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

pub fn peer_config(id: u64, cluster: u64, url: &str) -> Config {
    Config::new(id, cluster, Version::RELEASE, vec![url.to_owned()])
}

/// Prefix of a test member's database image.
const MAGIC: &[u8; 8] = b"testdata";

/// A member's applied data and observed events.
#[derive(Default)]
pub struct State {
    /// Data of normal entries, in order.
    pub data: Mutex<Vec<Bytes>>,
    /// Complete databases that were received, by index.
    pub files: Mutex<HashMap<u64, Vec<u8>>>,
    pub config: Mutex<ConfState>,
    pub removed: Mutex<HashSet<u64>>,
    /// Whether a peer reported that this member was removed.
    pub removal_reported: AtomicBool,
    pub unreachable: Mutex<HashSet<u64>>,
    /// Results of sent snapshots.
    pub snapshots: Mutex<Vec<(u64, bool)>>,
    /// Bytes of padding added to the database image.
    pub padding: AtomicU64,
}

impl State {
    fn image(&self) -> Vec<u8> {
        let mut image = MAGIC.to_vec();
        for data in self.data.lock().unwrap().iter() {
            image.extend((data.len() as u32).to_be_bytes());
            image.extend(data);
        }
        image.extend(u32::MAX.to_be_bytes());
        image.resize(
            image.len() + self.padding.load(Ordering::Relaxed) as usize,
            0x5a,
        );
        image
    }

    fn load(&self, image: &[u8]) {
        let Some(mut rest) = image.strip_prefix(MAGIC) else {
            return;
        };
        let mut all = Vec::new();
        loop {
            let (length, data) = rest.split_first_chunk::<4>().unwrap();
            let length = u32::from_be_bytes(*length);
            if length == u32::MAX {
                break;
            }
            let (data, more) = data.split_at(length as usize);
            all.push(Bytes::copy_from_slice(data));
            rest = more;
        }
        *self.data.lock().unwrap() = all;
    }

    pub fn applied_numbers(&self) -> Vec<u64> {
        let data = self.data.lock().unwrap();
        data.iter()
            .map(|data| u64::from_be_bytes(data[..8].try_into().unwrap()))
            .collect()
    }
}

pub struct MemberSink {
    pub node: OnceLock<Node>,
    pub state: Arc<State>,
}

impl Sink for MemberSink {
    fn step(&self, message: Message) -> Result<(), StepError> {
        match self.node.get() {
            Some(node) => node.step(message),
            None => Err(StepError::Stopped(consensus::Stopped)),
        }
    }

    fn report_unreachable(&self, id: u64) {
        self.state.unreachable.lock().unwrap().insert(id);
        if let Some(node) = self.node.get() {
            node.report_unreachable(id);
        }
    }

    fn report_snapshot(&self, id: u64, ok: bool) {
        self.state.snapshots.lock().unwrap().push((id, ok));
        if let Some(node) = self.node.get() {
            let _ = node.report_snapshot(id, ok);
        }
    }

    fn is_removed(&self, id: u64) -> bool {
        self.state.removed.lock().unwrap().contains(&id)
    }

    fn receive_snapshot(&self, index: u64) -> Result<Box<dyn SnapshotFile>, BoxError> {
        Ok(Box::new(File {
            index,
            bytes: Vec::new(),
            state: Arc::clone(&self.state),
        }))
    }

    fn removed(&self) {
        self.state.removal_reported.store(true, Ordering::SeqCst);
    }
}

struct File {
    index: u64,
    bytes: Vec<u8>,
    state: Arc<State>,
}

impl SnapshotFile for File {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BoxError> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<u64, BoxError> {
        let length = self.bytes.len() as u64;
        self.state
            .files
            .lock()
            .unwrap()
            .insert(self.index, self.bytes);
        Ok(length)
    }
}

/// A log store that discards everything.
struct NoLog;

impl LogStore for NoLog {
    fn append(&mut self, _: Option<&HardState>, _: &[Entry]) -> Result<(), StoreError> {
        Ok(())
    }
    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
    fn save_snapshot(&mut self, _: &Snapshot) -> Result<(), StoreError> {
        Ok(())
    }
    fn release_to(&mut self, _: u64) -> Result<(), StoreError> {
        Ok(())
    }
}

struct ToApply(Sender<ApplyBatch>);

impl Apply for ToApply {
    fn apply(&self, batch: ApplyBatch) {
        let _ = self.0.send(batch);
    }
}

struct NoListener;

impl ReadSink for NoListener {
    fn read_done(&self, _: ReadOutcome) {}
}

impl Events for NoListener {
    fn fatal(&self, error: &consensus::Error) {
        panic!("{error}");
    }
}

/// A peer API with canned responses.
pub struct TestApi {
    pub members: Vec<membership::Member>,
    pub cluster_version: &'static str,
}

impl PeerApi for TestApi {
    fn versions(&self) -> Versions {
        Versions {
            server: api::RELEASE.to_owned(),
            cluster: Some(self.cluster_version.to_owned()),
            storage: Some(self.cluster_version.to_owned()),
        }
    }

    fn members(&self) -> Vec<membership::Member> {
        self.members.clone()
    }

    fn promote(
        &self,
        id: u64,
        token: Option<String>,
    ) -> BoxFuture<'_, Result<Vec<membership::Member>, PromoteError>> {
        let result = match id {
            1 => Err(PromoteError::NotFound),
            2 => Err(PromoteError::NotLearner),
            3 => Err(PromoteError::NotReady),
            4 => Err(PromoteError::Other("secret".to_owned())),
            _ => {
                let name = token.unwrap_or_default();
                Ok(vec![membership::Member {
                    id,
                    name,
                    ..Default::default()
                }])
            }
        };
        Box::pin(std::future::ready(result))
    }

    fn hash_kv(&self, revision: i64) -> BoxFuture<'_, Result<HashKv, HashKvError>> {
        let result = match revision {
            1 => Err(HashKvError::Compacted),
            9 => Err(HashKvError::FutureRevision),
            _ => Ok(HashKv {
                revision: 5,
                hash: 77,
                compact_revision: -1,
                hash_revision: revision,
            }),
        };
        Box::pin(std::future::ready(result))
    }

    fn renew_lease(&self, id: i64, _: bool) -> BoxFuture<'_, Result<i64, LeaseError>> {
        let result = match id {
            0 => Err(LeaseError::NotPrimary),
            1 => Err(LeaseError::CatchUpTimeout),
            2 => Err(LeaseError::NotFound),
            id => Ok(id * 10),
        };
        Box::pin(std::future::ready(result))
    }

    fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> BoxFuture<'_, Result<LeaseLookup, LeaseError>> {
        let result = match request.id {
            // A follower also knows the leases, so `NotFound` takes precedence over `NotPrimary`.
            0 | 2 => Err(LeaseError::NotFound),
            3 => Err(LeaseError::NotPrimary),
            id => Ok(LeaseTimeToLiveResponse {
                id,
                ttl: 30,
                granted_ttl: 60,
                keys: if request.keys {
                    vec![Bytes::from_static(b"k")]
                } else {
                    Vec::new()
                },
                ..Default::default()
            }),
        };
        // etcd must ignore the field that it does not know.
        let auth_revision = 3;
        Box::pin(std::future::ready(result.map(|lease| LeaseLookup {
            lease,
            auth_revision,
        })))
    }

    fn downgrade_enabled(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(std::future::ready(Ok(false)))
    }
}

/// A running test member.
pub struct Member {
    pub id: u64,
    pub node: Node,
    pub transport: Transport,
    pub state: Arc<State>,
    listening: ListenerHandle,
    runtime: Arc<PeerRuntime>,
    apply: Option<JoinHandle<()>>,
}

/// An initial member: its ID, URL and bootstrap record.
pub struct InitialMember {
    pub id: u64,
    pub url: String,
    pub json: Bytes,
}

impl Member {
    /// Starts an initial member of a new cluster on a listener whose URL the others already know.
    pub fn start(
        listener: TcpListener,
        cluster: u64,
        config: consensus::Config,
        initial_members: &[InitialMember],
        api: Arc<dyn PeerApi>,
    ) -> Self {
        let id = config.id;
        let own = initial_members
            .iter()
            .find(|initial| initial.id == id)
            .unwrap();
        let runtime = Arc::new(PeerRuntime::start(1).unwrap());
        let transport = Transport::new(
            &runtime,
            peer_config(id, cluster, &own.url),
            Arc::new(PlainDialer),
            Arc::new(NoObserver),
        );
        let state = Arc::new(State::default());
        let sink = Arc::new(MemberSink {
            node: OnceLock::new(),
            state: Arc::clone(&state),
        });
        let (to_apply, batches) = channel();
        let wiring = Wiring {
            log: Box::new(NoLog),
            transport: Box::new(transport.clone()),
            apply: Box::new(ToApply(to_apply)),
            reads: Box::new(NoListener),
            events: Arc::new(NoListener),
        };
        let list: Vec<(u64, Bytes)> = initial_members
            .iter()
            .map(|initial| (initial.id, initial.json.clone()))
            .collect();
        let node = Node::start(config, Start::bootstrap(&list), wiring).unwrap();
        assert!(sink.node.set(node.clone()).is_ok());
        transport.connect(sink);
        for initial in initial_members {
            transport.add_peer(initial.id, std::slice::from_ref(&initial.url));
        }
        let server = transport.server(api);
        let listening = transport
            .listen(Listener::Tcp(listener), Arc::new(PlainAcceptor), &server)
            .unwrap();
        let applier = Applier {
            id,
            node: node.clone(),
            transport: transport.clone(),
            state: Arc::clone(&state),
            applied: (0, 0),
        };
        let apply = std::thread::spawn(move || applier.run(&batches));
        Self {
            id,
            node,
            transport,
            state,
            listening,
            runtime,
            apply: Some(apply),
        }
    }

    pub fn is_leader(&self) -> bool {
        self.node.status().leader == self.id
    }

    pub fn propose(&self, number: u64) {
        let data = Bytes::copy_from_slice(&number.to_be_bytes());
        // A stopping member rejects proposals.
        let _ = self.node.propose(vec![Proposal::new(number, data)]);
    }

    pub fn stop(&mut self) {
        self.node.stop();
        self.listening.stop();
        self.transport.stop();
        self.runtime.stop(Duration::from_secs(1));
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.stop();
        self.apply.take();
    }
}

struct Applier {
    id: u64,
    node: Node,
    transport: Transport,
    state: Arc<State>,
    /// Index and term.
    applied: (u64, u64),
}

impl Applier {
    fn run(mut self, batches: &Receiver<ApplyBatch>) {
        for batch in batches {
            if let Some(snapshot) = batch.snapshot {
                let metadata = snapshot.metadata;
                let file = self
                    .state
                    .files
                    .lock()
                    .unwrap()
                    .get(&metadata.index)
                    .cloned();
                self.state
                    .load(&file.expect("the database came before the message"));
                *self.state.config.lock().unwrap() = metadata.conf_state;
                self.applied = (metadata.index, metadata.term);
            }
            for entry in batch.entries {
                self.applied = (entry.index, entry.term);
                if entry.r#type == EntryType::ConfChange as i32 {
                    if self.conf_change(entry).is_none() {
                        return;
                    }
                } else if !entry.data.is_empty() {
                    self.state.data.lock().unwrap().push(entry.data);
                }
            }
            self.node.applied(self.applied.0);
            for message in batch.send_snapshots {
                self.send_snapshot(message);
            }
        }
    }

    fn conf_change(&self, entry: Entry) -> Option<()> {
        let change = ConfChange::decode(entry.data).unwrap();
        let id = change.node_id;
        let kind = change.r#type();
        let conf_state = self
            .node
            .apply_conf_change(entry.index, Some(change))
            .ok()?;
        *self.state.config.lock().unwrap() = conf_state;
        if kind == ConfChangeType::RemoveNode {
            self.state.removed.lock().unwrap().insert(id);
            if id != self.id {
                self.transport.remove_peer(id);
            }
        }
        Some(())
    }

    fn send_snapshot(&self, mut message: Message) {
        message.snapshot = Some(Snapshot {
            data: Bytes::from_static(b"{}"),
            metadata: SnapshotMetadata {
                conf_state: self.state.config.lock().unwrap().clone(),
                index: self.applied.0,
                term: self.applied.1,
            },
        });
        let image = self.state.image();
        self.transport.send_snapshot(SnapshotToSend {
            message,
            length: image.len() as u64,
            database: Box::new(Cursor::new(image)),
        });
    }
}

/// Starts a new cluster of members 1 to `count` in this process.
pub fn start_cluster(count: u64, configure: impl Fn(&mut consensus::Config)) -> Vec<Member> {
    let ports: Vec<(TcpListener, String)> = (0..count).map(|_| listener()).collect();
    let initial_members: Vec<InitialMember> = ports
        .iter()
        .zip(1..)
        .map(|((_, url), id)| InitialMember {
            id,
            url: url.clone(),
            json: Bytes::from_static(b"{}"),
        })
        .collect();
    let api: Arc<dyn PeerApi> = Arc::new(TestApi {
        members: Vec::new(),
        cluster_version: "3.7.0",
    });
    ports
        .into_iter()
        .zip(1..)
        .map(|((listener, _), id)| {
            let mut config = consensus::Config {
                tick: Duration::from_millis(30),
                seed: id,
                ..consensus::Config::new(id)
            };
            configure(&mut config);
            Member::start(
                listener,
                CLUSTER,
                config,
                &initial_members,
                Arc::clone(&api),
            )
        })
        .collect()
}

/// Waits until all members agree on a leader, and returns its ID.
pub fn wait_leader(members: &[&Member]) -> u64 {
    let mut leader = 0;
    wait_until("a leader is known to all", || {
        leader = members[0].node.status().leader;
        leader != 0
            && members
                .iter()
                .all(|member| member.node.status().leader == leader)
    });
    leader
}

/// Sends log lines of a test to standard error when `PEER_LOG` is set.
pub fn log_for_debugging() {
    struct Lines;
    impl tracing::Subscriber for Lines {
        fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
            *metadata.level() <= tracing::Level::INFO
        }
        fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
            tracing::span::Id::from_u64(1)
        }
        fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
        fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
        fn event(&self, event: &tracing::Event<'_>) {
            let mut line = String::new();
            event.record(
                &mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
                    use std::fmt::Write;
                    let _ = write!(line, " {}={value:?}", field.name());
                },
            );
            eprintln!("{} {line}", event.metadata().level());
        }
        fn enter(&self, _: &tracing::span::Id) {}
        fn exit(&self, _: &tracing::span::Id) {}
    }
    if std::env::var_os("PEER_LOG").is_some() {
        let _ = tracing::subscriber::set_global_default(Lines);
    }
}
