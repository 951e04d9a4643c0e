//! A server built with failpoints, under a checked load: it panics at each of them, goes on after a restart, and nothing
//! that was acknowledged is lost. Steps that can fail do so with the text they are given.
//!
//! `just failpoints` runs them: the server they need is built for them alone. `STELE_LONG=1` plays many rounds.

#![allow(clippy::disallowed_methods)]

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::checked::{Checked, Config};
use testkit::grpc::{Clients, WatchStream, watch_key};
use testkit::ports::Port;
use testkit::rng::Rng;
use testkit::{Cluster, Server, own, wait};
use tokio::task::JoinHandle;

/// How a member is made to pass a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// The load does it.
    Load,
    /// It is started.
    Start,
    /// It is defragmented.
    Defrag,
    /// It is asked for a list in chunks.
    Stream,
    /// All members are asked for a lease.
    Lease,
    /// A member is added and removed.
    Change,
    /// Another member is restarted, and connects.
    Neighbour,
    /// It was away for so long that it gets a snapshot.
    Snapshot,
}

/// Which member passes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    Any,
    Leader,
    Follower,
}

use Way::{Change, Defrag, Lease, Load, Neighbour, Snapshot, Start, Stream};
use Who::{Any, Follower, Leader};

/// All failpoints that a panic can be set to.
const PASSED: &[(&str, Way, Who)] = &[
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
    ("raftAfterWALRelease", Load, Any),
    ("raftBeforeAdvance", Load, Any),
    ("applyBeforeOpenSnapshot", Snapshot, Follower),
    ("applyAfterOpenSnapshot", Snapshot, Follower),
    ("beforeApplyOneEntryNormal", Load, Any),
    ("beforeApplyOneConfChange", Change, Any),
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
    ("afterIsMemberExist", Neighbour, Any),
    ("beforePublishing", Start, Any),
    ("beforeSyncDataPages", Load, Any),
    ("beforeSyncMetaPage", Load, Any),
    ("beforeBucketPut", Load, Any),
    // Both once more, since these leave most behind.
    ("beforeSyncMetaPage", Defrag, Any),
    ("walBeforeSync", Start, Any),
];

