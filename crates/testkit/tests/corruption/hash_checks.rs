//! etcd's own corruption checks: a member whose disk changed a value is found, by ours and by real etcd, and the alarm names it.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, damage, need, own, wait};

use super::{DAMAGED, HEALTHY, put};

/// Three members with the same data; then the disk of one of them changes a value while it is down.
async fn with_damage(programs: &[PathBuf], damaged: usize, args: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(programs, args);
    let mut clients = Clients::new(&cluster.servers[0].url());
    for number in 0..20 {
        put(&mut clients, &format!("k{}", number % 7), HEALTHY).await;
    }
    cluster.hashes().await;
    cluster.servers[damaged].stop();
    let dir = cluster.servers[damaged].data_dir();
    assert!(damage::replace(dir, HEALTHY, DAMAGED) > 0);
    cluster
}

/// The members that an alarm names.
async fn accused(cluster: &Cluster, through: usize) -> Vec<u64> {
    let start = Instant::now();
    loop {
        let mut clients = Clients::new(&cluster.servers[through].url());
        let request = pb::AlarmRequest::default();
        if let Ok(answer) = clients.maintenance.alarm(request).await {
            let alarms = answer.into_inner().alarms;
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
            start.elapsed() < wait::PATIENCE,
            "no alarm:\n{}",
            cluster.servers[through].log()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// What clients see of the alarm at every member: no writes, but reads.
async fn only_reads(cluster: &Cluster) {
    for mut clients in cluster.clients() {
        let start = Instant::now();
        let refused = loop {
            match clients.put("new", "value").await {
                Err(refused) if refused.code() != tonic::Code::Unavailable => break refused,
                other => assert!(start.elapsed() < wait::PATIENCE, "{other:?}"),
            }
        };
        assert_eq!(refused.code(), tonic::Code::DataLoss);
        assert_eq!(refused.message(), "etcdserver: corrupt cluster");
        assert!(clients.get("k1", 0).await.is_ok());
    }
}

/// `--feature-gates=InitialCorruptCheck=true` keeps a damaged member out, and lets it in once its data are right.
async fn refuses_to_start(programs: &[PathBuf], damaged: usize) {
    let args = ["--feature-gates=InitialCorruptCheck=true"];
    let mut cluster = with_damage(programs, damaged, &args).await;
    let server = &mut cluster.servers[damaged];
    let ended = server.restart().expect_err("it starts with damaged data");
    assert!(
        ended
            .to_string()
            .contains("found data inconsistency with peers"),
        "{ended}"
    );
    assert!(
        server
            .log()
            .contains("found different hash values from remote peer")
    );
    assert!(damage::replace(server.data_dir(), DAMAGED, HEALTHY) > 0);
    server.restart().unwrap();
    server.log_with("initial corruption checking passed");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_ours_does_not_join_real_ones() {
    let real = need!(interop::etcd(Version::V37));
    refuses_to_start(&[real.clone(), real, own::etcd()], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_real_one_does_not_join_ours() {
    let real = need!(interop::etcd(Version::V37));
    refuses_to_start(&[own::etcd(), own::etcd(), real], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_ours_does_not_join_ours() {
    refuses_to_start(&[own::etcd(), own::etcd(), own::etcd()], 0).await;
}

/// `--corrupt-check-time`: the leader finds the follower.
async fn is_found_in_time(programs: &[PathBuf], damaged: usize, leader: usize) {
    let mut cluster = with_damage(programs, damaged, &["--corrupt-check-time=1s"]).await;
    cluster.servers[damaged].restart().unwrap();
    cluster.move_leader(leader).await;
    let guilty = cluster.member_id(damaged).await;
    assert_eq!(accused(&cluster, leader).await, [guilty]);
    only_reads(&cluster).await;
    cluster.servers[leader].log_with("same compact revision then hashes must match");
    cluster.servers[leader].log_with("finished peer corruption check");
}

#[tokio::test(flavor = "multi_thread")]
async fn ours_finds_a_damaged_real_one() {
    let real = need!(interop::etcd(Version::V37));
    is_found_in_time(&[own::etcd(), own::etcd(), real], 2, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_one_finds_damaged_ours() {
    let real = need!(interop::etcd(Version::V37));
    is_found_in_time(&[real.clone(), own::etcd(), real], 1, 0).await;
}

/// `CompactHashCheck`: the hashes of a compaction are compared, and the minority is named, though it leads.
async fn is_outvoted(programs: &[PathBuf], damaged: usize, leader: usize) {
    let args = [
        "--feature-gates=CompactHashCheck=true",
        "--compact-hash-check-time=1s",
    ];
    let mut cluster = with_damage(programs, damaged, &args).await;
    cluster.servers[damaged].restart().unwrap();
    cluster.move_leader(leader).await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    put(&mut clients, "k1", "another").await;
    let revision = clients.revision().await.unwrap();
    clients.compact(revision - 1, true).await.unwrap();
    let guilty = cluster.member_id(damaged).await;
    assert_eq!(accused(&cluster, leader).await, [guilty]);
    only_reads(&cluster).await;
    cluster.servers[leader].log_with("Detected compaction hash mismatch");
}

#[tokio::test(flavor = "multi_thread")]
async fn ours_finds_a_damaged_real_one_by_a_compaction() {
    let real = need!(interop::etcd(Version::V37));
    is_outvoted(&[own::etcd(), own::etcd(), real], 2, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_ours_leads_and_finds_itself_by_a_compaction() {
    let real = need!(interop::etcd(Version::V37));
    is_outvoted(&[real.clone(), own::etcd(), real], 1, 1).await;
}

/// Undamaged members agree, whoever leads, also about compactions.
#[tokio::test(flavor = "multi_thread")]
async fn healthy_members_are_left_alone() {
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
        let agreed = wait::until(wait::PATIENCE, || {
            let log = log.log();
            let compactions = log.contains("successfully checked hash on whole cluster");
            (compactions && log.contains("finished peer corruption check")).then_some(())
        });
        assert!(agreed.is_some(), "{}", log.log());
    }
    cluster.servers[2].stop();
    cluster.servers[2].restart().unwrap();
    cluster.servers[2].log_with("initial corruption checking passed");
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
