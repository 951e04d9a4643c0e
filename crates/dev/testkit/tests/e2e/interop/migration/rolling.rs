//! Rolling replacement and rollback under a checked load, and snapshots in both directions.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::checked::{CheckedLoad, Config};
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Cluster, Server, need, own, wait};

use super::{Migration, other_build, releases, retry, wait_for_cluster_version, writable};

/// Number of entries that an old leader keeps for lagging followers. No flag changes it.
const OLD_CATCH_UP_ENTRIES: usize = 5000;

/// Starts a load without the lease checks, which old releases fail on their own when the leader
/// changes.
async fn start_load(cluster: &Cluster, version: Version) -> CheckedLoad {
    let config = Config {
        old_leaders_renew: true,
        progress_requests: version >= Version::V35,
        ..Config::default()
    };
    let load = CheckedLoad::start(cluster, config).await;
    load.wait_for_responses(200).await;
    load
}

/// Stops the load and checks its history. The texts of transient errors differ between releases, so
/// only Stele's rejection of a request counts as unexpected.
async fn finish(load: CheckedLoad) {
    let report = load.stop().await;
    println!("{report}");
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert!(report.completed > 100, "{report}");
    let is_rejection = |error: &String| error.contains("not capable");
    assert!(!report.errors.keys().any(is_rejection), "{report}");
}

/// Restarts each member in turn with `restart`. The second member is killed and not stopped.
async fn roll(cluster: &mut Cluster, load: &CheckedLoad, restart: impl Fn(&mut Server)) {
    for at in 0..cluster.servers.len() {
        if at == 1 {
            cluster.servers[at].kill();
        } else {
            cluster.servers[at].stop();
        }
        load.wait_for_responses(50).await;
        restart(&mut cluster.servers[at]);
        load.wait_for_responses(150).await;
    }
    cluster.assert_same_keys().await;
}

