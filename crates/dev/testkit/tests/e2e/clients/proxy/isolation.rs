//! Client isolation in `grpc-proxy`: no client affects another, and clients survive member
//! failures.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use prost::Message as _;
use testkit::cluster::Cluster;
use testkit::grpc::{Clients, Credentials, WatchStream, watch_key};
use testkit::proxy::{Kind, Proxy};
use testkit::raw::{RawConnection, Received, kind};
use testkit::server::Server;
use testkit::{own, wait};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::block_in_place;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use super::watchers;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn start(server_args: &[&str], proxy_args: &[&str]) -> (Server, Proxy) {
    let server = Server::builder(own::etcd())
        .args(server_args)
        .start()
        .unwrap();
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], proxy_args);
    (server, proxy)
}

async fn next(stream: &mut WatchStream) -> pb::WatchResponse {
    stream
        .next(wait::TIMEOUT)
        .await
        .unwrap()
        .expect("a response")
}

async fn watch(clients: &Clients, key: &str, revision: i64) -> WatchStream {
    let mut stream = WatchStream::open(clients, watch_key(key, revision))
        .await
        .unwrap();
    let created = next(&mut stream).await;
    assert!(created.created && !created.canceled, "{created:?}");
    stream
}

async fn next_value(stream: &mut WatchStream) -> String {
    let kv = next(stream).await.events.remove(0).kv.unwrap();
    String::from_utf8(kv.value().to_vec()).unwrap()
}

fn wait_for_watchers(server: &Server, count: u8) {
    let reached = || ((watchers(server) - f64::from(count)).abs() < 0.5).then_some(());
    block_in_place(|| wait::until(wait::TIMEOUT, reached))
        .unwrap_or_else(|| panic!("the member has {} watchers", watchers(server)));
}

/// Requests progress until it reaches `revision`.
async fn wait_for_progress(stream: &mut WatchStream, revision: i64) {
    let reached = async {
        loop {
            stream.progress().await;
            let response = stream.next(POLL_INTERVAL).await.unwrap();
            if response.is_some_and(|r| r.watch_id == -1 && r.header.unwrap().revision >= revision)
            {
                return;
            }
        }
    };
    timeout(wait::TIMEOUT, reached)
        .await
        .expect("a progress response");
}

fn enable_auth(server: &Server) {
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["user", "add", "root:pw"]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    etcdctl.ok(&["auth", "enable"]);
}

