//! The findings: each test brings about a problem, and runs the command that the console offers.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use api::etcdserverpb as pb;
use prost::Message as _;
use serde_json::{Value, json};
use testkit::certs::Ca;
use testkit::grpc::Clients;
use testkit::inject::damage;
use testkit::ports::Port;
use testkit::{Builder, Cluster, Etcdctl, Server, etcdctl, need, own, third_party, wait};

use super::browser::browser_script;
use super::{Api, FLAGS, MutualTls};
use crate::operations::prefix_limits::Limits;
use crate::operations::{enable_auth, json, retry, top};

/// Someone who reads a member's overview, and has a shell with `etcdctl`.
struct Operator {
    api: Api,
    variables: Vec<(String, String)>,
}

impl Operator {
    fn at(server: &Server) -> Self {
        Self {
            api: Api::new(server),
            variables: Vec::new(),
        }
    }

    fn find(&self, title: &str) -> Option<Value> {
        // Callers poll, and each request starts a process.
        std::thread::sleep(Duration::from_millis(100));
        let overview = self.api.ok("overview", json!({}));
        let mut findings = overview["findings"].as_array().unwrap().iter();
        let has_title = |finding: &&Value| finding["title"].as_str().unwrap().contains(title);
        findings.find(has_title).cloned()
    }

    /// Waits for the finding with `title` in its title, and returns its first command.
    fn advice(&self, title: &str) -> String {
        let finding = wait::until(wait::TIMEOUT, || self.find(title));
        let finding = finding.unwrap_or_else(|| panic!("no finding {title:?}"));
        let commands = [&finding["command"], &finding["otherwise"]["command"]];
        let mut commands = commands.into_iter().filter_map(Value::as_str);
        commands.find(|it| !it.is_empty()).unwrap_or("").to_owned()
    }

    /// Waits for a first command that contains `text`. A busy member may miss details at first.
    fn advice_with(&self, title: &str, text: &str) -> String {
        let has_text = || Some(self.advice(title)).filter(|command| command.contains(text));
        let command = wait::until(wait::TIMEOUT, has_text);
        command.unwrap_or_else(|| panic!("no {text:?} in {:?}", self.find(title)))
    }

    /// A leader steps down only an election timeout after it has lost the quorum.
    fn sees_no_leader(&self) {
        let is_gone = || (self.api.ok("quorum", json!({}))["has_leader"] == false).then_some(());
        wait::until(wait::TIMEOUT, is_gone).expect("the page knows no leader");
    }

    fn wait_until_gone(&self, title: &str) {
        let is_gone = wait::until(wait::TIMEOUT, || self.find(title).is_none().then_some(()));
        is_gone.unwrap_or_else(|| panic!("the finding stays: {:?}", self.find(title)));
    }

    fn paste(&self, command: &str) -> testkit::Output {
        let mut words = command.split([' ', ',']);
        assert!(
            !words.any(|word| word.ends_with(":2379")),
            "not a test's member: {command}"
        );
        let etcdctl = own::etcdctl();
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new("bash");
        shell.args(["-c", command]).env_clear();
        shell.env(
            "PATH",
            format!("{}:{path}", etcdctl.parent().unwrap().display()),
        );
        shell.envs(self.variables.clone());
        // A variable would conflict with the flag.
        if !command.contains("--command-timeout") {
            shell.env("ETCDCTL_COMMAND_TIMEOUT", "30s");
        }
        shell.stdout(Stdio::piped()).stderr(Stdio::piped());
        etcdctl::finish(shell, &[])
    }

    /// Runs the command of a finding, and returns its output. An election may interrupt a command
    /// or withdraw it, so this retries with the finding as it is then.
    fn follow(&self, title: &str) -> String {
        let mut last = None;
        let output = wait::until(wait::TIMEOUT, || {
            // A membership change may have taken effect although its command has timed out.
            let is_change = last
                .as_ref()
                .is_some_and(|it: &String| it.contains(" member "));
            if is_change && self.find(title).is_none() {
                return Some(String::new());
            }
            let command = Some(self.advice(title)).filter(|command| !command.is_empty())?;
            let output = self.paste(&command);
            last = Some(format!("{command}: {}", output.err()));
            (output.code == 0).then(|| output.out())
        });
        output.unwrap_or_else(|| panic!("the advice for {title:?} fails: {last:?}"))
    }

    /// Runs the command of a finding whenever the page shows it, until the goal is reached.
    fn repeat(&self, title: &str, is_done: impl Fn() -> bool) {
        let done = wait::until(wait::TIMEOUT, || {
            if let Some(finding) = self.find(title) {
                println!("{:?}", self.paste(finding["command"].as_str().unwrap()));
            }
            is_done().then_some(())
        });
        assert!(done.is_some(), "the advice for {title:?} does not help");
    }
}

