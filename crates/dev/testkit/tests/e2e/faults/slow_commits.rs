//! Maintenance and the quota while database commits are slow and writes continue.

use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::server::Builder;
use testkit::{Cluster, Server, own, wait};

use super::corruption::{eventually, put};

/// Matches the database and its temporary copy, but not the WAL.
pub(super) const DATABASE: &str = "snap/db";
const SYNC_DELAY: Duration = Duration::from_millis(150);

pub(super) fn start(args: &[&str]) -> (Server, Clients) {
    let server = Server::builder(own::etcd())
        .syncs()
        .args(args)
        .start()
        .unwrap();
    server.wait_storage_version();
    let clients = Clients::new(&server.url());
    (server, clients)
}

/// Writes one key `megabytes` times, commits that, and returns the revision.
pub(super) async fn fill(clients: &mut Clients, megabytes: usize) -> i64 {
    for _ in 0..megabytes {
        clients.put("key", &"x".repeat(1_000_000)).await.unwrap();
    }
    clients.flush_to_disk().await.unwrap();
    clients.put("key", "small").await.unwrap()
}

async fn defragment(clients: &mut Clients) {
    let call = clients.maintenance.defragment(pb::DefragmentRequest {});
    let result = tokio::time::timeout(wait::TIMEOUT, call).await;
    result.expect("the defragmentation finishes").unwrap();
}

/// Runs `work` during a steady stream of puts, each of `bytes`, at up to 10 MB/s.
async fn while_writing(server: &Server, bytes: usize, work: impl Future<Output = ()>) {
    let mut clients = Clients::new(&server.url());
    let write = async {
        while clients.put("steady", &"x".repeat(bytes)).await.is_ok() {
            tokio::time::sleep(Duration::from_micros(bytes as u64 / 10)).await;
        }
    };
    tokio::select! {
        () = write => panic!("a put failed"),
        () = work => {}
    }
}

#[tokio::test]
async fn defragmentation_omits_what_a_running_compaction_deletes() {
    let (server, mut clients) = start(&[]);
    let revision = fill(&mut clients, 3).await;
    server.syncs().delay(DATABASE, SYNC_DELAY);
    clients.compact(revision, false).await.unwrap();
    defragment(&mut clients).await;
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    let size = status.unwrap().into_inner().db_size;
    assert!(size < 1_000_000, "{size}");
}

#[tokio::test]
async fn slow_compaction_does_not_make_a_defragmentation_time_out() {
    let (server, mut clients) = start(&[
        "--compaction-batch-limit=1",
        "--compaction-sleep-interval=1h",
    ]);
    let revision = fill(&mut clients, 1).await;
    clients.compact(revision, false).await.unwrap();
    server
        .etcdctl(own::etcdctl())
        .ok(&["defrag", "--command-timeout=9s"]);
}

#[tokio::test]
async fn back_to_back_commits_do_not_starve_a_defragmentation() {
    let (server, mut clients) = start(&["--backend-batch-interval=1ms"]);
    fill(&mut clients, 5).await;
    server.syncs().delay(DATABASE, Duration::from_millis(250));
    while_writing(&server, 1_000_000, defragment(&mut clients)).await;
}

/// Returns the size of the database after a commit of all that the member has acknowledged or served.
pub(super) async fn file_size(clients: &mut Clients) -> i64 {
    clients.flush_to_disk().await.unwrap();
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    status.unwrap().into_inner().db_size
}

/// Puts new keys until the quota refuses one, and returns their number.
async fn fill_quota(clients: &mut Clients, bytes: usize) -> usize {
    for number in 0..200 {
        if let Err(error) = clients
            .put(&format!("new/{number}"), &"x".repeat(bytes))
            .await
        {
            assert!(error.message().contains("space exceeded"), "{error}");
            return number;
        }
    }
    panic!("the quota is ignored");
}

