//! Cleanups that must happen despite a graceful stop or another failure.

use std::path::Path;

use api::{v3electionpb, v3lockpb};
use testkit::{Server, own, wait};

use super::corruption::{clients, eventually, put, value};

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_leaves_no_waiter_of_an_election_or_a_lock() {
    let mut server = Server::fresh(own::etcd());
    let mut clients = clients(&server);
    for lease in 1..=3 {
        clients.grant(lease, 600).await.unwrap();
    }
    let campaign = |lease| v3electionpb::CampaignRequest {
        name: "e".into(),
        lease,
        value: "v".into(),
    };
    clients.elections.campaign(campaign(1)).await.unwrap();
    let lock = v3lockpb::LockRequest {
        name: "e".into(),
        lease: 3,
    };
    let waiters = tokio::spawn(async move {
        tokio::join!(
            clients.elections.campaign(campaign(2)),
            clients.locks.lock(lock)
        )
    });
    for key in ["e/2", "e/3"] {
        eventually(async || value(&server, key).await.ok_or(key)).await;
    }
    server.stop();
    assert!(matches!(waiters.await.unwrap(), (Err(_), Err(_))));
    server.restart().unwrap();
    for (key, exists) in [("e/1", true), ("e/2", false), ("e/3", false)] {
        assert_eq!(value(&server, key).await.is_some(), exists, "{key}");
    }
}

fn count(dir: &Path, extension: &str) -> usize {
    let paths = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_snapshot_purge_does_not_stop_the_wal_purge() {
    let flags = ["--snapshot-count=1", "--max-snapshots=1", "--max-wals=0"];
    let mut server = Server::builder(own::etcd()).args(&flags).start().unwrap();
    let member = server.data_dir().join("member");
    let (mut writer, large) = (clients(&server), "v".repeat(1 << 20));
    while count(&member.join("wal"), "wal") < 2 {
        put(&mut writer, "k", &large).await;
    }
    let snapshots = || server.log().matches("saved snapshot to disk").count();
    let before = snapshots();
    while snapshots() < before + 3 {
        put(&mut writer, "k", "v").await;
    }
    server.stop();
    // Not even root can unlink a directory.
    for index in 1..=2 {
        std::fs::create_dir(member.join(format!("snap/{index:016x}.snap.db"))).unwrap();
    }
    server.add_arg("--max-wals=1");
    server.restart().unwrap();
    server.wait_for_log("failed to purge files");
    let is_purged = || (count(&member.join("wal"), "wal") == 1).then_some(());
    assert!(wait::until(wait::TIMEOUT, is_purged).is_some());
}
