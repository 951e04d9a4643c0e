//! Members that lag: they catch up from the tail of the log in memory, and beyond it from the WAL.

use std::time::Duration;

use testkit::grpc::Clients;
use testkit::{Builder, Cluster, Server, own};

use super::corruption::{eventually, put};

/// The smallest budget, which keeps 16 MiB of entries in memory.
const SMALL_BUDGET: &str = "--memory-budget-bytes=67108864";

/// Writes `count` values of 1 MB, and compacts now and then to keep the database small.
async fn write_megabytes(server: &Server, count: usize) {
    let mut clients = Clients::new(&server.url());
    for number in 0..count {
        let value = format!("{number:04}").repeat(250_000);
        let revision = clients.put("large", &value).await.unwrap();
        if number % 10 == 9 {
            clients.compact(revision, false).await.unwrap();
        }
    }
}

/// Returns a voter and a stopped learner. No election can disturb them.
async fn with_stopped_learner(args: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(&[own::etcd()], args, Builder::syncs);
    cluster.join(0, &own::etcd(), true).await;
    cluster.servers[1].stop();
    cluster
}

fn snapshots_sent(cluster: &Cluster) -> usize {
    let log = cluster.servers[0].log();
    log.matches("sent database snapshot").count()
}

/// Waits until the learner has caught up, and compares its data.
async fn assert_caught_up(cluster: &mut Cluster) {
    cluster.servers[1].wait_ready().unwrap();
    let id = cluster.member_id(1).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    let request = api::etcdserverpb::MemberPromoteRequest { id };
    let start = std::time::Instant::now();
    while let Err(error) = clients.cluster.member_promote(request).await {
        assert!(start.elapsed() < testkit::wait::TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.assert_same_keys().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_within_the_catchup_entries_needs_no_snapshot() {
    // Local snapshots would release the WAL segments that the follower needs.
    let mut cluster = with_stopped_learner(&[SMALL_BUDGET, "--snapshot-count=20"]).await;
    write_megabytes(&cluster.servers[0], 100).await;
    cluster.servers[1].respawn();
    assert_caught_up(&mut cluster).await;
    assert_eq!(snapshots_sent(&cluster), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_snapshot_suffices_however_much_is_written_during_its_transfer() {
    let limits = ["--snapshot-count=20", "--snapshot-catchup-entries=40"];
    let mut cluster = with_stopped_learner(&[SMALL_BUDGET, limits[0], limits[1]]).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..100 {
        clients.put("small", "v").await.unwrap();
    }
    // The delay keeps the transfer open until the receiver is paused.
    let syncs = cluster.servers[1].syncs();
    syncs.delay("/snap/tmp", Duration::from_secs(8));
    cluster.servers[1].respawn();
    cluster.servers[1].wait_for_log("receiving database snapshot");
    cluster.servers[1].pause();
    syncs.clear();
    write_megabytes(&cluster.servers[0], 100).await;
    cluster.servers[1].resume();
    assert_caught_up(&mut cluster).await;
    assert_eq!(snapshots_sent(&cluster), 1);
}

/// The follower's database does not commit, so its apply stalls. It is needed for the quorum.
#[tokio::test(flavor = "multi_thread")]
async fn follower_whose_apply_stalls_keeps_appending_and_restarts() {
    let args = [SMALL_BUDGET, "--election-timeout=5000"];
    let mut cluster = Cluster::start_with(&[own::etcd(), own::etcd()], &args, Builder::syncs);
    let leader = cluster.leader().await;
    let syncs = cluster.servers[1 - leader].syncs();
    syncs.delay("/snap/db", Duration::from_mins(10));
    write_megabytes(&cluster.servers[leader], 130).await;
    cluster.servers[1 - leader].kill();
    syncs.clear();
    cluster.servers[1 - leader].restart().unwrap();
    cluster.assert_same_keys().await;
    assert!(
        !cluster.servers[1 - leader]
            .log()
            .contains("applied snapshot")
    );
}

/// The entry with which a member publishes itself may reach it inside a snapshot. With this election
/// timeout, the proposal would outlast the test's wait.
#[tokio::test(flavor = "multi_thread")]
async fn member_is_ready_as_soon_as_it_has_applied_its_snapshot() {
    let limits = ["--snapshot-count=10", "--snapshot-catchup-entries=10"];
    let mut cluster =
        with_stopped_learner(&["--election-timeout=40000", limits[0], limits[1]]).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..50 {
        clients.put("k", "v").await.unwrap();
    }
    cluster.servers[1].restart().unwrap();
    cluster.servers[1].wait_for_log("applied snapshot");
    cluster.servers[1].wait_for_log("published local member");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_change_costs_a_lagging_member_no_snapshot() {
    let args = [
        SMALL_BUDGET,
        "--snapshot-count=20",
        "--snapshot-catchup-entries=150",
    ];
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &args);
    // The log must be compacted, or it would reach back to a member without any entries.
    let mut clients = Clients::new(&cluster.servers[0].url());
    for _ in 0..100 {
        put(&mut clients, "small", "v").await;
    }
    cluster.move_leader(0).await;
    cluster.assert_same_keys().await;
    cluster.servers[2].stop();
    // Member 1 takes snapshots in its second segment, as a follower and then as the leader.
    let large = "v".repeat(1_000_000);
    for _ in 0..66 {
        eventually(async || clients.delete(&large).await).await;
    }
    for leader in [0, 1] {
        cluster.move_leader(leader).await;
        for _ in 0..25 {
            put(&mut clients, "small", "v").await;
        }
    }
    cluster.servers[2].restart().unwrap();
    cluster.assert_same_keys().await;
    assert!(!cluster.servers[2].log().contains("applying snapshot"));
}

/// Returns three members whose reads can be made to hang. Member 2 is stopped, and has missed entries
/// of this many megabytes.
async fn with_lagging_voter(megabytes: usize) -> Cluster {
    let binaries = vec![own::etcd(); 3];
    let mut cluster = Cluster::start_with(&binaries, &[SMALL_BUDGET], Builder::faulty_reads);
    cluster.move_leader(0).await;
    cluster.servers[2].wait_storage_version();
    cluster.servers[2].stop();
    // Deletions of a long key fill the log, but not the database.
    let mut clients = Clients::new(&cluster.servers[0].url());
    let key = "k".repeat(500_000);
    for _ in 0..2 * megabytes {
        eventually(async || clients.delete(&key).await).await;
    }
    put(&mut clients, "missed", "v").await;
    cluster.assert_same_keys().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_catches_up_from_the_memory_of_a_new_or_restarted_leader() {
    for restarts in [false, true] {
        let mut cluster = with_lagging_voter(6).await;
        cluster.servers[0].kill();
        if restarts {
            cluster.servers[1].kill();
            cluster.servers[1].respawn();
            cluster.servers[1].wait_for_log("restarting local member");
        }
        // Only member 1 can win the election, and it commits nothing without member 2.
        cluster.servers[1].syncs().hang(".wal");
        cluster.servers[2].restart().unwrap();
        cluster.assert_same_keys().await;
        assert!(!cluster.servers[2].log().contains("applying snapshot"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_wal_read_delays_no_write_and_costs_the_follower_a_snapshot() {
    let mut cluster = with_lagging_voter(18).await;
    cluster.servers[1].kill();
    cluster.servers[0].syncs().hang(".wal");
    // The member is ready once the leader has synced and committed a write of it.
    cluster.servers[2].restart().unwrap();
    cluster.assert_same_keys().await;
    cluster.servers[0].wait_for_log("a read from the WAL hangs");
    cluster.servers[2].wait_for_log("applied snapshot");
}
