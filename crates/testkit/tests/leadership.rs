//! What only a leader may do, and what it does unasked.

#![allow(clippy::disallowed_methods)]

use std::time::{Duration, Instant};

use testkit::grpc::Clients;
use testkit::links::Cut;
use testkit::{Cluster, own, wait};

/// `--auto-promote-learners`: a learner gets its vote without anybody asking.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_caught_up_is_promoted_unasked() {
    let mut cluster = Cluster::start(&[own::etcd()], &["--auto-promote-learners"]);
    let id = cluster.join(0, &own::etcd(), true).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    let start = Instant::now();
    loop {
        let request = api::etcdserverpb::MemberListRequest {
            linearizable: false,
        };
        let listed = clients
            .cluster
            .member_list(request)
            .await
            .unwrap()
            .into_inner();
        let member = listed.members.into_iter().find(|member| member.id == id);
        if member.is_some_and(|member| !member.is_learner) {
            break;
        }
        assert!(start.elapsed() < wait::PATIENCE, "it still learns");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A leader that was stopped for a while still believes that it leads: it must not say that a lease lives which the
/// others have revoked, and not let one expire which they renewed.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_leader_neither_renews_nor_revokes_leases() {
    const KEPT: i64 = 71;
    const REVOKED: i64 = 72;
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let old = cluster.leader().await;
    let other = (old + 1) % 3;
    let mut through_old = Clients::new(&cluster.servers[old].url());
    let mut through_other = Clients::new(&cluster.servers[other].url());
    through_old.grant(KEPT, 5).await.unwrap();
    through_old.grant(REVOKED, 600).await.unwrap();
    assert_eq!(renew(through_old.clone(), REVOKED).await.unwrap(), 600);
    cluster.servers[old].pause();
    let start = Instant::now();
    let renewing = tokio::spawn(keep(through_other.clone(), KEPT));
    let request = api::etcdserverpb::LeaseRevokeRequest { id: REVOKED };
    // What was on its way to the old leader is lost, so it may take more than one attempt.
    while let Err(error) = through_other.lease.lease_revoke(request).await {
        assert!(start.elapsed() < wait::PATIENCE, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Longer than the lease lives by the old leader's clock.
    let dead = Duration::from_secs(8);
    tokio::time::sleep(dead.saturating_sub(start.elapsed())).await;
    // This waits in the old leader's socket for its first moment.
    let asked = tokio::spawn(renew(through_old.clone(), REVOKED));
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.servers[old].resume();
    let answer = asked.await.unwrap();
    assert!(!matches!(answer, Ok(ttl) if ttl > 0), "{answer:?}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (ttl, _, _) = through_other.time_to_live(KEPT).await.unwrap();
    assert!(ttl > 0, "the old leader let it expire");
    renewing.abort();
}

/// An election is no reason to refuse: the next leader answers what the last one was not asked in time.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_asked_for_without_a_leader_is_answered_by_the_next_one() {
    const LEASE: i64 = 73;
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let leader = cluster.leader().await;
    let (asked, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut clients = Clients::new(&cluster.servers[asked].url());
    clients.grant(LEASE, 600).await.unwrap();
    // Alone, the member elects nobody until one of the others comes back.
    cluster.servers[leader].pause();
    cluster.servers[third].pause();
    let start = Instant::now();
    let status = api::etcdserverpb::StatusRequest {};
    while clients
        .maintenance
        .status(status)
        .await
        .unwrap()
        .into_inner()
        .leader
        != 0
    {
        assert!(start.elapsed() < wait::PATIENCE, "it still has a leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut asking = clients.clone();
    let answer = tokio::spawn(async move { asking.time_to_live(LEASE).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.servers[third].resume();
    let (_, granted, _) = answer.await.unwrap().unwrap();
    assert_eq!(granted, 600);
}

/// Renews a lease once; its time to live.
async fn renew(mut clients: Clients, id: i64) -> Result<i64, tonic::Status> {
    let stream = tokio_stream::iter([api::etcdserverpb::LeaseKeepAliveRequest { id }]);
    let mut answers = clients.lease.lease_keep_alive(stream).await?.into_inner();
    let answer = answers.message().await?;
    Ok(answer.map_or(0, |answer| answer.ttl))
}

/// Renews a lease again and again.
async fn keep(clients: Clients, id: i64) {
    loop {
        // While leadership moves, an attempt may fail.
        let _ = renew(clients.clone(), id).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// A write that got lost on its way to a leader: what its client is told in the end, and when the request was given up.
async fn lost_write(clients: &Clients) -> tonic::Status {
    let mut clients = clients.clone();
    let put = async move { clients.put("lost", "value").await };
    let answer = tokio::time::timeout(wait::PATIENCE, put).await;
    let error = answer.expect("an answer").expect_err("it was lost");
    assert_eq!(error.code(), tonic::Code::Unavailable);
    error
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_lost_with_its_leader_is_blamed_on_the_leader() {
    let programs = [own::etcd(), own::etcd(), own::etcd()];
    let mut cluster = Cluster::start(&programs, &[]);
    let old = cluster.leader().await;
    let others = [(old + 1) % 3, (old + 2) % 3];
    let clients = others.map(|at| Clients::new(&cluster.servers[at].url()));
    for one in &clients {
        assert!(one.clone().revision().await.is_ok(), "it knows the leader");
    }
    // What is sent to the leader now stays with it.
    cluster.servers[old].pause();
    let answers = clients.map(|one| tokio::spawn(async move { lost_write(&one).await }));
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.servers[old].kill();
    let mut texts = Vec::new();
    for answer in answers {
        texts.push(answer.await.unwrap().message().to_owned());
    }
    // The one that was elected meanwhile knows why.
    texts.sort_unstable();
    assert_eq!(
        texts,
        [
            "etcdserver: request timed out",
            "etcdserver: request timed out, possibly due to previous leader failure"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_lost_with_a_connection_is_blamed_on_the_connection() {
    let programs = [own::etcd(), own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&programs, &[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let id = cluster.member_id(follower).await;
    let clients = Clients::new(&cluster.servers[follower].url());
    assert!(
        clients.clone().revision().await.is_ok(),
        "it knows the leader"
    );
    cluster.links().isolate(follower, id, Cut::Loud);
    let answer = tokio::spawn(async move { lost_write(&clients).await });
    // Long enough that the follower looks for another leader, and short enough that it has found the old one again.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    cluster.links().heal();
    assert_eq!(
        answer.await.unwrap().message(),
        "etcdserver: request timed out, possibly due to connection lost"
    );
    assert_eq!(cluster.leader().await, leader);
}
