//! The public interface, as an application uses it. `outside.rs` also builds this file in a crate
//! outside the workspace.

// The tests use real files.
#![allow(clippy::disallowed_methods)]

use std::net::{TcpListener, TcpStream};
use std::pin::pin;
use std::task::{Context, Waker};

use client::api::etcdserverpb::{
    MemberListRequest, MemberRemoveRequest, StatusRequest, WatchCreateRequest,
};
use client::{Client, Txn, get, put};
use stele::{Builder, Cluster, Error, Server, StopReason};

async fn start(builder: Builder) -> (Server, Client) {
    let server = builder.start().await.unwrap();
    server.ready().await.unwrap();
    let client = server.client().await.unwrap();
    (server, client)
}

async fn has_key(client: &Client, key: &'static str) -> bool {
    client.range(get(key)).await.unwrap().count == 1
}

/// Puts a key. A write fails if it meets a leader change, and is then repeated.
async fn put_through_elections(client: &Client, key: &'static str) {
    for _ in 0..10 {
        if client.put(put(key, "value")).await.is_ok() {
            return;
        }
    }
    panic!("the cluster accepts no write");
}

fn host_port(url: &str) -> &str {
    url.strip_prefix("http://").unwrap()
}

#[tokio::test]
async fn client_of_a_member_without_a_quorum_is_served_once_the_member_is_ready() {
    let mut cluster = Cluster::start(2).await.unwrap();
    cluster.members()[1].abort().await;
    let client = cluster.restart(0).await.unwrap().client().await.unwrap();
    let hasty = client.with_timeout(std::time::Duration::from_secs(3));
    hasty.status(StatusRequest {}).await.unwrap_err();
    cluster.restart(1).await.unwrap();
    cluster.members()[0].ready().await.unwrap();
    put_through_elections(&client, "k").await;
}

#[tokio::test]
async fn ready_cluster_with_an_auth_file_rejects_anonymous_clients() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("auth.yaml");
    std::fs::write(
        &file,
        "users: [{name: root, no-password: true, roles: [root]}]",
    )
    .unwrap();
    let builder = Builder::test().set("initial-auth-file", file.to_str().unwrap());
    let cluster = builder.start_cluster(3).await.unwrap();
    for member in cluster.members() {
        let error = member
            .client()
            .await
            .unwrap()
            .range(get("k"))
            .await
            .unwrap_err();
        assert!(error.is(&client::api::Error::UserEmpty), "{error}");
    }
}