/// old → Stele → old → Stele → Stele without the flag → etcd 3.7.
async fn round_trip(version: Version) {
    let migration = need!(Migration::from(version));
    let newest = need!(interop::etcd(Version::V37));
    let mut cluster = migration.start(&["--snapshot-count=200"]);
    let load = start_load(&cluster, version).await;
    roll(&mut cluster, &load, |server| migration.to_stele(server)).await;
    roll(&mut cluster, &load, |server| migration.to_old(server)).await;
    roll(&mut cluster, &load, |server| migration.to_stele(server)).await;
    wait_for_cluster_version(&cluster, migration.minor);
    roll(&mut cluster, &load, |server| {
        server.remove_arg(&migration.flag());
        server.restart().unwrap();
    })
    .await;
    wait_for_cluster_version(&cluster, "3.7");
    for server in &cluster.servers {
        server.wait_for_log("rollback by replacing the binary is no longer possible");
        server.wait_storage_version();
    }
    roll(&mut cluster, &load, |s| s.restart_as(&newest).unwrap()).await;
    finish(load).await;
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_replaced_and_rolled_back_under_load() {
    for version in releases(&[Version::V32], Version::V32) {
        round_trip(version).await;
    }
}

/// Replaces the members without the flag, under load, with each side leading in between.
async fn one_way(version: Version) {
    let migration = need!(Migration::from(version));
    let mut cluster = migration.start(&["--snapshot-count=200"]);
    let load = start_load(&cluster, version).await;
    for at in 0..3 {
        cluster.servers[at].stop();
        cluster.servers[at].restart_as(own::etcd()).unwrap();
        cluster.servers[at].wait_for_log("rollback will no longer be possible");
        for leader in [at, 2] {
            cluster.move_leader(leader).await;
            load.wait_for_responses(150).await;
        }
    }
    wait_for_cluster_version(&cluster, "3.7");
    finish(load).await;
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn either_side_leads_during_a_replacement_without_the_flag() {
    for version in releases(&[Version::V33], Version::V31) {
        one_way(version).await;
    }
}

/// No registry has a build of 3.0, so this test needs `STELE_ETCD_3_0`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs STELE_ETCD_3_0"]
async fn members_of_3_0_are_replaced() {
    let old = other_build("3.0").expect("STELE_ETCD_3_0");
    let minor = "3.0";
    let mut cluster = exchange_snapshots(&Migration { old, minor }).await;
    for at in 1..3 {
        cluster.servers[at].stop();
        cluster.servers[at].restart_as(own::etcd()).unwrap();
        for leader in [at, 2] {
            cluster.move_leader(leader).await;
            writable(&cluster.servers[0]).await;
            cluster.assert_same_keys().await;
        }
    }
    wait_for_cluster_version(&cluster, "3.7");
    cluster.assert_same_history().await;
}

/// Writes `count` entries through a member.
async fn write_entries(server: &Server, count: usize) {
    const WRITERS: usize = 50;
    let clients = writable(server).await;
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let mut clients = clients.clone();
        writers.spawn(async move {
            for _ in 0..count / WRITERS {
                let start = Instant::now();
                while let Err(error) = clients.put(&format!("fill/{writer}"), "v").await {
                    assert!(start.elapsed() < wait::TIMEOUT, "{error}");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        });
    }
    writers.join_all().await;
}

fn count_in_log(server: &Server, needle: &str) -> usize {
    server.log().matches(needle).count()
}

/// Makes an old leader send a snapshot to Stele, and Stele one to an old member. Member 0 is Stele
/// afterwards.
async fn exchange_snapshots(migration: &Migration) -> Cluster {
    let mut cluster = migration.start_mixed(&["--snapshot-count=100"]);
    cluster.servers[0].stop();
    write_entries(&cluster.servers[1], OLD_CATCH_UP_ENTRIES + 300).await;
    cluster.servers[0].add_arg("--snapshot-catchup-entries=10");
    cluster.servers[0].restart().unwrap();
    cluster.servers[0].wait_for_log("applied snapshot");
    cluster.assert_same_keys().await;

    cluster.move_leader(0).await;
    cluster.servers[2].stop();
    write_entries(&cluster.servers[0], 500).await;
    let sent = count_in_log(&cluster.servers[0], "sent database snapshot");
    cluster.servers[2].restart().unwrap();
    cluster.assert_same_keys().await;
    let is_sent = || count_in_log(&cluster.servers[0], "sent database snapshot") > sent;
    let is_sent = wait::until(wait::TIMEOUT, || is_sent().then_some(()));
    assert!(is_sent.is_some() || cluster.leader().await != 0);

    // Both members must be able to start from what they received.
    for at in [2, 0] {
        cluster.servers[at].restart().unwrap();
        writable(&cluster.servers[at]).await;
    }
    cluster.assert_same_keys().await;
    cluster
}

/// 3.1 also needs a stored freelist in the database.
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_flow_both_ways() {
    for version in releases(&[Version::V31], Version::V31) {
        let migration = need!(Migration::from(version));
        let mut cluster = exchange_snapshots(&migration).await;
        cluster.servers[0].remove_arg("--snapshot-catchup-entries=10");
        migration.to_old(&mut cluster.servers[0]);
        cluster.assert_same_keys().await;
    }
}

/// Adds a member that never starts, and removes it. A request that fails may have taken effect, so
/// each step repeats until the member list shows its result.
async fn change_members(server: &Server, port: &Port) {
    let mut clients = writable(server).await;
    let peer_urls = vec![format!("http://127.0.0.1:{}", port.number())];
    for should_exist in [true, false] {
        retry(async || {
            // Members before 3.5 list their local state, which a linearizable read updates.
            clients.revision().await?;
            let list = clients
                .cluster
                .member_list(pb::MemberListRequest::default());
            let members = list.await?.into_inner().members;
            match members.iter().find(|member| member.peer_urls == peer_urls) {
                None if should_exist => {
                    let add = pb::MemberAddRequest {
                        peer_urls: peer_urls.clone(),
                        is_learner: false,
                    };
                    clients.cluster.member_add(add).await.map(drop)
                }
                Some(&pb::Member { id, .. }) if !should_exist => {
                    let remove = pb::MemberRemoveRequest { id };
                    clients.cluster.member_remove(remove).await.map(drop)
                }
                _ => Ok(()),
            }
        })
        .await;
    }
}

/// Each side changes the membership, compacts, defragments and is killed; the other side must start
/// from the result. Releases before 3.5 leave Stele's stored term and conf state stale.
async fn alternate(version: Version) {
    let migration = need!(Migration::from(version));
    let args = ["--snapshot-count=20", "--strict-reconfig-check=false"];
    let mut cluster = migration.start(&args);
    let unused_ports = [(); 4].map(|()| Port::reserve());
    for (pass, port) in unused_ports.iter().enumerate() {
        for server in &mut cluster.servers {
            server.kill();
            if pass % 2 == 0 {
                migration.to_stele(server);
            } else {
                migration.to_old(server);
            }
        }
        change_members(&cluster.servers[pass % 3], port).await;
        write_entries(&cluster.servers[0], 50).await;
        let mut clients = writable(&cluster.servers[1]).await;
        retry(async || {
            let revision = clients.put("compacted", "").await?;
            clients.compact(revision, true).await?;
            clients
                .maintenance
                .defragment(pb::DefragmentRequest {})
                .await
        })
        .await;
        cluster.assert_same_keys().await;
    }
    wait_for_cluster_version(&cluster, migration.minor);
    for server in &mut cluster.servers {
        server.restart_as(own::etcd()).unwrap();
    }
    wait_for_cluster_version(&cluster, "3.7");
    for server in &cluster.servers {
        let mut clients = writable(server).await;
        let request = pb::MemberListRequest { linearizable: true };
        let list = retry(async || clients.cluster.member_list(request).await).await;
        assert_eq!(list.into_inner().members.len(), 3);
        assert!(!server.log().contains("disagree"), "{}", server.log());
    }
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_side_starts_from_the_files_of_the_other() {
    for version in releases(&[Version::V34], Version::V32) {
        alternate(version).await;
    }
}

/// An old member joins a cluster that Stele has bootstrapped, and a Stele member joins after it.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_both_kinds_join() {
    let migration = need!(Migration::from(Version::V32));
    let args = ["--strict-reconfig-check=false"];
    let act_as = |builder: testkit::server::Builder| builder.env("ETCD_ACT_AS_RELEASE", "3.2");
    let mut cluster = Cluster::start_with(&[own::etcd()], &args, act_as);
    wait_for_cluster_version(&cluster, "3.2");
    writable(&cluster.servers[0]).await;
    cluster.join(0, &migration.old, false).await;
    cluster.join(1, &own::etcd(), false).await;
    writable(&cluster.servers[2]).await;
    cluster.assert_same_keys().await;
}
