//! Members whose data diverged before they started. Only the digests of their changes can reveal
//! that.

use api::etcdserverpb as pb;
use testkit::{Cluster, Server, inject::damage, own, wait};

use super::{
    assert_quarantined, clients, error_with, errors_until, eventually, metric, passes, put, value,
};

const KEY: &str = "common-key";

/// Renames `KEY` in a member's database while it is stopped.
async fn diverge(cluster: &mut Cluster, at: usize) {
    put(&mut clients(&cluster.servers[0]), KEY, "1").await;
    let server = &mut cluster.servers[at];
    let read = pb::RangeRequest {
        key: KEY.into(),
        serializable: true,
        ..Default::default()
    };
    eventually(async || {
        let response = clients(server).kv.range(read.clone()).await?;
        response
            .into_inner()
            .kvs
            .pop()
            .ok_or_else(|| tonic::Status::not_found(KEY))
    })
    .await;
    server.stop();
    assert!(damage::replace(server.data_dir(), KEY, "damage-key") > 0);
    server.restart().unwrap();
}

/// Changes `KEY` often enough for every member to have a complete digest.
async fn write_a_span(server: &Server) {
    let writers = (0..20).map(|_| {
        let mut clients = clients(server);
        tokio::spawn(async move {
            for number in 0..105 {
                let value = number.to_string();
                while clients.put(KEY, &value).await.is_err() {
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        tokio::time::timeout(wait::TIMEOUT, writer)
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contradicted_voter_stops_while_the_others_are_a_quorum_and_otherwise_only_votes() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let lost = cluster.member_id(2).await;
    diverge(&mut cluster, 2).await;
    cluster.move_leader(0).await;
    write_a_span(&cluster.servers[0]).await;
    let diverged = &mut cluster.servers[2];
    assert_eq!(
        diverged.wait_exit(wait::TIMEOUT).expect("it stops").code(),
        Some(1)
    );
    let error = diverged
        .restart()
        .expect_err("the restart must fail")
        .to_string();
    assert!(
        error.contains("remove the member and add it again"),
        "{error}"
    );
    let check = std::process::Command::new(own::etcdutl())
        .arg("check")
        .arg(diverged.data_dir())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&check.stdout).into_owned();
    assert!(
        !check.status.success() && stdout.contains("because its data is corrupt"),
        "{stdout}"
    );
    let notice = format!(
        "member {lost:x} shut down on corruption: the majority changed other data with the entries up to"
    );
    for server in &cluster.servers[..2] {
        errors_until(server, |errors| {
            errors.len() == 1 && errors[0].starts_with(&notice)
        })
        .await;
        assert!(metric(server, "stele_member_given_up_timestamp_seconds") > 1_000_000_000);
        assert!(passes(server, "/health"));
    }

    // Another member fails, and the operator needs the vote of the diverged one.
    cluster.servers[1].stop();
    std::fs::remove_file(cluster.servers[2].data_dir().join("member/differs")).unwrap();
    cluster.servers[2].respawn();
    put(&mut clients(&cluster.servers[0]), KEY, "with its vote").await;
    cluster.servers[2].wait_for_log("ready to serve client requests");
    error_with(&cluster.servers[2], "data has diverged").await;
    assert_quarantined(&cluster.servers[2]).await;
    assert!(!passes(&cluster.servers[2], "/health"));

    cluster.servers[1].restart().unwrap();
    cluster.servers[2]
        .wait_exit(wait::TIMEOUT)
        .expect("it stops again");
    let request = pb::MemberRemoveRequest { id: lost };
    eventually(async || {
        clients(&cluster.servers[0])
            .cluster
            .member_remove(request)
            .await
    })
    .await;
    errors_until(&cluster.servers[0], <[String]>::is_empty).await;
    assert_eq!(
        metric(
            &cluster.servers[0],
            "stele_member_given_up_timestamp_seconds"
        ),
        0
    );
}

/// The learner has the data of one voter, and must not tip the balance.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_of_voters_members_report_their_digests_and_keep_serving() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let ids = [cluster.member_id(0).await, cluster.member_id(1).await];
    cluster.join(0, &own::etcd(), true).await;
    diverge(&mut cluster, 1).await;
    write_a_span(&cluster.servers[0]).await;
    for server in &cluster.servers[..2] {
        server.wait_for_log(
            "members changed different data with the same entries, and none has the majority",
        );
        let error = error_with(server, "members changed different data").await;
        assert!(
            ids.iter().all(|id| error.contains(&format!("{id:x}="))),
            "{error}"
        );
        assert!(metric(server, "stele_digest_mismatch_index") > 0);
        put(&mut clients(server), "still", "served").await;
        assert_eq!(value(server, "still").await.as_deref(), Some("served"));
        assert!(passes(server, "/readyz"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contradicted_learner_stops_and_is_not_promoted() {
    let mut cluster = Cluster::start(&[own::etcd()], &[]);
    let id = cluster.join(0, &own::etcd(), true).await;
    diverge(&mut cluster, 1).await;
    write_a_span(&cluster.servers[0]).await;
    cluster.servers[1].wait_for_log("the majority of the voters contradicts this member's data");
    for _ in 0..2 {
        let request = pb::MemberPromoteRequest { id };
        let rejected = clients(&cluster.servers[0])
            .cluster
            .member_promote(request)
            .await
            .unwrap_err();
        assert_eq!(
            rejected.code(),
            tonic::Code::FailedPrecondition,
            "{rejected}"
        );
        if cluster.servers[1].pid().is_some() {
            cluster.servers[1].wait_exit(wait::TIMEOUT);
        }
    }
    assert!(cluster.servers[1].pid().is_none());
    put(&mut clients(&cluster.servers[0]), KEY, "last").await;
}
