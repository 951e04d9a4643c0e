//! Records that change in the database file of a running member.

use std::path::Path;

use api::etcdserverpb as pb;
use pb::compare::{CompareTarget, TargetUnion};
use testkit::grpc::{Clients, WatchStream};
use testkit::interop::{self, Version};
use testkit::{Cluster, Etcdctl, Server, inject::damage, need, own, wait};
use tonic::{Code, Status};

use super::{
    CORRUPTED, HEALTHY, assert_quarantined, clients, error_with, errors_until, eventually, metric,
    passes, put, status, value,
};

/// Stores `k` and enough other data that the keys get their own pages. Every commit rewrites a
/// small bucket, so a commit in flight would undo a test's change to the file. Returns the revision
/// of `k`.
async fn store(server: &Server) -> i64 {
    let mut clients = clients(server);
    let revision = eventually(async || clients.put("k", HEALTHY).await).await;
    for number in 0..4 {
        put(&mut clients, &format!("large-{number}"), &"v".repeat(3000)).await;
    }
    revision
}

/// Restarts a member, so that its value cache is empty and its whole log is in the database.
async fn restart_cold(server: &mut Server) {
    assert!(value(server, "large-3").await.is_some());
    server.stop();
    server.restart().unwrap();
    put(&mut clients(server), "restarted", "yes").await;
    clients(server).flush_to_disk().await.unwrap();
}

async fn corrupt(server: &mut Server) {
    restart_cold(server).await;
    assert!(damage::replace(server.data_dir(), HEALTHY, CORRUPTED) > 0);
}

/// Puts `paid` if `k` has its original value. No member can apply this without the record.
async fn pay(mut clients: Clients) -> Result<bool, Status> {
    let put = pb::request_op::Request::RequestPut(pb::PutRequest {
        key: "paid".into(),
        value: "yes".into(),
        ..Default::default()
    });
    let request = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "k".into(),
            target: CompareTarget::Value as i32,
            target_union: Some(TargetUnion::Value(HEALTHY.into())),
            ..Default::default()
        }],
        success: vec![pb::RequestOp { request: Some(put) }],
        failure: Vec::new(),
    };
    Ok(clients.kv.txn(request).await?.into_inner().succeeded)
}

async fn assert_read_fails(server: &Server) {
    eventually(async || match clients(server).get("k", 0).await {
        Err(error) if error.code() == Code::DataLoss => Ok(()),
        Err(error) => Err(error),
        Ok(served) => panic!("a corrupt record is served: {served:?}"),
    })
    .await;
}

/// Overwrites the corrupt record and compacts it away.
async fn overwrite_and_compact(server: &Server) {
    let mut clients = clients(server);
    let revision = eventually(async || clients.put("k", "mended").await).await;
    clients.compact(revision, true).await.unwrap();
    errors_until(server, <[String]>::is_empty).await;
    assert!(passes(server, "/readyz/data_corruption"));
}

#[tokio::test(flavor = "multi_thread")]
async fn different_corrupt_records_on_all_members_are_repaired() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    for at in 0..3 {
        put(
            &mut clients(&cluster.servers[0]),
            &format!("key-{at}"),
            &format!("intact-{at}"),
        )
        .await;
    }
    store(&cluster.servers[0]).await;
    for server in &mut cluster.servers {
        restart_cold(server).await;
    }
    for (at, server) in cluster.servers.iter().enumerate() {
        assert!(damage::replace(server.data_dir(), &format!("intact-{at}"), "damaged!") > 0);
    }
    for (at, server) in cluster.servers.iter().enumerate() {
        assert_eq!(
            value(server, &format!("key-{at}")).await,
            Some(format!("intact-{at}"))
        );
        server.wait_for_log("repaired a corrupt record");
        assert_eq!(metric(server, "stele_records_repaired_total"), 1);
        errors_until(server, <[String]>::is_empty).await;
    }
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrubber_repairs_a_record_that_no_client_reads() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    store(&cluster.servers[0]).await;
    corrupt(&mut cluster.servers[1]).await;
    cluster.servers[1].wait_for_log("found damaged data");
    cluster.servers[1].wait_for_log("repaired a corrupt record");
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_the_history_waits_for_the_repair() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let revision = store(&cluster.servers[0]).await;
    put(&mut clients(&cluster.servers[0]), "k", "next").await;
    // The record is first an event, then the previous value of one.
    for start_revision in [revision, revision + 1] {
        corrupt(&mut cluster.servers[1]).await;
        let request = pb::WatchCreateRequest {
            key: "k".into(),
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let mut watch = WatchStream::open(&clients(&cluster.servers[1]), request)
            .await
            .unwrap();
        assert!(watch.expect().await.created);
        let event = watch.expect().await.events.remove(0);
        let pair = if start_revision == revision {
            event.kv
        } else {
            event.prev_kv
        };
        assert_eq!(pair.unwrap().value(), HEALTHY);
    }
}

