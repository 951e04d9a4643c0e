//! Members whose write-ahead log ends before their database.

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::{Builder, Cluster, Server, files, need, own, wait};

use super::{HEALTHY, clients, errors_until, put, starting_metric, status, value};

const PAGE_BYTES: usize = 4096;
/// Pages of a database just above 256 MiB.
const LARGE_PAGES: usize = 66_000;

/// A value that is too large for an inline bucket, so that the keys get pages of their own.
fn filler() -> String {
    HEALTHY.repeat(150)
}

/// Segments are mostly preallocated space, which `cp` keeps sparse.
pub(super) fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(copied.unwrap().success());
}

/// Starts three members, then stops the last one and gives it an old WAL that lacks entries it has
/// acknowledged and applied.
async fn with_an_older_log(others: PathBuf) -> Cluster {
    let mut cluster = Cluster::start_with(
        &[others.clone(), others, own::etcd()],
        &[],
        Builder::metrics_port,
    );
    cluster.move_leader(0).await;
    let mut leader = clients(&cluster.servers[0]);
    put(&mut leader, "filler", &filler()).await;
    let server = &mut cluster.servers[2];
    let log = server.data_dir().join("member/wal");
    let saved = server.home().join("older-wal");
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
        cluster.servers[2].wait_for_log("waiting for a leader without voting");
        assert_eq!(
            starting_metric(&cluster.servers[2], "stele_log_incomplete"),
            1
        );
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

/// A stopped member's database, grown beyond the size up to which every start scans its pages.
struct LargeDatabase {
    path: PathBuf,
    /// The file up to its unused pages.
    intact: Vec<u8>,
}

impl LargeDatabase {
    /// Raises the high-water mark. The added pages are free, and take no space on disk.
    fn new(server: &Server) -> Self {
        let path = server.data_dir().join("member/snap/db");
        let mut intact = std::fs::read(&path).unwrap();
        for id in 0..2 {
            let edited = server.home().join(format!("meta-{id}.db"));
            let output = Command::new(own::etcdutl())
                .args(["bbolt", "surgery", "meta", "update"])
                .arg(format!("--meta-page={id}"))
                .arg(format!("--fields=pgid:{LARGE_PAGES}"))
                .args([&path, Path::new("--output"), &edited])
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
            let page = id * PAGE_BYTES..(id + 1) * PAGE_BYTES;
            intact[page.clone()].copy_from_slice(&std::fs::read(&edited).unwrap()[page]);
        }
        Self { path, intact }
    }

    fn write(&self, content: &[u8]) {
        std::fs::write(&self.path, content).unwrap();
        let file = std::fs::File::options().write(true).open(&self.path);
        file.unwrap()
            .set_len((LARGE_PAGES * PAGE_BYTES) as u64)
            .unwrap();
    }

    /// Zeroes the page with [`filler`]. The members and the consistent index stay readable.
    fn corrupt(&self) {
        let mut content = self.intact.clone();
        let has_filler = |page: &&mut [u8]| {
            page.windows(HEALTHY.len())
                .any(|bytes| bytes == HEALTHY.as_bytes())
        };
        for page in content.chunks_mut(PAGE_BYTES).filter(has_filler) {
            page.fill(0);
        }
        self.write(&content);
    }

    fn repair(&self) {
        self.write(&self.intact);
    }
}

fn incomplete_log_marker(server: &Server) -> PathBuf {
    server.data_dir().join("member/incomplete-log")
}

/// Starts a server that must reject its database, and returns its log.
fn fail_to_open(server: &mut Server) -> String {
    server.respawn();
    let status = server.wait_exit(wait::TIMEOUT).expect("the start fails");
    assert!(!status.success());
    server.wait_for_log("failed to open database");
    server.log()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_database_does_not_overrule_an_older_log() {
    let mut cluster = with_an_older_log(own::etcd()).await;
    let server = &mut cluster.servers[2];
    let database = LargeDatabase::new(server);
    let wal = server.data_dir().join("member/wal");
    let before = files::state(&wal);
    database.corrupt();
    let log = fail_to_open(server);
    assert!(
        log.contains("restore consistentIndex"),
        "the scan was not deferred: {log}"
    );
    assert!(!incomplete_log_marker(server).exists());
    assert_eq!(files::state(&wal), before);

    database.repair();
    server.restart().unwrap();
    server.wait_for_log("the write-ahead log ends before the database");
    assert_eq!(value(server, "k").await.as_deref(), Some("19"));
}

/// A member that its database lists as the only voter votes despite an incomplete log.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_database_does_not_lift_the_ban_on_voting() {
    let mut server = Server::fresh(own::etcd());
    put(&mut clients(&server), "filler", &filler()).await;
    server.stop();
    let marker = incomplete_log_marker(&server);
    std::fs::write(&marker, "").unwrap();
    let database = LargeDatabase::new(&server);
    database.corrupt();
    fail_to_open(&mut server);
    assert!(marker.exists());

    database.repair();
    server.restart().unwrap();
    assert!(!marker.exists());
    assert_eq!(value(&server, "filler").await, Some(filler()));
}
