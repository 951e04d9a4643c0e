//! Multi-member clusters: Stele only, and mixed with etcd releases.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use testkit::certs::Ca;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, need, own, wait};

/// Retries a put until it succeeds, because requests may fail while leadership moves.
async fn put(clients: &mut Clients, key: &str, value: &str) {
    // A put that was forwarded to a dead leader fails only after seven seconds.
    let first = tokio::time::timeout(Duration::from_secs(2), clients.put(key, value));
    if let Ok(Ok(_)) = first.await {
        return;
    }
    let start = Instant::now();
    loop {
        match clients.put(key, value).await {
            Ok(_) => return,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "put of {key}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Retries a linearizable read through one member until it succeeds.
async fn get(clients: &mut Clients, key: &str) -> String {
    let start = Instant::now();
    loop {
        match clients.get(key, 0).await {
            Ok((kv, _)) => {
                let value = kv.unwrap_or_else(|| panic!("{key} is missing")).value;
                return String::from_utf8(value.to_vec()).unwrap();
            }
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "get of {key}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Writes through each running member, and reads the value back through all of them.
async fn write_and_read(cluster: &Cluster, phase: usize) {
    let mut all = cluster.clients();
    for at in 0..all.len() {
        let key = format!("k/{phase}/{at}");
        let value = format!("v{phase}.{at}");
        put(&mut all[at], &key, &value).await;
        for other in &mut all {
            assert_eq!(get(other, &key).await, value);
        }
    }
}

/// Asserts that all running members have the same history.
async fn assert_same_history(cluster: &Cluster) {
    let hashes = cluster.hashes().await;
    assert!(
        hashes.iter().all(|hash| hash.hash == hashes[0].hash),
        "{hashes:?}"
    );
}

/// Checks that every member can report a lease's TTL and renew it.
async fn check_leases(cluster: &Cluster, id: i64) {
    let mut all = cluster.clients();
    all[0].grant(id, 600).await.unwrap();
    for clients in &mut all {
        let start = Instant::now();
        let (ttl, granted, _) = loop {
            match clients.time_to_live(id).await {
                Ok(response) => break response,
                Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
            }
        };
        assert!(
            (590..=600).contains(&ttl) && granted == 600,
            "{ttl} of {granted}"
        );
        let request = api::etcdserverpb::LeaseKeepAliveRequest { id };
        let stream = tokio_stream::iter([request]);
        let mut responses = clients
            .lease
            .lease_keep_alive(stream)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(responses.message().await.unwrap().unwrap().ttl, 600);
    }
}

/// Checks that all members serve, and that the cluster survives both a kill and a graceful stop of
/// its leader.
async fn check_failover(binaries: &[PathBuf]) {
    let mut cluster = Cluster::start(binaries, &[]);
    write_and_read(&cluster, 0).await;
    check_leases(&cluster, 77).await;
    assert_same_history(&cluster).await;
    let leader = cluster.leader().await;
    cluster.servers[leader].kill();
    write_and_read(&cluster, 1).await;
    cluster.servers[leader].restart().unwrap();
    write_and_read(&cluster, 2).await;
    assert_same_history(&cluster).await;
    let leader = cluster.leader().await;
    cluster.servers[leader].stop();
    write_and_read(&cluster, 3).await;
    cluster.servers[leader].restart().unwrap();
    write_and_read(&cluster, 4).await;
    assert_same_history(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_three_stele_members() {
    check_failover(&[own::etcd(), own::etcd(), own::etcd()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_one_stele_and_two_etcd_members() {
    let real = need!(interop::etcd(Version::V37));
    check_failover(&[real.clone(), own::etcd(), real]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_two_stele_and_one_etcd_member() {
    let real = need!(interop::etcd(Version::V37));
    check_failover(&[own::etcd(), own::etcd(), real]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_two_3_6_members() {
    let real = need!(interop::etcd(Version::V36));
    check_failover(&[own::etcd(), real.clone(), real]).await;
}

/// Restarts each member in turn as the binary `next`, on the same data directory.
async fn replace_all(cluster: &mut Cluster, next: &Path, phase: usize) {
    for at in 0..cluster.servers.len() {
        cluster.servers[at].stop();
        cluster.servers[at].restart_as(next).unwrap();
        write_and_read(cluster, phase * 10 + at).await;
        assert_same_history(cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_members_are_replaced_in_place_and_back() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[&real, &real, &real], &[]);
    write_and_read(&cluster, 0).await;
    replace_all(&mut cluster, &own::etcd(), 1).await;
    replace_all(&mut cluster, &real, 2).await;
}

/// A member that lags behind the compacted log receives a snapshot.
async fn catches_up_by_snapshot(binaries: &[PathBuf], lagging: usize) {
    let args = ["--snapshot-count=50", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(binaries, &args);
    write_and_read(&cluster, 0).await;
    cluster.servers[lagging].kill();
    let mut all = cluster.clients();
    for number in 0..400 {
        put(
            &mut all[0],
            &format!("many/{}", number % 90),
            &format!("{number}"),
        )
        .await;
    }
    all[0].grant(55, 600).await.unwrap();
    cluster.servers[lagging].restart().unwrap();
    write_and_read(&cluster, 1).await;
    cluster.servers[lagging].wait_for_log("applied snapshot");
    assert_same_history(&cluster).await;
    check_leases(&cluster, 56).await;
    // The snapshot survives a restart.
    cluster.servers[lagging].kill();
    cluster.servers[lagging].restart().unwrap();
    write_and_read(&cluster, 2).await;
    assert_same_history(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_receives_snapshot_from_stele() {
    catches_up_by_snapshot(&[own::etcd(), own::etcd(), own::etcd()], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_receives_snapshot_from_etcd() {
    let real = need!(interop::etcd(Version::V37));
    catches_up_by_snapshot(&[real.clone(), real, own::etcd()], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_receives_snapshot_from_stele() {
    let real = need!(interop::etcd(Version::V37));
    catches_up_by_snapshot(&[own::etcd(), own::etcd(), real], 2).await;
}

/// A cluster grows from one member to three, the third joining as a learner. Then the initial
/// member is removed.
async fn grows_and_shrinks(first: &Path, second: &Path, third: &Path) {
    let mut cluster = Cluster::start(&[first], &["--snapshot-count=50"]);
    write_and_read(&cluster, 0).await;
    cluster.join(0, second, false).await;
    write_and_read(&cluster, 1).await;
    let learner = cluster.join(1, third, true).await;
    let mut clients = Clients::new(&cluster.servers[1].url());
    let request = api::etcdserverpb::MemberPromoteRequest { id: learner };
    let start = Instant::now();
    loop {
        match clients.cluster.member_promote(request).await {
            Ok(_) => break,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    write_and_read(&cluster, 2).await;
    assert_same_history(&cluster).await;
    // The promoted member can become the leader.
    let leader = cluster.leader().await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    if leader != 2 {
        let request = api::etcdserverpb::MoveLeaderRequest { target_id: learner };
        clients.maintenance.move_leader(request).await.unwrap();
        assert_eq!(cluster.leader().await, 2);
    }
    // Remove the initial member.
    let request = api::etcdserverpb::StatusRequest {};
    let mut clients = Clients::new(&cluster.servers[0].url());
    let status = clients
        .maintenance
        .status(request)
        .await
        .unwrap()
        .into_inner();
    let id = status.header.unwrap().member_id;
    let mut clients = Clients::new(&cluster.servers[2].url());
    let start = Instant::now();
    let request = api::etcdserverpb::MemberRemoveRequest { id };
    while let Err(error) = clients.cluster.member_remove(request).await {
        assert!(start.elapsed() < wait::TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let exit_status = cluster.servers[0].wait_exit(wait::TIMEOUT);
    assert_eq!(exit_status.and_then(|status| status.code()), Some(0));
    write_and_read(&cluster, 3).await;
    assert_same_history(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_cluster_grows_and_shrinks() {
    grows_and_shrinks(&own::etcd(), &own::etcd(), &own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_and_etcd_join_each_other() {
    let real = need!(interop::etcd(Version::V37));
    grows_and_shrinks(&own::etcd(), &real, &own::etcd()).await;
    grows_and_shrinks(&real, &own::etcd(), &real).await;
}

/// Runs the failover scenario with mutual TLS between peers.
async fn check_failover_over_tls(binaries: &[PathBuf], extra_args: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let ca = Ca::new("peers");
    let pair = ca.issue(dir.path(), "member", "member");
    let mut args: Vec<String> = pair.server_flags("peer-").to_vec();
    args.push(format!(
        "--peer-trusted-ca-file={}",
        ca.write(dir.path(), "ca.crt")
    ));
    args.extend(["--peer-client-cert-auth", "--snapshot-count=50"].map(str::to_owned));
    args.push("--snapshot-catchup-entries=5".to_owned());
    args.extend(extra_args.iter().map(ToString::to_string));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    check_snapshot_after_failover(Cluster::start_secure(binaries, &args)).await;
}

/// Kills the leader and restarts it so late that it needs a snapshot.
async fn check_snapshot_after_failover(mut cluster: Cluster) {
    write_and_read(&cluster, 0).await;
    check_leases(&cluster, 77).await;
    let leader = cluster.leader().await;
    cluster.servers[leader].kill();
    let mut all = cluster.clients();
    for number in 0..300 {
        put(&mut all[0], &format!("many/{}", number % 90), "value").await;
    }
    cluster.servers[leader].restart().unwrap();
    write_and_read(&cluster, 1).await;
    cluster.servers[leader].wait_for_log("applied snapshot");
    assert_same_history(&cluster).await;
    for server in &cluster.servers {
        // Only members connect, so no connection may be rejected.
        assert!(
            !server.log().contains("rejected connection"),
            "{}",
            server.log()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_tls_with_three_stele_members() {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    check_failover_over_tls(&binaries, &["--peer-cert-allowed-cn=member"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_tls_with_two_stele_and_one_etcd_member() {
    let real = need!(interop::etcd(Version::V37));
    let binaries = [own::etcd(), own::etcd(), real];
    check_failover_over_tls(&binaries, &["--peer-cert-allowed-hostname=localhost"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_tls_with_two_3_6_members() {
    let real = need!(interop::etcd(Version::V36));
    check_failover_over_tls(&[own::etcd(), real.clone(), real], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_auto_tls_in_mixed_cluster() {
    let real = need!(interop::etcd(Version::V37));
    let args = [
        "--peer-auto-tls",
        "--snapshot-count=50",
        "--snapshot-catchup-entries=5",
    ];
    check_snapshot_after_failover(Cluster::start_secure(
        &[own::etcd(), real, own::etcd()],
        &args,
    ))
    .await;
}