/// The learner applies the transaction, so the only voter must not fail it.
#[tokio::test(flavor = "multi_thread")]
async fn apply_pauses_until_a_learner_supplies_the_record() {
    let mut cluster = Cluster::start(&[own::etcd()], &[]);
    store(&cluster.servers[0]).await;
    cluster.join(0, &own::etcd(), true).await;
    cluster.servers[1].stop();
    corrupt(&mut cluster.servers[0]).await;
    let unknown = pay(clients(&cluster.servers[0])).await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unavailable, "{unknown}");
    error_with(&cluster.servers[0], "apply is paused").await;
    assert_quarantined(&cluster.servers[0]).await;
    cluster.servers[1].respawn();
    assert_eq!(
        value(&cluster.servers[0], "paid").await.as_deref(),
        Some("yes")
    );
    errors_until(&cluster.servers[0], <[String]>::is_empty).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_etcd_peers_cannot_supply_is_reported_until_it_is_compacted() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), real.clone(), real], &[]);
    let server = &mut cluster.servers[0];
    store(server).await;
    corrupt(server).await;
    for _ in 0..2 {
        assert_read_fails(server).await;
        error_with(server, "unrepaired corrupt records: 1").await;
        assert!(!passes(server, "/readyz/data_corruption") && passes(server, "/livez"));
        assert!(value(server, "large-0").await.is_some());
        // The checksums are computed from the file at every start.
        server.kill();
        server.restart().unwrap();
    }
    overwrite_and_compact(server).await;
    // The hash at the compacted revision is the compaction's own, which covers the corrupt record.
    put(&mut clients(server), "later", "yes").await;
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_apply_stops_only_once_the_others_are_a_quorum() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), real.clone(), real], &[]);
    store(&cluster.servers[0]).await;
    corrupt(&mut cluster.servers[0]).await;
    cluster.move_leader(0).await;
    cluster.servers[2].stop();
    eventually(async || pay(clients(&cluster.servers[1])).await).await;
    assert_quarantined(&cluster.servers[0]).await;
    cluster.servers[0]
        .wait_for_log("transferring leadership because this member's data is corrupt");
    put(&mut clients(&cluster.servers[1]), "with-its-vote", "yes").await;
    assert!(cluster.servers[0].exited().is_none());
    cluster.servers[2].restart().unwrap();
    let status = cluster.servers[0]
        .wait_exit(wait::TIMEOUT)
        .expect("it stops");
    assert_eq!(status.code(), Some(1));
    cluster.servers[0].wait_for_log("disk or memory changed what was stored");
    put(&mut clients(&cluster.servers[1]), "without-it", "yes").await;
}

