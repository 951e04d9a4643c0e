//! A member whose keys differ from those of an agreeing majority.

use api::etcdserverpb as pb;
use testkit::grpc::{WatchStream, watch_key};
use testkit::inject::damage;
use testkit::{Cluster, Etcdctl, Server, own, wait};
use tonic::{Code, Status};

use super::{CORRUPTED, HEALTHY, clients, error_with, eventually, passes, put, status, value};

/// Changes the value of `k` in the database of a member while it is stopped.
async fn damage_while_stopped(server: &mut Server) {
    assert_eq!(value(server, "k").await.as_deref(), Some(HEALTHY));
    server.stop();
    assert!(damage::replace(server.data_dir(), HEALTHY, CORRUPTED) > 0);
}

/// Returns three voters, of which the last is stopped and damaged.
async fn cluster_with_damage() -> Cluster {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    put(&mut clients(&cluster.servers[0]), "k", HEALTHY).await;
    damage_while_stopped(&mut cluster.servers[2]).await;
    cluster
}

fn assert_refused<T>(result: Result<T, Status>) {
    let Err(refusal) = result else {
        panic!("a withdrawn member has served data");
    };
    assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
    assert!(refusal.message().contains("has withdrawn"), "{refusal}");
}

async fn assert_withdrawn(server: &Server) {
    error_with(server, "member has withdrawn").await;
    let mut clients = clients(server);
    for serializable in [false, true] {
        let read = pb::RangeRequest {
            key: "k".into(),
            serializable,
            ..Default::default()
        };
        assert_refused(clients.kv.range(read).await);
    }
    assert_refused(clients.put("other", "v").await);
    assert_refused(clients.flush_to_disk().await);
    let lock = api::v3lockpb::LockRequest::default();
    assert_refused(clients.locks.lock(lock).await);
    assert!(!passes(server, "/readyz"));
    assert!(passes(server, "/livez"));
}

async fn await_marker(server: &Server, exists: bool) {
    let marker = server.data_dir().join("member/withdrawn");
    eventually(async || (marker.exists() == exists).then_some(()).ok_or(&marker)).await;
}

