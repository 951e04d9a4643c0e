//! Slow and failing disk syncs under a checked load. At most one member exits, and no acknowledged
//! write is lost.

use std::time::{Duration, Instant};

use testkit::checked::{CheckedLoad, Config};
use testkit::grpc::Clients;
use testkit::{Builder, Cluster, Server, own, wait};

fn start(members: usize) -> Cluster {
    Cluster::start_with(&vec![own::etcd(); members], &[], Builder::syncs)
}

/// A leader with a very slow disk is replaced, and the load continues.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_slow_disk_is_replaced() {
    let cluster = start(3);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    let slow = cluster.leader().await;
    let syncs = cluster.servers[slow].syncs();
    syncs.delay("/member/", Duration::from_secs(3));
    let begin = Instant::now();
    while cluster.leader().await == slow {
        assert!(
            begin.elapsed() < wait::TIMEOUT,
            "the slow member is still the leader"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!("new leader after {:?}", begin.elapsed());
    load.wait_for_responses(500).await;
    syncs.clear();
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

/// Every sync takes longer than an election timeout, on all members.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_on_slow_disks_serves_writes_and_elects_a_leader() {
    let mut cluster = start(3);
    // The leader comes last, so that it is never the only slow member.
    let leader = cluster.leader().await;
    for server in [1, 2, 3].map(|offset| &cluster.servers[(leader + offset) % 3]) {
        server
            .syncs()
            .delay("/member/", Duration::from_millis(1200));
    }
    let write = async |server: &Server| {
        let mut clients = Clients::new(&server.url());
        let begin = Instant::now();
        for _ in 0..3 {
            while let Err(error) = clients.put("k", "v").await {
                assert!(begin.elapsed() < wait::TIMEOUT, "{error}");
            }
        }
    };
    let servers = &cluster.servers;
    tokio::join!(write(&servers[0]), write(&servers[1]), write(&servers[2]));
    for server in servers {
        assert!(!server.log().contains("handing leadership on"));
    }
    let leader = cluster.leader().await;
    cluster.servers[leader].kill();
    write(&cluster.servers[(leader + 1) % 3]).await;
}

/// After a failed sync the disk state is unknown. The member exits, and restarts with every
/// acknowledged write.
async fn check_failed_sync(members: usize) {
    let mut cluster = start(members);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    for (iteration, path) in [
        "member/wal",
        "member/snap/db",
        "member/wal",
        "member/snap/db",
    ]
    .into_iter()
    .enumerate()
    {
        load.wait_for_responses(100).await;
        let at = if iteration < 2 {
            cluster.leader().await
        } else {
            iteration % members
        };
        let server = &mut cluster.servers[at];
        server.syncs().fail(path);
        let status = tokio::task::block_in_place(|| server.wait_exit(wait::TIMEOUT));
        assert!(!status.expect("the member exits").success());
        assert!(server.log().contains("Input/output error"), "{path}");
        server.syncs().clear();
        server.restart().unwrap();
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sync_stops_single_member_without_data_loss() {
    check_failed_sync(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sync_stops_one_of_three_members_without_data_loss() {
    check_failed_sync(3).await;
}
