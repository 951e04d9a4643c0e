//! Interoperability with etcd 3.5, 3.6 and 3.7: Raft traffic, snapshots in both directions, and the
//! non-Raft peer endpoints.

#![allow(clippy::disallowed_methods)]

mod common;

use std::io::Cursor;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{ConfState, Message, MessageType, Snapshot, SnapshotMetadata};
use bytes::Bytes;
use go_compat::Hex;
use peer_transport::{
    HashKvError, LeaseError, Listener, NoObserver, PeerApi, PeerClient, PeerRuntime, PlainAcceptor,
    PlainDialer, SnapshotToSend, Transport,
};
use testkit::grpc::Clients;
use testkit::ports::Port;
use testkit::{Server, Version, need};

use common::{
    InitialMember, Member, MemberSink, State, TestApi, log_for_debugging, peer_config, wait_until,
};

const TOKEN: &str = "peer-test";
const SECOND: Duration = Duration::from_secs(1);

/// An initial member of a mixed cluster.
struct Planned {
    name: &'static str,
    url: String,
    member: membership::Member,
}

struct Plan {
    members: Vec<Planned>,
    cluster: u64,
}

impl Plan {
    /// Plans a cluster of the etcd members in `go` and a Stele member named `rust` at `own_url`.
    fn new(go: &[(&'static str, &Port)], own_url: &str) -> Self {
        let mut members: Vec<Planned> = go
            .iter()
            .map(|(name, port)| planned(name, format!("http://127.0.0.1:{}", port.number())))
            .collect();
        members.push(planned("rust", own_url.to_owned()));
        let ids: Vec<u64> = members.iter().map(|planned| planned.member.id).collect();
        Self {
            members,
            cluster: membership::cluster_id(&ids),
        }
    }

    fn id(&self, name: &str) -> u64 {
        self.planned(name).member.id
    }

    fn planned(&self, name: &str) -> &Planned {
        self.members
            .iter()
            .find(|planned| planned.name == name)
            .unwrap()
    }

    fn initial_cluster(&self) -> String {
        let items: Vec<String> = self
            .members
            .iter()
            .map(|planned| format!("{}={}", planned.name, planned.url))
            .collect();
        items.join(",")
    }

    /// Starts an etcd member without waiting, because it is not ready until there is a quorum.
    fn go(&self, binary: PathBuf, name: &str, more: &[&str]) -> Server {
        let url = &self.planned(name).url;
        Server::builder(binary)
            .arg(format!("--name={name}"))
            .arg(format!("--listen-peer-urls={url}"))
            .arg(format!("--initial-advertise-peer-urls={url}"))
            .arg(format!("--initial-cluster={}", self.initial_cluster()))
            .arg(format!("--initial-cluster-token={TOKEN}"))
            .args(more)
            .spawn()
    }

    fn api(&self, cluster_version: &'static str) -> Arc<dyn PeerApi> {
        Arc::new(TestApi {
            members: self
                .members
                .iter()
                .map(|planned| planned.member.clone())
                .collect(),
            cluster_version,
        })
    }

    /// Starts the Stele member.
    fn ours(&self, listener: TcpListener, cluster_version: &'static str) -> Member {
        let mut initial_members: Vec<InitialMember> = self
            .members
            .iter()
            .map(|planned| InitialMember {
                id: planned.member.id,
                url: planned.url.clone(),
                json: planned.member.to_json().into(),
            })
            .collect();
        initial_members.sort_by_key(|initial| initial.id);
        let config = consensus::Config::new(self.id("rust"));
        Member::start(
            listener,
            self.cluster,
            config,
            &initial_members,
            self.api(cluster_version),
        )
    }
}

fn planned(name: &'static str, url: String) -> Planned {
    let urls = std::slice::from_ref(&url);
    let member = membership::Member::new(name, urls, TOKEN, None);
    Planned { name, url, member }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Puts `count` keys through an etcd member.
fn put(server: &Server, prefix: &str, count: usize) {
    runtime().block_on(async {
        let mut clients = Clients::new(&server.url());
        for number in 0..count {
            clients
                .put(&format!("{prefix}{number}"), "some value")
                .await
                .unwrap();
        }
    });
}

/// Counts the entries applied on the Stele member that contain `text`.
fn applied_with(ours: &Member, text: &str) -> usize {
    let data = ours.state.data.lock().unwrap();
    let has = |data: &&Bytes| {
        data.windows(text.len())
            .any(|window| window == text.as_bytes())
    };
    data.iter().filter(has).count()
}

/// Transfers leadership and waits until both members see it.
fn move_leader(ours: &Member, go: &Server, ctl: &testkit::Etcdctl, from: u64, to: u64) {
    wait_until("leadership moves", || {
        let leader = ours.node.status().leader;
        if leader == to {
            return true;
        }
        if leader == ours.id {
            ours.node.transfer_leader(to).unwrap();
        } else if leader == from {
            ctl.run(["move-leader", &Hex(to).to_string()]);
        }
        std::thread::sleep(Duration::from_millis(200));
        false
    });
    put(go, "after-move-", 1);
}

fn works_with(version: Version, cluster_version: &'static str) {
    log_for_debugging();
    let binary = need!(testkit::interop::etcd(version));
    let ctl = need!(testkit::interop::etcdctl(version));
    let port = Port::reserve();
    let (listener, own_url) = common::listener();
    let plan = Plan::new(&[("m1", &port)], &own_url);
    let ours = plan.ours(listener, cluster_version);
    let mut go = plan.go(binary, "m1", &[]);
    go.wait_ready().unwrap_or_else(|error| panic!("{error}"));
    let ctl = go.etcdctl(ctl);
    let own_id = ours.id;
    let go_id = plan.id("m1");

    move_leader(&ours, &go, &ctl, own_id, go_id);
    put(&go, "theirs-", 100);
    wait_until("a Go leader's entries arrive", || {
        applied_with(&ours, "theirs-") == 100
    });
    query_endpoints(&plan, &go);

    move_leader(&ours, &go, &ctl, go_id, own_id);
    put(&go, "ours-", 100);
    wait_until("entries come back to us", || {
        applied_with(&ours, "ours-") == 100
    });
    assert!(
        ctl.ok(&["get", "ours-99"]).contains("some value"),
        "linearizable, by our read index"
    );

    // Break the streams repeatedly, under each leader.
    for round in 0..6 {
        if round == 3 {
            move_leader(&ours, &go, &ctl, own_id, go_id);
        }
        ours.transport.disconnect(go_id);
        put(&go, &format!("round-{round}-"), 5);
    }
    wait_until("all rounds arrive", || applied_with(&ours, "round-") == 30);
    assert!(ours.transport.active_since(go_id).is_some());
    let log = go.log();
    for bad in ["failed to", "panic", "unmarshal", "mismatch"] {
        let lines: Vec<&str> = log
            .lines()
            .filter(|line| line.contains("rafthttp") && line.contains(bad))
            .filter(|line| !line.contains("failed to dial"))
            .collect();
        assert!(lines.is_empty(), "{lines:?}");
    }
}

/// Queries the non-Raft endpoints of an etcd leader.
fn query_endpoints(plan: &Plan, go: &Server) {
    let runtime = PeerRuntime::start(1).unwrap();
    let client = PeerClient::new(&runtime, Arc::new(PlainDialer), SECOND);
    let url = plan.planned("m1").url.clone();
    let urls = ["http://127.0.0.1:1".to_owned(), url.clone()];
    let cluster = runtime
        .block_on(client.get_members(&urls, SECOND, true))
        .unwrap();
    assert_eq!(cluster.id, plan.cluster);
    let mut ids: Vec<u64> = plan
        .members
        .iter()
        .map(|planned| planned.member.id)
        .collect();
    ids.sort_unstable();
    assert_eq!(
        cluster
            .members
            .iter()
            .map(|member| member.id)
            .collect::<Vec<_>>(),
        ids
    );

    let versions = runtime
        .block_on(client.get_versions(&urls, SECOND))
        .unwrap();
    assert!(versions.server.starts_with("3."), "{versions:?}");
    assert_eq!(
        runtime.block_on(client.downgrade_enabled(&urls, SECOND)),
        Ok(false)
    );

    let hash = runtime
        .block_on(client.hash_kv(&url, plan.cluster, 0, SECOND))
        .unwrap();
    assert!(
        hash.hash != 0 && hash.revision > 100 && hash.compact_revision == -1,
        "{hash:?}"
    );
    let future = runtime.block_on(client.hash_kv(&url, plan.cluster, 1 << 40, SECOND));
    assert_eq!(
        future,
        Err(peer_transport::ForwardError::Remote(
            HashKvError::FutureRevision
        ))
    );
    assert!(
        runtime
            .block_on(client.hash_kv(&url, 1, 0, SECOND))
            .is_err()
    );

    self::runtime().block_on(async {
        Clients::new(&go.url()).grant(77, 600).await.unwrap();
    });
    assert_eq!(
        runtime.block_on(client.renew_lease(&url, 77, SECOND)),
        Ok(600)
    );
    let missing = runtime.block_on(client.renew_lease(&url, 78, SECOND));
    assert_eq!(missing, Err(LeaseError::NotFound.into()));
    let request = api::etcdserverpb::LeaseTimeToLiveRequest { id: 77, keys: true };
    let remaining = runtime
        .block_on(client.lease_time_to_live(&url, request, SECOND))
        .unwrap();
    assert_eq!((remaining.lease.id, remaining.lease.granted_ttl), (77, 600));
    let voter = runtime.block_on(client.promote(&url, plan.id("rust"), None, SECOND));
    assert!(
        matches!(voter, Err(peer_transport::ForwardError::Remote(_))),
        "{voter:?}"
    );
    let unknown = runtime.block_on(client.promote(&url, 5, None, SECOND));
    assert_eq!(unknown, Err(peer_transport::PromoteError::NotFound.into()));
}

#[test]
fn replicates_with_etcd_3_7_as_leader_and_follower() {
    works_with(Version::V37, "3.7.0");
}

#[test]
fn replicates_with_etcd_3_6_as_leader_and_follower() {
    works_with(Version::V36, "3.6.0");
}

#[test]
fn replicates_with_etcd_3_5_as_leader_and_follower() {
    works_with(Version::V35, "3.5.0");
}

/// An etcd leader's database arrives intact, and etcd accepts it when it is sent back.
#[test]
fn exchanges_snapshots_with_etcd_3_7() {
    log_for_debugging();
    let binary = need!(testkit::interop::etcd(Version::V37));
    let ports = [Port::reserve(), Port::reserve()];
    let (listener, own_url) = common::listener();
    let plan = Plan::new(&[("m1", &ports[0]), ("m2", &ports[1])], &own_url);
    let few = ["--snapshot-catchup-entries=10"];
    let mut go1 = plan.go(binary.clone(), "m1", &few);
    let mut go2 = plan.go(binary, "m2", &few);
    go1.wait_ready().unwrap_or_else(|error| panic!("{error}"));
    go2.wait_ready().unwrap_or_else(|error| panic!("{error}"));
    put(&go1, "before-", 300);

    let ours = plan.ours(listener, "3.7.0");
    wait_until("a database arrives", || {
        !ours.state.files.lock().unwrap().is_empty()
    });
    put(&go1, "later-", 20);
    wait_until("entries follow it", || applied_with(&ours, "later-") == 20);
    assert_eq!(
        applied_with(&ours, "before-0"),
        0,
        "compacted entries came as a database"
    );
    let (index, database) = {
        let files = ours.state.files.lock().unwrap();
        files
            .iter()
            .max()
            .map(|(index, bytes)| (*index, bytes.clone()))
            .unwrap()
    };
    check_database(&database, index);

    // A stale snapshot: the member receives and saves it, and Raft ignores it.
    for name in ["m1", "m2"] {
        let to = plan.id(name);
        let before = ours.state.snapshots.lock().unwrap().len();
        ours.transport.send_snapshot(SnapshotToSend {
            message: Message {
                r#type: MessageType::MsgSnap as i32,
                to,
                from: ours.id,
                term: 1,
                snapshot: Some(Snapshot {
                    data: Bytes::from_static(b"{}"),
                    metadata: SnapshotMetadata {
                        conf_state: ConfState {
                            voters: vec![ours.id],
                            ..ConfState::default()
                        },
                        index: 1,
                        term: 1,
                    },
                }),
                ..Message::default()
            },
            length: database.len() as u64,
            database: Box::new(Cursor::new(database.clone())),
        });
        wait_until("the transfer finishes", || {
            ours.state.snapshots.lock().unwrap().len() > before
        });
        assert_eq!(ours.state.snapshots.lock().unwrap()[before], (to, true));
    }
    for (go, name) in [(&go1, "m1"), (&go2, "m2")] {
        let log = go.log();
        let line = log
            .lines()
            .find(|line| line.contains("received and saved database snapshot"));
        let line = line.unwrap_or_else(|| panic!("{name} received nothing"));
        assert!(
            line.contains(&format!(
                "\"incoming-snapshot-size-bytes\":{}",
                database.len()
            )),
            "{line}"
        );
    }
}

/// Checks that `bytes` is a valid bbolt file whose consistent index is `index`.
fn check_database(bytes: &[u8], index: u64) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    std::fs::write(&path, bytes).unwrap();
    let options = bbolt::Options {
        read_only: true,
        ..bbolt::Options::default()
    };
    let db = bbolt::Db::open(Arc::new(disk::RealFs), &path, options).unwrap();
    let tx = db.read().unwrap();
    assert!(tx.check().is_empty());
    let meta = tx.bucket(b"meta").unwrap().expect("bucket meta");
    let consistent = meta
        .get(b"consistent_index")
        .unwrap()
        .expect("consistent index");
    assert_eq!(consistent, index.to_be_bytes());
}

/// An etcd member joins a cluster that it knows only from Stele's responses to `/members`,
/// `/version` and `/downgrade/enabled`, and opens streams to Stele.
#[test]
fn joining_etcd_member_accepts_our_responses() {
    log_for_debugging();
    for version in [Version::V37, Version::V36] {
        let binary = need!(testkit::interop::etcd(version));
        let port = Port::reserve();
        let (listener, own_url) = common::listener();
        let mut plan = Plan::new(&[("m1", &port)], &own_url);
        plan.cluster = 0xabc;
        plan.members[1].member.client_urls = vec!["http://127.0.0.1:1".to_owned()];
        plan.members[0].member.name.clear();
        let own_id = plan.id("rust");
        let go_id = plan.id("m1");

        let runtime = PeerRuntime::start(1).unwrap();
        let transport = Transport::new(
            &runtime,
            peer_config(own_id, plan.cluster, &own_url),
            Arc::new(PlainDialer),
            Arc::new(NoObserver),
        );
        let state = Arc::new(State::default());
        transport.connect(Arc::new(MemberSink {
            node: std::sync::OnceLock::new(),
            state: Arc::clone(&state),
        }));
        let server = transport.server(plan.api("3.6.0"));
        let listening = transport
            .listen(Listener::Tcp(listener), Arc::new(PlainAcceptor), &server)
            .unwrap();

        let go = plan.go(binary, "m1", &["--initial-cluster-state=existing"]);
        wait_until("it starts as a member of our cluster", || {
            go.log().contains("starting local member")
        });
        let start = go.log();
        let line = start
            .lines()
            .find(|line| line.contains("starting local member"))
            .unwrap();
        assert!(
            line.contains(&format!("\"local-member-id\":\"{}\"", Hex(go_id))),
            "{line}"
        );
        assert!(line.contains("\"cluster-id\":\"abc\""), "{line}");
        // The new member is not a peer yet, so its streams are rejected for a while.
        std::thread::sleep(Duration::from_millis(300));
        transport.add_peer(go_id, std::slice::from_ref(&plan.planned("m1").url));
        wait_until("streams are established in both directions", || {
            let log = go.log();
            log.contains("\"stream-reader-type\":\"stream MsgApp v2\"")
                && log.matches("established TCP streaming connection").count() >= 4
                && transport.active_since(go_id).is_some()
        });
        // Act as the leader.
        let heartbeat = Message {
            r#type: MessageType::MsgHeartbeat as i32,
            to: go_id,
            from: own_id,
            term: 5,
            ..Message::default()
        };
        transport.send(vec![heartbeat]);
        wait_until("it follows", || {
            go.log()
                .contains(&format!("elected leader {} at term 5", Hex(own_id)))
        });
        transport.stop();
        listening.stop();
        runtime.stop(SECOND);
        drop(go);
    }
}