#[tokio::test]
async fn uncommitted_writes_count_towards_the_quota() {
    let (server, mut clients) = start(&[
        "--quota-backend-bytes=4000000",
        "--backend-batch-interval=1h",
    ]);
    server.syncs().delay(DATABASE, SYNC_DELAY);
    assert!(fill_quota(&mut clients, 100_000).await >= 30);
    let size = file_size(&mut clients).await;
    assert!(size < 6_000_000, "{size}");
}

#[tokio::test]
async fn oversized_file_accepts_only_the_writes_that_fit_its_scattered_free_pages() {
    let (mut server, mut clients) = start(&[]);
    for number in 0..300 {
        let key = if number % 6 == 0 { number } else { 1 };
        clients
            .put(&key.to_string(), &"x".repeat(40_000))
            .await
            .unwrap();
    }
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    let before = file_size(&mut clients).await;
    server.add_arg("--quota-backend-bytes=10000000");
    server.restart().unwrap();
    server.wait_for_log("etcd would raise NOSPACE");
    let mut clients = Clients::new(&server.url());
    for _ in 0..30 {
        clients.put("fits", &"x".repeat(40_000)).await.unwrap();
    }
    assert_eq!(file_size(&mut clients).await, before);
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    assert_eq!(status.unwrap().into_inner().errors, [""; 0]);
    fill_quota(&mut clients, 400_000).await;
    let growth = file_size(&mut clients).await - before;
    assert!(growth < 3_000_000, "{growth}");
}

#[tokio::test]
async fn hash_header_has_the_revision_that_was_hashed() {
    let (server, mut clients) = start(&[]);
    fill(&mut clients, 10).await;
    let hash = async {
        for _ in 0..30 {
            let response = clients
                .maintenance
                .hash_kv(pb::HashKvRequest { revision: 0 })
                .await;
            let response = response.unwrap().into_inner();
            assert_eq!(response.header.unwrap().revision, response.hash_revision);
        }
    };
    while_writing(&server, 1000, hash).await;
}

/// Returns a cluster whose member 2 has a quota of 8 MB and a hung database, and a backlog of 16 MB of
/// writes and their compactions.
async fn with_follower_whose_compaction_lags() -> Cluster {
    let mut cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    cluster.servers[2].add_arg("--quota-backend-bytes=8000000");
    cluster.servers[2].restart().unwrap();
    cluster.move_leader(0).await;
    cluster.servers[2].wait_storage_version();
    // Every commit now needs the follower, which must keep replicating while its apply waits.
    cluster.servers[1].kill();
    let follower = &cluster.servers[2];
    follower.syncs().hang(DATABASE);
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..40 {
        let revision = clients.put("key", &"x".repeat(400_000)).await.unwrap();
        clients.compact(revision, false).await.unwrap();
    }
    cluster
}

