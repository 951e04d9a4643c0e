//! Members whose write-ahead log ends before their database.

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::{Cluster, need, own};

use super::{clients, error_with, errors_until, metric, put, status, value};

/// Segments are mostly preallocated space, which `cp` keeps sparse.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

/// Starts three members, then stops the last one and gives it an old WAL that lacks entries it has
/// acknowledged and applied.
async fn with_an_older_log(others: PathBuf) -> Cluster {
    let mut cluster = Cluster::start(&[others.clone(), others, own::etcd()], &[]);
    cluster.move_leader(0).await;
    let mut leader = clients(&cluster.servers[0]);
    let server = &mut cluster.servers[2];
    let (log, saved) = (
        server.data_dir().join("member/wal"),
        server.home().join("older-wal"),
    );
    server.stop();
    copy(&log, &saved);
    server.restart().unwrap();
    for number in 0..20 {
        put(&mut leader, "k", &number.to_string()).await;
    }
    assert_eq!(value(server, "k").await.as_deref(), Some("19"));
    server.stop();
    std::fs::remove_dir_all(&log).unwrap();
    copy(&saved, &log);
    cluster
}

/// The leader still counts on the lost entries, and etcd does not resend them in the same term.
async fn catches_up_and_votes_again(others: PathBuf) {
    let mut cluster = with_an_older_log(others).await;
    put(&mut clients(&cluster.servers[0]), "k", "later").await;
    cluster.servers[2].restart().unwrap();
    cluster.servers[2].wait_for_log("caught up with the leader's log; voting again");
    assert_eq!(
        value(&cluster.servers[2], "k").await.as_deref(),
        Some("later")
    );
    cluster.assert_same_history().await;
    cluster.servers[0].kill();
    cluster.servers[2].kill();
    cluster.servers[2].restart().unwrap();
    put(&mut clients(&cluster.servers[2]), "k", "with its vote").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_an_older_log_catches_up_with_our_leader() {
    catches_up_and_votes_again(own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_an_older_log_catches_up_with_an_etcd_leader() {
    catches_up_and_votes_again(need!(interop::etcd(Version::V37))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_an_older_log_does_not_vote_also_after_a_restart() {
    let mut cluster = with_an_older_log(own::etcd()).await;
    cluster.servers[0].kill();
    let campaigns = |cluster: &Cluster| {
        cluster.servers[1]
            .log()
            .matches("sent MsgPreVote request")
            .count()
    };
    for _ in 0..2 {
        cluster.servers[2].respawn();
        error_with(&cluster.servers[2], "the write-ahead log is incomplete").await;
        cluster.servers[2].wait_for_log("waiting for a leader without voting");
        assert_eq!(metric(&cluster.servers[2], "stele_log_incomplete"), 1);
        let before = campaigns(&cluster);
        super::eventually(async || {
            (campaigns(&cluster) > before + 1)
                .then_some(())
                .ok_or("no campaign")
        })
        .await;
        assert_eq!(status(&cluster.servers[1]).await.leader, 0);
        cluster.servers[2].kill();
    }
    cluster.servers[2].respawn();
    cluster.servers[0].restart().unwrap();
    assert_eq!(value(&cluster.servers[2], "k").await.as_deref(), Some("19"));
    errors_until(&cluster.servers[2], <[String]>::is_empty).await;
}