#[tokio::test]
async fn cluster_survives_its_leader_and_takes_it_back() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    put_through_elections(&client, "before").await;

    let old = cluster.leader().await.unwrap();
    let old_id = cluster.members()[old].member_id();
    let mut of_leader = cluster.members()[old].watch_leadership();
    let mut of_follower = cluster.members()[(old + 1) % 3].watch_leadership();
    assert_eq!(
        cluster.members()[old].shutdown().await,
        StopReason::Shutdown
    );
    while of_leader.changed().await.is_some() {}
    assert_eq!(of_leader.current().leader, None);
    let has_new_leader = |leader: Option<u64>| leader.is_some_and(|id| id != old_id);
    while !has_new_leader(of_follower.current().leader) {
        of_follower.changed().await.unwrap();
    }
    assert_ne!(cluster.leader().await.unwrap(), old);
    put_through_elections(&client, "after").await;

    let restarted = cluster.restart(old).await.unwrap();
    restarted.ready().await.unwrap();
    assert_eq!(restarted.member_id(), old_id);
    let own = restarted.client().await.unwrap();
    assert!(has_key(&own, "before").await && has_key(&own, "after").await);

    let dir = restarted.data_dir().to_owned();
    cluster.shutdown().await;
    assert!(!dir.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_stops_with_that_reason() {
    // An election would fail the removal.
    let stable = Builder::test().set("election-timeout", 10_000);
    let cluster = stable.start_cluster(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let removed = &cluster.members()[(leader + 1) % 3];
    let client = cluster.members()[leader].client().await.unwrap();
    let id = removed.member_id();
    let removal = client.member_remove(MemberRemoveRequest { id });
    removal.await.unwrap();
    assert_eq!(removed.stopped().await, StopReason::Removed);
    assert_eq!(removed.ready().await, Err(StopReason::Removed));
    assert_eq!(removed.shutdown().await, StopReason::Removed);
}

#[tokio::test]
async fn servers_in_one_process_have_their_own_data_and_options() {
    let (strict, to_strict) = start(Builder::test().set("max-txn-ops", 1)).await;
    let (_other, to_other) = start(Builder::test()).await;
    let txn = || Txn::new().and_then(put("a", "")).and_then(put("b", ""));
    let error = txn().commit(&to_strict).await.unwrap_err();
    assert!(error.to_string().contains("too many operations"), "{error}");
    txn().commit(&to_other).await.unwrap();
    assert!(!has_key(&to_strict, "a").await);
    drop(strict);
    assert!(has_key(&to_other, "a").await);
}

#[tokio::test]
async fn shutdown_with_open_watchers_releases_the_ports_and_the_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (server, client) = start(Builder::test().data_dir(dir.path())).await;
    client.put(put("kept", "value")).await.unwrap();
    let request = WatchCreateRequest {
        key: "kept".into(),
        ..Default::default()
    };
    let _watch = client.watch(request).await.unwrap();
    let first = server.addresses().clone();
    let mut idle = [&first.endpoints[0], &first.listen_peer_urls[0]]
        .map(|url| TcpStream::connect(host_port(url)).unwrap());

    let locked = Builder::test().data_dir(dir.path()).start().await;
    assert!(
        matches!(&locked, Err(Error::Start(text)) if text.contains("locked")),
        "{locked:?}"
    );
    assert_eq!(server.shutdown().await, StopReason::Shutdown);
    for connection in &mut idle {
        let closed = std::io::Read::read(connection, &mut [0]);
        assert!(matches!(closed, Ok(0) | Err(_)));
    }

    // The old handle still exists, and holds nothing.
    let (again, client) = start(Builder::test().data_dir(dir.path())).await;
    assert!(has_key(&client, "kept").await);
    assert_eq!(again.member_id(), server.member_id());
    let list = client.member_list(MemberListRequest::default()).await;
    let record = &list.unwrap().members[0];
    assert_eq!(record.peer_urls, again.addresses().listen_peer_urls);
    assert_eq!(record.client_urls, again.addresses().endpoints);
}

#[tokio::test]
async fn options_override_the_configuration_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcd.yaml");
    let text = "name: from-file\nmax-txn-ops: 1\nlisten-client-urls: http://127.0.0.1:0\n\
                listen-peer-urls: http://127.0.0.1:0\n";
    std::fs::write(&file, text).unwrap();
    let builder = Builder::new().set("max-txn-ops", 2).config_file(&file);
    let (server, client) = start(builder.temp_dir()).await;
    assert_eq!(server.name(), "from-file");
    let urls = server.addresses();
    assert_eq!(urls.advertise_client_urls, urls.listen_client_urls);
    assert_eq!(urls.initial_advertise_peer_urls, urls.listen_peer_urls);
    let txn = Txn::new().and_then(put("a", "")).and_then(put("b", ""));
    txn.commit(&client).await.unwrap();
}

#[tokio::test]
async fn client_reaches_tls_and_unix_listeners() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("etcd.sock");
    let with_tls = Builder::test().set("auto-tls", true);
    for builder in [
        with_tls.client_urls("https://127.0.0.1:0"),
        Builder::test().client_urls(&format!("unix://{}", socket.display())),
    ] {
        let (_server, client) = start(builder).await;
        client.put(put("key", "value")).await.unwrap();
    }
    assert!(!socket.exists());
}

#[tokio::test]
async fn start_returns_errors_instead_of_exiting() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("http://{}", taken.local_addr().unwrap());
    let test = Builder::test;
    for (builder, expected) in [
        (test().set("max-txn-op", 1), "Did you mean --max-txn-ops?"),
        (test().set("max-txn-ops", "many"), "invalid configuration"),
        (test().set("log-level", "loud"), "invalid configuration"),
        (test().set("version", true), "invalid configuration"),
        (test().config_file("/missing.yaml"), "no such file"),
        (test().client_urls(&taken), "address already in use"),
        (test().set("auth-token", "jwt"), "cannot start the server"),
        (test().set("initial-cluster-state", "existing"), "port 0"),
    ] {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn server_needs_no_runtime_and_outlives_the_one_that_started_it() {
    let without_drivers = tokio::runtime::Builder::new_current_thread().build();
    let server = without_drivers.unwrap().block_on(async {
        let server = Builder::test().start().await.unwrap();
        server.ready().await.unwrap();
        server
    });
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = server.client().await.unwrap();
        client.put(put("key", "value")).await.unwrap();
    });
    let dir = server.data_dir().to_owned();
    drop(server);
    assert!(!dir.exists());
}

#[test]
fn dropping_the_start_ends_a_wait_for_discovery() {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("etcd.sock");
    // The peer port must be fixed. This socket reserves one without listening on it.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let builder = Builder::test()
        .client_urls(&format!("unix://{}", socket.display()))
        .peer_urls(&format!("http://{}", reserved.local_addr().unwrap()))
        .set("discovery-endpoints", service.local_addr().unwrap())
        .set("discovery-token", "token");
    let _connection = {
        let start = pin!(builder.start());
        let polled = start.poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending(), "{polled:?}");
        // The service accepts and never responds.
        let connection = service.accept().unwrap();
        assert!(socket.exists());
        connection
    };
    assert!(!socket.exists());
}
