//! Leader duties: learner promotion and lease handling, and errors around leader changes.

use std::time::{Duration, Instant};

use testkit::grpc::Clients;
use testkit::inject::links::Cut;
use testkit::{Cluster, own, wait};

use super::corruption::metric;

/// With `--auto-promote-learners`, a learner is promoted without a request.
#[tokio::test(flavor = "multi_thread")]
async fn caught_up_learner_is_promoted_automatically() {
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
        assert!(
            start.elapsed() < wait::TIMEOUT,
            "the member is still a learner"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A leader that was paused still believes that it leads. It must not renew a lease that the others
/// have revoked, nor expire one that they have renewed.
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
    let renewing = tokio::spawn(keep_alive(through_other.clone(), KEPT));
    let request = api::etcdserverpb::LeaseRevokeRequest { id: REVOKED };
    // Proposals forwarded to the old leader are lost, so this may need retries.
    while let Err(error) = through_other.lease.lease_revoke(request).await {
        assert!(start.elapsed() < wait::TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Longer than the lease's TTL, so that it has expired by the old leader's clock.
    let pause = Duration::from_secs(8);
    tokio::time::sleep(pause.saturating_sub(start.elapsed())).await;
    // This request waits in the old leader's socket and is read as soon as it resumes.
    let renewal = tokio::spawn(renew(through_old.clone(), REVOKED));
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.servers[old].resume();
    let response = renewal.await.unwrap();
    assert!(!matches!(response, Ok(ttl) if ttl > 0), "{response:?}");
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (ttl, _, _) = through_other.time_to_live(KEPT).await.unwrap();
    assert!(ttl > 0, "the old leader let it expire");
    renewing.abort();
}

/// A lease request sent during an election is not rejected: the next leader serves it.
#[tokio::test(flavor = "multi_thread")]
async fn lease_request_without_leader_is_served_by_next_leader() {
    const LEASE: i64 = 73;
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let mut clients = Clients::new(&cluster.servers[follower].url());
    clients.grant(LEASE, 600).await.unwrap();
    // Without quorum, there is no leader until another member resumes.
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
        assert!(start.elapsed() < wait::TIMEOUT, "it still has a leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut caller = clients.clone();
    let response = tokio::spawn(async move { caller.time_to_live(LEASE).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.servers[third].resume();
    let (_, granted, _) = response.await.unwrap().unwrap();
    assert_eq!(granted, 600);
}

/// Renews a lease once and returns its TTL.
pub(crate) async fn renew(mut clients: Clients, id: i64) -> Result<i64, tonic::Status> {
    let stream = tokio_stream::iter([api::etcdserverpb::LeaseKeepAliveRequest { id }]);
    let mut responses = clients.lease.lease_keep_alive(stream).await?.into_inner();
    let response = responses.message().await?;
    Ok(response.map_or(0, |response| response.ttl))
}

/// Renews a lease forever.
async fn keep_alive(clients: Clients, id: i64) {
    loop {
        // An attempt may fail while leadership moves.
        let _ = renew(clients.clone(), id).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// Sends a put that is lost in transit to the leader, and returns the error that the client
/// eventually gets.
async fn lost_write(clients: &Clients) -> tonic::Status {
    let mut clients = clients.clone();
    let put = async move { clients.put("lost", "value").await };
    let response = tokio::time::timeout(wait::TIMEOUT, put).await;
    let error = response
        .expect("a response")
        .expect_err("the write was lost");
    assert_eq!(error.code(), tonic::Code::Unavailable);
    error
}

/// Loses one write of each follower together with the leader, and returns their errors. Returns `None` unless the
/// election was between the writes and two election timeouts later, the only period in which etcd blames a leader.
async fn errors_of_writes_lost_with_the_leader() -> Option<Vec<String>> {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    // With fast failover, every follower blames the leader. etcd ignores the variable.
    let mut cluster = Cluster::start_with(&binaries, &[], |builder| {
        builder.env("ETCD_FAST_FAILOVER", "false")
    });
    let old = cluster.leader().await;
    let others = [(old + 1) % 3, (old + 2) % 3];
    let clients = others.map(|at| Clients::new(&cluster.servers[at].url()));
    for one in &clients {
        assert!(one.clone().revision().await.is_ok(), "it knows the leader");
    }
    let started = Instant::now();
    // Proposals forwarded to the leader from now on are never processed.
    cluster.servers[old].pause();
    let responses = clients.map(|one| tokio::spawn(async move { lost_write(&one).await }));
    for at in others {
        let pending = || metric(&cluster.servers[at], "etcd_server_proposals_pending");
        assert!(wait::until(wait::TIMEOUT, || (pending() > 0).then_some(())).is_some());
    }
    let were_sent_first = started.elapsed() < Duration::from_millis(700);
    cluster.servers[old].kill();
    cluster.leader().await;
    let is_in_time = were_sent_first && started.elapsed() < Duration::from_millis(1900);
    if !is_in_time {
        responses.iter().for_each(tokio::task::JoinHandle::abort);
        return None;
    }
    let mut messages = Vec::new();
    for response in responses {
        messages.push(response.await.unwrap().message().to_owned());
    }
    messages.sort_unstable();
    Some(messages)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_lost_with_its_leader_is_blamed_on_the_leader() {
    // Election timeouts are random, and a vote can split.
    for _ in 0..20 {
        if let Some(messages) = errors_of_writes_lost_with_the_leader().await {
            // Only the newly elected member attributes the timeout to the leader failure.
            let expected = [
                "etcdserver: request timed out",
                "etcdserver: request timed out, possibly due to previous leader failure",
            ];
            assert_eq!(messages, expected);
            return;
        }
    }
    panic!("no election took less than two election timeouts");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_lost_with_a_connection_is_blamed_on_the_connection() {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&binaries, &[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let id = cluster.member_id(follower).await;
    let clients = Clients::new(&cluster.servers[follower].url());
    assert!(
        clients.clone().revision().await.is_ok(),
        "it knows the leader"
    );
    // A follower that has seen the connection break holds its writes, so this one must be sent first.
    cluster.links().isolate(follower, id, Cut::Stall);
    let response = tokio::spawn(async move { lost_write(&clients).await });
    let pending = || metric(&cluster.servers[follower], "etcd_server_proposals_pending");
    assert!(wait::until(wait::TIMEOUT, || (pending() > 0).then_some(())).is_some());
    cluster.links().isolate(follower, id, Cut::Reset);
    // Long enough for the follower to campaign, and short enough that it rejoins the old leader
    // before the request times out.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    cluster.links().heal();
    assert_eq!(
        response.await.unwrap().message(),
        "etcdserver: request timed out, possibly due to connection lost"
    );
    assert_eq!(cluster.leader().await, leader);
}