async fn login(mut clients: Clients) -> Clients {
    let request = pb::AuthenticateRequest {
        name: "root".into(),
        password: "pw".into(),
    };
    let token = clients
        .auth
        .authenticate(request)
        .await
        .unwrap()
        .into_inner()
        .token;
    clients.with(Credentials::token(&token))
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_streams_do_not_block_other_clients() {
    let (_server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    for number in 0..6 {
        clients
            .put(&format!("big{number}"), &"v".repeat(1 << 20))
            .await
            .unwrap();
    }
    let mut watcher = watch(&clients, "k", 0).await;
    let mut stalled = RawConnection::http2(&proxy.endpoint()).await.unwrap();
    // More stream windows than fit into one connection window.
    for stream in (1..80).step_by(2) {
        stalled
            .call(
                stream,
                "/etcdserverpb.Maintenance/Snapshot",
                Some(b""),
                true,
            )
            .await
            .unwrap();
        let started = stalled.next_of(kind::HEADERS, wait::TIMEOUT).await;
        assert!(matches!(started, Received::Frame(_)), "{started:?}");
    }
    timeout(wait::TIMEOUT, clients.flush_to_disk())
        .await
        .unwrap()
        .unwrap();
    timeout(wait::TIMEOUT, clients.put("k", "v"))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(next_value(&mut watcher).await, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_lists_take_bounded_memory_and_do_not_block_small_reads() {
    const REQUESTED: u32 = 60;
    let (_server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    for number in 0..8 {
        clients
            .put(&format!("big{number}"), &"v".repeat(1 << 20))
            .await
            .unwrap();
    }
    let list = pb::RangeRequest {
        key: "big".into(),
        range_end: "bih".into(),
        ..Default::default()
    };
    let mut stalled = RawConnection::http2(&proxy.endpoint()).await.unwrap();
    for number in 0..REQUESTED {
        let path = "/etcdserverpb.KV/Range";
        let request = list.encode_to_vec();
        stalled
            .call(2 * number + 1, path, Some(&request), true)
            .await
            .unwrap();
    }
    // Headers show how many lists the proxy holds: 64 MiB, and at most eight more that were in flight.
    let mut held = 0;
    while let Received::Frame(_) = stalled
        .next_of(
            kind::HEADERS,
            if held < 8 {
                wait::TIMEOUT
            } else {
                POLL_INTERVAL * 10
            },
        )
        .await
    {
        held += 1;
    }
    assert!((8..=16).contains(&held), "the proxy holds {held} lists");
    let empty = pb::RangeRequest {
        range_end: "big0".into(),
        ..list.clone()
    };
    let stream = 2 * REQUESTED + 1;
    let request = empty.encode_to_vec();
    let path = "/etcdserverpb.KV/Range";
    stalled
        .call(stream, path, Some(&request), true)
        .await
        .unwrap();
    loop {
        match stalled.next_of(kind::HEADERS, wait::TIMEOUT).await {
            Received::Frame(frame) if frame.stream == stream => break,
            Received::Frame(_) => {}
            _ => panic!("the small read waits for the lists"),
        }
    }
    let response = timeout(wait::TIMEOUT, clients.kv.range(list))
        .await
        .unwrap();
    assert_eq!(response.unwrap().into_inner().count, 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_requests_fail_only_their_own_call() {
    let (_server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    let mut other = watch(&clients, "k", 0).await;
    let mut offender = watch(&clients, "k", 0).await;
    offender.create(watch_key(&"k".repeat(2200 << 10), 0)).await;
    let error = offender.next(wait::TIMEOUT).await.unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted);
    let mut verbose = proxy
        .clients()
        .with(Credentials::token(&"t".repeat(20_000)));
    assert_eq!(
        verbose.put("k", "x").await.unwrap_err().code(),
        Code::ResourceExhausted
    );
    let mut later = watch(&clients, "k", 0).await;
    clients.put("k", "v").await.unwrap();
    assert_eq!(next_value(&mut other).await, "v");
    assert_eq!(next_value(&mut later).await, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_watcher_leaves_the_shared_watch_and_misses_nothing() {
    let (server, proxy) = start(&[], &[]);
    let mut reader = watch(&proxy.clients(), "k", 0).await;
    let mut stalled = watch(&proxy.clients(), "k", 0).await;
    wait_for_watchers(&server, 1);
    let mut clients = proxy.clients();
    let value = |number: u8| format!("{number}{}", "v".repeat(1 << 20));
    for number in 0..20 {
        clients.put("k", &value(number)).await.unwrap();
        assert_eq!(next_value(&mut reader).await, value(number));
    }
    let metrics = || testkit::web::get(&proxy.endpoint(), "/proxy/metrics").text();
    assert!(block_in_place(metrics).contains("etcd_grpc_proxy_watchers_coalescing_total 0"));
    for number in 0..20 {
        assert_eq!(next_value(&mut stalled).await, value(number));
    }
    wait_for_watchers(&server, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_and_future_watchers_do_not_suppress_the_progress_of_others() {
    let (server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    clients.put("k", "1").await.unwrap();
    let revision = clients.put("k", "2").await.unwrap();
    clients.compact(revision, true).await.unwrap();
    let mut other = watch(&clients, "k", 0).await;
    let mut compacted = watch(&clients, "k", 1).await;
    assert_eq!(next(&mut compacted).await.compact_revision, revision);
    let future = watch(&clients, "k", 1_000_000).await;
    wait_for_progress(&mut other, clients.put("unrelated", "v").await.unwrap()).await;
    drop(future);
    // The compacted watcher's client is still connected.
    wait_for_watchers(&server, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_watcher_gets_only_the_history_after_a_restore() {
    let (mut server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    let mut old = [watch(&clients, "k", 0).await, watch(&clients, "k", 0).await];
    wait_for_watchers(&server, 1);
    for _ in 0..5 {
        clients.put("k", "abandoned").await.unwrap();
        for stream in &mut old {
            assert_eq!(next_value(stream).await, "abandoned");
        }
    }
    // An empty directory is equivalent to a snapshot from before the first write.
    server.kill();
    std::fs::remove_dir_all(server.data_dir()).unwrap();
    block_in_place(|| server.restart()).unwrap();
    let mut new = watch(&clients, "k", 0).await;
    Clients::new(&server.url())
        .put("k", "restored")
        .await
        .unwrap();
    assert_eq!(next_value(&mut new).await, "restored");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leasing_cache_does_not_serve_a_key_after_its_lease() {
    let (server, proxy) = start(&[], &["--experimental-leasing-prefix", "owners/"]);
    let mut clients = proxy.clients();
    let mut direct = Clients::new(&server.url());
    let owned = async {
        while direct.get("owners/k", 0).await.unwrap().0.is_none() {
            clients.get("k", 0).await.unwrap();
        }
    };
    timeout(wait::TIMEOUT, owned).await.unwrap();
    clients.grant(7, 60).await.unwrap();
    let put = pb::PutRequest {
        key: "k".into(),
        lease: 7,
        ..Default::default()
    };
    clients.kv.put(put).await.unwrap();
    assert!(clients.get("k", 0).await.unwrap().0.is_some());
    direct
        .lease
        .lease_revoke(pb::LeaseRevokeRequest { id: 7 })
        .await
        .unwrap();
    assert!(clients.get("k", 0).await.unwrap().0.is_none());
}

#[test]
fn health_is_true_with_auth_enabled() {
    let (server, proxy) = start(&["--bcrypt-cost=4"], &[]);
    enable_auth(&server);
    for path in ["/health", "/proxy/health"] {
        let healthy = || (testkit::web::get(&proxy.endpoint(), path).status == 200).then_some(());
        wait::until(wait::TIMEOUT, healthy).expect(path);
    }
}

/// Clients reconnect after `Unavailable`, and log in again when they do. A canceled watcher would be final.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_whose_token_is_lost_at_failover_ends_with_a_retryable_error() {
    let (mut server, proxy) = start(&["--bcrypt-cost=4"], &[]);
    block_in_place(|| enable_auth(&server));
    let mut root = login(proxy.clients()).await;
    let mut stream = watch(&root, "k", 0).await;
    // Changing the password invalidates the user's tokens.
    let change = pb::AuthUserChangePasswordRequest {
        name: "root".into(),
        password: "pw".into(),
        ..Default::default()
    };
    root.auth.user_change_password(change).await.unwrap();
    server.kill();
    block_in_place(|| server.restart()).unwrap();
    let error = stream.next(wait::TIMEOUT).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_streams_leave_a_frozen_member() {
    let binary = own::etcd();
    let cluster = block_in_place(|| Cluster::start(&[&binary, &binary, &binary], &[]));
    let leader = cluster.leader().await;
    let follower = &cluster.servers[(leader + 1) % 3];
    let mut direct = Clients::new(&cluster.servers[leader].url());
    direct.grant(7, 600).await.unwrap();
    let endpoints = [follower.endpoint(), cluster.servers[leader].endpoint()];
    let proxy = Proxy::start(&binary, Kind::Grpc, &endpoints, &[]);
    let mut clients = proxy.clients();
    // Streams choose their member at random, so several of each kind are needed.
    let mut streams = Vec::new();
    for number in 0..12 {
        let (renew, requests) = tokio::sync::mpsc::channel(1);
        renew
            .send(pb::LeaseKeepAliveRequest { id: 7 })
            .await
            .unwrap();
        let renewals = clients
            .lease
            .lease_keep_alive(ReceiverStream::new(requests))
            .await;
        let mut renewals = renewals.unwrap().into_inner();
        renewals.message().await.unwrap();
        let key = format!("k{}", number % 8);
        streams.push((watch(&clients, &key, 0).await, renew, renewals));
    }
    follower.pause();
    // Unary calls alternate between the members, and none may hang.
    let writes = [0, 1].map(|_| {
        let mut clients = clients.clone();
        tokio::spawn(async move { clients.put("other", "v").await })
    });
    for number in 0..8 {
        direct.put(&format!("k{number}"), "v").await.unwrap();
    }
    for (watcher, renew, renewals) in &mut streams {
        renew
            .send(pb::LeaseKeepAliveRequest { id: 7 })
            .await
            .unwrap();
        let renewed = timeout(wait::TIMEOUT, renewals.message()).await.unwrap();
        assert_eq!(renewed.unwrap().unwrap().ttl, 600);
        assert_eq!(next_value(watcher).await, "v");
    }
    for write in writes {
        let result = timeout(wait::TIMEOUT, write).await.unwrap().unwrap();
        assert!(result.err().is_none_or(|e| e.code() == Code::Unavailable));
    }
    follower.resume();
}

/// Relays connections to `target`, and returns the relay's address. When `moved` is signaled, the existing
/// connections stay open but fall silent, like those to a member's former address.
async fn movable_endpoint(target: String, moved: Arc<Notify>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let moved = Arc::clone(&moved).notified_owned();
            let mut member = TcpStream::connect(&target).await.unwrap();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = moved => std::future::pending().await,
                    _ = tokio::io::copy_bidirectional(&mut client, &mut member) => {}
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_streams_follow_members_to_new_addresses() {
    let server = Server::fresh(own::etcd());
    let moved = Arc::new(Notify::new());
    let endpoint = || movable_endpoint(server.endpoint(), Arc::clone(&moved));
    let endpoints = [endpoint().await, endpoint().await];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &endpoints, &[]);
    let mut clients = proxy.clients();
    clients.put("k", "before").await.unwrap();
    let mut watcher = watch(&clients, "k", 0).await;
    let probed = || {
        let metrics = testkit::scrape::scrape(&server.endpoint());
        let mut calls = metrics["grpc_server_started_total"].samples.iter();
        let is_probed =
            calls.any(|(name, count)| format!("{name:?}").contains("Check") && *count >= 4.0);
        is_probed.then_some(())
    };
    block_in_place(|| wait::until(wait::TIMEOUT, probed)).expect("two rounds of probes");
    moved.notify_waiters();
    Clients::new(&server.url()).put("k", "after").await.unwrap();
    assert_eq!(next_value(&mut watcher).await, "after");
    let replaced = || (proxy.log().matches("replaced dead").count() >= 2).then_some(());
    block_in_place(|| wait::until(wait::TIMEOUT, replaced)).expect("both members reconnect");
    let mut watcher = watch(&clients, "new", 0).await;
    for _ in &endpoints {
        let put = timeout(wait::TIMEOUT, clients.put("new", "v"));
        put.await.unwrap().unwrap();
        assert_eq!(next_value(&mut watcher).await, "v");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_member_does_not_fail_slow_calls_at_another() {
    let server = Server::builder(own::etcd())
        .arg("--election-timeout=5000")
        .syncs()
        .start()
        .unwrap();
    let mut lost = Server::fresh(own::etcd());
    let endpoints = [server.endpoint(), lost.endpoint()];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &endpoints, &[]);
    let mut clients = proxy.clients();
    clients.put("k", "fast").await.unwrap();
    // The proxy notices the loss within 2 s, and gives stranded calls 2 s more.
    server.syncs().delay(".wal", Duration::from_millis(4500));
    lost.stop();
    clients.put("k", "slow").await.unwrap();
    proxy.wait_for_log("member is unresponsive");
    server.syncs().clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn observer_outlasts_a_restart_of_its_member_without_duplicates() {
    let (mut server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    clients.put("election/1", "first").await.unwrap();
    let request = api::v3electionpb::LeaderRequest {
        name: "election".into(),
    };
    let mut leaders = clients
        .elections
        .observe(request)
        .await
        .unwrap()
        .into_inner();
    let mut next = async || {
        let response = timeout(wait::TIMEOUT, leaders.message()).await.unwrap();
        response.unwrap().unwrap().kv.unwrap().value().to_vec()
    };
    assert_eq!(next().await, b"first");
    server.kill();
    server.restart().unwrap();
    wait_for_watchers(&server, 1);
    clients.put("election/1", "second").await.unwrap();
    assert_eq!(next().await, b"second");
}

#[test]
fn a_gateway_serves_more_clients_than_its_soft_limit_on_files() {
    let server = Server::fresh(own::etcd());
    let wrapper = ["prlimit", "--nofile=64:1024"].map(str::to_owned);
    let members = [server.endpoint()];
    let gateway = Proxy::start_wrapped(&wrapper, &own::etcd(), Kind::Gateway, &members, &[]);
    let connect = |_| std::net::TcpStream::connect(gateway.endpoint()).unwrap();
    let _idle: Vec<_> = (0..64).map(connect).collect();
    let version = testkit::web::get(&gateway.endpoint(), "/version");
    assert_eq!(version.status, 200);
}

#[test]
fn a_gateway_retries_its_members_at_once_when_none_is_active() {
    let mut server = Server::fresh(own::etcd());
    let args = ["--retry-delay=1h"];
    let gateway = Proxy::start(&own::etcd(), Kind::Gateway, &[server.endpoint()], &args);
    server.kill();
    let _failed = std::net::TcpStream::connect(gateway.endpoint()).unwrap();
    gateway.wait_for_log("deactivated endpoint");
    server.restart().unwrap();
    assert_eq!(
        testkit::web::get(&gateway.endpoint(), "/version").status,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_unshared_watcher_resumes_after_a_compaction() {
    let (mut server, proxy) = start(&[], &[]);
    let mut clients = proxy.clients();
    let mut quiet = watch(&clients, "k", 0).await;
    clients.put("other", "1").await.unwrap();
    let revision = clients.put("other", "2").await.unwrap();
    clients.compact(revision, true).await.unwrap();
    let sent = || {
        let metrics = testkit::scrape::scrape(&server.endpoint());
        metrics["grpc_server_msg_sent_total"]
            .samples
            .values()
            .sum::<f64>()
    };
    let before = sent();
    let has_reported = || {
        std::thread::sleep(10 * POLL_INTERVAL);
        (sent() > before).then_some(())
    };
    block_in_place(|| wait::until(wait::TIMEOUT, has_reported)).expect("a progress report");
    server.stop();
    block_in_place(|| server.restart()).unwrap();
    Clients::new(&server.url()).put("k", "v").await.unwrap();
    assert_eq!(next_value(&mut quiet).await, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_put_outlasts_the_loss_of_the_quorum() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &[]);
    let endpoints: Vec<_> = cluster.servers.iter().map(Server::endpoint).collect();
    cluster.servers[1].kill();
    let lacks_leader = || {
        let health = testkit::web::get(&endpoints[0], "/health").text();
        health.contains("RAFT NO LEADER").then_some(())
    };
    block_in_place(|| wait::until(wait::TIMEOUT, lacks_leader)).expect("the quorum is lost");
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &endpoints, &[]);
    let client = client::Client::builder([proxy.endpoint()])
        .build()
        .await
        .unwrap();
    let request = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let mut put = tokio::spawn(async move { client.without_deadline().put(request).await });
    proxy.wait_for_log("member is unresponsive");
    // Longer than the proxy waits for a call at a frozen member.
    timeout(Duration::from_millis(2500), &mut put)
        .await
        .unwrap_err();
}
