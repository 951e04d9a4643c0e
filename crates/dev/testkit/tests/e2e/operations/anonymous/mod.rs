//! What a member of a cluster with authentication shows to callers without credentials, above all
//! before it knows the cluster's users.

mod sweep;

use api::{Error, etcdserverpb as pb};
use serde_json::{Value, json};
use testkit::grpc::{Clients, WatchStream, watch_prefix};
use testkit::raw::http::{self, Response, Until};
use testkit::server::Builder;
use testkit::{Cluster, Server, own, scrape, wait, web};

use self::sweep::assert_reveals_nothing;
use super::retry;

/// A cluster with all optional routes, a key and a backup, in which authentication is still disabled.
struct Setup {
    cluster: Cluster,
    _backups: tempfile::TempDir,
}

impl Setup {
    fn new(voters: usize) -> Self {
        let backups = tempfile::tempdir().unwrap();
        let flags = [
            "--enable-console",
            "--enable-console-edit",
            "--enable-pprof",
            "--bcrypt-cost=4",
            "--strict-reconfig-check=false",
            &format!("--backup-url=file://{}", backups.path().display()),
        ];
        let cluster = Cluster::start_with(&vec![own::etcd(); voters], &flags, Builder::syncs);
        let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
        retry(&etcdctl, &["put", "payroll/alice/salary", "1"]);
        Self {
            cluster,
            _backups: backups,
        }
    }

    /// Enables authentication, and gives the first member a user's traffic to report.
    fn enable_auth(&self) {
        let etcdctl = self.cluster.servers[0].etcdctl(own::etcdctl());
        for command in [
            "user add root:secret",
            "user grant-role root root",
            "user add bookkeeper:secret",
            "user grant-role bookkeeper root",
            "auth enable",
        ] {
            let is_done = || {
                let output = etcdctl.run(command.split(' '));
                // An attempt that has timed out may have been applied.
                let repeats = [Error::UserAlreadyExist, Error::UserEmpty];
                let is_repeated = repeats.iter().any(|it| output.err().contains(it.text()));
                (output.code == 0 || is_repeated).then_some(())
            };
            wait::until(wait::TIMEOUT, is_done).expect(command);
        }
        let put = ["--user=bookkeeper:secret", "put", "payroll/bob/salary", "2"];
        retry(&etcdctl, &put);
    }

    /// Stops a member that has the key, but has not seen `auth enable`.
    fn stop_with_the_key(&mut self, index: usize) {
        let server = &mut self.cluster.servers[index];
        let has_key = || {
            let range = json!({ "key": "AA==", "range_end": "AA==", "serializable": true });
            let response = post(server, "/v3/kv/range", &range);
            response.text().contains("kvs").then_some(())
        };
        wait::until(wait::TIMEOUT, has_key).unwrap();
        server.stop();
    }

    /// Kills the second member, which leaves the first without a quorum.
    fn lose_quorum(&mut self) {
        self.cluster.servers[1].kill();
        wait_until_has_leader(&self.cluster.servers[0], false);
    }
}

fn post(server: &Server, path: &str, body: &Value) -> Response {
    http::exchange(&server.endpoint(), &sweep::post(path, body), Until::End)
}

fn wait_until_has_leader(server: &Server, expected: bool) {
    let is_reached = || {
        let metrics = scrape::scrape(&server.endpoint());
        let has_leader = metrics["etcd_server_has_leader"]
            .samples
            .values()
            .sum::<f64>()
            > 0.0;
        (has_leader == expected).then_some(())
    };
    wait::until(wait::TIMEOUT, is_reached).unwrap();
}

fn wait_until_it_knows_the_users(server: &Server) {
    let knows = || (post(server, "/console/api/top", &json!({})).status == 401).then_some(());
    wait::until(wait::TIMEOUT, knows).unwrap();
}

/// Starts a member, and waits until it has given up on a leader and serves its client port.
fn start_without_leader(server: &mut Server) {
    // The debug level adds a route.
    server.add_arg("--log-level=debug");
    // The member waits for two election timeouts.
    server.add_arg("--election-timeout=500");
    server.respawn();
    server.wait_for_log("found no leader");
    wait::until(wait::TIMEOUT, || {
        (web::get(&server.endpoint(), "/version").status == 200).then_some(())
    })
    .unwrap();
}

fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_dir().join("member")).unwrap();
    server.add_arg("--initial-cluster-state=existing");
}

/// Asserts that a member without a leader refuses all but its status, and that the refusal is the
/// error that clients retry.
async fn assert_serves_only_its_status(server: &Server) {
    assert_reveals_nothing(server).await;
    for path in [
        "/console/api/top",
        "/console/api/session",
        "/v3/maintenance/defragment",
    ] {
        let response = post(server, path, &json!({}));
        assert_eq!(response.status, 503, "{path}");
        assert!(response.text().contains(Error::NoLeader.text()), "{path}");
    }
    let mut maintenance = Clients::new(&server.url()).maintenance;
    let refusal = maintenance.defragment(pb::DefragmentRequest {}).await;
    assert_eq!(Error::from_status(&refusal.unwrap_err()), Error::NoLeader);
    maintenance.status(pb::StatusRequest {}).await.unwrap();
    for path in ["/livez", "/health?serializable=true", "/metrics"] {
        assert_eq!(web::get(&server.endpoint(), path).status, 200, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_member_reveals_nothing() {
    // Of two voters, a wiped one would elect the other.
    let mut setup = Setup::new(3);
    setup.enable_auth();
    setup.cluster.servers[2].kill();
    setup.lose_quorum();
    let member = &mut setup.cluster.servers[1];
    wipe(member);
    start_without_leader(member);
    assert_serves_only_its_status(member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_member_reveals_nothing_until_it_knows_the_users() {
    let mut setup = Setup::new(3);
    setup.stop_with_the_key(2);
    setup.enable_auth();
    setup.lose_quorum();
    let [_, voter, member] = &mut setup.cluster.servers[..] else {
        unreachable!("the cluster has three members");
    };
    // These are the files of a wiped member that has replayed the log up to the key.
    let marker = member.data_dir().join("member/incomplete-log");
    std::fs::write(marker, "lost-volume\n").unwrap();
    start_without_leader(member);
    assert_serves_only_its_status(member).await;

    // With a leader, the replay continues only as fast as the disk.
    member.syncs().hang(".wal");
    voter.respawn();
    wait_until_has_leader(member, true);
    assert_reveals_nothing(member).await;
    member.syncs().clear();
    wait_until_it_knows_the_users(member);
}

/// Such a member replays its own publication from before the loss, and no peer tells it of that loss.
#[tokio::test(flavor = "multi_thread")]
async fn member_that_bootstrapped_again_and_restarts_during_its_replay_reveals_nothing() {
    let mut setup = Setup::new(3);
    setup.stop_with_the_key(2);
    setup.enable_auth();
    setup.cluster.servers[0].kill();
    setup.cluster.servers[1].kill();
    let member = &mut setup.cluster.servers[2];
    let [dir, earlier] = ["member", "earlier"].map(|name| member.data_dir().join(name));
    std::fs::rename(&dir, &earlier).unwrap();
    start_without_leader(member);
    member.kill();
    // A replay up to the key leaves this log and this database.
    for part in ["snap", "wal"] {
        std::fs::remove_dir_all(dir.join(part)).unwrap();
        std::fs::rename(earlier.join(part), dir.join(part)).unwrap();
    }
    start_without_leader(member);
    assert_serves_only_its_status(member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_reveals_nothing_before_and_after_it_catches_up() {
    let mut setup = Setup::new(2);
    setup.cluster.join(0, &own::etcd(), true).await;
    setup.enable_auth();
    setup.lose_quorum();
    let [_, voter, learner] = &mut setup.cluster.servers[..] else {
        unreachable!("the cluster has three members");
    };
    wipe(learner);
    start_without_leader(learner);
    assert_serves_only_its_status(learner).await;

    voter.respawn();
    learner.wait_for_log("ready to serve client requests");
    wait_until_it_knows_the_users(learner);
    assert_reveals_nothing(learner).await;
}

/// Such a member cannot tell that its data is outdated, and serves it.
#[tokio::test(flavor = "multi_thread")]
async fn member_that_missed_auth_enable_does_not_show_the_top_of_its_peers() {
    let mut setup = Setup::new(2);
    setup.cluster.join(0, &own::etcd(), true).await;
    setup.stop_with_the_key(2);
    setup.enable_auth();
    setup.lose_quorum();
    let member = &mut setup.cluster.servers[2];
    start_without_leader(member);
    let top = post(member, "/console/api/top", &json!({}));
    let top: Value = serde_json::from_slice(&top.body).unwrap();
    assert_eq!(top["members"].as_array().map(Vec::len), Some(1), "{top}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_that_arrives_before_the_first_leader_is_authorized_after_the_catch_up() {
    let mut setup = Setup::new(3);
    setup.stop_with_the_key(2);
    setup.enable_auth();
    let [first, second, member] = &mut setup.cluster.servers[..] else {
        unreachable!("the cluster has three members");
    };
    first.kill();
    second.kill();
    start_without_leader(member);
    let clients = Clients::new(&member.url());
    let first_response = tokio::spawn(async move {
        let stream = WatchStream::open(&clients, watch_prefix("payroll/", 1)).await;
        stream.unwrap().expect().await
    });
    let has_arrived = || {
        let metrics = scrape::scrape(&member.endpoint());
        let streams = &metrics["etcd_debugging_mvcc_watch_stream_total"].samples;
        (streams.values().sum::<f64>() > 0.0).then_some(())
    };
    wait::until(wait::TIMEOUT, has_arrived).unwrap();

    first.respawn();
    let response = first_response.await.unwrap();
    assert!(
        response.canceled && response.events.is_empty(),
        "{response:?}"
    );
}

type Snapshot = tonic::Streaming<pb::SnapshotResponse>;

/// Begins an anonymous snapshot at the third member while it has no leader, and lets it catch up.
async fn snapshot_across_the_catch_up(misses_auth_enable: bool) -> (Setup, Snapshot) {
    let mut setup = Setup::new(3);
    let mut clients = Clients::new(&setup.cluster.servers[2].url());
    // More than the stream's buffers take, so that the member reads the rest later.
    for _ in 0..8 {
        clients.put("large", &"v".repeat(1 << 20)).await.unwrap();
    }
    drop(clients);
    setup.stop_with_the_key(2);
    if misses_auth_enable {
        setup.enable_auth();
    }
    let [first, second, member] = &mut setup.cluster.servers[..] else {
        unreachable!("the cluster has three members");
    };
    first.kill();
    second.kill();
    start_without_leader(member);
    let mut clients = Clients::with_window(&member.url(), 64 << 10);
    let snapshot = clients.maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut snapshot = snapshot.unwrap().into_inner();
    snapshot.message().await.unwrap();

    first.respawn();
    member.wait_for_log("ready to serve client requests");
    (setup, snapshot)
}

async fn read_to_end(mut snapshot: Snapshot) -> Result<(), tonic::Status> {
    while snapshot.message().await?.is_some() {}
    Ok(())
}

/// The free pages of the copy could otherwise show values that were written after `auth enable`.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_began_without_a_leader_ends_at_a_missed_auth_enable() {
    let (_setup, snapshot) = snapshot_across_the_catch_up(true).await;
    let error = read_to_end(snapshot).await.unwrap_err();
    assert_eq!(error.message(), Error::UserEmpty.text());
}

/// As in etcd, a token that expires during the download, or a later change of users, does not end it.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_was_permitted_after_the_catch_up_is_not_checked_again() {
    let (setup, mut snapshot) = snapshot_across_the_catch_up(false).await;
    let mut received = 0;
    while received < 4 << 20 {
        received += snapshot.message().await.unwrap().unwrap().blob.len();
    }
    setup.enable_auth();
    wait_until_it_knows_the_users(&setup.cluster.servers[2]);
    read_to_end(snapshot).await.unwrap();
}