async fn assert_catches_up_within_its_quota(follower: &Server) {
    // This read waits until the follower has applied all writes.
    let mut local = Clients::new(&follower.url());
    eventually(async || local.revision().await).await;
    put(&mut local, "key", "small").await;
    assert!(!follower.log().contains("raising alarm"));
    let size = file_size(&mut local).await;
    assert!(size < 8_000_000, "{size}");
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_whose_compaction_lags_stays_within_its_quota_and_raises_no_alarm() {
    let cluster = with_follower_whose_compaction_lags().await;
    cluster.servers[2].syncs().clear();
    assert_catches_up_within_its_quota(&cluster.servers[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_follower_does_not_apply_its_backlog_beyond_the_quota() {
    let mut cluster = with_follower_whose_compaction_lags().await;
    let follower = &mut cluster.servers[2];
    follower.syncs().delay(DATABASE, SYNC_DELAY);
    follower.stop();
    follower.syncs().clear();
    follower.restart().unwrap();
    assert_catches_up_within_its_quota(follower).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_that_catches_up_stays_within_its_quota() {
    let flags = ["--quota-backend-bytes=10000000"];
    let mut cluster = Cluster::start_with(&vec![own::etcd(); 3], &flags, Builder::syncs);
    cluster.move_leader(0).await;
    cluster.servers[2].kill();
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..10 {
        for _ in 0..7 {
            clients.put("key", &"x".repeat(200_000)).await.unwrap();
        }
        let revision = clients.revision().await.unwrap();
        clients.compact(revision, true).await.unwrap();
    }
    let follower = &mut cluster.servers[2];
    follower.add_arg("--compaction-batch-limit=1");
    follower.add_arg("--compaction-sleep-interval=30ms");
    follower.restart().unwrap();
    let mut local = Clients::new(&follower.url());
    local.put("key", "small").await.unwrap();
    let size = file_size(&mut local).await;
    assert!(size < 10_000_000, "{size}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_enforces_the_quota_while_all_compactions_lag() {
    let flags = [
        "--quota-backend-bytes=2000000",
        "--compaction-batch-limit=1",
        "--compaction-sleep-interval=1h",
    ];
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &flags, Builder::syncs);
    cluster.move_leader(0).await;
    let mut clients = Clients::new(&cluster.servers[1].url());
    let revision = fill(&mut clients, 1).await;
    clients.compact(revision, false).await.unwrap();
    fill_quota(&mut clients, 1_000_000).await;
}

/// The flags with which a compaction does not finish.
pub(super) const STALLED_COMPACTION: [&str; 2] = [
    "--compaction-batch-limit=1",
    "--compaction-sleep-interval=1h",
];

#[tokio::test]
async fn writers_wait_for_a_slow_compaction_instead_of_filling_the_quota() {
    let (_server, mut clients) =
        start(&[&STALLED_COMPACTION[..], &["--quota-backend-bytes=8000000"]].concat());
    for _ in 0..40 {
        let revision = clients.put("key", &"x".repeat(400_000)).await.unwrap();
        clients.compact(revision, false).await.unwrap();
    }
    let size = file_size(&mut clients).await;
    assert!(size < 8_000_000, "{size}");
}

/// Returns a cluster that is far below its quota of 8 MB. Its leader, member 2, is above it, because it
/// was restarted while it lagged behind its compactions. Only a larger quota lets it lag that far.
async fn with_leader_that_restarted_while_compacting() -> Cluster {
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &["--quota-backend-bytes=8000000"]);
    cluster.move_leader(0).await;
    for flag in STALLED_COMPACTION {
        cluster.servers[2].add_arg(flag);
    }
    cluster.servers[2].add_arg("--quota-backend-bytes=80000000");
    cluster.servers[2].restart().unwrap();
    cluster.servers[1].stop();
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..24 {
        put(&mut clients, "key", &"x".repeat(400_000)).await;
        let revision = eventually(async || clients.revision().await).await;
        clients.compact(revision, true).await.unwrap();
    }
    let mut local = Clients::new(&cluster.servers[2].url());
    eventually(async || local.revision().await).await;
    local.flush_to_disk().await.unwrap();
    cluster.servers[2].kill();
    cluster.servers[2].add_arg("--quota-backend-bytes=8000000");
    cluster.servers[2].restart().unwrap();
    cluster.servers[1].restart().unwrap();
    cluster.move_leader(2).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_that_restarted_during_its_catch_up_raises_only_a_true_alarm() {
    let cluster = with_leader_that_restarted_while_compacting().await;
    let mut clients = Clients::new(&cluster.servers[2].url());
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    let in_use = status.unwrap().into_inner().db_size_in_use;
    assert!(in_use > 8_000_000, "{in_use}");
    for _ in 0..3 {
        clients.put("small", "v").await.unwrap();
    }
    assert!(!cluster.servers[2].log().contains("raising alarm"));
    // The stalled compaction does not let the cluster grow without a limit.
    assert!(fill_quota(&mut clients, 400_000).await < 25);
}
