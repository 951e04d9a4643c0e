//! Lease renewals: batches on one stream, congested connections, and forwarding to a Stele or an etcd
//! leader.

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseRevokeRequest, MemberUpdateRequest, PutRequest, RangeRequest,
};
use client::{Client, Config};
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::inject::links::{Impairment, Shape};
use testkit::raw::{self, RawConnection, kind};
use testkit::{Builder, Cluster, Server, Version, interop, need, own, scrape, wait};

use crate::faults::leadership::renew;

const LEASES: i64 = 60;

/// Every third lease does not exist, and the others have different TTLs.
fn ttl(id: i64) -> i64 {
    if id % 3 == 0 { 0 } else { 1000 + id }
}

async fn each_renewal_gets_its_own_ttl(leader: &Path) {
    let cluster = Cluster::start(&[leader, &own::etcd()], &[]);
    cluster.move_leader(0).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    for id in (1..=LEASES).filter(|id| ttl(*id) > 0) {
        clients.grant(id, ttl(id)).await.unwrap();
    }
    let follower = Client::new(Config::new([cluster.servers[1].endpoint()]))
        .await
        .unwrap();
    let mut renewals = tokio::task::JoinSet::new();
    for id in 1..=LEASES {
        let mut stream = follower.lease_keep_alive_stream().await.unwrap();
        renewals.spawn(async move {
            for _ in 0..10 {
                stream.send(&LeaseKeepAliveRequest { id }).await.unwrap();
                let response = stream.message().await.unwrap().unwrap();
                assert_eq!((response.id, response.ttl), (id, ttl(id)));
            }
        });
    }
    renewals.join_all().await;
    renew_on_one_stream(&follower, 10 * LEASES).await;
}

/// Sends `count` renewals without waiting, and checks that the responses are in order.
async fn renew_on_one_stream(client: &Client, count: i64) {
    renew_all(client, (0..count).map(|number| 1 + number % LEASES)).await;
}

