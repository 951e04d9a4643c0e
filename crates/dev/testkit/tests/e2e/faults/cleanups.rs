//! Cleanups that must happen despite a graceful stop or another failure.

use std::path::Path;
use std::time::Duration;

use api::{etcdserverpb as pb, v3electionpb, v3lockpb};
use prost::Message as _;
use testkit::raw::call::{RawCall, message};
use testkit::{Cluster, Server, own, wait};

use super::corruption::{clients, eventually, metric, put, value};

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_leaves_no_waiter_of_an_election_or_a_lock() {
    let mut server = Server::fresh(own::etcd());
    let mut clients = clients(&server);
    for lease in 1..=3 {
        clients.grant(lease, 600).await.unwrap();
    }
    let campaign = |lease| v3electionpb::CampaignRequest {
        name: "e".into(),
        lease,
        value: "v".into(),
    };
    clients.elections.campaign(campaign(1)).await.unwrap();
    let lock = v3lockpb::LockRequest {
        name: "e".into(),
        lease: 3,
    };
    let waiters = tokio::spawn(async move {
        tokio::join!(
            clients.elections.campaign(campaign(2)),
            clients.locks.lock(lock)
        )
    });
    for key in ["e/2", "e/3"] {
        eventually(async || value(&server, key).await.ok_or(key)).await;
    }
    server.stop();
    assert!(matches!(waiters.await.unwrap(), (Err(_), Err(_))));
    server.restart().unwrap();
    for (key, exists) in [("e/1", true), ("e/2", false), ("e/3", false)] {
        assert_eq!(value(&server, key).await.is_some(), exists, "{key}");
    }
}

/// Go's client logs in before it resumes a watch, and closes the watch after any of etcd's errors.
#[tokio::test(flavor = "multi_thread")]
async fn login_at_a_stopping_member_can_be_retried() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &["--fast-failover=false"]);
    cluster.servers[1].kill();
    let server = &cluster.servers[0];
    let started = || metric(server, "grpc_server_started_total");
    let before = started();
    let endpoint = server.endpoint();
    let login = RawCall::new("/etcdserverpb.Auth/Authenticate", message(0, &[]))
        .header("client-api-version", "3.7");
    let login = tokio::spawn(async move { login.send(&endpoint).await });
    eventually(async || (started() > before).then_some(()).ok_or("no login")).await;
    server.signal(rustix::process::Signal::TERM);
    let outcome = login.await.unwrap();
    assert!(
        outcome.contains("there is no connection available"),
        "{outcome}"
    );
}

/// A denial is a response that ends the watch for good, whereas Go's client resumes a failed stream.
#[tokio::test(flavor = "multi_thread")]
async fn watch_that_waits_for_its_login_is_not_denied_at_a_stop() {
    // Without a quorum, the wait for the login lasts for over two election timeouts.
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &["--election-timeout=8000"]);
    super::disruptions::enable_auth(&cluster).await;
    cluster.servers[1].kill();
    let server = &cluster.servers[0];
    let received = || metric(server, "grpc_server_msg_received_total");
    let before = received();
    let endpoint = server.endpoint();
    let create = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest::default());
    let request = pb::WatchRequest {
        request_union: Some(create),
    };
    let watch = RawCall::new(
        "/etcdserverpb.Watch/Watch",
        message(0, &request.encode_to_vec()),
    )
    .header("token", "abcdefghijklmnop.1000000");
    let watch = tokio::spawn(async move { watch.send(&endpoint).await });
    eventually(async || (received() > before).then_some(()).ok_or("no watch")).await;
    server.signal(rustix::process::Signal::TERM);
    let outcome = watch.await.unwrap();
    assert!(
        outcome.contains(" 0 bytes") && outcome.contains("server stopped"),
        "{outcome}"
    );
}

/// Takes a lock, and returns the task of a second caller that waits for it with the key `l/2`.
async fn wait_for_lock(client: &client::Client) -> tokio::task::JoinHandle<bool> {
    for id in 1..=2 {
        client
            .lease_grant(pb::LeaseGrantRequest { id, ttl: 600 })
            .await
            .unwrap();
    }
    let lock = |lease| v3lockpb::LockRequest {
        name: "l".into(),
        lease,
    };
    client.lock(lock(1)).await.unwrap();
    let waiter = client.clone();
    let waiter = tokio::spawn(async move { waiter.lock(lock(2)).await.is_ok() });
    until_waiters(client, 1).await;
    waiter
}