async fn await_other_leader(server: &Server) {
    eventually(async || {
        let status = status(server).await;
        let own = status.header.unwrap().member_id;
        let has_other = ![0, own].contains(&status.leader);
        has_other.then_some(()).ok_or("no other leader")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_serves_no_data_from_a_majority_against_it_until_the_hashes_agree() {
    let mut cluster = cluster_with_damage().await;
    // With one peer, there is no majority against it.
    cluster.servers[1].stop();
    cluster.servers[2].restart().unwrap();
    error_with(&cluster.servers[2], "members have diverged").await;
    cluster.move_leader(2).await;
    let mut damaged = clients(&cluster.servers[2]);
    let mut watch = WatchStream::open(&damaged, watch_key("k", 0))
        .await
        .unwrap();
    assert!(watch.expect().await.created);

    cluster.servers[1].restart().unwrap();
    assert_refused(watch.next(wait::TIMEOUT).await);
    assert_withdrawn(&cluster.servers[2]).await;
    await_other_leader(&cluster.servers[2]).await;
    let revision = eventually(async || damaged.hash_kv(0).await).await.revision;
    eventually(async || match damaged.compact(revision, false).await {
        Err(repeated) if repeated.code() == Code::OutOfRange => Ok(()),
        result => result,
    })
    .await;
    eventually(async || damaged.maintenance.alarm(pb::AlarmRequest::default()).await).await;
    let list = pb::MemberListRequest { linearizable: true };
    eventually(async || damaged.cluster.member_list(list).await).await;

    // It remembers the withdrawal without a majority to tell it, and the quorum has its vote.
    await_marker(&cluster.servers[2], true).await;
    cluster.servers[1].kill();
    cluster.servers[2].kill();
    cluster.servers[2].restart().unwrap();
    assert_withdrawn(&cluster.servers[2]).await;
    put(&mut clients(&cluster.servers[0]), "k", "new").await;
    assert_eq!(
        value(&cluster.servers[2], "k").await.as_deref(),
        Some("new")
    );
    await_marker(&cluster.servers[2], false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_all_endpoints_move_on() {
    let mut cluster = cluster_with_damage().await;
    cluster.servers[2].restart().unwrap();
    assert_withdrawn(&cluster.servers[2]).await;
    await_other_leader(&cluster.servers[2]).await;
    let endpoints: Vec<String> = cluster.servers.iter().rev().map(Server::url).collect();
    let real = testkit::interop::etcdctl(testkit::interop::Version::V37);
    for binary in real.into_iter().chain([own::etcdctl()]) {
        let etcdctl = Etcdctl::new(binary, endpoints.join(","));
        for _ in 0..6 {
            // An election on a busy machine can fail a write too, but with another error.
            let put = etcdctl.run(["put", "other", "v"]);
            let error = put.err();
            let last = error.lines().last().unwrap_or_default();
            assert!(put.code == 0 || !last.contains("withdrawn"), "{error}");
            assert!(!etcdctl.run(["get", "k"]).out().contains(CORRUPTED));
        }
        let succeeds = || (etcdctl.run(["put", "other", "v"]).code == 0).then_some(());
        wait::until(wait::TIMEOUT, succeeds).unwrap();
    }
    // Go's client never repeats a stream.
    let etcdctl = Etcdctl::new(own::etcdctl(), endpoints.join(","));
    for _ in 0..6 {
        let get = etcdctl.run(["get", "k", "--stream", "--command-timeout=1m"]);
        assert!(get.out().contains(HEALTHY), "{}", get.err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_does_not_hand_over_to_a_withdrawn_member() {
    // The leader waits for a peer's condition for half of this, which a busy machine meets too.
    let flags = ["--election-timeout=20000"];
    let mut cluster = Cluster::start_linked(&vec![own::etcd(); 3], &flags).await;
    cluster.move_leader(0).await;
    put(&mut clients(&cluster.servers[0]), "k", HEALTHY).await;
    damage_while_stopped(&mut cluster.servers[2]).await;
    cluster.servers[2].restart().unwrap();
    error_with(&cluster.servers[2], "member has withdrawn").await;
    // Among equal logs, the voter that has been connected the longest comes first.
    cluster.servers[1].stop();
    cluster.servers[1].restart().unwrap();
    put(&mut clients(&cluster.servers[1]), "other", "v").await;
    let healthy = cluster.member_id(1).await;
    cluster.servers[0].stop();
    let log = cluster.servers[0].log();
    let transferee = format!(r#""transferee-member-id":"{healthy:x}""#);
    assert!(log.contains(&transferee), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_member_leads_until_the_others_have_its_log() {
    let mut cluster = cluster_with_damage().await;
    cluster.servers[2].restart().unwrap();
    assert_withdrawn(&cluster.servers[2]).await;
    cluster.servers[1].stop();
    put(&mut clients(&cluster.servers[0]), "acknowledged", "yes").await;
    cluster.servers[0].kill();
    cluster.servers[1].restart().unwrap();
    let found = value(&cluster.servers[1], "acknowledged").await;
    assert_eq!(found.as_deref(), Some("yes"));
    await_other_leader(&cluster.servers[2]).await;
    assert_withdrawn(&cluster.servers[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn report_only_lets_the_minority_serve() {
    let mut cluster = cluster_with_damage().await;
    let minority = &mut cluster.servers[2];
    minority.restart().unwrap();
    await_marker(minority, true).await;
    minority.add_arg("--integrity-report-only");
    minority.restart().unwrap();
    error_with(minority, "members have diverged").await;
    assert_eq!(value(minority, "k").await.as_deref(), Some(CORRUPTED));
    assert!(passes(minority, "/readyz/data_corruption"));
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_withdraws_and_is_not_promoted() {
    let mut cluster = Cluster::start(&[own::etcd()], &[]);
    put(&mut clients(&cluster.servers[0]), "k", HEALTHY).await;
    let id = cluster.join(0, &own::etcd(), true).await;
    let learner = &mut cluster.servers[1];
    // It has applied the put once it has published itself.
    learner.wait_for_log("ready to serve client requests");
    learner.stop();
    assert!(damage::replace(learner.data_dir(), HEALTHY, CORRUPTED) > 0);
    learner.restart().unwrap();
    error_with(learner, "member has withdrawn").await;
    let voter = &cluster.servers[0];
    let promotion = pb::MemberPromoteRequest { id };
    assert!(
        clients(voter)
            .cluster
            .member_promote(promotion)
            .await
            .is_err()
    );
    assert_eq!(value(voter, "k").await.as_deref(), Some(HEALTHY));
}