/// Starts members that tolerate a busy machine.
fn start_cluster(size: usize, args: &[&str], customize: fn(Builder) -> Builder) -> Cluster {
    let args = [&FLAGS[..], &["--election-timeout=3000"], args].concat();
    Cluster::start_with(&vec![own::etcd(); size], &args, customize)
}

/// Starts a single member. Unlike a plain [`Server`], it advertises its own port, which the commands
/// then name.
fn start_member(args: &[&str]) -> Server {
    let mut cluster = Cluster::start(&[own::etcd()], &[&FLAGS[..], args].concat());
    cluster.servers.remove(0)
}

/// Adds the learner `m4`, and returns the `--initial-cluster` flag for it.
fn add_learner(etcdctl: &Etcdctl, peer: &Port) -> String {
    let urls = format!("--peer-urls=http://127.0.0.1:{}", peer.number());
    let printed = wait::until(wait::TIMEOUT, || {
        let output = etcdctl.run(["member", "add", "m4", "--learner", &urls]);
        (output.code == 0).then(|| output.out())
    });
    let printed = printed.expect("the learner is added");
    let (_, rest) = printed.split_once("ETCD_INITIAL_CLUSTER=\"").unwrap();
    format!("--initial-cluster={}", rest.split('"').next().unwrap())
}

