//! What a member of a cluster with authentication shows to callers without credentials.

mod sweep;

use api::Error;
use serde_json::{Value, json};
use testkit::raw::http::{self, Response, Until};
use testkit::server::Builder;
use testkit::unserved::assert_silent;
use testkit::{Cluster, Server, own, scrape, wait};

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
            crate::backups::PLAINTEXT,
        ];
        let customize = |builder: Builder| builder.syncs().metrics_port();
        let cluster = Cluster::start_with(&vec![own::etcd(); voters], &flags, customize);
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
        let metrics = scrape::scrape(&server.metrics_endpoint());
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

/// Starts a member that will find no leader.
fn start_without_leader(server: &mut Server) {
    // The debug level adds a route.
    server.add_arg("--log-level=debug");
    server.respawn();
    server.wait_for_log("serving metrics");
}

fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_dir().join("member")).unwrap();
    server.add_arg("--initial-cluster-state=existing");
}

#[test]
fn empty_member_reveals_nothing() {
    // Of two voters, a wiped one would elect the other.
    let mut setup = Setup::new(3);
    setup.enable_auth();
    setup.cluster.servers[2].kill();
    setup.lose_quorum();
    let member = &mut setup.cluster.servers[1];
    wipe(member);
    start_without_leader(member);
    assert_silent(member);
}

#[test]
fn replaying_member_reveals_nothing_until_it_knows_the_users() {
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
    assert_silent(member);

    // With a leader, the replay continues only as fast as the disk.
    member.syncs().hang(".wal");
    voter.respawn();
    wait_until_has_leader(member, true);
    assert_silent(member);
    member.syncs().clear();
    wait_until_it_knows_the_users(member);
}

/// A learner rejects most calls before it authorizes them, so only a voter shows that each call is authorized.
#[tokio::test(flavor = "multi_thread")]
async fn voter_reveals_nothing() {
    let setup = Setup::new(1);
    setup.enable_auth();
    assert_reveals_nothing(&setup.cluster.servers[0]).await;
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
    assert_silent(learner);

    voter.respawn();
    learner.wait_for_log("ready to serve client requests");
    wait_until_it_knows_the_users(learner);
    assert_reveals_nothing(learner).await;
}

/// Such a member cannot tell that its permissions are outdated.
#[test]
fn member_that_missed_auth_enable_reveals_nothing() {
    let mut setup = Setup::new(3);
    setup.stop_with_the_key(2);
    setup.enable_auth();
    let [first, second, member] = &mut setup.cluster.servers[..] else {
        unreachable!("the cluster has three members");
    };
    first.kill();
    second.kill();
    start_without_leader(member);
    assert_silent(member);

    first.respawn();
    member.wait_for_log("ready to serve client requests");
    let range = json!({ "key": "AA==", "range_end": "AA==", "serializable": true });
    for path in ["/v3/kv/range", "/v3/maintenance/snapshot"] {
        let text = post(member, path, &range).text();
        assert!(
            text.contains(Error::UserEmpty.text()),
            "{path}: {text:.200}"
        );
    }
}
