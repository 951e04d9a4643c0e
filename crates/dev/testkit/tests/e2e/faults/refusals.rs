//! Clients leave a member that cannot serve, and do not wait for a leader that has failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use client::{Client, Event};
use testkit::grpc::{WatchStream, watch_key};
use testkit::inject::links::Cut;
use testkit::proxy::{Kind, Proxy};
use testkit::{Builder, Cluster, Server, own, wait, web};

use super::corruption::{clients, eventually, metric, put, status, value};
use super::disruptions::enable_auth;

/// Shorter than the request timeout, so only an early refusal ends a call before it.
const DEADLINE: Duration = Duration::from_secs(5);

fn write(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

fn read(serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        serializable,
        ..Default::default()
    }
}

/// Returns a client that sends `client-api-version`, and reports the result of its first attempt.
async fn one_attempt(server: &Server) -> Client {
    let builder = Client::builder([server.url()]).max_attempts(1);
    builder.timeout(DEADLINE).build().await.unwrap()
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(async || condition().await.then_some(()).ok_or(what)).await;
}

/// Starts three members behind links, of which the second leads.
async fn linked(args: &[&str]) -> Cluster {
    let cluster = Cluster::start_linked(&vec![own::etcd(); 3], args).await;
    cluster.move_leader(1).await;
    put(&mut clients(&cluster.servers[0]), "k", "v").await;
    cluster
}

async fn isolate_first(cluster: &Cluster) {
    cluster
        .links()
        .isolate(0, cluster.member_id(0).await, Cut::Stall);
    until("no leader", async || {
        status(&cluster.servers[0]).await.leader == 0
    })
    .await;
}

/// Waits until the member fails the probe of the proxy, and checks what it refuses then.
async fn assert_refuses(server: &Server) {
    let client = one_attempt(server).await;
    until("a failed probe", async || {
        let client = client.with_leader();
        let check = "/grpc.health.v1.Health/Check";
        client.relay(check, Vec::new().into()).await == Err(Error::NoLeader.into())
    })
    .await;
    assert_eq!(
        client.put(write("refused")).await,
        Err(Error::DeadlineExceeded.into())
    );
    assert_eq!(client.range(read(false)).await, Err(Error::Timeout.into()));
    assert_eq!(client.put(write("")).await, Err(Error::EmptyKey.into()));
    assert_eq!(client.range(read(true)).await.unwrap().count, 1);
    client.txn(pb::TxnRequest::default()).await.unwrap();
    client
        .lease_leases(pb::LeaseLeasesRequest {})
        .await
        .unwrap();
}

async fn assert_recovers(server: &Server) {
    let client = one_attempt(server).await;
    eventually(async || client.put(write("later")).await).await;
    assert_eq!(value(server, "refused").await, None);
}

#[derive(Debug, Default)]
struct FailedAttempts(AtomicUsize);