#[test]
fn a_learners_page_helps_with_tls_passwords_and_a_member_down() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let tls = MutualTls::new();
    let mut args = tls.server_flags();
    args.push("--quota-backend-bytes=3000000");
    let mut cluster = start_cluster(3, &args, Builder::secure_clients);
    let mut etcdctl = tls.etcdctl(&cluster.servers[0].url());
    enable_auth(&etcdctl);
    etcdctl
        .env
        .push(("ETCDCTL_USER".into(), "root:secret".into()));
    let operator = |server: &Server| Operator {
        api: tls.api(server).signed_in("root"),
        variables: etcdctl.env.clone(),
    };

    let client = Port::reserve();
    let peer = Port::reserve();
    add_learner(&etcdctl, &peer);
    let voter = operator(&cluster.servers[0]);
    voter.follow("has not started");
    voter.wait_until_gone("has not started");

    let learner = Server::builder(own::etcd())
        .secure_clients()
        .args(&FLAGS)
        .args(&args);
    let mut learner = learner
        .args(&["--name=m4", "--initial-cluster-state=existing"])
        .arg(format!(
            "--advertise-client-urls=https://127.0.0.1:{}",
            client.number()
        ))
        .arg(format!(
            "--initial-advertise-peer-urls=http://127.0.0.1:{}",
            peer.number()
        ))
        .arg(add_learner(&etcdctl, &peer))
        .spawn_at(client, peer);
    learner.wait_ready().unwrap();
    let operator = operator(&learner);
    cluster.servers[2].kill();
    operator.advice("m3 is down");

    let value = "x".repeat(100_000);
    let is_full = || {
        etcdctl
            .run(["put", "/big", &value])
            .err()
            .contains("space exceeded")
    };
    wait::until(wait::TIMEOUT, || is_full().then_some(())).unwrap();
    let reclaim = operator.advice_with("database is full", &learner.url());
    let reaches_learner = || {
        operator
            .paste(&reclaim)
            .out()
            .contains(&learner.url())
            .then_some(())
    };
    wait::until(wait::TIMEOUT, reaches_learner).expect("the learner is defragmented");
    // A member that was still compacting when it was defragmented raises the alarm again.
    operator.repeat("database is full", || !is_full());

    operator.repeat("m4 is a learner", || operator.find("4 voters").is_some());
    // Without a quorum, etcdctl cannot log in.
    cluster.servers[1].kill();
    assert_eq!(operator.advice("quorum is lost"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_notices_that_its_leader_is_gone() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut cluster = Cluster::start(&[own::etcd()], &FLAGS);
    cluster.join(0, &own::etcd(), true).await;
    let operator = Operator::at(&cluster.servers[1]);
    operator.wait_until_gone("quorum is lost");
    cluster.servers[0].kill();
    operator.advice("quorum is lost");
    operator.sees_no_leader();
}

#[test]
fn the_page_follows_a_divergence_a_full_database_and_a_hang() {
    let mut script = need!(browser_script("findings"));
    let args = ["--unsafe-no-fsync", "--quota-backend-bytes=2000000"];
    let mut cluster = start_cluster(3, &args, |builder| builder);
    let server = &mut cluster.servers[2];
    retry(
        &server.etcdctl(own::etcdctl()),
        &["put", "config", "intact value"],
    );
    server.stop();
    assert!(damage::replace(server.data_dir(), "intact value", "broken value") > 0);
    server.respawn();
    let server = &cluster.servers[0];
    script.arg(own::etcdctl());
    script.args([server.url(), server.pid().unwrap().to_string()]);
    let output = etcdctl::finish(script, &[]);
    assert_eq!(output.code, 0, "{}{}", output.out(), output.err());
}

#[test]
fn a_slow_disk_and_the_graphs_of_latencies() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let cluster = start_cluster(3, &[], Builder::syncs);
    let slow = &cluster.servers[0];
    let operator = Operator::at(&cluster.servers[1]);
    let etcdctl = slow.etcdctl(own::etcdctl());
    slow.syncs().delay("wal", Duration::from_millis(100));
    wait::until(wait::TIMEOUT, || {
        retry(&etcdctl, &["put", "key", "value"]);
        operator.find("m1 has a slow disk")
    })
    .expect("the slow disk is found");
    slow.syncs().clear();
    let has_latencies = |sample: &Value| sample["sync_p99"].is_u64() && sample["peer_max"].is_u64();
    wait::until(wait::TIMEOUT, || {
        retry(&etcdctl, &["put", "key", "value"]);
        let overview = operator.api.ok("overview", json!({}));
        overview["samples"]
            .as_array()?
            .iter()
            .any(has_latencies)
            .then_some(())
    })
    .expect("the graphs have data");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_corrupt_alarm_and_the_loss_of_the_quorum() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut cluster = start_cluster(3, &[], |builder| builder);
    cluster.move_leader(0).await;
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: cluster.member_id(1).await,
        alarm: pb::AlarmType::Corrupt.into(),
    };
    let mut clients = Clients::new(&cluster.servers[0].url());
    clients.maintenance.alarm(alarm).await.unwrap();
    cluster.servers[2].kill();
    let operator = Operator::at(&cluster.servers[0]);
    operator.advice_with("CORRUPT alarm", "endpoint diff --cluster");
    let disarms = || {
        let finding = operator.find("CORRUPT alarm")?;
        let disarm = finding["otherwise"]["command"].as_str()?;
        (operator.paste(disarm).code == 0).then_some(())
    };
    wait::until(wait::TIMEOUT, disarms).expect("the alarm is disarmed");
    operator.wait_until_gone("CORRUPT alarm");

    cluster.servers[1].kill();
    operator.advice("quorum is lost");
    operator.sees_no_leader();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_member_is_removed_from_its_own_page() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    // The flag keeps the member from repairing the record.
    let mut cluster = start_cluster(3, &["--integrity-report-only"], |builder| builder);
    let etcdctl = cluster.servers[1].etcdctl(own::etcdctl());
    retry(&etcdctl, &["put", "key", "intact value"]);
    // Later commits must not rewrite the record's page.
    for number in 0..4 {
        retry(
            &etcdctl,
            &["put", &format!("large-{number}"), &"v".repeat(3000)],
        );
    }
    // A restart empties the value cache.
    let server = &mut cluster.servers[1];
    server.stop();
    server.restart().unwrap();
    retry(&etcdctl, &["put", "restarted", "yes"]);
    Clients::new(&server.url()).flush_to_disk().await.unwrap();
    assert!(damage::replace(server.data_dir(), "intact value", "broken value") > 0);
    retry(&etcdctl, &["get", "key"]);
    let output = Operator::at(server).follow("m2 has corrupt data");
    assert!(output.contains("removed from cluster"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_grows_and_nears_its_quota() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    const QUOTA: u64 = 32 << 20;
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let server = start_member(&[&quota, "--auto-defrag-interval=1s"]);
    let operator = Operator::at(&server);
    let mut clients = Clients::new(&server.url());
    let size = || {
        operator.api.ok("overview", json!({}))["size"]
            .as_u64()
            .unwrap()
    };
    let start = Instant::now();
    let mut revision = 0;
    let mut grow = async |bytes| {
        let key = format!("/it's $(big)/{revision}");
        revision = clients.put(&key, &"x".repeat(bytes)).await.unwrap();
        clients.flush_to_disk().await.unwrap();
    };
    let forecast = loop {
        grow(100_000).await;
        match operator.find("quota will be reached") {
            Some(finding) => break finding,
            None => assert!(start.elapsed() < wait::TIMEOUT, "no forecast"),
        }
    };
    let output = operator.paste(forecast["command"].as_str().unwrap()).ok();
    assert!(output.contains("/it's $(big)/"), "{output}");
    while size() < QUOTA / 100 * 82 {
        grow(500_000).await;
    }
    let du = operator.advice_with("% of its quota", "$(big)/");
    assert!(operator.paste(&du).ok().contains("/it's $(big)/"));

    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["del", "--prefix", "/it"]);
    clients.compact(revision + 1, true).await.unwrap();
    operator.advice_with("% of its quota", "defrag");
    operator.follow("% of its quota");
    operator.wait_until_gone("% of its quota");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_watchers_and_a_mostly_empty_database() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let server = start_member(&["--unsafe-no-fsync"]);
    let operator = Operator::at(&server);
    let mut clients = Clients::new(&server.url());
    let stalled = top::watch(&server, "/watched").await;
    let value = "x".repeat(1 << 20);
    let mut revision = 0;
    for _ in 0..270 {
        revision = clients.put("/watched", &value).await.unwrap();
    }
    assert!(
        operator
            .follow("watchers are behind")
            .contains("SLOW WATCHER")
    );
    drop(stalled);
    clients.compact(revision, true).await.unwrap();
    operator.follow("mostly empty");
    operator.wait_until_gone("mostly empty");
}

