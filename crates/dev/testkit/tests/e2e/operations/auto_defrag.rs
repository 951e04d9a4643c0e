//! `--auto-defrag`: when members rewrite their files, NOSPACE recovery, and the growth warning.
//! Also `--auto-compact-on-nospace`, whose elections and restarts the simulator covers.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::inject::tmpfs::Tmpfs;
use testkit::{Cluster, Server, Version, interop, need, own, wait};

use super::{json, retry};

const FLAGS: [&str; 2] = ["--auto-defrag", "--auto-defrag-interval=100ms"];
const SMALL_QUOTA: &str = "--quota-backend-bytes=4194304";
/// No election disturbs the order of the members on a busy machine.
const SLOW_ELECTIONS: &str = "--election-timeout=3000";
const STARTED: &str = "starting automatic defragmentation";
const FINISHED: &str = "finished automatic defragmentation";
const COMPACTED: &str = "compacted the history to end the NOSPACE alarm";
const VALUE_BYTES: usize = 100_000;

/// Writes `count` large values below `prefix`. Returns `false` once the quota is exceeded.
async fn fill(server: &Server, prefix: &str, count: usize) -> bool {
    let mut clients = Clients::new(&server.url());
    let start = Instant::now();
    for number in 0..count {
        let key = format!("{prefix}{number}");
        while let Err(error) = clients.put(&key, &"x".repeat(VALUE_BYTES)).await {
            if error.message().contains("database space exceeded") {
                return false;
            }
            assert!(start.elapsed() < wait::TIMEOUT, "{error}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    true
}

/// Deletes everything below `prefix`, and compacts at the current revision.
async fn clear(server: &Server, prefix: &str) {
    let mut clients = Clients::new(&server.url());
    clients.flush_to_disk().await.unwrap();
    retry(
        &server.etcdctl(own::etcdctl()),
        &["del", prefix, "--prefix"],
    );
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
}

fn size(server: &Server) -> u64 {
    let status = json(&server.etcdctl(own::etcdctl()), &["endpoint", "status"]);
    status[0]["Status"]["dbSize"].as_u64().unwrap()
}

/// Returns the time of the first log line with this message, which sorts as text.
fn logged_at(server: &Server, message: &str) -> String {
    let log = server.wait_for_log(message);
    let line = log.lines().find(|line| line.contains(message)).unwrap();
    let line: serde_json::Value = serde_json::from_str(line).unwrap();
    line["ts"].as_str().unwrap().to_owned()
}

fn wait_until_disarmed(server: &Server) {
    let etcdctl = server.etcdctl(own::etcdctl());
    retry(&etcdctl, &["put", "after", "recovery"]);
    let is_disarmed = || etcdctl.ok(&["alarm", "list"]).is_empty().then_some(());
    wait::until(wait::TIMEOUT, is_disarmed).expect("the alarm is disarmed");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_wait_for_all_voters_then_take_turns_with_the_leader_last() {
    let args = [&FLAGS[..], &[SLOW_ELECTIONS]].concat();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let absent = (leader + 2) % 3;
    assert!(fill(&cluster.servers[leader], "/blobs/", 30).await);
    cluster.assert_same_history().await;
    cluster.servers[absent].stop();
    clear(&cluster.servers[leader], "/blobs/").await;
    for member in [leader, follower] {
        let log = cluster.servers[member].wait_for_log("did not confirm that it is caught up");
        assert!(!log.contains(STARTED), "{log}");
    }

    cluster.servers[absent].restart().unwrap();
    let times =
        |member: usize| [STARTED, FINISHED].map(|line| logged_at(&cluster.servers[member], line));
    let mut turns = [leader, follower, absent].map(|member| (times(member), member));
    turns.sort();
    assert!(
        turns.windows(2).all(|two| two[0].0[1] <= two[1].0[0]),
        "{turns:?}"
    );
    // The restarted member has forgotten its peak, so it may become due after the leader's turn.
    let position = |member| turns.iter().position(|turn| turn.1 == member);
    assert!(position(follower) < position(leader), "{turns:?}");
    for server in &cluster.servers {
        assert!(size(server) < 1 << 20);
    }
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn space_that_is_reused_between_compactions_is_kept() {
    // Only compactions make the peaks expire within this test, not time.
    let builder =
        Server::builder(own::etcd()).args(&["--auto-defrag", "--auto-defrag-interval=4s"]);
    let server = builder.start().unwrap();
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(5) {
        assert!(fill(&server, "/churn/", 30).await);
        clear(&server, "/churn/").await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    assert!(size(&server) > 3_000_000);
    assert!(!server.log().contains(STARTED));

    for _ in 0..3 {
        assert!(fill(&server, "/churn/", 1).await);
        clear(&server, "/churn/").await;
    }
    server.wait_for_log(FINISHED);
    assert!(size(&server) < 1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn nospace_recovery_needs_no_more_disk_space_than_a_manual_one() {
    // The volume is smaller than the usual reserve, and does not hold the WAL.
    let volume = need!(Tmpfs::mount(64));
    let log = tempfile::tempdir().unwrap();
    let server = Server::builder(own::etcd())
        .data_dir(volume.path().join("data"))
        .arg(format!("--wal-dir={}/wal", log.path().display()))
        .args(&FLAGS)
        .arg(SMALL_QUOTA)
        .start()
        .unwrap();
    assert!(!fill(&server, "/jobs/", 10_000).await);
    let is_full = "is not below 90% of its quota";
    write_until(&server, |round| format!("/jobs/{round}-"), is_full).await;
    clear(&server, "/jobs/").await;
    server.wait_for_log(FINISHED);
    wait_until_disarmed(&server);
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_warns_of_growth_and_recovers_from_nospace() {
    let server = Server::builder(own::etcd())
        .args(&FLAGS)
        .arg(SMALL_QUOTA)
        .start()
        .unwrap();
    let start = Instant::now();
    for round in 0.. {
        assert!(fill(&server, &format!("/jobs/results/{round}-"), 1).await);
        tokio::time::sleep(Duration::from_millis(300)).await;
        if server
            .log()
            .contains(r#""growing-prefix":"/jobs/results/""#)
        {
            break;
        }
        assert!(start.elapsed() < wait::TIMEOUT);
    }
    assert!(!fill(&server, "/jobs/", 10_000).await);
    server.wait_for_log("is not below 90% of its quota");
    clear(&server, "/jobs/").await;
    wait_until_disarmed(&server);
    assert!(size(&server) < 1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn nospace_stays_until_the_etcd_member_has_room_too() {
    let real = need!(interop::etcd(Version::V37));
    // etcd ignores variables that it does not know.
    let flags = |builder: testkit::Builder| {
        builder
            .env("ETCD_AUTO_DEFRAG", "true")
            .env("ETCD_AUTO_DEFRAG_INTERVAL", "100ms")
    };
    let cluster = Cluster::start_with(&[real, own::etcd(), own::etcd()], &[SMALL_QUOTA], flags);
    cluster.move_leader(0).await;
    let [etcd, first, second] = &cluster.servers[..] else {
        unreachable!()
    };
    // This fills 90% of the quota. The holes in etcd's file may raise the alarm already.
    fill(first, "/jobs/", 38).await;
    cluster.assert_same_history().await;
    for server in [etcd, first, second] {
        Clients::new(&server.url()).flush_to_disk().await.unwrap();
    }
    let too_large = Clients::new(&etcd.url())
        .put("/jobs/last", &"x".repeat(1_000_000))
        .await;
    assert!(
        too_large
            .unwrap_err()
            .message()
            .contains("database space exceeded")
    );
    clear(etcd, "/jobs/").await;
    first.wait_for_log(FINISHED);
    second.wait_for_log(FINISHED);
    first.wait_for_log(&format!(
        "member {:x} is not below 90%",
        cluster.member_id(0).await
    ));
    assert!(!etcd.log().contains("defragment"));
    assert!(
        first
            .etcdctl(own::etcdctl())
            .ok(&["alarm", "list"])
            .contains("NOSPACE")
    );

    retry(&etcd.etcdctl(own::etcdctl()), &["defrag"]);
    wait_until_disarmed(first);
}

/// The download would keep the old file on the disk, next to a new one that grows again.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_download_postpones_the_rewrite() {
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    assert!(fill(&server, "/blobs/", 100).await);
    let mut clients = Clients::new(&server.url());
    let request = api::etcdserverpb::SnapshotRequest {};
    let mut download = clients
        .maintenance
        .snapshot(request)
        .await
        .unwrap()
        .into_inner();
    download.message().await.unwrap();
    let rewrites = server.log().matches(FINISHED).count();
    // The download pins the pages of the first values, so more are needed to leave free ones.
    assert!(fill(&server, "/blobs/", 200).await);
    clear(&server, "/blobs/").await;
    server.wait_for_log("another reader has the file open");
    assert_eq!(server.log().matches(FINISHED).count(), rewrites);

    while download.message().await.unwrap().is_some() {}
    assert!(fill(&server, "/small/", 1).await);
    let has_shrunk = || (size(&server) < 5 << 20).then_some(());
    wait::until(wait::TIMEOUT, has_shrunk).expect("the file is rewritten");
}

fn compacting(retention: &str) -> testkit::Builder {
    let builder = Server::builder(own::etcd()).args(&FLAGS).arg(SMALL_QUOTA);
    builder.arg(format!("--auto-compact-on-nospace={retention}"))
}

/// Writes below `prefix(round)` until the server logs `message`. The first alarm may not do,
/// because a defragmentation alone can end it.
async fn write_until(server: &Server, prefix: fn(u32) -> String, message: &str) {
    let start = Instant::now();
    let mut round = 0;
    while !server.log().contains(message) {
        assert!(start.elapsed() < 2 * wait::TIMEOUT, "no {message:?}");
        if !fill(server, &prefix(round), 1).await {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        round += 1;
    }
}

async fn churn_until(server: &Server, message: &str) {
    write_until(server, |_| "/busy".to_owned(), message).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_that_an_earlier_compaction_thinned_out_are_rewritten() {
    let server = compacting("1h").start().unwrap();
    let mut clients = Clients::new(&server.url());
    let mut revision = 0;
    for number in 0..600 {
        // A page with fewer live bytes would be merged with its neighbor.
        for prefix in ["a", "b", "c"] {
            let key = format!("/{prefix}/{number}");
            clients.put(&key, &"x".repeat(600)).await.unwrap();
        }
        revision = clients.put("/busy", &"x".repeat(1550)).await.unwrap();
    }
    clients.flush_to_disk().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    // These fit only once the pages are full again.
    for round in 0..21 {
        if !fill(&server, &format!("/new/{round}-"), 1).await {
            wait_until_disarmed(&server);
        }
        clients.flush_to_disk().await.unwrap();
    }
    server.wait_for_log(FINISHED);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_only_once_that_ends_the_alarm() {
    let server = compacting("200ms").start().unwrap();
    let mut clients = Clients::new(&server.url());
    let first = clients.put("kept", "old").await.unwrap();
    clients.put("kept", "new").await.unwrap();
    write_until(
        &server,
        |round| format!("/live/{round}-"),
        "would still use about",
    )
    .await;
    clients.get("kept", first).await.unwrap();

    let etcdctl = server.etcdctl(own::etcdctl());
    retry(&etcdctl, &["del", "/live/", "--prefix"]);
    wait_until_disarmed(&server);
    clients.get("kept", first).await.unwrap_err();
    assert_eq!(etcdctl.ok(&["get", "kept"]), "kept\nnew\n");
}

/// Restarts the member with both flags and a quota of which its file takes `percent`, and raises the alarm.
async fn run_full(server: &mut Server, percent: u64) -> Clients {
    Clients::new(&server.url()).flush_to_disk().await.unwrap();
    server.etcdctl(own::etcdctl()).ok(&["defrag"]);
    let quota = format!("--quota-backend-bytes={}", size(server) * 100 / percent);
    for flag in [FLAGS[0], FLAGS[1], &quota, "--auto-compact-on-nospace=1s"] {
        server.add_arg(flag);
    }
    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: 1,
        alarm: pb::AlarmType::Nospace as i32,
    };
    clients.maintenance.alarm(alarm).await.unwrap();
    clients
}

/// The old versions have a twelfth of the bytes, but take more than an eighth of the pages.
#[tokio::test(flavor = "multi_thread")]
async fn history_that_packs_worse_than_the_live_keys_is_compacted() {
    let mut server = Server::builder(own::etcd()).start().unwrap();
    assert!(fill(&server, "/live/", 30).await);
    let mut clients = Clients::new(&server.url());
    for _ in 0..130 {
        clients.put("busy", &"x".repeat(2100)).await.unwrap();
    }
    run_full(&mut server, 100).await;
    wait_until_disarmed(&server);
    server.wait_for_log(COMPACTED);
}

/// Deletes a role of `bytes` after the alarm's first defragmentation, and waits for the recovery. Roles,
/// like leases, free their pages without a compaction.
async fn recover_after_deleting_a_role(server: &mut Server, bytes: usize) {
    assert!(fill(server, "/live/", 30).await);
    let mut auth = Clients::new(&server.url()).auth;
    let name = || "large".to_owned();
    let addition = pb::AuthRoleAddRequest { name: name() };
    auth.role_add(addition).await.unwrap();
    let permission = api::authpb::Permission {
        key: "x".repeat(bytes).into(),
        ..Default::default()
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: name(),
        perm: Some(permission),
    };
    auth.role_grant_permission(grant).await.unwrap();
    let mut clients = run_full(server, 95).await;
    server.wait_for_log(FINISHED);
    let deletion = pb::AuthRoleDeleteRequest { role: name() };
    clients.auth.role_delete(deletion).await.unwrap();
    wait_until_disarmed(server);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_rewritten_again_after_other_data_is_deleted() {
    let mut server = Server::builder(own::etcd()).start().unwrap();
    recover_after_deleting_a_role(&mut server, 1_400_000).await;
    assert!(!server.log().contains(COMPACTED));
}

/// Only 82% of the quota is in use, but the free pages are too few for a second rewrite.
#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_if_a_rewritten_file_keeps_the_alarm() {
    let mut server = Server::builder(own::etcd()).start().unwrap();
    let mut clients = Clients::new(&server.url());
    clients.put("busy", "old").await.unwrap();
    clients.put("busy", "new").await.unwrap();
    recover_after_deleting_a_role(&mut server, 500_000).await;
    server.wait_for_log(COMPACTED);
}

/// No periodic check falls within this test.
#[tokio::test(flavor = "multi_thread")]
async fn the_recovery_starts_at_the_alarm_and_waits_for_no_interval() {
    let args = [
        "--auto-defrag",
        "--auto-defrag-interval=1h",
        "--auto-compact-on-nospace=200ms",
        SMALL_QUOTA,
        SLOW_ELECTIONS,
    ];
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    let server = &cluster.servers[cluster.leader().await];
    let has_rewritten = |server: &Server| server.log().contains(FINISHED);
    while !cluster.servers.iter().all(has_rewritten) {
        while fill(server, "/busy", 1).await {}
        wait_until_disarmed(server);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recent_history_outlasts_the_alarm() {
    let server = compacting("1h").start().unwrap();
    churn_until(&server, "no history is known to be older").await;
    Clients::new(&server.url()).get("/busy0", 2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_catches_up_before_the_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("--backup-url=file://{}", dir.path().display());
    let server = compacting("200ms")
        .args(&[&url, "--backup-interval=1h", crate::backups::PLAINTEXT])
        .start()
        .unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    retry(&etcdctl, &["backup", "now"]);
    churn_until(&server, COMPACTED).await;
    wait_until_disarmed(&server);
    retry(&etcdctl, &["backup", "now"]);
    let status = json(&etcdctl, &["backup", "status"]);
    assert_eq!(status["gaps"], 0, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_backup_only_delays_the_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    std::fs::create_dir(&store).unwrap();
    let url = format!("--backup-url=file://{}", store.display());
    let server = compacting("200ms")
        .args(&[&url, "--backup-interval=1h", crate::backups::PLAINTEXT])
        .start()
        .unwrap();
    retry(&server.etcdctl(own::etcdctl()), &["backup", "now"]);
    std::fs::rename(&store, dir.path().join("moved")).unwrap();
    std::fs::write(&store, "not a directory").unwrap();
    churn_until(&server, "compacting before the backup has caught up").await;
    wait_until_disarmed(&server);
}
