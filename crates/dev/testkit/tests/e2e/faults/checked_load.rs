//! Checked load on changing clusters: Stele and etcd members replace each other, leadership moves,
//! and members are killed, paused and partitioned. `STELE_LONG=1` runs more repetitions.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::checked::{CheckedLoad, Config};
use testkit::grpc::Clients;
use testkit::inject::links::{Cut, Impairment};
use testkit::interop::{self, Version};
use testkit::{Cluster, Server, need, own, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Returns how often to repeat a scenario: `long` times with `STELE_LONG`, otherwise once.
fn repetitions(long: usize) -> usize {
    if std::env::var_os("STELE_LONG").is_some() {
        long
    } else {
        1
    }
}

/// Stops a member and restarts it as the binary `next`, on the same data directory.
async fn replace(cluster: &mut Cluster, load: &CheckedLoad, at: usize, next: &Path) {
    cluster.servers[at].stop();
    load.wait_for_responses(100).await;
    cluster.servers[at].restart_as(next).unwrap();
    load.wait_for_responses(200).await;
    cluster.assert_same_history().await;
}

/// Replaces each member in turn.
async fn replace_all(cluster: &mut Cluster, load: &CheckedLoad, next: &Path) {
    for at in 0..cluster.servers.len() {
        replace(cluster, load, at, next).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_members_are_replaced_by_stele_and_back() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[&real, &real, &real], &["--snapshot-count=500"]);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for _ in 0..repetitions(3) {
        replace_all(&mut cluster, &load, &own::etcd()).await;
        replace_all(&mut cluster, &load, &real).await;
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

/// Transfers leadership to each member in turn with `MoveLeader`.
async fn rotate_leadership(binaries: &[PathBuf]) {
    let cluster = Cluster::start(binaries, &["--snapshot-count=500"]);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    for _ in 0..repetitions(10) {
        for at in 0..binaries.len() {
            cluster.move_leader(at).await;
            load.wait_for_responses(300).await;
        }
        cluster.assert_same_history().await;
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_rotates_among_stele_and_two_etcd_members() {
    let real = need!(interop::etcd(Version::V37));
    rotate_leadership(&[own::etcd(), real.clone(), real]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_rotates_among_stele_3_6_and_3_7() {
    let new = need!(interop::etcd(Version::V37));
    let old = need!(interop::etcd(Version::V36));
    rotate_leadership(&[old, own::etcd(), new]).await;
}

/// Kills and restarts members. Every second kill hits the leader.
async fn kill_members(binaries: &[PathBuf], flags: &[&str], long: usize) {
    let mut cluster = Cluster::start(binaries, &[&["--snapshot-count=500"], flags].concat());
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for iteration in 0..repetitions(long) * 4 {
        let at = if iteration % 2 == 0 {
            cluster.leader().await
        } else {
            iteration / 2 % binaries.len()
        };
        cluster.servers[at].kill();
        load.wait_for_responses(200).await;
        cluster.servers[at].restart().unwrap();
        load.wait_for_responses(200).await;
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_cluster_survives_kills() {
    kill_members(&[own::etcd(), own::etcd(), own::etcd()], &[], 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_cluster_without_thread_shortcuts_survives_kills() {
    // `just faults` sets the variable for all tests, and the server rejects it next to the flag.
    if !own::is_real() && std::env::var_os("ETCD_THREAD_SHORTCUTS").is_none() {
        let binaries = [own::etcd(), own::etcd(), own::etcd()];
        kill_members(&binaries, &["--thread-shortcuts=false"], 20).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_cluster_survives_kills() {
    let real = need!(interop::etcd(Version::V37));
    kill_members(&[real.clone(), own::etcd(), real], &[], 20).await;
}

/// Large writes to other keys split the catch-ups of the watcher that resumes from headers.
#[tokio::test(flavor = "multi_thread")]
async fn watchers_skip_nothing_between_large_writes_to_other_keys() {
    let server = Server::fresh(own::etcd());
    let config = Config {
        leases: false,
        seed: 1,
        ..Config::default()
    };
    let load = CheckedLoad::start_on(vec![server.url()], config).await;
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(600_000);
    for _ in 0..10 {
        load.wait_for_responses(30).await;
        clients.put("other", &value).await.unwrap();
    }
    load.stop().await.assert_valid();
}

/// Returns the load configuration for runs that pause or partition members, including the leader.
fn fault_config(binaries: &[PathBuf]) -> Config {
    Config {
        old_leaders_renew: own::is_real() || binaries.iter().any(|binary| *binary != own::etcd()),
        ..Config::default()
    }
}

/// Pauses members, including the leader, for longer than an election takes. They must not serve
/// stale data when they resume (etcd issue 20418).
async fn pause_members(binaries: &[PathBuf], long: usize) {
    let cluster = Cluster::start(binaries, &["--snapshot-count=500"]);
    let load = CheckedLoad::start(&cluster, fault_config(binaries)).await;
    load.wait_for_responses(200).await;
    for iteration in 0..repetitions(long) * 3 {
        let leader = cluster.leader().await;
        let at = (leader + iteration % 3) % binaries.len();
        cluster.servers[at].pause();
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.servers[at].resume();
        load.wait_for_responses(200).await;
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_stele_members_serve_no_stale_reads() {
    pause_members(&[own::etcd(), own::etcd(), own::etcd()], 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_members_of_mixed_cluster_serve_no_stale_reads() {
    let real = need!(interop::etcd(Version::V37));
    pause_members(&[own::etcd(), real, own::etcd()], 15).await;
}

/// Link conditions with delays below the election timeout, and enough connection breaks that some
/// occur mid-message within a few seconds.
const UNRELIABLE_LINKS: Impairment = Impairment {
    max_delay: Duration::from_millis(20),
    break_one_in: 300,
};

/// Partitions the leader, a follower, or one direction between two members, by stalling or by
/// breaking connections. Meanwhile the other links are slow and break occasionally.
async fn partition_members(binaries: &[PathBuf], long: usize) {
    let cluster = Cluster::start_linked(binaries, &["--snapshot-count=500"]).await;
    let mut ids = Vec::new();
    for at in 0..binaries.len() {
        ids.push(cluster.member_id(at).await);
    }
    let load = CheckedLoad::start(&cluster, fault_config(binaries)).await;
    load.wait_for_responses(200).await;
    for iteration in 0..repetitions(long) * 4 {
        let leader = cluster.leader().await;
        let other = (leader + 1 + iteration % 2) % binaries.len();
        let cut = if iteration % 2 == 0 {
            Cut::Stall
        } else {
            Cut::Reset
        };
        cluster.links().set_impairment(UNRELIABLE_LINKS);
        match iteration % 4 {
            0 | 1 => cluster.links().isolate(leader, ids[leader], cut),
            2 => cluster.links().isolate(other, ids[other], cut),
            _ => cluster.links().cut(Some(ids[other]), leader, cut),
        }
        tokio::time::sleep(Duration::from_millis(2500)).await;
        cluster.links().heal();
        cluster.links().set_impairment(Impairment::default());
        load.wait_for_responses(200).await;
    }
    println!("{} connections broke", cluster.links().broken_connections());
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_cluster_survives_partitions() {
    partition_members(&[own::etcd(), own::etcd(), own::etcd()], 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_cluster_survives_partitions() {
    let real = need!(interop::etcd(Version::V37));
    partition_members(&[real, own::etcd(), own::etcd()], 15).await;
}

/// Waits until all members report this cluster version.
async fn wait_for_cluster_version(cluster: &Cluster, version: &str) {
    for server in &cluster.servers {
        let start = Instant::now();
        loop {
            let text = get_version(server).await;
            if text.contains(&format!("\"etcdcluster\":\"{version}.0\"")) {
                break;
            }
            assert!(start.elapsed() < wait::TIMEOUT, "not {version}: {text}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns the raw response to `GET /version`, or an empty string on failure.
async fn get_version(server: &Server) -> String {
    let Ok(mut stream) = TcpStream::connect(server.endpoint()).await else {
        return String::new();
    };
    let request = b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let mut text = String::new();
    if stream.write_all(request).await.is_ok() {
        let _ = stream.read_to_string(&mut text).await;
    }
    text
}

/// Downgrades the cluster to 3.6 and waits until every member reports that storage version.
async fn downgrade(cluster: &Cluster) {
    let request = pb::DowngradeRequest {
        action: pb::downgrade_request::DowngradeAction::Enable as i32,
        version: "3.6".to_owned(),
    };
    let start = Instant::now();
    for (at, server) in cluster.servers.iter().enumerate() {
        let mut clients = Clients::new(&server.url());
        loop {
            let status = clients.maintenance.status(pb::StatusRequest {}).await;
            if status.is_ok_and(|status| status.into_inner().storage_version == "3.6.0") {
                break;
            }
            assert!(start.elapsed() < wait::TIMEOUT, "member {at} stays at 3.7");
            // Retry until done: leadership may move, and the request is rejected once the downgrade
            // is in progress.
            let _ = clients.maintenance.downgrade(request.clone()).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Upgrades an older cluster to Stele one member at a time, with rollbacks before the last member
/// is upgraded. Then downgrades it to etcd 3.6.
async fn upgrade(old: &Path, version: &str, downgrade_binary: &Path) {
    let ours = own::etcd();
    let mut cluster = Cluster::start(&[old, old, old], &["--snapshot-count=500"]);
    wait_for_cluster_version(&cluster, version).await;
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for _ in 0..repetitions(5) {
        // Two members in long mode, otherwise only the first.
        for next in [&*ours, old] {
            for at in 0..repetitions(2) {
                replace(&mut cluster, &load, at, next).await;
            }
            wait_for_cluster_version(&cluster, version).await;
        }
    }
    for at in 0..3 {
        replace(&mut cluster, &load, at, &ours).await;
    }
    wait_for_cluster_version(&cluster, "3.7").await;
    load.wait_for_responses(200).await;
    downgrade(&cluster).await;
    replace_all(&mut cluster, &load, downgrade_binary).await;
    wait_for_cluster_version(&cluster, "3.6").await;
    load.wait_for_responses(200).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrades_from_3_6_and_downgrades_back() {
    let old = need!(interop::etcd(Version::V36));
    upgrade(&old, "3.6", &old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrades_from_3_5_and_downgrades_to_3_6() {
    let old = need!(interop::etcd(Version::V35));
    let downgrade_binary = need!(interop::etcd(Version::V36));
    upgrade(&old, "3.5", &downgrade_binary).await;
}

/// Five members under load: each is restarted, two are paused at once, and the leader is killed.
#[tokio::test(flavor = "multi_thread")]
async fn five_members_survive_rolling_restart() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let binaries = [&ours, &real, &ours, &real, &ours];
    let mut cluster = Cluster::start(&binaries, &["--snapshot-count=500"]);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for _ in 0..repetitions(5) {
        for server in &mut cluster.servers {
            server.stop();
            load.wait_for_responses(50).await;
            server.restart().unwrap();
        }
        let leader = cluster.leader().await;
        for at in [(leader + 1) % 5, (leader + 2) % 5] {
            cluster.servers[at].pause();
        }
        load.wait_for_responses(200).await;
        for server in &cluster.servers {
            server.resume();
        }
        cluster.servers[leader].kill();
        load.wait_for_responses(200).await;
        cluster.servers[leader].restart().unwrap();
    }
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

/// A learner joins after the log has been compacted, and is promoted.
async fn learner(members: &Path, learner: &Path) {
    let args = ["--snapshot-count=50", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(&[members, members, members], &args);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(400).await;
    let id = cluster.join(0, learner, true).await;
    println!("the learner has joined");
    load.wait_for_responses(200).await;
    cluster.servers[3].wait_for_log("applied snapshot");
    let mut clients = cluster.clients();
    let start = Instant::now();
    let request = pb::MemberPromoteRequest { id };
    let promoted = loop {
        match clients[1].cluster.member_promote(request).await {
            Ok(response) => break response.into_inner().members,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert!(promoted.iter().all(|one| !one.is_learner), "{promoted:?}");
    println!("the learner is promoted");
    cluster.move_leader(3).await;
    println!("the former learner is the leader");
    load.wait_for_responses(200).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_learner_receives_snapshot_from_etcd() {
    learner(&need!(interop::etcd(Version::V37)), &own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_learner_receives_snapshot_from_stele() {
    learner(&own::etcd(), &need!(interop::etcd(Version::V37))).await;
}

/// Writes `size` MiB to two of three members, then starts the third, which receives the data as a
/// snapshot.
async fn big_snapshot(members: &Path, third: &Path, size_mib: usize) {
    let args = [
        "--snapshot-count=10",
        "--snapshot-catchup-entries=5",
        "--quota-backend-bytes=8589934592",
    ];
    let mut cluster = Cluster::start(&[members, members, third], &args);
    cluster.servers[2].kill();
    let clients = cluster.clients();
    let mut writers = Vec::new();
    for writer in 0..4 {
        let mut clients = clients[writer % 2].clone();
        writers.push(tokio::spawn(async move {
            let value = "v".repeat(1 << 20);
            for number in 0..size_mib / 4 {
                let key = format!("big/{writer}/{number}");
                let start = Instant::now();
                // The killed member may have been the leader.
                while let Err(error) = clients.put(&key, &value).await {
                    assert!(start.elapsed() < wait::TIMEOUT, "{error}");
                }
            }
        }));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let start = Instant::now();
    cluster.servers[2].restart().unwrap();
    cluster.assert_same_history().await;
    println!(
        "{size_mib} MiB transferred in {:.1} s",
        start.elapsed().as_secs_f64()
    );
    cluster.servers[2].wait_for_log("applied snapshot");
}

/// Returns the size of the large database in MiB.
fn database_mib() -> usize {
    if std::env::var_os("STELE_LONG").is_some() {
        1024
    } else {
        32
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_receives_large_snapshot_from_etcd() {
    big_snapshot(
        &need!(interop::etcd(Version::V37)),
        &own::etcd(),
        database_mib(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_receives_large_snapshot_from_stele() {
    big_snapshot(
        &own::etcd(),
        &need!(interop::etcd(Version::V37)),
        database_mib(),
    )
    .await;
}