#[test]
fn failing_backups() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let obstacle = dir.path().join("backups");
    std::fs::write(&obstacle, "").unwrap();
    let url = format!("--backup-url=file://{}/a", obstacle.display());
    let server = start_member(&[&url, crate::backups::PLAINTEXT]);
    let operator = Operator::at(&server);
    let command = operator.advice("Backups need attention");
    std::fs::remove_file(&obstacle).unwrap();
    std::fs::create_dir_all(obstacle.join("a")).unwrap();
    assert!(operator.paste(&command).ok().contains("Restorable"));
    operator.wait_until_gone("Backups need attention");
}

/// Adds a record to the database of a stopped member, in place of that many writes.
fn skip_to_revision(data_dir: &Path, revision: i64) {
    let fs = std::sync::Arc::new(disk::RealFs);
    let path = data_dir.join("member/snap/db");
    let db = bbolt::Db::open(fs, &path, bbolt::Options::default()).unwrap();
    let record = api::mvccpb::KeyValue {
        key: "latest".into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        ..Default::default()
    };
    let position = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let mut tx = db.write().unwrap();
    let mut records = tx.bucket(b"key").unwrap().unwrap();
    records.put(&position, &record.encode_to_vec()).unwrap();
    tx.commit().unwrap();
    db.close().unwrap();
}

#[test]
fn a_history_that_was_never_compacted() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut server = start_member(&[]);
    server.stop();
    skip_to_revision(server.data_dir(), 2_000_000);
    server.restart().unwrap();
    let operator = Operator::at(&server);
    operator.follow("never been compacted");
    operator.wait_until_gone("never been compacted");
    let latest = json(&server.etcdctl(own::etcdctl()), &["get", "latest"]);
    assert_eq!(latest["count"], 1);
}

#[test]
fn expiring_certificates_of_any_member() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let issuer = Ca::new("authority");
    let left = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(10 * 24 - 1);
    let pair = issuer.issue_with(dir.path(), "peer's file", "expiring", |params| {
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(left.as_secs());
    });
    let ca = format!(
        "--peer-trusted-ca-file={}",
        issuer.write(dir.path(), "ca.crt")
    );
    let [cert, key] = pair.server_flags("peer-");
    let mut cluster = Cluster::start_secure(&[own::etcd(), own::etcd()], &[&ca, &cert, &key]);
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--enable-console");
    cluster.servers[0].restart().unwrap();
    let operator = Operator::at(&cluster.servers[0]);
    let title = "certificate of m1 and m2 expires in 10 days";
    operator.advice(title);
    if Command::new("openssl").arg("version").output().is_ok() {
        let output = operator.follow(title);
        assert!(
            output.contains("expiring") && output.contains("Not After"),
            "{output}"
        );
    }
    issuer.issue(dir.path(), "peer's file", "renewed");
    operator.wait_until_gone("certificate");
}

#[test]
fn a_prefix_at_its_limit_and_a_bad_limits_file() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let limits = Limits::new("limits: [{prefix: /, depth: 1, max-keys: 1}]");
    let server = start_member(&[&limits.flag()]);
    let operator = Operator::at(&server);
    let etcdctl = server.etcdctl(own::etcdctl());
    retry(&etcdctl, &["put", "/it's $(full)/1", "v"]);
    assert!(
        operator
            .follow("100% of its limit")
            .contains("/it's $(full)/1")
    );
    assert_eq!(
        operator.api.ok("overview", json!({}))["limits"][0]["keys"],
        1
    );
    limits.write("limits: 7");
    operator.advice("cannot be reloaded");

    enable_auth(&etcdctl);
    let overview = operator.api.signed_in("ann").ok("overview", json!({}));
    assert_eq!(overview["limits"], json!([]));
    assert!(!overview["findings"].to_string().contains("(full)"));
}