impl client::Observer for FailedAttempts {
    fn observe(&self, event: &Event<'_>) {
        if matches!(event, Event::AttemptFailed { .. }) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_off_member_refuses_calls_and_the_client_avoids_it() {
    let cluster = linked(&[]).await;
    isolate_first(&cluster).await;
    assert_refuses(&cluster.servers[0]).await;

    let failed = Arc::new(FailedAttempts::default());
    let builder = Client::builder(cluster.servers.iter().map(Server::url));
    let client = builder.observer(failed.clone()).build().await.unwrap();
    let before = client
        .put(write("k"))
        .await
        .unwrap()
        .header
        .unwrap()
        .revision;
    for count in 1..=60 {
        let header = client.put(write("k")).await.unwrap().header.unwrap();
        assert_eq!(header.revision, before + count);
    }
    // Plain round robin fails 30 attempts.
    assert!(failed.0.load(Ordering::Relaxed) < 15, "{failed:?}");
    cluster.links().heal();
    assert_recovers(&cluster.servers[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_refused_early_without_fast_failover() {
    let cluster = linked(&["--fast-failover=false"]).await;
    isolate_first(&cluster).await;
    let client = one_attempt(&cluster.servers[0])
        .await
        .with_timeout(Duration::from_secs(1));
    let error = client.range(read(false)).await.unwrap_err();
    assert_eq!(error.code(), api::Code::DeadlineExceeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_that_its_leader_cannot_hear_refuses_calls() {
    let cluster = linked(&[]).await;
    cluster.links().cut(None, 0, Cut::Stall);
    let mut writer = clients(&cluster.servers[0]);
    tokio::spawn(async move { writer.put("k", "lost").await });
    assert_refuses(&cluster.servers[0]).await;
    cluster.links().heal();
    assert_recovers(&cluster.servers[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_with_a_hung_disk_refuses_calls_and_ends_reads_and_streams() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    put(&mut clients(server), "k", "v").await;
    let client = one_attempt(server).await.without_deadline().with_leader();
    let mut watch = client.watch_stream().await.unwrap();
    let mut plain = WatchStream::open(&clients(server), watch_key("k", 0))
        .await
        .unwrap();
    assert!(plain.expect().await.created);
    server.syncs().hang(".wal");
    put(&mut clients(&cluster.servers[1]), "k", "new").await;

    let mut reader = clients(server);
    let read = tokio::time::timeout(Duration::from_secs(25), reader.get("k", 0));
    assert_eq!(
        read.await.unwrap().unwrap_err().message(),
        Error::Timeout.text()
    );
    assert_refuses(server).await;
    let ended = tokio::time::timeout(wait::TIMEOUT, watch.message()).await;
    assert_eq!(ended.unwrap(), Err(Error::Timeout.into()));
    server.syncs().clear();
    assert_recovers(server).await;
    assert_eq!(plain.expect().await.events.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_member_ends_only_the_watch_streams_that_can_resume() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    let client = one_attempt(server).await.without_deadline().with_leader();
    let builder = Client::builder([server.url()]).token("any.1");
    let user = builder.build().await.unwrap().with_leader();
    let open = async |client: &Client, key, progress_notify| {
        let create = pb::WatchCreateRequest {
            progress_notify,
            ..watch_key(key, 0)
        };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let mut stream = client.watch_stream().await.unwrap();
        stream
            .send(&pb::WatchRequest { request_union })
            .await
            .unwrap();
        assert!(stream.message().await.unwrap().unwrap().created);
        stream
    };
    let scenario = async {
        let mut quiet = open(&client, "quiet", false).await;
        let mut with_token = open(&user, "quiet", true).await;
        let mut notified = open(&client, "quiet", true).await;
        let mut busy = open(&client, "busy", false).await;
        let revision = clients(server).put("busy", "v").await.unwrap();
        clients(server).compact(revision, true).await.unwrap();
        server.syncs().hang(".wal");
        put(&mut clients(&cluster.servers[1]), "quiet", "v").await;
        for stream in [&mut notified, &mut busy] {
            let last = stream.message().await.unwrap().unwrap();
            assert_eq!(last.header.unwrap().revision, revision);
            assert_eq!(stream.message().await, Err(Error::Timeout.into()));
        }
        // A client without another endpoint comes back.
        open(&client, "quiet", true).await;
        server.syncs().clear();
        for stream in [&mut quiet, &mut with_token] {
            assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
        }
    };
    tokio::time::timeout(wait::TIMEOUT, Box::pin(scenario))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_fail_while_the_disks_of_a_quorum_hang() {
    let start = |count| Cluster::start_with(&vec![own::etcd(); count], &[], Builder::syncs);
    let clusters = [1, 3].map(start);
    for cluster in &clusters {
        cluster.leader().await;
        for server in cluster.servers.iter().take(2) {
            server.syncs().hang(".wal");
        }
        let mut writer = clients(&cluster.servers[0]);
        tokio::spawn(async move { writer.put("k", "v").await });
    }
    let servers = || clusters.iter().flat_map(|cluster| &cluster.servers);
    let code = |server: &Server, path| web::get(&server.endpoint(), path).status;
    for server in servers() {
        until("not ready", async || code(server, "/readyz") == 503).await;
        let paths = ["/health", "/livez", "/health?serializable=true"];
        assert_eq!(paths.map(|path| code(server, path)), [503, 200, 200]);
    }
    servers().for_each(|server| server.syncs().clear());
    for server in servers() {
        until("ready", async || code(server, "/readyz") == 200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_member_keeps_a_keep_alive_stream_while_it_can_renew() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    let client = one_attempt(server).await.without_deadline().with_leader();
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 1 };
    client.lease_grant(grant).await.unwrap();
    let renewal = pb::LeaseKeepAliveRequest { id: 1 };
    let (requests, mut responses) = client.lease_keep_alive_stream().await.unwrap().split();
    let mut watch = client.watch_stream().await.unwrap();
    server.syncs().hang(".wal");
    put(&mut clients(&cluster.servers[1]), "k", "v").await;
    // The older stream has been checked too by the time that the watch ends.
    let ended = tokio::time::timeout(wait::TIMEOUT, watch.message()).await;
    assert_eq!(ended.unwrap(), Err(Error::Timeout.into()));
    for _ in 0..100 {
        requests.send(&renewal).await.unwrap();
        assert!(responses.message().await.unwrap().unwrap().ttl > 0);
    }
    server.syncs().clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_member_ends_a_keep_alive_stream_whose_renewal_hangs() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    enable_auth(&cluster).await;
    server.syncs().hang(".wal");
    // The put is denied, but only once it is committed.
    let denied = clients(&cluster.servers[1]).put("k", "v").await;
    denied.unwrap_err();
    server.wait_for_log("this member is stuck");
    // A token makes the renewal wait until the index of its login is applied.
    let builder = Client::builder([server.url()]).token("later.1000000");
    let client = builder.build().await.unwrap().with_leader();
    let (requests, mut responses) = client.lease_keep_alive_stream().await.unwrap().split();
    let renewal = pb::LeaseKeepAliveRequest { id: 1 };
    requests.send(&renewal).await.unwrap();
    assert_eq!(responses.message().await, Err(Error::Timeout.into()));
    server.syncs().clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_takes_a_cut_off_member_out_of_rotation() {
    let cluster = linked(&[]).await;
    let endpoints: Vec<_> = cluster.servers.iter().map(Server::endpoint).collect();
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &endpoints, &[]);
    isolate_first(&cluster).await;
    proxy.wait_for_log("member cannot serve");
    // Each stream goes to a random member of the rotation.
    for _ in 0..12 {
        let mut clients = proxy.clients();
        let revision = clients.put("k", "v").await.unwrap();
        let mut watch = WatchStream::open(&clients, watch_key("k", revision))
            .await
            .unwrap();
        assert!(watch.expect().await.created);
        assert_eq!(watch.expect().await.events.len(), 1);
    }
    cluster.links().heal();
    proxy.wait_for_log("member is back in rotation");
}

#[tokio::test(flavor = "multi_thread")]
async fn held_put_is_not_sent_into_a_dead_stream() {
    let cluster = linked(&[]).await;
    let server = &cluster.servers[0];
    isolate_first(&cluster).await;
    let mut writer = clients(server);
    let call = tokio::spawn(async move { writer.put("held", "v").await });
    // A shorter outage is an ordinary election.
    tokio::time::sleep(Duration::from_millis(600)).await;
    // The member hears its leader again, but the stream on which it sends stays dead.
    cluster.links().heal_from(cluster.member_id(0).await);
    until("a leader", async || status(server).await.leader != 0).await;
    let _ = one_attempt(server)
        .await
        .with_timeout(Duration::from_millis(300))
        .range(read(false))
        .await;
    cluster.links().cut(None, 0, Cut::Reset);
    if let Err(error) = call.await.unwrap() {
        // On a slow machine, the put can be refused. It must not get lost.
        assert_eq!(error.code(), api::Code::DeadlineExceeded, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn put_that_was_forwarded_to_a_crashed_leader_fails_early_and_is_not_sent_again() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    // Long timeouts keep this member from campaigning, and its put from timing out.
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--election-timeout=5000");
    cluster.servers[0].restart().unwrap();
    cluster.move_leader(1).await;
    let mut writer = clients(&cluster.servers[0]);
    put(&mut writer, "k", "v").await;
    cluster.servers[1].pause();
    let sent = || metric(&cluster.servers[0], "etcd_network_peer_sent_bytes_total");
    let before = sent();
    let began = Instant::now();
    let call = tokio::spawn(async move { writer.put("lost", &"v".repeat(20_000)).await });
    until("the put is forwarded", async || sent() > before + 20_000).await;
    cluster.servers[1].kill();
    assert_eq!(
        call.await.unwrap().unwrap_err().message(),
        Error::TimeoutLeaderFail.text()
    );
    assert!(began.elapsed() < Duration::from_secs(15));
    assert_eq!(value(&cluster.servers[0], "lost").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn put_that_was_forwarded_to_a_paused_leader_succeeds_when_it_resumes() {
    let cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    let former = cluster.member_id(1).await;
    let mut writer = clients(server);
    put(&mut writer, "k", "v").await;
    cluster.servers[1].pause();
    let began = Instant::now();
    let call = tokio::spawn(async move { writer.put("delayed", "v").await });
    until("another leader", async || {
        ![0, former].contains(&status(server).await.leader)
    })
    .await;
    // Longer than the grace period after a failure.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    cluster.servers[1].resume();
    // On a slow machine, the streams can time out.
    let is_connected = began.elapsed() < Duration::from_millis(3200);
    let result = call.await.unwrap();
    assert!(result.is_ok() || !is_connected, "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn put_that_is_delayed_across_a_leadership_transfer_succeeds() {
    let cluster = linked(&[]).await;
    let former = cluster.member_id(1).await;
    cluster.links().cut(Some(former), 0, Cut::Stall);
    let mut writer = clients(&cluster.servers[0]);
    let call = tokio::spawn(async move { writer.put("delayed", "v").await });
    until("the put waits", async || {
        metric(&cluster.servers[0], "etcd_server_proposals_pending") > 0
    })
    .await;
    cluster.move_leader(2).await;
    // Longer than the grace period after a failure.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    cluster.links().heal();
    if let Err(error) = call.await.unwrap() {
        // On a slow machine, the stalled stream can time out.
        assert_ne!(error.message(), Error::TimeoutLeaderFail.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_require_a_leader_and_probes_outlast_an_early_election() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    // However slow the machine is, etcd would name the old leader throughout.
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--election-timeout=20000");
    cluster.servers[0].restart().unwrap();
    cluster.move_leader(1).await;
    put(&mut clients(&cluster.servers[0]), "k", "v").await;
    // The election lasts until this voter resumes.
    cluster.servers[2].pause();
    cluster.servers[1].kill();
    let server = &cluster.servers[0];
    until("no leader", async || status(server).await.leader == 0).await;

    let probes = ["/health", "/readyz"].map(|path| {
        let endpoint = server.endpoint();
        tokio::task::spawn_blocking(move || web::get(&endpoint, path).status)
    });
    let client = one_attempt(server).await.with_leader();
    let create = pb::watch_request::RequestUnion::CreateRequest(watch_key("k", 0));
    let request = pb::WatchRequest {
        request_union: Some(create),
    };
    let mut watch = client.without_deadline().watch_stream().await.unwrap();
    watch.send(&request).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created);
    assert_eq!(client.range(read(true)).await.unwrap().count, 1);
    assert_eq!(
        client.put(write("refused")).await,
        Err(Error::DeadlineExceeded.into())
    );
    cluster.servers[2].resume();
    for probe in probes {
        assert_eq!(probe.await.unwrap(), 200);
    }
    put(&mut clients(server), "k", "new").await;
    assert_eq!(watch.message().await.unwrap().unwrap().events.len(), 1);
}