async fn renew_all(client: &Client, ids: impl Iterator<Item = i64> + Clone) {
    let (requests, mut responses) = client.lease_keep_alive_stream().await.unwrap().split();
    let send = async {
        for id in ids.clone() {
            requests.send(&LeaseKeepAliveRequest { id }).await.unwrap();
        }
    };
    let receive = async {
        for id in ids.clone() {
            let response = responses.message().await.unwrap().unwrap();
            assert_eq!((response.id, response.ttl), (id, ttl(id)));
        }
    };
    tokio::join!(send, receive);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_reach_a_stele_leader() {
    each_renewal_gets_its_own_ttl(&own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_reach_an_etcd_leader() {
    each_renewal_gets_its_own_ttl(&need!(interop::etcd(Version::V37))).await;
}

/// If each renewal waited for the silent URL, they would take minutes.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_stop_trying_a_silent_url_of_the_leader() {
    let cluster = Cluster::start(&[own::etcd(), own::etcd()], &["--election-timeout=3000"]);
    let leader = cluster.leader().await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let request = MemberUpdateRequest {
        id: cluster.member_id(leader).await,
        peer_urls: vec![
            format!("http://{}", silent.local_addr().unwrap()),
            // This spelling sorts last.
            format!("http://{}", cluster.servers[leader].peer_endpoint())
                .replace("127.0.0.1", "localhost"),
        ],
    };
    let mut clients = Clients::new(&cluster.servers[1 - leader].url());
    clients.grant(1, 1000).await.unwrap();
    clients.cluster.member_update(request).await.unwrap();
    let follower = Config::new([cluster.servers[1 - leader].endpoint()]);
    let follower = Client::new(follower).await.unwrap();
    let mut stream = follower.lease_keep_alive_stream().await.unwrap();
    let began = Instant::now();
    for _ in 0..50 {
        stream.send(&LeaseKeepAliveRequest { id: 1 }).await.unwrap();
        assert_eq!(stream.message().await.unwrap().unwrap().ttl, 1000);
        assert!(began.elapsed() < wait::TIMEOUT);
    }
}

/// One at a time, these renewals would take more than ten minutes.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_of_one_stream_share_round_trips() {
    let binaries = [own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&binaries, &["--election-timeout=3000"]).await;
    let mut clients = Clients::new(&cluster.servers[cluster.leader().await].url());
    clients.grant(1, 1000).await.unwrap();
    cluster.links().set_impairment(Impairment {
        max_delay: Duration::from_millis(100),
        break_one_in: 0,
    });
    for server in &cluster.servers {
        let mut connection = Unread::open(&server.endpoint()).await;
        let before = renewed(server);
        connection.renew(1, 4000).await;
        wait_for_renewals(server, before + 4000).await;
    }
}

/// A batch takes more than a quarter of the election timeout here. If it timed out, the follower
/// would forward the renewals individually, for minutes. The same holds if the batch did not report
/// the leases that no longer exist.
#[tokio::test(flavor = "multi_thread")]
async fn batch_of_renewals_outlasts_long_round_trips() {
    let binaries = [own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&binaries, &["--election-timeout=5000"]).await;
    let leader = cluster.leader().await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    clients.grant(1, 1000).await.unwrap();
    cluster.links().set_shape(Shape {
        bytes_per_second: 0,
        round_trip: Duration::from_millis(700),
    });
    let follower = &cluster.servers[1 - leader];
    let mut connection = Unread::open(&follower.endpoint()).await;
    connection.renew(2, 2000).await;
    connection.renew(1, 2000).await;
    wait_for_renewals(follower, 2000).await;
}

/// Renews through member 1, an etcd follower, beside writes and with slow syncs on the `slow` members.
/// etcd forwards the renewals one at a time. If each waited for a sync, they would take minutes.
async fn renewals_through_etcd_wait_for_no_disk(followers: usize, slow: &[usize]) {
    let mut binaries = vec![need!(interop::etcd(Version::V37)); followers];
    binaries.insert(0, own::etcd());
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=5000"], Builder::syncs);
    cluster.move_leader(0).await;
    let mut clients = Clients::new(&cluster.servers[1].url());
    for id in (1..=LEASES).filter(|id| ttl(*id) > 0) {
        clients.grant(id, ttl(id)).await.unwrap();
    }
    let client = Client::new(Config::new([cluster.servers[1].endpoint()]))
        .await
        .unwrap();
    for member in slow {
        let disk = cluster.servers[*member].syncs();
        disk.delay(".wal", Duration::from_millis(300));
    }
    tokio::spawn(async move { while clients.put("k", "v").await.is_ok() {} });
    // In a larger quorum, an unknown lease needs a fresh round.
    let ids = (1..=LEASES).filter(|id| followers <= 2 || ttl(*id) > 0);
    let renewals = renew_all(&client, ids.cycle().take(1200));
    tokio::time::timeout(wait::TIMEOUT, renewals).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_through_an_etcd_follower_do_not_wait_for_its_disk() {
    renewals_through_etcd_wait_for_no_disk(1, &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_through_an_etcd_follower_do_not_wait_for_the_leaders_disk() {
    renewals_through_etcd_wait_for_no_disk(2, &[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_through_an_etcd_follower_do_not_wait_for_the_disks_of_a_larger_quorum() {
    renewals_through_etcd_wait_for_no_disk(3, &[1, 2, 3]).await;
}

/// The followers commit the grant long before the leader has synced and applied it.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_slow_wal_finds_a_lease_that_a_follower_has_just_granted() {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=5000"], Builder::syncs);
    let at = cluster.leader().await;
    let leader = &cluster.servers[at];
    let follower = &cluster.servers[(at + 1) % 3];
    let mut asking = Clients::new(&leader.url());
    let mut renewing = Clients::new(&leader.url());
    leader.syncs().delay(".wal", Duration::from_secs(2));
    Clients::new(&follower.url()).grant(1, 1000).await.unwrap();

    let renewal = async {
        let requests = tokio_stream::iter([LeaseKeepAliveRequest { id: 1 }]);
        let responses = renewing.lease.lease_keep_alive(requests).await.unwrap();
        responses.into_inner().message().await.unwrap().unwrap()
    };
    let (renewed, found) = tokio::join!(renewal, asking.time_to_live(1));
    assert_eq!((renewed.ttl, found.unwrap().1), (1000, 1000));
    leader.syncs().clear();
}

/// Both kinds of follower acknowledge a revocation long before the leader has synced and applied it.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_slow_wal_does_not_renew_a_lease_that_a_follower_has_just_revoked() {
    let binaries = [own::etcd(), own::etcd(), need!(interop::etcd(Version::V37))];
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=10000"], Builder::syncs);
    cluster.move_leader(0).await;
    let clients = |at: usize| Clients::new(&cluster.servers[at].url());
    for id in 1..=3 {
        clients(0).grant(id, 1000).await.unwrap();
    }
    let disk = cluster.servers[0].syncs();
    disk.delay(".wal", Duration::from_millis(1500));

    let renew = async |at, id| {
        let requests = tokio_stream::iter([LeaseKeepAliveRequest { id }]);
        let responses = clients(at).lease.lease_keep_alive(requests).await.unwrap();
        responses.into_inner().message().await.unwrap().unwrap().ttl
    };
    for (follower, id) in [(1, 1), (2, 2)] {
        let request = LeaseRevokeRequest { id };
        clients(follower).lease.lease_revoke(request).await.unwrap();
        let ttls = tokio::join!(renew(0, id), renew(1, id), renew(2, id), renew(0, 3));
        assert_eq!(ttls, (0, 0, 0, 1000), "revoked at member {follower}");
    }
    disk.clear();
}

/// The leader's sync takes most of an election timeout. The other lease is renewed at once, but its
/// response must wait, and so it is renewed again.
#[tokio::test(flavor = "multi_thread")]
async fn renewal_awaits_its_revocation_and_the_lease_behind_it_is_renewed_again() {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=5000"], Builder::syncs);
    let at = cluster.leader().await;
    let mut leader = Clients::new(&cluster.servers[at].url());
    let mut follower = Clients::new(&cluster.servers[(at + 1) % 3].url());
    for id in 1..=2 {
        leader.grant(id, 1000).await.unwrap();
    }
    let attach = PutRequest {
        lease: 1,
        ..client::put("k", "v")
    };
    leader.kv.put(attach).await.unwrap();
    let disk = cluster.servers[at].syncs();
    disk.delay(".wal", Duration::from_secs(4));
    let revoked = follower
        .lease
        .lease_revoke(LeaseRevokeRequest { id: 1 })
        .await;
    let revision = revoked.unwrap().into_inner().header.unwrap().revision;

    let requests = tokio_stream::iter([1, 2].map(|id| LeaseKeepAliveRequest { id }));
    let mut responses = leader
        .lease
        .lease_keep_alive(requests)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 0);
    let renewed = responses.message().await.unwrap().unwrap();
    // A header shows the state before the renewal.
    assert_eq!(
        (renewed.ttl, renewed.header.unwrap().revision),
        (1000, revision)
    );
    disk.clear();
}

/// etcd forwards these renewals one at a time. If each unknown lease waited for a sync, they would take
/// minutes.
#[tokio::test(flavor = "multi_thread")]
async fn unknown_leases_do_not_make_their_stream_wait_for_the_leaders_wal() {
    let binaries = [own::etcd(), own::etcd(), need!(interop::etcd(Version::V37))];
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=5000"], Builder::syncs);
    cluster.move_leader(0).await;
    let follower = &cluster.servers[2];
    let mut clients = Clients::new(&follower.url());
    for id in (1..=LEASES).filter(|id| ttl(*id) > 0) {
        clients.grant(id, ttl(id)).await.unwrap();
    }
    let client = Client::new(Config::new([follower.endpoint()]))
        .await
        .unwrap();
    let disk = cluster.servers[0].syncs();
    disk.delay(".wal", Duration::from_secs(2));
    tokio::spawn(async move { while clients.put("k", "v").await.is_ok() {} });
    let renewals = renew_on_one_stream(&client, 3 * LEASES);
    tokio::time::timeout(wait::TIMEOUT, renewals).await.unwrap();
    disk.clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_of_one_stream_are_extended_while_they_all_wait_for_a_quorum() {
    let flags = [
        "--election-timeout=3000",
        "--feature-gates=FastLeaseKeepAlive=false",
    ];
    let cluster = Cluster::start(&[own::etcd(), own::etcd()], &flags);
    let leader = cluster.leader().await;
    let follower = &cluster.servers[1 - leader];
    let leader = &cluster.servers[leader];
    let mut clients = Clients::new(&leader.url());
    for id in 1..=3 {
        clients.grant(id, 1000).await.unwrap();
    }
    let mut connection = Unread::open(&leader.endpoint()).await;
    let mut until_fresh = async |id, is_fresh| {
        while (clients.time_to_live(id).await.unwrap().0 >= 998) != is_fresh {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    until_fresh(2, false).await;
    // Without the feature gate, not even so recent a round confirms a later renewal.
    connection.renew(3, 1).await;
    wait_for_renewals(leader, 1).await;
    follower.pause();
    for id in 1..=2 {
        connection.renew(id, 1).await;
        until_fresh(id, true).await;
    }
    assert_eq!(renewed(leader), 1);
    follower.resume();
    wait_for_renewals(leader, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_stops_waiting_for_a_quorum_when_the_leader_steps_down() {
    let cluster = Cluster::start(&[own::etcd(), own::etcd()], &["--election-timeout=2000"]);
    let leader = cluster.leader().await;
    let follower = &cluster.servers[1 - leader];
    let leader = &cluster.servers[leader];
    let mut connection = Unread::open(&leader.endpoint()).await;
    follower.pause();
    connection.renew(1, 1).await;
    let log = leader.wait_for_log("Failed to check current member's leadership");
    assert!(log.contains("etcdserver: leader changed"), "{log}");
}

/// If each renewal waited for a round trip, they would take minutes.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_in_a_loop_wait_for_no_round_trip() {
    let binaries = [own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&binaries, &["--election-timeout=3000"]).await;
    let mut clients = Clients::new(&cluster.servers[cluster.leader().await].url());
    clients.grant(1, 1000).await.unwrap();
    cluster.links().set_shape(Shape {
        bytes_per_second: 0,
        round_trip: Duration::from_millis(700),
    });
    let began = Instant::now();
    for _ in 0..300 {
        assert_eq!(renew(clients.clone(), 1).await.unwrap(), 1000);
        assert!(began.elapsed() < wait::TIMEOUT);
    }
}

/// The slow sync extends the leader's check of its quorum to at least five election timeouts. If the
/// renewal waited for that, it would fail with `no leader`.
#[tokio::test(flavor = "multi_thread")]
async fn cut_off_leader_fails_renewals_before_it_steps_down() {
    let binaries = [own::etcd(), own::etcd()];
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=2000"], Builder::syncs);
    let at = cluster.leader().await;
    let leader = &cluster.servers[at];
    let mut clients = Clients::new(&leader.url());
    clients.grant(1, 1000).await.unwrap();
    leader.syncs().delay(".wal", wait::TIMEOUT);
    let mut writer = clients.clone();
    tokio::spawn(async move { writer.put("k", "v").await });
    cluster.servers[1 - at].pause();
    let status = loop {
        match renew(clients.clone(), 1).await {
            Ok(ttl) => assert_eq!(ttl, 1000),
            Err(status) => break status,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(status.message(), "etcdserver: request timed out");
    leader.syncs().clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_needs_one_connection_per_stream_and_a_fixed_pool() {
    const STREAMS: usize = 10;
    const POOL: usize = 16;
    let binaries = [need!(interop::etcd(Version::V37)), own::etcd()];
    let cluster = Cluster::start(&binaries, &["--election-timeout=3000"]);
    cluster.move_leader(0).await;
    let follower = &cluster.servers[1];
    Clients::new(&follower.url()).grant(1, 1000).await.unwrap();
    let descriptors = format!("/proc/{}/fd", follower.pid().unwrap());
    let open_files = || std::fs::read_dir(&descriptors).unwrap().count();
    let before = open_files();

    cluster.servers[0].pause();
    let mut connections = Vec::new();
    for _ in 0..STREAMS {
        let mut connection = Unread::open(&follower.endpoint()).await;
        connection.renew(1, POOL).await;
        connections.push(connection);
    }
    let mut peak = 0;
    for _ in 0..25 {
        peak = peak.max(open_files());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.servers[0].resume();
    wait_for_renewals(follower, (STREAMS * POOL) as u64).await;
    // Each stream also has its client's connection, and the member opens a few for other purposes.
    assert!(
        peak <= before + 2 * STREAMS + POOL + 20,
        "{before} to {peak}"
    );
}

/// An HTTP/2 connection with large windows that never reads.
struct Unread {
    connection: RawConnection,
    next_stream: u32,
}

impl Unread {
    const KEEP_ALIVE_STREAM: u32 = 1;

    async fn open(endpoint: &str) -> Self {
        let mut this = Self {
            connection: RawConnection::http2(endpoint).await.unwrap(),
            next_stream: Self::KEEP_ALIVE_STREAM,
        };
        this.frame(kind::SETTINGS, 0, 0, &[0, 4, 64, 0, 0, 0]).await;
        this.frame(kind::WINDOW_UPDATE, 0, 0, &[32, 0, 0, 0]).await;
        this.call("Lease/LeaseKeepAlive").await;
        this
    }

    async fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let frame = raw::frame(kind, flags, stream, payload);
        self.connection.send(&frame).await.unwrap();
    }

    async fn call(&mut self, method: &str) -> u32 {
        let block = raw::call_headers(&format!("/etcdserverpb.{method}"), &[]);
        let stream = self.next_stream;
        self.next_stream += 2;
        self.frame(kind::HEADERS, raw::END_HEADERS, stream, &block)
            .await;
        stream
    }

    async fn list(&mut self) {
        let request = RangeRequest {
            key: "big/".into(),
            range_end: "big0".into(),
            ..RangeRequest::default()
        };
        let stream = self.call("KV/Range").await;
        let message = raw::call::message(0, &request.encode_to_vec());
        self.frame(kind::DATA, raw::END_STREAM, stream, &message)
            .await;
    }

    async fn renew(&mut self, id: i64, count: usize) {
        let message = raw::call::message(0, &LeaseKeepAliveRequest { id }.encode_to_vec());
        for _ in 0..count {
            self.frame(kind::DATA, 0, Self::KEEP_ALIVE_STREAM, &message)
                .await;
        }
    }
}

/// Returns how many renewals of its clients a member has served.
fn renewed(server: &Server) -> u64 {
    let metrics = scrape::scrape(&server.endpoint());
    let family = metrics.get("etcd_debugging_lease_renewed_total");
    family.map_or(0.0, |family| family.samples.values().sum()) as u64
}

async fn wait_for_renewals(server: &Server, count: u64) {
    let start = Instant::now();
    while renewed(server) < count {
        assert!(start.elapsed() < wait::TIMEOUT, "{}", renewed(server));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_while_lists_fill_their_connection() {
    let server = Server::builder(own::etcd()).start().unwrap();
    let mut clients = Clients::new(&server.url());
    clients.grant(1, 1000).await.unwrap();
    let value = "x".repeat(1 << 20);
    for number in 0..4 {
        clients.put(&format!("big/{number}"), &value).await.unwrap();
    }
    let mut connection = Unread::open(&server.endpoint()).await;
    for _ in 0..6 {
        connection.list().await;
    }
    // The socket is full long before the last round.
    for round in 1..=20 {
        connection.renew(1, 50).await;
        wait_for_renewals(&server, round * 50).await;
    }
}
