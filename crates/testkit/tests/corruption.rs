//! A member whose disk changed a value is found, by ours and by real etcd, and it is the one that is named.

#![allow(clippy::disallowed_methods)]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, Server, damage, need, own, scrape, wait, web};

const HEALTHY: &str = "healthy-value";
const DAMAGED: &str = "damaged-value";

/// Puts until it works, since leadership may move.
async fn put(clients: &mut Clients, key: &str, value: &str) {
    let start = Instant::now();
    while let Err(error) = clients.put(key, value).await {
        assert!(start.elapsed() < wait::PATIENCE, "put of {key}: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn status(cluster: &Cluster, at: usize) -> pb::StatusResponse {
    let mut clients = Clients::new(&cluster.servers[at].url());
    let request = pb::StatusRequest {};
    clients
        .maintenance
        .status(request)
        .await
        .unwrap()
        .into_inner()
}

async fn id(cluster: &Cluster, at: usize) -> u64 {
    status(cluster, at).await.header.unwrap().member_id
}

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

async fn lead(cluster: &Cluster, at: usize) {
    let target_id = id(cluster, at).await;
    let start = Instant::now();
    loop {
        let leader = cluster.leader().await;
        if leader == at {
            return;
        }
        let mut clients = Clients::new(&cluster.servers[leader].url());
        let request = pb::MoveLeaderRequest { target_id };
        let moved = clients.maintenance.move_leader(request).await;
        assert!(start.elapsed() < wait::PATIENCE, "{moved:?}");
    }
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
    lead(&cluster, leader).await;
    let guilty = id(&cluster, damaged).await;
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
    lead(&cluster, leader).await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    put(&mut clients, "k1", "another").await;
    let revision = clients.revision().await.unwrap();
    clients.compact(revision - 1, true).await.unwrap();
    let guilty = id(&cluster, damaged).await;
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
        lead(&cluster, leader).await;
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

/// What the members that stay tell of one that has given its data up; nothing before and once it is removed.
async fn tell_of(cluster: &Cluster, lost: u64, reason: Option<&str>) {
    let name = "stele_member_given_up_timestamp_seconds";
    let labels = BTreeMap::from([("member_id".to_owned(), format!("{lost:x}"))]);
    let sample = (name.to_owned(), labels);
    for at in 0..2 {
        let start = Instant::now();
        loop {
            let errors = status(cluster, at).await.errors;
            let metrics = scrape::scrape(&cluster.servers[at].endpoint());
            let family = metrics.get(name);
            let since = family.and_then(|family| family.samples.get(&sample));
            let told = match reason {
                Some(reason) => {
                    let text = format!("member {lost:x} has given its data up: {reason}");
                    let one = errors.len() == 1 && errors[0].starts_with(&text);
                    one && since.is_some_and(|since| *since > 1e9)
                }
                None => since.is_none() && errors.is_empty(),
            };
            if told {
                break;
            }
            assert!(
                start.elapsed() < wait::PATIENCE,
                "member {at}: {since:?}, {errors:?}"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // It serves as before.
        let health = web::get(&cluster.servers[at].endpoint(), "/health");
        assert_eq!(health.status, 200, "{}", health.text());
    }
}

/// Nothing is switched on for this: a member whose keys are others finds out when they are changed, and only it stops.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_changed_other_data_stops_alone_and_for_good() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let mut clients = Clients::new(&cluster.servers[0].url());
    put(&mut clients, "common-key", "1").await;
    cluster.hashes().await;
    let lost = id(&cluster, 2).await;
    tell_of(&cluster, lost, None).await;
    let damaged = &mut cluster.servers[2];
    damaged.stop();
    assert!(damage::replace(damaged.data_dir(), "common-key", "damage-key") > 0);
    damaged.restart().unwrap();
    for number in 0..2100 {
        put(&mut clients, "common-key", &number.to_string()).await;
    }
    let status = damaged.wait_exit(wait::PATIENCE).expect("it stops");
    assert_eq!(status.code(), Some(1));
    let refused = damaged.restart().expect_err("it starts again").to_string();
    assert!(
        refused.contains("remove the member and add it again"),
        "{refused}"
    );
    let check = std::process::Command::new(own::etcdutl())
        .arg("check")
        .arg(damaged.data_dir())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&check.stdout).into_owned();
    assert!(
        !check.status.success() && said.contains("given its data up"),
        "{said}"
    );
    for at in 0..2 {
        let mut clients = Clients::new(&cluster.servers[at].url());
        put(&mut clients, "common-key", "last").await;
        let (pair, _) = clients.get("common-key", 0).await.unwrap();
        assert_eq!(pair.unwrap().value, "last");
    }
    let reason = "the majority changed other data with the entries up to";
    tell_of(&cluster, lost, Some(reason)).await;
    let request = pb::MemberRemoveRequest { id: lost };
    clients.cluster.member_remove(request).await.unwrap();
    tell_of(&cluster, lost, None).await;
}

/// Gives the keys pages of their own. A bucket with little in it is written again with every commit, and one that is under way
/// would put right what a test changes in the file.
async fn fill(clients: &mut Clients) {
    put(clients, "large", &"v".repeat(3000)).await;
}

/// Three members; the disk of the last one has changed the value of `k1`, which is not in its memory.
async fn with_a_changed_value() -> Cluster {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let mut clients = Clients::new(&cluster.servers[0].url());
    put(&mut clients, "k1", HEALTHY).await;
    fill(&mut clients).await;
    cluster.hashes().await;
    let damaged = &mut cluster.servers[2];
    // A clean stop leaves nothing that the log would bring back.
    damaged.stop();
    damaged.restart().unwrap();
    // Until it has written what it has in memory, it may copy what is about to be damaged.
    let mut there = Clients::new(&damaged.url());
    there.save().await.unwrap();
    assert!(damage::replace(damaged.data_dir(), HEALTHY, DAMAGED) > 0);
    cluster
}

/// A value that the disk has changed is given to nobody.
#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_changes_on_the_disk_is_never_served() {
    let mut cluster = with_a_changed_value().await;
    let lost = id(&cluster, 2).await;
    let damaged = &mut cluster.servers[2];
    let mut there = Clients::new(&damaged.url());
    let refused = there.get("k1", 0).await.expect_err("it gives the value");
    assert_eq!(refused.code(), tonic::Code::DataLoss, "{refused}");
    damaged.wait_exit(wait::PATIENCE).expect("it stops");
    assert!(damaged.restart().is_err());
    let mut others = Clients::new(&cluster.servers[0].url());
    let (pair, _) = others.get("k1", 0).await.unwrap();
    assert_eq!(pair.unwrap().value, HEALTHY);
    let reason = "disk or memory changed what was stored";
    tell_of(&cluster, lost, Some(reason)).await;
}

/// The same of a value that nobody reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_changes_on_the_disk_is_found_though_nobody_reads_it() {
    let mut cluster = with_a_changed_value().await;
    let lost = id(&cluster, 2).await;
    let damaged = &mut cluster.servers[2];
    damaged.log_with("found damaged data");
    damaged.wait_exit(wait::PATIENCE).expect("it stops");
    let reason = "disk or memory changed what was stored";
    tell_of(&cluster, lost, Some(reason)).await;
}

/// A member that is too far behind for the log gets the database of a leader on whose disk a value has changed that nobody has
/// read since: not that one.
#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_changes_on_the_disk_of_a_leader_is_not_sent_to_others() {
    let args = ["--snapshot-count=50", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    let mut clients = Clients::new(&cluster.servers[0].url());
    put(&mut clients, "k1", HEALTHY).await;
    cluster.hashes().await;
    cluster.servers[0].stop();
    cluster.servers[0].restart().unwrap();
    lead(&cluster, 0).await;
    cluster.servers[2].kill();
    for number in 0..400 {
        put(&mut clients, "k2", &number.to_string()).await;
    }
    assert!(damage::replace(cluster.servers[0].data_dir(), HEALTHY, DAMAGED) > 0);
    cluster.servers[2].restart().unwrap();
    cluster.servers[2].log_with("applied snapshot");
    let mut there = Clients::new(&cluster.servers[2].url());
    let start = Instant::now();
    // Leadership moves when the leader gives its data up.
    let pair = loop {
        match there.get("k1", 0).await {
            Ok((pair, _)) => break pair,
            Err(error) => assert!(start.elapsed() < wait::PATIENCE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(pair.unwrap().value, HEALTHY);
}

/// Nobody else has the data: what is sound is served, and a new put is the way out. Backups have to wait until the damaged
/// record is compacted.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_member_goes_on_without_a_value_that_the_disk_has_changed() {
    let mut server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    put(&mut clients, "k1", HEALTHY).await;
    put(&mut clients, "k2", "sound").await;
    fill(&mut clients).await;
    server.stop();
    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    clients.save().await.unwrap();
    assert!(damage::replace(server.data_dir(), HEALTHY, DAMAGED) > 0);
    let refused = clients.get("k1", 0).await.expect_err("it gives the value");
    assert_eq!(refused.code(), tonic::Code::DataLoss, "{refused}");
    let request = pb::MemberAddRequest {
        peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    let refused = clients.cluster.member_add(request).await;
    assert_eq!(refused.unwrap_err().code(), tonic::Code::DataLoss);
    // Longer than between two looks at its own data.
    tokio::time::sleep(Duration::from_secs(7)).await;
    put(&mut clients, "k1", "again").await;
    for (key, value) in [("k1", "again"), ("k2", "sound")] {
        assert_eq!(clients.get(key, 0).await.unwrap().0.unwrap().value, value);
    }
    let refused = clients.save().await.expect_err("a damaged backup");
    assert_eq!(refused.code(), tonic::Code::DataLoss, "{refused}");
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    clients.save().await.unwrap();
}
