//! Failpoint tests under a checked load. The server panics at each failpoint, recovers after a
//! restart, and loses no acknowledged write. Operations that can fail return the injected error
//! message.
//!
//! Run them with `just failpoints`, because they need a separate server build. `STELE_LONG=1` runs
//! many repetitions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use primitives::Rng;
use testkit::checked::{CheckedLoad, Config};
use testkit::grpc::{Clients, WatchStream, watch_key};
use testkit::ports::Port;
use testkit::{Cluster, Server, own, wait};
use tokio::task::JoinHandle;

/// What makes a member reach a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// The checked load.
    Load,
    /// Starting the member.
    Start,
    /// A defragmentation.
    Defrag,
    /// A streaming range request.
    Stream,
    /// A lease time-to-live request to every member.
    Lease,
    /// Adding and removing a member.
    ConfChange,
    /// Another member restarts and reconnects.
    PeerRestart,
    /// The member lags so far that it receives a snapshot.
    Snapshot,
}

/// The role that a member needs to reach a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Any,
    Leader,
    Follower,
}

use Role::{Any, Follower, Leader};
use Trigger::{ConfChange, Defrag, Lease, Load, PeerRestart, Snapshot, Start, Stream};

/// All failpoints that can be set to panic.
const PANIC_FAILPOINTS: &[(&str, Trigger, Role)] = &[
    ("raftBeforeLeaderSend", Load, Leader),
    ("raftBeforeFollowerSend", Load, Follower),
    ("raftBeforeSaveSnap", Snapshot, Follower),
    ("raftAfterSaveSnap", Snapshot, Follower),
    ("raftBeforeSave", Load, Any),
    ("raftAfterSave", Load, Any),
    ("raftBeforeWALSaveSnaphot", Load, Any),
    ("walBeforeSync", Load, Any),
    ("walAfterSync", Load, Any),
    ("raftBeforeApplySnap", Snapshot, Follower),
    ("raftAfterApplySnap", Snapshot, Follower),
    ("raftAfterWALRelease", Snapshot, Follower),
    ("raftBeforeAdvance", Load, Any),
    ("snapDBRenameBeforeDirSync", Snapshot, Follower),
    ("applyBeforeOpenSnapshot", Snapshot, Follower),
    ("applyAfterOpenSnapshot", Snapshot, Follower),
    ("applyAfterRestoreKeys", Snapshot, Follower),
    ("beforeApplyOneEntryNormal", Load, Any),
    ("beforeApplyOneConfChange", ConfChange, Any),
    ("beforeCommit", Load, Any),
    ("afterCommit", Load, Any),
    ("commitBeforePreCommitHook", Load, Any),
    ("commitAfterPreCommitHook", Load, Any),
    ("beforeStartDBTxn", Load, Any),
    ("afterStartDBTxn", Load, Any),
    ("beforeWritebackBuf", Load, Any),
    ("afterWritebackBuf", Load, Any),
    ("compactBeforeCommitScheduledCompact", Load, Any),
    ("compactAfterCommitScheduledCompact", Load, Any),
    ("compactBeforeCommitBatch", Load, Any),
    ("compactAfterCommitBatch", Load, Any),
    ("compactAfterAcquiredBatchTxLock", Load, Any),
    ("compactBeforeSetFinishedCompact", Load, Any),
    ("compactAfterSetFinishedCompact", Load, Any),
    ("defragBeforeCopy", Defrag, Any),
    ("defragBeforeRename", Defrag, Any),
    ("beforeSendWatchResponse", Load, Any),
    ("beforeRangeStreamChunk", Stream, Any),
    ("beforeLookupWhenLeaseTimeToLive", Lease, Leader),
    ("beforeLookupWhenForwardLeaseTimeToLive", Lease, Leader),
    ("beforeServeHTTPLeaseRenew", Load, Leader),
    ("beforeCheckpointInLeaseRenew", Load, Leader),
    ("raftDropHeartbeat", Load, Any),
    ("afterIsMemberExist", PeerRestart, Any),
    ("beforePublishing", Start, Any),
    ("beforeSyncDataPages", Load, Any),
    ("beforeSyncMetaPage", Load, Any),
    ("beforeBucketPut", Load, Any),
    // Repeat these two with other triggers, because they leave the most partial state on disk.
    ("beforeSyncMetaPage", Defrag, Any),
    ("walBeforeSync", Start, Any),
];