async fn until_waiters(client: &client::Client, count: i64) {
    let range = pb::RangeRequest {
        key: "l/2".into(),
        ..Default::default()
    };
    eventually(async || {
        let found = client.range(range.clone()).await.map(|range| range.count);
        (found == Ok(count)).then_some(()).ok_or(found)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_exits_without_waiting_for_the_cleanup_of_its_waiters() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &["--strict-reconfig-check=false"]);
    // The cleanup would time out after 105 s.
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--election-timeout=50000");
    cluster.servers[0].restart().unwrap();
    cluster.move_leader(1).await;
    let client = client::Client::builder([cluster.servers[0].url()])
        .build()
        .await
        .unwrap();
    let waiter = wait_for_lock(&client).await;
    let id = cluster.member_id(0).await;
    let mut admin = clients(&cluster.servers[1]).cluster;
    admin
        .member_remove(pb::MemberRemoveRequest { id })
        .await
        .unwrap();
    assert!(
        cluster.servers[0]
            .wait_exit(Duration::from_secs(30))
            .is_some()
    );
    assert!(!waiter.await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_of_a_waiter_survives_an_auth_change() {
    let server = Server::builder(own::etcd())
        .syncs()
        .arg("--bcrypt-cost=4")
        .start()
        .unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["--command-timeout=60s", "user", "add", "root:secret"]);
    etcdctl.ok(&["--command-timeout=60s", "auth", "enable"]);
    let builder = client::Client::builder([server.url()]).credentials("root", "secret");
    let client = builder.build().await.unwrap();
    let waiter = wait_for_lock(&client).await;
    let until_pending = async |count| {
        let pending = || metric(&server, "etcd_server_proposals_pending");
        eventually(async || (pending() >= count).then_some(()).ok_or(count)).await;
    };
    server.syncs().hang(".wal");
    let admin = client.clone();
    let role = pb::AuthRoleAddRequest { name: "r".into() };
    tokio::spawn(async move { admin.role_add(role).await });
    until_pending(1).await;
    waiter.abort();
    until_pending(2).await;
    server.syncs().clear();
    until_waiters(&client, 0).await;
}

fn count(dir: &Path, extension: &str) -> usize {
    let paths = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_snapshot_purge_does_not_stop_the_wal_purge() {
    let flags = ["--snapshot-count=1", "--max-snapshots=1", "--max-wals=0"];
    let mut server = Server::builder(own::etcd()).args(&flags).start().unwrap();
    let member = server.data_dir().join("member");
    let mut writer = clients(&server);
    let large = "v".repeat(1 << 20);
    while count(&member.join("wal"), "wal") < 2 {
        put(&mut writer, "k", &large).await;
    }
    let snapshots = || server.log().matches("saved snapshot to disk").count();
    let before = snapshots();
    while snapshots() < before + 3 {
        put(&mut writer, "k", "v").await;
    }
    server.stop();
    // Not even root can unlink a directory.
    for index in 1..=2 {
        std::fs::create_dir(member.join(format!("snap/{index:016x}.snap.db"))).unwrap();
    }
    server.add_arg("--max-wals=1");
    server.restart().unwrap();
    server.wait_for_log("failed to purge files");
    let is_purged = || (count(&member.join("wal"), "wal") == 1).then_some(());
    assert!(wait::until(wait::TIMEOUT, is_purged).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_during_a_failover_leaves_no_waiter() {
    // The longer timeout gives the cleanup time for the election on a busy machine.
    let flags = ["--election-timeout=2000"];
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(&vec![own::etcd(); 3], &flags));
    let leader = cluster.leader().await;
    let stopping = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let connect =
        |index: usize| client::Client::builder([cluster.servers[index].endpoint()]).build();
    let client = connect(stopping).await.unwrap();
    let observer = connect(other).await.unwrap();
    let waiter = wait_for_lock(&client).await;
    cluster.servers[leader].pause();
    cluster.servers[stopping].signal(rustix::process::Signal::TERM);
    // The cleanup goes to the leader, and is lost with it.
    cluster.servers[stopping].wait_for_log("closing etcd server");
    cluster.servers[leader].kill();
    assert!(!waiter.await.unwrap());
    tokio::task::block_in_place(|| {
        cluster.servers[stopping].wait_exit(wait::TIMEOUT).unwrap();
        cluster.servers[stopping].restart().unwrap();
    });
    until_waiters(&observer, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn received_database_that_cannot_be_deleted_is_only_logged() {
    let builder = Server::builder(own::etcd()).arg("--snapshot-count=1");
    let server = builder.start().unwrap();
    let snap = server.data_dir().join("member/snap");
    let [stuck, later] = [1, 2].map(|index| snap.join(format!("{index:016x}.snap.db")));
    std::fs::create_dir(stuck).unwrap();
    std::fs::write(&later, "").unwrap();
    let mut writer = clients(&server);
    eventually(async || {
        put(&mut writer, "k", "v").await;
        (!later.exists()).then_some(()).ok_or("not deleted")
    })
    .await;
    server.wait_for_log("failed to remove orphaned .snap.db file");
    put(&mut writer, "k", "v").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn start_neither_reads_nor_cleans_a_directory_until_its_predecessor_has_exited() {
    let mut first = Server::fresh(own::etcd());
    let member = first.data_dir().join("member");
    let transfer = member.join("snap/tmp1");
    std::fs::write(&transfer, "").unwrap();
    let builder = Server::builder(own::etcd()).data_dir(first.data_dir());
    let mut second = builder.spawn();
    second.wait_for_log("db file is flocked by another process");
    assert!(transfer.exists());
    std::fs::write(member.join("differs"), "found during the wait").unwrap();
    first.kill();
    assert!(second.wait_exit(wait::TIMEOUT).is_some());
    assert!(second.log().contains("found during the wait"));
}