/// The receiver of a snapshot computes its checksums from it, and would accept the corrupt value.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_repairs_its_database_before_it_sends_it() {
    let args = ["--snapshot-count=50", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    store(&cluster.servers[0]).await;
    restart_cold(&mut cluster.servers[0]).await;
    cluster.move_leader(0).await;
    cluster.servers[2].kill();
    let mut leader = clients(&cluster.servers[0]);
    for number in 0..400 {
        put(&mut leader, "other", &number.to_string()).await;
    }
    assert!(damage::replace(cluster.servers[0].data_dir(), HEALTHY, CORRUPTED) > 0);
    cluster.servers[2].restart().unwrap();
    cluster.servers[2].wait_for_log("applied snapshot");
    assert_eq!(
        value(&cluster.servers[2], "k").await.as_deref(),
        Some(HEALTHY)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_fails_what_needs_a_corrupt_record_and_no_later_member_applies_it() {
    for restarts in [false, true] {
        let mut cluster = Cluster::start(&[own::etcd()], &[]);
        let server = &mut cluster.servers[0];
        store(server).await;
        corrupt(server).await;
        assert_read_fails(server).await;
        assert_eq!(
            pay(clients(server)).await.unwrap_err().code(),
            Code::DataLoss
        );
        if restarts {
            server.kill();
            server.restart().unwrap();
            assert_read_fails(server).await;
        }
        assert_eq!(
            clients(server).flush_to_disk().await.unwrap_err().code(),
            Code::DataLoss
        );
        let request = pb::MemberAddRequest {
            peer_urls: vec!["http://127.0.0.1:1".to_owned()],
            is_learner: true,
        };
        let rejected = clients(server).cluster.member_add(request).await;
        assert_eq!(rejected.unwrap_err().code(), Code::DataLoss);
        overwrite_and_compact(server).await;
        clients(server).flush_to_disk().await.unwrap();
        cluster.join(0, &own::etcd(), false).await;
        for server in &cluster.servers {
            assert_eq!(value(server, "paid").await, None);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_report_only_a_member_serves_what_is_stored_and_reports_it() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &["--integrity-report-only"]);
    store(&cluster.servers[0]).await;
    let server = &mut cluster.servers[1];
    corrupt(server).await;
    assert_eq!(value(server, "k").await.as_deref(), Some(CORRUPTED));
    error_with(server, "unrepaired corrupt records: 1").await;
    assert_eq!(metric(server, "stele_records_repaired_total"), 0);
    assert!(passes(server, "/readyz/data_corruption"));
}

/// Starts three members of which the first leads, and the last is down, lacks `k` and needs a
/// snapshot.
async fn cluster_with_lagging_member(second: &Path, last: &Path) -> Cluster {
    // On a busy machine, a follower must not seem to be missing from the quorum.
    let args = [
        "--snapshot-count=50",
        "--snapshot-catchup-entries=5",
        "--election-timeout=2000",
    ];
    let mut cluster = Cluster::start(&[&own::etcd(), second, last], &args);
    cluster.move_leader(0).await;
    cluster.servers[2].stop();
    let mut leader = clients(&cluster.servers[0]);
    store(&cluster.servers[0]).await;
    // The record becomes an old version, which the value cache cannot supply.
    put(&mut leader, "k", "next").await;
    for number in 0..200 {
        put(&mut leader, "other", &number.to_string()).await;
    }
    cluster
}

/// Returns the error of a read of the first version of `k`, or its value.
async fn old_version(server: &Server) -> Result<String, Code> {
    let current = eventually(async || clients(server).get("k", 0).await).await;
    let created = current.0.unwrap().create_revision;
    eventually(async || match clients(server).get("k", created).await {
        Ok((pair, _)) => Ok(Ok(
            String::from_utf8_lossy(&pair.unwrap().value).into_owned()
        )),
        Err(error) if error.code() == Code::DataLoss => Ok(Err(error.code())),
        Err(error) => Err(error),
    })
    .await
}

const LAST_RESORT: &str = "sending a snapshot with corrupt records";

/// Leaves the first member with a corrupt record, and with only the lagging one for a quorum.
async fn lose_the_healthy_follower(cluster: &mut Cluster, from: &str, to: &str) {
    cluster.servers[1].kill();
    eventually(async || clients(&cluster.servers[0]).flush_to_disk().await).await;
    assert!(damage::replace(cluster.servers[0].data_dir(), from, to) > 0);
    cluster.servers[2].respawn();
    put(&mut clients(&cluster.servers[0]), "quorum", "back").await;
    cluster.servers[0].wait_for_log(LAST_RESORT);
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_records_go_with_their_list_to_a_member_that_the_quorum_needs() {
    let mut cluster = cluster_with_lagging_member(&own::etcd(), &own::etcd()).await;
    // The length of the value changes too, so that the record cannot even be decoded.
    let from = format!("\x0d{HEALTHY}");
    let to = format!("\x7f{CORRUPTED}");
    lose_the_healthy_follower(&mut cluster, &from, &to).await;
    assert_eq!(old_version(&cluster.servers[2]).await, Err(Code::DataLoss));
    cluster.servers[2].kill();
    cluster.servers[2].restart().unwrap();
    assert_eq!(old_version(&cluster.servers[2]).await, Err(Code::DataLoss));

    cluster.servers[1].restart().unwrap();
    for server in [&cluster.servers[0], &cluster.servers[2]] {
        server.wait_for_log("repaired a corrupt record");
        assert_eq!(old_version(server).await.as_deref(), Ok(HEALTHY));
    }
}

/// The healthy voter runs etcd, so it cannot supply the record.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_corrupt_record_lets_a_healthy_voter_send_the_snapshot() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = cluster_with_lagging_member(&real, &own::etcd()).await;
    eventually(async || clients(&cluster.servers[0]).flush_to_disk().await).await;
    assert!(damage::replace(cluster.servers[0].data_dir(), HEALTHY, CORRUPTED) > 0);
    cluster.servers[2].respawn();
    assert_eq!(
        old_version(&cluster.servers[2]).await.as_deref(),
        Ok(HEALTHY)
    );
    assert!(!cluster.servers[0].log().contains(LAST_RESORT));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_accepts_a_snapshot_with_a_list_of_corrupt_records() {
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = cluster_with_lagging_member(&own::etcd(), &real).await;
    lose_the_healthy_follower(&mut cluster, HEALTHY, CORRUPTED).await;
    assert_eq!(
        value(&cluster.servers[2], "quorum").await.as_deref(),
        Some("back")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_records_are_not_sent_to_a_member_that_the_quorum_does_not_need() {
    let mut cluster = cluster_with_lagging_member(&own::etcd(), &own::etcd()).await;
    for server in &cluster.servers[..2] {
        assert!(value(server, "other").await.is_some());
        eventually(async || clients(server).flush_to_disk().await).await;
    }
    // Neither may repair its record from the other.
    cluster.servers[1].pause();
    for server in &cluster.servers[..2] {
        assert!(damage::replace(server.data_dir(), HEALTHY, CORRUPTED) > 0);
    }
    cluster.servers[1].resume();
    for server in &cluster.servers[..2] {
        assert_eq!(old_version(server).await, Err(Code::DataLoss));
    }
    cluster.servers[2].respawn();
    let has_refused = |server: &Server| server.log().contains("failed to open the database");
    let refused = || cluster.servers.iter().any(has_refused).then_some(());
    wait::until(wait::TIMEOUT, refused).expect("the leader refuses the snapshot");

    overwrite_and_compact(&cluster.servers[0]).await;
    assert_eq!(
        value(&cluster.servers[2], "k").await.as_deref(),
        Some("mended")
    );
    assert!(
        !cluster
            .servers
            .iter()
            .any(|server| server.log().contains(LAST_RESORT))
    );
}

/// A member that is killed while it installs a leader's database has the list of that database's
/// corrupt records only under the name with its index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_heeds_the_list_of_a_database_that_was_just_received() {
    let mut server = Server::fresh(own::etcd());
    store(&server).await;
    corrupt(&mut server).await;
    assert_read_fails(&server).await;
    let list = server.data_dir().join("member/corrupt-records");
    wait::until(wait::TIMEOUT, || list.exists().then_some(())).unwrap();
    let applied = status(&server).await.raft_applied_index;
    server.stop();
    let received = list.with_file_name(format!("corrupt-records-{applied}"));
    std::fs::rename(list, received).unwrap();

    let etcdutl = Etcdctl::offline(own::etcdutl());
    let dir = server.data_dir().display().to_string();
    let report = etcdutl.run(["check", &dir]).out();
    assert!(report.contains("has corrupt records"), "{report}");
    let refusal = etcdutl.run(["recover", &dir, "--apply"]).err();
    assert!(refusal.contains("has corrupt records"), "{refusal}");
    server.restart().unwrap();
    assert_read_fails(&server).await;
}
