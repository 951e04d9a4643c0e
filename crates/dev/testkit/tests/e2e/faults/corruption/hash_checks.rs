//! etcd's hash-based corruption checks. Both Stele and etcd detect a member with a corrupt value,
//! and the alarm names that member.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, inject::damage, need, own, wait};

use super::{CORRUPTED, HEALTHY, put};

/// Starts three members with the same data, then stops one and corrupts a value in its database.
async fn cluster_with_corruption(binaries: &[PathBuf], corrupted: usize, args: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(binaries, args);
    let mut clients = Clients::new(&cluster.servers[0].url());
    for number in 0..20 {
        put(&mut clients, &format!("k{}", number % 7), HEALTHY).await;
    }
    cluster.hashes().await;
    cluster.servers[corrupted].stop();
    let dir = cluster.servers[corrupted].data_dir();
    assert!(damage::replace(dir, HEALTHY, CORRUPTED) > 0);
    cluster
}

/// Waits for corruption alarms and returns the IDs of the members that they name.
async fn alarmed_members(cluster: &Cluster, through: usize) -> Vec<u64> {
    let start = Instant::now();
    loop {
        let mut clients = Clients::new(&cluster.servers[through].url());
        let request = pb::AlarmRequest::default();
        if let Ok(response) = clients.maintenance.alarm(request).await {
            let alarms = response.into_inner().alarms;
            if !alarms.is_empty() {
                let corrupt = pb::AlarmType::Corrupt as i32;
                assert!(
                    alarms.iter().all(|alarm| alarm.alarm == corrupt),
                    "{alarms:?}"
                );
                return alarms.iter().map(|alarm| alarm.member_id).collect();
            }
        }
        assert!(
            start.elapsed() < wait::TIMEOUT,
            "no alarm:\n{}",
            cluster.servers[through].log()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asserts that every member rejects writes and still serves reads.
async fn assert_read_only(cluster: &Cluster) {
    for mut clients in cluster.clients() {
        let start = Instant::now();
        let rejected = loop {
            match clients.put("new", "value").await {
                Err(rejected) if rejected.code() != tonic::Code::Unavailable => break rejected,
                other => assert!(start.elapsed() < wait::TIMEOUT, "{other:?}"),
            }
        };
        assert_eq!(rejected.code(), tonic::Code::DataLoss);
        assert_eq!(rejected.message(), "etcdserver: corrupt cluster");
        assert!(clients.get("k1", 0).await.is_ok());
    }
}

/// `--feature-gates=InitialCorruptCheck=true` stops a corrupt member from starting until its data
/// is intact again.
async fn initial_check_blocks_start(binaries: &[PathBuf], corrupted: usize) {
    let args = ["--feature-gates=InitialCorruptCheck=true"];
    let mut cluster = cluster_with_corruption(binaries, corrupted, &args).await;
    let server = &mut cluster.servers[corrupted];
    let error = server
        .restart()
        .expect_err("a corrupt member must not start");
    assert!(
        error
            .to_string()
            .contains("found data inconsistency with peers"),
        "{error}"
    );
    assert!(
        server
            .log()
            .contains("found different hash values from remote peer")
    );
    assert!(damage::replace(server.data_dir(), CORRUPTED, HEALTHY) > 0);
    server.restart().unwrap();
    server.wait_for_log("initial corruption checking passed");
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_stele_member_does_not_join_etcd() {
    let real = need!(interop::etcd(Version::V37));
    initial_check_blocks_start(&[real.clone(), real, own::etcd()], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_etcd_member_does_not_join_stele() {
    let real = need!(interop::etcd(Version::V37));
    initial_check_blocks_start(&[own::etcd(), own::etcd(), real], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_stele_member_does_not_join_stele() {
    initial_check_blocks_start(&[own::etcd(), own::etcd(), own::etcd()], 0).await;
}

/// `--corrupt-check-time`: the leader detects a corrupt follower.
async fn periodic_check_detects(binaries: &[PathBuf], corrupted: usize, leader: usize) {
    let mut cluster =
        cluster_with_corruption(binaries, corrupted, &["--corrupt-check-time=1s"]).await;
    cluster.servers[corrupted].restart().unwrap();
    cluster.move_leader(leader).await;
    let corrupted_id = cluster.member_id(corrupted).await;
    assert_eq!(alarmed_members(&cluster, leader).await, [corrupted_id]);
    assert_read_only(&cluster).await;
    cluster.servers[leader].wait_for_log("same compact revision then hashes must match");
    cluster.servers[leader].wait_for_log("finished peer corruption check");
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_detects_corrupt_etcd_member() {
    let real = need!(interop::etcd(Version::V37));
    periodic_check_detects(&[own::etcd(), own::etcd(), real], 2, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_detects_corrupt_stele_member() {
    let real = need!(interop::etcd(Version::V37));
    periodic_check_detects(&[real.clone(), own::etcd(), real], 1, 0).await;
}

/// `CompactHashCheck`: compaction hashes are compared, and the alarm names the minority even if
/// that is the leader.
async fn compact_hash_check_detects(binaries: &[PathBuf], corrupted: usize, leader: usize) {
    let args = [
        "--feature-gates=CompactHashCheck=true",
        "--compact-hash-check-time=1s",
    ];
    let mut cluster = cluster_with_corruption(binaries, corrupted, &args).await;
    cluster.servers[corrupted].restart().unwrap();
    cluster.move_leader(leader).await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    put(&mut clients, "k1", "another").await;
    let revision = clients.revision().await.unwrap();
    clients.compact(revision - 1, true).await.unwrap();
    let corrupted_id = cluster.member_id(corrupted).await;
    assert_eq!(alarmed_members(&cluster, leader).await, [corrupted_id]);
    assert_read_only(&cluster).await;
    cluster.servers[leader].wait_for_log("Detected compaction hash mismatch");
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_detects_corrupt_etcd_member_by_compaction_hash() {
    let real = need!(interop::etcd(Version::V37));
    compact_hash_check_detects(&[own::etcd(), own::etcd(), real], 2, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_stele_leader_detects_itself_by_compaction_hash() {
    let real = need!(interop::etcd(Version::V37));
    compact_hash_check_detects(&[real.clone(), own::etcd(), real], 1, 1).await;
}

/// Intact members agree under either leader, also on compaction hashes.
#[tokio::test(flavor = "multi_thread")]
async fn healthy_members_raise_no_alarm() {
    let real = need!(interop::etcd(Version::V37));
    let args = [
        "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true",
        "--compact-hash-check-time=500ms",
        "--corrupt-check-time=300ms",
    ];
    let mut cluster = Cluster::start(&[own::etcd(), real, own::etcd()], &args);
    for leader in [0, 1] {
        cluster.move_leader(leader).await;
        let mut clients = Clients::new(&cluster.servers[leader].url());
        for number in 0..30 {
            put(&mut clients, &format!("k{}", number % 5), HEALTHY).await;
        }
        clients.delete("k2").await.unwrap();
        let revision = clients.revision().await.unwrap();
        clients.compact(revision - 3, true).await.unwrap();
        let log = &cluster.servers[leader];
        let agreed = wait::until(wait::TIMEOUT, || {
            let log = log.log();
            let compactions = log.contains("successfully checked hash on whole cluster");
            (compactions && log.contains("finished peer corruption check")).then_some(())
        });
        assert!(agreed.is_some(), "{}", log.log());
    }
    cluster.servers[2].stop();
    cluster.servers[2].restart().unwrap();
    cluster.servers[2].wait_for_log("initial corruption checking passed");
    let mut clients = Clients::new(&cluster.servers[0].url());
    let request = pb::AlarmRequest::default();
    let alarms = clients
        .maintenance
        .alarm(request)
        .await
        .unwrap()
        .into_inner();
    assert!(alarms.alarms.is_empty(), "{alarms:?}");
}