/// Failpoints that make an operation return an error.
const ERROR_FAILPOINTS: [&str; 10] = [
    "snapDBDirSyncError",
    "defragOpenFileError",
    "defragdbFail",
    "beforeWriteMetaError",
    "lackOfDiskSpace",
    "resizeFileError",
    "mapError",
    "unmapError",
    "mlockError",
    "munlockError",
];

/// Returns whether a failpoint is unreachable in a single-member cluster.
fn needs_peers(name: &str, trigger: Trigger, role: Role) -> bool {
    let forwarded = [
        "beforeLookupWhenForwardLeaseTimeToLive",
        "beforeServeHTTPLeaseRenew",
        "raftDropHeartbeat",
    ];
    role == Follower || matches!(trigger, Snapshot | PeerRestart) || forwarded.contains(&name)
}

const ARGS: [&str; 3] = [
    "--snapshot-count=50",
    "--snapshot-catchup-entries=5",
    "--compaction-batch-limit=20",
];

/// Spawns a task that repeats the trigger until it is aborted.
fn provoke(cluster: &Cluster, at: usize, trigger: Trigger) -> JoinHandle<()> {
    let urls: Vec<String> = cluster.servers.iter().map(Server::url).collect();
    let unused_port = Port::reserve();
    tokio::spawn(async move {
        let all: Vec<Clients> = urls.iter().map(|url| Clients::new(url)).collect();
        let mut target = all[at].clone();
        loop {
            // Errors are ignored: the call fails once the failpoint has fired.
            match trigger {
                Defrag => {
                    let request = pb::DefragmentRequest {};
                    let _ = target.maintenance.defragment(request).await;
                }
                Stream => {
                    let request = pb::RangeRequest {
                        key: vec![0].into(),
                        range_end: vec![0].into(),
                        ..Default::default()
                    };
                    let _ = target.kv.range_stream(request).await;
                }
                Lease => {
                    for mut clients in all.clone() {
                        let _ = clients.time_to_live(4711).await;
                    }
                }
                ConfChange => {
                    for clients in all.clone() {
                        change_members(clients, unused_port.number()).await;
                    }
                }
                Load | Start | PeerRestart | Snapshot => {}
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
}

/// Adds a learner that never starts, and removes it.
async fn change_members(mut clients: Clients, port: u16) {
    let request = pb::MemberAddRequest {
        peer_urls: vec![format!("http://127.0.0.1:{port}")],
        is_learner: true,
    };
    let _ = clients.cluster.member_add(request).await;
    remove_learners(&mut clients).await;
}

/// Removes all learners. Returns the number of members before the removal, if the list request
/// succeeded.
async fn remove_learners(clients: &mut Clients) -> Option<usize> {
    let request = pb::MemberListRequest { linearizable: true };
    let list = clients.cluster.member_list(request).await.ok()?;
    let members = list.into_inner().members;
    for learner in members.iter().filter(|member| member.is_learner) {
        let request = pb::MemberRemoveRequest { id: learner.id };
        let _ = clients.cluster.member_remove(request).await;
    }
    Some(members.len())
}

/// Waits until a member has panicked at the failpoint `name`, and restarts it.
fn restart_after_panic(cluster: &mut Cluster, at: usize, name: &str) {
    let server = &mut cluster.servers[at];
    let status = server.wait_exit(wait::TIMEOUT);
    let status = status.unwrap_or_else(|| panic!("member {at} never reached {name}"));
    assert_eq!(status.code(), Some(2), "{name}: {status}");
    let last = format!("panic: failpoint panic: {name}");
    assert!(server.log().lines().any(|line| line == last), "{name}");
    server.set_env("GOFAIL_FAILPOINTS", "");
    server.respawn();
}

/// Restarts a member with the failpoint `name` set to panic.
fn start_with(cluster: &mut Cluster, at: usize, name: &str) {
    cluster.servers[at].kill();
    cluster.servers[at].set_env("GOFAIL_FAILPOINTS", &format!("{name}=panic"));
    cluster.servers[at].respawn();
}

/// Like `start_with`, but after the member has lagged enough to need a snapshot. Retries, because a
/// leader retains its log for 30 seconds after sending a snapshot, and members catch up from the
/// log meanwhile.
async fn get_snapshot(cluster: &mut Cluster, load: &CheckedLoad, at: usize, name: &str) {
    const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
    let start = Instant::now();
    while start.elapsed() < wait::TIMEOUT {
        cluster.servers[at].kill();
        load.wait_for_responses(600).await;
        start_with(cluster, at, name);
        let server = &mut cluster.servers[at];
        let exited = || wait::until(EXIT_TIMEOUT, || server.exited());
        if tokio::task::block_in_place(exited).is_some() {
            return;
        }
    }
}

/// Crashes a member at a failpoint and waits until it has recovered.
async fn crash_and_recover(
    cluster: &mut Cluster,
    load: &CheckedLoad,
    at: usize,
    (name, trigger): (&str, Trigger),
) {
    let start = Instant::now();
    match trigger {
        Start => start_with(cluster, at, name),
        Snapshot => get_snapshot(cluster, load, at, name).await,
        _ => cluster.servers[at].failpoints().set(name, "panic"),
    }
    let other = (at + 1) % cluster.servers.len();
    if trigger == PeerRestart {
        cluster.servers[other].respawn();
    }
    let provoking = provoke(cluster, at, trigger);
    tokio::task::block_in_place(|| {
        restart_after_panic(cluster, at, name);
        for at in [at, other] {
            let ready = cluster.servers[at].wait_ready();
            ready.unwrap_or_else(|error| panic!("after {name}: {error}"));
        }
    });
    provoking.abort();
    load.wait_for_responses(50).await;
    let took = start.elapsed().as_secs_f64();
    println!("member {at} panicked at {name} and recovered after {took:.1} s");
}

fn start(members: usize) -> Cluster {
    let binary = own::etcd_with_failpoints();
    Cluster::start_with(&vec![binary; members], &ARGS, testkit::Builder::failpoints)
}

/// Removes any learner that the last membership change left behind.
async fn wait_for_only_voters(cluster: &Cluster) {
    let start = Instant::now();
    let mut clients = Clients::new(&cluster.servers[0].url());
    while remove_learners(&mut clients).await != Some(cluster.servers.len()) {
        assert!(start.elapsed() < wait::TIMEOUT, "a learner remains");
    }
}

/// Returns the failpoints to test: each once, followed in long mode by many random repetitions.
fn plan(single_member: bool) -> Vec<(&'static str, Trigger, Role)> {
    let possible = PANIC_FAILPOINTS
        .iter()
        .filter(|(name, trigger, role)| !single_member || !needs_peers(name, *trigger, *role));
    let mut plan: Vec<_> = possible.copied().collect();
    if std::env::var_os("STELE_LONG").is_some() {
        let mut rng = Rng::new(u64::from(std::process::id()));
        let once = plan.clone();
        plan.extend((0..40 * once.len()).map(|_| once[rng.below(once.len())]));
    }
    plan
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn single_member_recovers_from_panic_at_each_failpoint() {
    let mut cluster = start(1);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for (name, trigger, _) in plan(true) {
        crash_and_recover(&mut cluster, &load, 0, (name, trigger)).await;
    }
    load.stop().await.assert_valid();
    wait_for_only_voters(&cluster).await;
    let before = cluster.hashes().await;
    cluster.servers[0].restart().unwrap();
    assert_eq!(cluster.hashes().await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn three_members_recover_from_panic_at_each_failpoint() {
    let mut cluster = start(3);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    for (index, (name, trigger, role)) in plan(false).into_iter().enumerate() {
        let leader = cluster.leader().await;
        let at = match role {
            Any => index % 3,
            Leader => leader,
            Follower => (leader + 1 + index % 2) % 3,
        };
        crash_and_recover(&mut cluster, &load, at, (name, trigger)).await;
    }
    load.stop().await.assert_valid();
    wait_for_only_voters(&cluster).await;
    cluster.assert_same_history().await;
}

/// The server lists exactly the failpoints that this file tests.
#[test]
#[ignore = "needs the failpoint build: just failpoints"]
fn every_failpoint_is_listed_and_tested() {
    let cluster = start(1);
    let listed = cluster.servers[0].failpoints().names();
    let tried = PANIC_FAILPOINTS
        .iter()
        .map(|(name, ..)| *name)
        .chain(ERROR_FAILPOINTS);
    let tried: BTreeSet<&str> = tried.collect();
    let listed: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    assert_eq!(listed, tried);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn keys_keep_their_permissions_while_a_snapshot_is_installed() {
    super::outdated_permissions::assert_at_failpoints().await;
}

fn builder() -> testkit::Builder {
    Server::builder(own::etcd_with_failpoints()).failpoints()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn failed_defragmentation_reports_error_and_keeps_data() {
    let server = builder().start().unwrap();
    let mut clients = Clients::new(&server.url());
    clients.put("a", "1").await.unwrap();
    for name in ["defragOpenFileError", "defragdbFail"] {
        server
            .failpoints()
            .set(name, "return(\"some random error\")");
        let request = pb::DefragmentRequest {};
        let error = clients.maintenance.defragment(request).await.unwrap_err();
        assert!(error.message().contains("some random error"), "{error:?}");
        assert_eq!(server.failpoints().count(name), 1);
        server.failpoints().clear(name);
        clients.maintenance.defragment(request).await.unwrap();
        assert_eq!(clients.get("a", 0).await.unwrap().0.unwrap().value, "1");
    }
}

/// Writes until the server exits. Returns the number of the last acknowledged write.
async fn write_until_exit(server: &mut Server) -> Option<usize> {
    let mut clients = Clients::new(&server.url());
    let mut last = None;
    let start = Instant::now();
    for number in 0.. {
        let value = format!("{number:08}{}", "v".repeat(1 << 20));
        if clients.put("key", &value).await.is_ok() {
            last = Some(number);
        }
        if server.wait_exit(Duration::from_millis(20)).is_some() {
            return last;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "the server did not exit");
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn database_write_error_stops_member_without_data_loss() {
    for name in ["beforeWriteMetaError", "lackOfDiskSpace", "resizeFileError"] {
        let mut server = builder().start().unwrap();
        server
            .failpoints()
            .set(name, "return(\"some random error\")");
        let last = write_until_exit(&mut server).await;
        let log = server.log();
        assert!(log.contains("failed to commit tx"), "{name}: {log}");
        assert!(log.contains("some random error"), "{name}");
        server.restart().unwrap();
        let (kv, _) = Clients::new(&server.url()).get("key", 0).await.unwrap();
        let stored = kv.map(|kv| kv.value[..8].to_vec());
        let stored = stored.map(|digits| String::from_utf8(digits).unwrap().parse().unwrap());
        assert!(stored >= last, "{name}: {stored:?} after {last:?}");
    }
}

#[test]
#[ignore = "needs the failpoint build: just failpoints"]
fn mmap_or_mlock_error_prevents_start() {
    for name in ["mapError", "unmapError", "mlockError", "munlockError"] {
        let terms = format!("{name}=return(\"some random error\")");
        let start = builder()
            .env("GOFAIL_FAILPOINTS", &terms)
            .arg("--memory-mlock");
        let error = start.start().unwrap_err().to_string();
        assert!(error.contains("some random error"), "{name}: {error}");
    }
}

/// Watch responses that sleep for an hour at a failpoint do not block other clients.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn sleeping_failpoint_does_not_block_other_clients() {
    let server = builder().start().unwrap();
    let mut clients = Clients::new(&server.url());
    let mut streams = Vec::new();
    for _ in 0..8 {
        let watch = WatchStream::open(&clients, watch_key("a", 0)).await;
        streams.push(watch.unwrap());
    }
    for stream in &mut streams {
        assert!(stream.expect().await.created);
    }
    let failpoints = server.failpoints();
    failpoints.set("beforeSendWatchResponse", "sleep(\"1h\")");
    clients.put("a", "1").await.unwrap();
    let timeout = wait::TIMEOUT;
    wait::until(timeout, || {
        (failpoints.count("beforeSendWatchResponse") == 8).then_some(())
    })
    .expect("all watches are blocked");
    for number in 0..100 {
        // Use new connections, to reach every frontend thread.
        let mut clients = Clients::new(&server.url());
        let value = number.to_string();
        let put = clients.put("b", &value);
        tokio::time::timeout(timeout, put).await.unwrap().unwrap();
    }
}

/// Without an error, the client would keep its stream to this member until its lease expires.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn renewal_times_out_while_the_consensus_thread_is_blocked() {
    let cluster = start(3);
    let leader = &cluster.servers[cluster.leader().await];
    let mut clients = Clients::new(&leader.url());
    clients.grant(1, 1000).await.unwrap();
    let failpoints = leader.failpoints();
    failpoints.set("raftBeforeSave", "sleep(\"1h\")");
    wait::until(wait::TIMEOUT, || {
        (failpoints.count("raftBeforeSave") > 0).then_some(())
    })
    .expect("the leader is blocked");
    let renewal = async {
        // Renewals succeed until the last round is two election timeouts old.
        loop {
            if let Err(status) = super::leadership::renew(clients.clone(), 1).await {
                break status;
            }
        }
    };
    let result = tokio::time::timeout(wait::TIMEOUT, renewal).await;
    let status = result.expect("a renewal fails");
    assert_eq!(status.message(), "etcdserver: request timed out");
}

/// Starts three members, and restarts a follower with the failpoint `terms` once it needs a
/// snapshot. Returns that follower's index.
async fn follower_needs_snapshot(terms: &str) -> (Cluster, usize) {
    let mut cluster = start(3);
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    cluster.servers[late].kill();
    let mut clients = Clients::new(&cluster.servers[leader].url());
    for number in 0..200 {
        clients.put("key", &number.to_string()).await.unwrap();
    }
    cluster.servers[late].set_env("GOFAIL_FAILPOINTS", terms);
    cluster.servers[late].respawn();
    (cluster, late)
}

/// The retries find the file of the first attempt, and must fail too until its name is durable.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn snapshot_is_rejected_until_its_directory_can_be_synced() {
    const NAME: &str = "snapDBDirSyncError";
    let terms = format!("{NAME}=return(\"some random error\")");
    let (mut cluster, late) = follower_needs_snapshot(&terms).await;
    let server = &mut cluster.servers[late];
    let log = server.wait_for_log("failed to save incoming database snapshot");
    assert!(log.contains("some random error"), "{log}");
    let is_retried = || (server.failpoints().count(NAME) > 1).then_some(());
    wait::until(wait::TIMEOUT, is_retried).expect("the leader retries");
    assert!(!server.log().contains("received and saved database"));
    server.failpoints().clear(NAME);
    server.wait_ready().unwrap();
    server.wait_for_log("applied snapshot");
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn member_killed_before_snapshot_directory_sync_gets_another_snapshot() {
    let terms = "snapDBRenameBeforeDirSync=sleep(\"1h\")";
    let (mut cluster, late) = follower_needs_snapshot(terms).await;
    let server = &mut cluster.servers[late];
    let renamed = || {
        let files = std::fs::read_dir(server.data_dir().join("member/snap")).ok()?;
        let mut names = files.flatten().map(|file| file.file_name());
        names.find(|name| name.to_string_lossy().ends_with(".snap.db"))
    };
    wait::until(wait::TIMEOUT, renamed).expect("the database is renamed");
    server.kill();
    assert!(!server.log().contains("received and saved database"));
    server.set_env("GOFAIL_FAILPOINTS", "");
    server.restart().unwrap();
    server.wait_for_log("applied snapshot");
    cluster.assert_same_history().await;
}

/// etcd issue 18055: a second snapshot arrived while the first was waiting to be applied, and the
/// first one's database file was removed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the failpoint build: just failpoints"]
async fn issue_18055_second_snapshot_arrives_before_first_is_applied() {
    let args = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    let binary = own::etcd_with_failpoints();
    let mut cluster = Cluster::start_with(&vec![binary; 3], &args, testkit::Builder::failpoints);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    let late = (cluster.leader().await + 1) % 3;
    let received = |server: &Server| server.log().matches("received and saved database").count();
    let terms = "applyBeforeOpenSnapshot=1*sleep(\"50s\")";
    cluster.servers[late].set_env("GOFAIL_FAILPOINTS", terms);
    // A leader that has recently sent a snapshot retains its log, and the member catches up from
    // that. Retry in that case.
    let first_attempt = Instant::now();
    let start = loop {
        let server = &mut cluster.servers[late];
        server.kill();
        load.wait_for_responses(300).await;
        server.respawn();
        let start = Instant::now();
        while received(server) == 0 && !server.log().contains("ready to serve client requests") {
            assert!(
                start.elapsed() < wait::TIMEOUT,
                "the member does not catch up"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if received(server) > 0 {
            break start;
        }
        let is_in_time = first_attempt.elapsed() < wait::TIMEOUT;
        assert!(is_in_time, "no snapshot arrived");
    };
    load.wait_for_responses(200).await;
    // Pause the member until the leader has compacted its log, which it retains for 30 seconds
    // after a snapshot.
    cluster.servers[late].pause();
    tokio::time::sleep(Duration::from_secs(32)).await;
    load.wait_for_responses(200).await;
    cluster.servers[late].resume();
    while received(&cluster.servers[late]) < 2 {
        assert!(
            start.elapsed() < wait::TIMEOUT,
            "no second snapshot arrived"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.servers[late].wait_ready().unwrap();
    let log = cluster.servers[late].wait_for_log("applied snapshot");
    let first = log.find("applied snapshot").unwrap();
    let before = log[..first].matches("received and saved database").count();
    assert!(before > 1, "the second snapshot arrived too late");
    load.wait_for_responses(200).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}