/// Those that make a step fail.
const TEXTS: [&str; 9] = [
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

/// Those that a member without others never passes.
fn needs_others(name: &str, way: Way, who: Who) -> bool {
    let forwarded = [
        "beforeLookupWhenForwardLeaseTimeToLive",
        "beforeServeHTTPLeaseRenew",
        "raftDropHeartbeat",
    ];
    who == Follower || matches!(way, Snapshot | Neighbour) || forwarded.contains(&name)
}

const ARGS: [&str; 3] = [
    "--snapshot-count=50",
    "--snapshot-catchup-entries=5",
    "--compaction-batch-limit=20",
];

/// Goes on provoking until it is aborted.
fn provoke(cluster: &Cluster, at: usize, way: Way) -> JoinHandle<()> {
    let urls: Vec<String> = cluster.servers.iter().map(Server::url).collect();
    let nobody = Port::reserve();
    tokio::spawn(async move {
        let all: Vec<Clients> = urls.iter().map(|url| Clients::new(url)).collect();
        let mut one = all[at].clone();
        loop {
            // It fails as soon as it has worked.
            match way {
                Defrag => {
                    let request = pb::DefragmentRequest {};
                    let _ = one.maintenance.defragment(request).await;
                }
                Stream => {
                    let request = pb::RangeRequest {
                        key: vec![0].into(),
                        range_end: vec![0].into(),
                        ..Default::default()
                    };
                    let _ = one.kv.range_stream(request).await;
                }
                Lease => {
                    for mut clients in all.clone() {
                        let _ = clients.time_to_live(4711).await;
                    }
                }
                Change => {
                    for clients in all.clone() {
                        change_members(clients, nobody.number()).await;
                    }
                }
                Load | Start | Neighbour | Snapshot => {}
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
}

/// Adds a learner that never comes, and removes it.
async fn change_members(mut clients: Clients, port: u16) {
    let request = pb::MemberAddRequest {
        peer_urls: vec![format!("http://127.0.0.1:{port}")],
        is_learner: true,
    };
    let _ = clients.cluster.member_add(request).await;
    remove_learners(&mut clients).await;
}

/// Removes what is no voter; how many members there were, if that is known.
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

/// Waits until a member has ended by this failpoint, and starts it again.
fn buried(cluster: &mut Cluster, at: usize, name: &str) {
    let server = &mut cluster.servers[at];
    let status = server.wait_exit(wait::PATIENCE);
    let status = status.unwrap_or_else(|| panic!("member {at} never passes {name}"));
    assert_eq!(status.code(), Some(2), "{name}: {status}");
    let last = format!("panic: failpoint panic: {name}");
    assert!(server.log().lines().any(|line| line == last), "{name}");
    server.set_env("GOFAIL_FAILPOINTS", "");
    server.start_again();
}

/// Starts a member again with a failpoint that panics.
fn start_with(cluster: &mut Cluster, at: usize, name: &str) {
    cluster.servers[at].kill();
    cluster.servers[at].set_env("GOFAIL_FAILPOINTS", &format!("{name}=panic"));
    cluster.servers[at].start_again();
}

/// The same after it was away for long. A leader keeps its log for half a minute after it has sent a snapshot; until then members
/// come back without one.
async fn get_snapshot(cluster: &mut Cluster, load: &Checked, at: usize, name: &str) {
    const COMES_BACK: Duration = Duration::from_secs(5);
    let start = Instant::now();
    while start.elapsed() < wait::PATIENCE {
        cluster.servers[at].kill();
        load.go_on(600).await;
        start_with(cluster, at, name);
        let server = &mut cluster.servers[at];
        let ended = || wait::until(COMES_BACK, || server.exited());
        if tokio::task::block_in_place(ended).is_some() {
            return;
        }
    }
}

/// A member dies at a failpoint, and comes back.
async fn die(cluster: &mut Cluster, load: &Checked, at: usize, (name, way): (&str, Way)) {
    let start = Instant::now();
    match way {
        Start => start_with(cluster, at, name),
        Snapshot => get_snapshot(cluster, load, at, name).await,
        _ => cluster.servers[at].failpoints().set(name, "panic"),
    }
    let other = (at + 1) % cluster.servers.len();
    if way == Neighbour {
        cluster.servers[other].start_again();
    }
    let provoking = provoke(cluster, at, way);
    tokio::task::block_in_place(|| {
        buried(cluster, at, name);
        for at in [at, other] {
            let ready = cluster.servers[at].wait_ready();
            ready.unwrap_or_else(|error| panic!("after {name}: {error}"));
        }
    });
    provoking.abort();
    load.go_on(50).await;
    let took = start.elapsed().as_secs_f64();
    println!("member {at} died at {name} and is back after {took:.1} s");
}

fn start(members: usize) -> Cluster {
    let program = own::etcd_with_failpoints();
    Cluster::start_as(&vec![program; members], &ARGS, testkit::Builder::failpoints)
}

/// The learner that was added last may still be there.
async fn only_voters(cluster: &Cluster) {
    let start = Instant::now();
    let mut clients = Clients::new(&cluster.servers[0].url());
    while remove_learners(&mut clients).await != Some(cluster.servers.len()) {
        assert!(start.elapsed() < wait::PATIENCE, "a learner stays");
    }
}

/// The failpoints of one round: all, in long mode many times over in any order.
fn plan(alone: bool) -> Vec<(&'static str, Way, Who)> {
    let possible = PASSED
        .iter()
        .filter(|(name, way, who)| !alone || !needs_others(name, *way, *who));
    let mut plan: Vec<_> = possible.copied().collect();
    if std::env::var_os("STELE_LONG").is_some() {
        let mut rng = Rng::new(u64::from(std::process::id()));
        let once = plan.clone();
        plan.extend((0..40 * once.len()).map(|_| once[rng.below(once.len())]));
    }
    plan
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn a_lone_member_panics_at_each_failpoint() {
    let mut cluster = start(1);
    let load = Checked::start(&cluster, Config::default()).await;
    load.go_on(200).await;
    for (name, way, _) in plan(true) {
        die(&mut cluster, &load, 0, (name, way)).await;
    }
    load.stop().await.assert_right();
    only_voters(&cluster).await;
    let before = cluster.hashes().await;
    cluster.servers[0].restart().unwrap();
    assert_eq!(cluster.hashes().await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn a_member_of_three_panics_at_each_failpoint() {
    let mut cluster = start(3);
    let load = Checked::start(&cluster, Config::default()).await;
    load.go_on(200).await;
    for (turn, (name, way, who)) in plan(false).into_iter().enumerate() {
        let leader = cluster.leader().await;
        let at = match who {
            Any => turn % 3,
            Leader => leader,
            Follower => (leader + 1 + turn % 2) % 3,
        };
        die(&mut cluster, &load, at, (name, way)).await;
    }
    load.stop().await.assert_right();
    only_voters(&cluster).await;
    cluster.assert_same_history().await;
}

/// The names are those of etcd's, and each of them is tried here.
#[test]
#[ignore = "needs a server of its own: just failpoints"]
fn every_failpoint_is_listed_and_tried() {
    let cluster = start(1);
    let listed = cluster.servers[0].failpoints().names();
    let tried = PASSED.iter().map(|(name, ..)| *name).chain(TEXTS);
    let tried: BTreeSet<&str> = tried.collect();
    let listed: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    assert_eq!(listed, tried);
}

fn one() -> testkit::Builder {
    Server::builder(own::etcd_with_failpoints()).failpoints()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn a_defragmentation_fails_with_its_text_and_does_no_harm() {
    let server = one().start().unwrap();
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

/// Writes until the server ends; the last value that was acknowledged.
async fn write_until_the_end(server: &mut Server) -> Option<usize> {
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
        assert!(start.elapsed() < wait::PATIENCE, "it goes on and on");
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn a_database_that_cannot_be_written_ends_the_member_and_loses_nothing() {
    for name in ["beforeWriteMetaError", "lackOfDiskSpace", "resizeFileError"] {
        let mut server = one().start().unwrap();
        server
            .failpoints()
            .set(name, "return(\"some random error\")");
        let last = write_until_the_end(&mut server).await;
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
#[ignore = "needs a server of its own: just failpoints"]
fn a_database_that_cannot_be_mapped_or_locked_is_not_served() {
    for name in ["mapError", "unmapError", "mlockError", "munlockError"] {
        let terms = format!("{name}=return(\"some random error\")");
        let start = one().env("GOFAIL_FAILPOINTS", &terms).arg("--memory-mlock");
        let error = start.start().unwrap_err().to_string();
        assert!(error.contains("some random error"), "{name}: {error}");
    }
}

/// A watch whose answers are held back for an hour.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn a_task_that_sleeps_holds_up_nobody_else() {
    let server = one().start().unwrap();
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
    let limit = wait::PATIENCE;
    wait::until(limit, || {
        (failpoints.count("beforeSendWatchResponse") == 8).then_some(())
    })
    .expect("all watches are held up");
    for number in 0..100 {
        // On new connections, so that every frontend has some.
        let mut clients = Clients::new(&server.url());
        let value = number.to_string();
        let put = clients.put("b", &value);
        tokio::time::timeout(limit, put).await.unwrap().unwrap();
    }
}

/// Upstream issue 18055: a snapshot came while the one before it waited to be applied, and its database was taken away.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server of its own: just failpoints"]
async fn issue_18055_a_second_snapshot_comes_before_the_first_is_applied() {
    let args = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    let program = own::etcd_with_failpoints();
    let mut cluster = Cluster::start_as(&vec![program; 3], &args, testkit::Builder::failpoints);
    let load = Checked::start(&cluster, Config::default()).await;
    let late = (cluster.leader().await + 1) % 3;
    let received = |server: &Server| server.log().matches("received and saved database").count();
    let terms = "applyBeforeOpenSnapshot=1*sleep(\"50s\")";
    cluster.servers[late].set_env("GOFAIL_FAILPOINTS", terms);
    // A leader that has recently sent any snapshot keeps its log, and the member catches up from that. Then try again.
    let first_attempt = Instant::now();
    let start = loop {
        let server = &mut cluster.servers[late];
        server.kill();
        load.go_on(300).await;
        server.start_again();
        let start = Instant::now();
        while received(server) == 0 && !server.log().contains("ready to serve client requests") {
            assert!(start.elapsed() < wait::PATIENCE, "it does not catch up");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if received(server) > 0 {
            break start;
        }
        let is_in_time = first_attempt.elapsed() < wait::PATIENCE;
        assert!(is_in_time, "no snapshot comes");
    };
    load.go_on(200).await;
    // It stands still until the leader, which keeps its log for half a minute after a snapshot, has gone on without it.
    cluster.servers[late].pause();
    tokio::time::sleep(Duration::from_secs(32)).await;
    load.go_on(200).await;
    cluster.servers[late].resume();
    while received(&cluster.servers[late]) < 2 {
        assert!(start.elapsed() < wait::PATIENCE, "no second one comes");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.servers[late].wait_ready().unwrap();
    let log = cluster.servers[late].log_with("applied snapshot");
    let first = log.find("applied snapshot").unwrap();
    let before = log[..first].matches("received and saved database").count();
    assert!(before > 1, "the second one came too late to matter");
    load.go_on(200).await;
    load.stop().await.assert_right();
    cluster.assert_same_history().await;
}
