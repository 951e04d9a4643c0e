//! `etcdctl check migration` against clusters of every release, healthy and not.

mod certificates;
mod learners;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use api::etcdserverpb as pb;
use serde_json::{Value, json};
use testkit::certs::Ca;
use testkit::grpc::Clients;
use testkit::inject::damage;
use testkit::ports::Port;
use testkit::raw::http::{Until, exchange, request};
use testkit::{Builder, Cluster, Server, Version, interop, need, own, wait};

/// Exit codes.
const SAFE: i32 = 0;
const UNKNOWN: i32 = 2;
const NOT_SAFE: i32 = 6;

/// The JSON output of one run.
struct Report(Value);

impl Report {
    fn check(&self, name: &str) -> &Value {
        let mut checks = self.0["checks"].as_array().unwrap().iter();
        checks.find(|c| c["name"] == name).unwrap_or(&Value::Null)
    }

    /// Whether the check has this status, and `fragment` in its message or advice.
    fn has(&self, name: &str, status: &str, fragment: &str) -> bool {
        let check = self.check(name);
        let text = format!("{} {}", check["message"], check["advice"]);
        check["status"] == status && text.contains(fragment)
    }

    #[track_caller]
    fn expect(&self, name: &str, status: &str, fragment: &str) {
        assert!(self.has(name, status, fragment), "{name}: {:#}", self.0);
    }
}

/// Runs the check once, and asserts that the exit code agrees with the verdict.
fn run(server: &Server, flags: &[&str]) -> (i32, Report) {
    let args = ["check", "migration", "-w=json"].iter().chain(flags);
    let output = server.etcdctl(own::etcdctl()).run(args);
    assert_eq!(output.err(), "");
    let report = Report(serde_json::from_slice(&output.stdout).unwrap());
    let verdict = match output.code {
        SAFE => "safe",
        UNKNOWN => "unknown",
        NOT_SAFE => "not_safe",
        other => panic!("exit code {other}"),
    };
    assert_eq!(report.0["verdict"], verdict);
    (output.code, report)
}

/// Repeats the check until it exits with `code` and has all findings, each given as check, status
/// and fragment. A new cluster needs a moment to decide its version, and may hold an election.
#[track_caller]
fn await_report(server: &Server, flags: &[&str], code: i32, findings: &[[&str; 3]]) -> Report {
    let mut last = Value::Null;
    let found = wait::until(wait::TIMEOUT, || {
        let (actual, report) = run(server, flags);
        last = report.0.clone();
        let has = |[name, status, fragment]: &[&str; 3]| report.has(name, status, fragment);
        (actual == code && findings.iter().all(has)).then_some(report)
    });
    found.unwrap_or_else(|| panic!("expected exit code {code} and {findings:?}: {last:#}"))
}

/// Runs `etcdctl` until it succeeds, or until its error shows that an earlier attempt, which timed
/// out, has taken effect.
fn ctl(server: &Server, line: &str) {
    let etcdctl = server.etcdctl(own::etcdctl());
    let mut is_repeat = false;
    let succeeds = || {
        let output = etcdctl.run(line.split(' ').chain(["--command-timeout=20s"]));
        let signs = [
            "already exists",
            "compacted",
            "permission denied",
            "user name",
        ];
        let was_done = is_repeat && signs.iter().any(|sign| output.err().contains(sign));
        is_repeat = true;
        (output.code == 0 || was_done).then_some(())
    };
    assert!(wait::until(wait::TIMEOUT, succeeds).is_some(), "{line}");
}

/// Sends a request to the v2 API until it succeeds.
fn v2_write(server: &Server, method: &str, path: &str, body: &str) {
    let request = request(
        method,
        path,
        "Content-Type: application/json\r\n",
        body.as_bytes(),
    );
    let accepted = wait::until(wait::TIMEOUT, || {
        let response = exchange(&server.endpoint(), &request, Until::End);
        (200..300).contains(&response.status).then_some(())
    });
    assert!(accepted.is_some(), "{method} {path}");
}

/// Returns the revision, retrying during an election.
async fn current_revision(server: &Server) -> i64 {
    let mut clients = Clients::new(&server.url());
    let start = Instant::now();
    loop {
        match clients.revision().await {
            Ok(revision) => return revision,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
    }
}

/// Checks three idle members through one endpoint. The store is compacted at its last revision,
/// which is a deletion: the case in which the releases hash most differently.
async fn healthy(binary: &Path, findings: &[[&str; 3]], flags: Value) -> Report {
    let cluster = Cluster::start(&[binary; 3], &[]);
    let server = &cluster.servers[0];
    for line in ["put a 1", "put b 2", "del b"] {
        ctl(server, line);
    }
    let revision = current_revision(server).await;
    ctl(server, &format!("compact {revision}"));

    let common = [
        ["members", "passed", "3 of 3"],
        ["quorum", "passed", "2 needed"],
        ["downgrade", "passed", ""],
        ["alarms", "passed", ""],
    ];
    let findings = [&common, findings].concat();
    let report = await_report(server, &["--command-timeout=20s"], SAFE, &findings);
    assert_eq!(report.0["plan"]["flags"], flags);
    if let Some(last) = report.0["plan"]["order"].get(2) {
        let mut members = report.0["members"].as_array().unwrap().iter();
        assert_eq!(
            members.find(|m| m["name"] == *last).unwrap()["role"],
            "leader"
        );
    }
    assert_eq!(current_revision(server).await, revision);
    report
}

const NO_HASH: [&str; 3] = ["hashes", "skipped", "numbers of keys are equal"];
const SAME_HASH: [&str; 3] = ["hashes", "passed", "equal at revision"];
const V2_SERVED: [&str; 3] = ["v2", "warning", "--enable-v2=false"];
const V2_OFF: [&str; 3] = ["v2", "skipped", "etcdutl check"];
const V2_ABSENT: [&str; 3] = ["v2", "passed", ""];
const QUOTA: [&str; 3] = ["size", "passed", "its quota is 2.1 GB"];

macro_rules! healthy_releases {
    ($($test:ident: $version:ident, $findings:expr, $flags:tt;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            let binary = need!(interop::etcd(Version::$version));
            let held: &[&str] = &$flags;
            let flags = json!(held);
            let report = healthy(&binary, &$findings, flags).await;
            assert_eq!(report.0["cluster_version"], Version::$version.minor());
            assert_eq!(report.0["plan"]["order"].as_array().unwrap().len(), 3);
        }
    )*};
}

healthy_releases! {
    healthy_3_1: V31, [NO_HASH, ["versions", "warning", "cannot return"], ["v2", "warning", "Stop all"]], [];
    healthy_3_2: V32, [NO_HASH, V2_SERVED, ["size", "skipped", ""]], ["--act-as-release=3.2"];
    healthy_3_3: V33, [SAME_HASH, V2_SERVED, QUOTA], ["--act-as-release=3.3"];
    healthy_3_4: V34, [SAME_HASH, V2_OFF, QUOTA], ["--act-as-release=3.4"];
    healthy_3_5: V35, [SAME_HASH, V2_OFF, QUOTA], ["--act-as-release=3.5"];
    healthy_3_6: V36, [SAME_HASH, V2_ABSENT, QUOTA], ["--act-as-release=3.6"];
    healthy_3_7: V37, [SAME_HASH, V2_ABSENT, QUOTA], [];
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_members_need_no_replacement() {
    let report = healthy(&own::etcd(), &[SAME_HASH, V2_ABSENT, QUOTA], json!([])).await;
    assert_eq!(report.0["plan"]["steps"], json!([]));
}

#[test]
fn the_text_report_has_the_verdict_and_the_steps() {
    let server = Server::fresh(need!(interop::etcd(Version::V33)));
    let downtime = ["quorum", "warning", "unavailable while a member restarts"];
    await_report(
        &server,
        &[],
        SAFE,
        &[downtime, ["hashes", "skipped", "one"]],
    );
    let etcdctl = server.etcdctl(own::etcdctl());
    let text = etcdctl.ok(&["check", "migration"]);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let health = format!(
        "ETCDCTL_ENDPOINTS={} etcdctl endpoint health",
        server.endpoint()
    );
    for expected in [
        "etcd 3.3.15",
        "Checked by Stele ",
        "Verdict: safe to replace (warning: quorum, v2; skipped: hashes)",
        "2. Restart m1 with the old binary and --enable-v2=false",
        "3. Stop m1, check that it has no v2 keys, and start Stele with the same flags plus \
         --act-as-release=3.3.",
        "set the flag in one place only",
        "Wait until it is healthy, and then run this check again.",
        &health,
        "To go back:",
        "To finish:",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert_eq!(etcdctl.run(["check", "migration", "-w=table"]).code, 4);
}

#[test]
fn the_way_back_names_the_release_that_starts_on_the_data() {
    let old = need!(interop::etcd(Version::V34));
    let current = need!(interop::etcd(Version::V37));
    let mut server = Server::fresh(&old);
    let plan = |server: &Server, version: &str| {
        let settled = ["versions", "passed", version];
        await_report(server, &[], SAFE, &[settled]).0["plan"].take()
    };
    let before = plan(&server, "cluster version 3.4");
    let flags = before["flags"].as_array().unwrap().iter();
    let flags: Vec<&str> = flags.map(|flag| flag.as_str().unwrap()).collect();
    server.set_args(&flags);
    server.restart_as(own::etcd()).unwrap();
    let during = plan(&server, "cluster version 3.4")["rollback"].to_string();
    assert!(during.contains("start it with etcd 3.4."), "{during}");
    assert!(during.contains("leftover --force-new-cluster"), "{during}");
    for flag in flags {
        assert!(during.contains(flag.split('=').next().unwrap()), "{during}");
    }
    server.set_args(&[]);
    server.restart_as(&old).unwrap();

    server.restart_as(own::etcd()).unwrap();
    let after = plan(&server, "cluster version 3.7")["rollback"].to_string();
    assert!(
        after.contains("etcd 3.7. Older releases do not start"),
        "{after}"
    );
    server.restart_as(current).unwrap();
}

#[test]
fn a_replaced_member_without_the_flag_gets_a_warning() {
    let binary = need!(interop::etcd(Version::V34));
    let mut cluster = Cluster::start(&[&binary; 3], &[]);
    let report = await_report(
        &cluster.servers[0],
        &[],
        SAFE,
        &[["versions", "passed", ""]],
    );
    assert!(report.0["plan"].to_string().contains("snapshot save"));

    let server = &mut cluster.servers[0];
    server.restart_as(own::etcd()).unwrap();
    let warning = ["versions", "warning", "without --act-as-release=3.4: m1"];
    let plan = await_report(server, &[], SAFE, &[warning]).0["plan"].to_string();
    assert!(plan.contains("Restart m1 with Stele and --act-as-release=3.4"));
    // The snapshot from before the migration must survive the steps of a second run.
    assert!(!plan.contains("snapshot save"), "{plan}");

    server.add_arg("--act-as-release=3.4");
    server.restart().unwrap();
    await_report(server, &[], SAFE, &[["versions", "passed", ""]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_raises_no_false_alarm_between_3_4_and_3_5() {
    let old = need!(interop::etcd(Version::V34));
    let newer = need!(interop::etcd(Version::V35));
    under_load(&old, &newer, "--act-as-release=3.4", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_raises_no_false_alarm_between_3_5_and_stele() {
    let old = need!(interop::etcd(Version::V35));
    under_load(&old, &own::etcd(), "--act-as-release=3.5", 2).await;
}

/// Replaces one of three members with `newer`, and checks repeatedly during writes and compactions.
/// `pending` members remain to be replaced with Stele, each with `flag`.
async fn under_load(old: &Path, newer: &Path, flag: &str, pending: usize) {
    let mut cluster = Cluster::start(&[old; 3], &[]);
    await_report(&cluster.servers[0], &[], SAFE, &[]);
    cluster.servers[2].stop();
    cluster.servers[2].restart_as(newer).unwrap();
    let server = &cluster.servers[0];
    let report = await_report(server, &["--command-timeout=20s"], SAFE, &[]);
    assert_eq!(report.0["plan"]["flags"], json!([flag]));
    assert_eq!(report.0["plan"]["order"].as_array().unwrap().len(), pending);

    let is_done = Arc::new(AtomicBool::new(false));
    let mut clients = Clients::new(&server.url());
    let done = Arc::clone(&is_done);
    let load = tokio::spawn(async move {
        for round in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
            // An election may fail any of these requests, which does not matter here.
            let _ = clients.put(&format!("key{}", round % 7), "value").await;
            let deleted = clients.delete(&format!("key{}", round % 5)).await;
            if let (Ok(revision), 0) = (deleted, round % 25) {
                let _ = clients.compact(revision, false).await;
            }
        }
    });
    let mut passed = 0;
    let finished = wait::until(wait::TIMEOUT, || {
        let (_, report) = run(server, &[]);
        assert!(!report.has("hashes", "failed", ""), "{:#}", report.0);
        passed += usize::from(report.has("hashes", "passed", ""));
        (passed == 5).then_some(())
    });
    assert!(finished.is_some(), "only {passed} comparisons succeeded");
    is_done.store(true, Ordering::Relaxed);
    load.await.unwrap();
}

#[test]
fn members_that_are_down_or_frozen_are_not_safe() {
    let binary = need!(interop::etcd(Version::V35));
    let mut cluster = Cluster::start(&[&binary; 3], &[]);
    await_report(&cluster.servers[0], &[], SAFE, &[]);
    cluster.servers[2].stop();
    let findings = [
        ["members", "failed", "connection refused"],
        ["quorum", "failed", "Stopping a healthy member"],
        ["hashes", "unknown", "not all voting members"],
        ["versions", "unknown", "m3 is unreachable"],
        ["size", "unknown", "m3 is unreachable"],
    ];
    let report = await_report(&cluster.servers[0], &[], NOT_SAFE, &findings);
    assert_eq!(report.0["plan"], Value::Null);

    cluster.servers[1].pause();
    let findings = [
        ["members", "failed", "m1 cannot serve reads"],
        ["members", "failed", "deadline exceeded; m3"],
        ["quorum", "failed", "no member can be removed"],
        ["alarms", "unknown", ""],
    ];
    let flags = ["--command-timeout=1s"];
    await_report(&cluster.servers[0], &flags, NOT_SAFE, &findings);
}

#[test]
fn unusable_endpoints_are_reported() {
    let mut server = Server::fresh(own::etcd());
    let closed = Port::reserve();
    let dead = format!("--endpoints=127.0.0.1:{}", closed.number());
    let refused = "connection refused";
    await_report(&server, &[&dead], SAFE, &[["members", "warning", refused]]);

    let other = Server::builder(own::etcd()).arg("--initial-cluster-token=other");
    let other = other.start().unwrap();
    let foreign = format!("--endpoints={}", other.endpoint());
    let findings = [["members", "unknown", "different clusters"]];
    await_report(&server, &[&foreign], UNKNOWN, &findings);

    server.kill();
    for flags in [&[][..], &["--user=root:secret"]] {
        let (code, report) = run(&server, flags);
        assert_eq!((code, &report.0["plan"]), (UNKNOWN, &Value::Null));
        report.expect("members", "unknown", refused);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn learners_go_first_and_unstarted_voters_are_not_safe() {
    let binary = need!(interop::etcd(Version::V35));
    let mut cluster = Cluster::start(&[&binary], &["--strict-reconfig-check=false"]);
    cluster.join(0, &binary, true).await;
    let voter = &cluster.servers[0];
    let learner = &cluster.servers[1];
    let report = await_report(
        voter,
        &[],
        SAFE,
        &[["members", "warning", "m2 is a learner"]],
    );
    assert_eq!(report.0["plan"]["order"], json!(["m2", "m1"]));
    await_report(learner, &[], UNKNOWN, &[["members", "unknown", "learner"]]);

    let peer = Port::reserve();
    let url = format!("http://127.0.0.1:{}", peer.number());
    ctl(voter, &format!("member add m3 --peer-urls={url}"));
    let findings = [["members", "failed", "has not started"]];
    await_report(voter, &["--command-timeout=1s"], NOT_SAFE, &findings);
}

#[tokio::test(flavor = "multi_thread")]
async fn alarms_are_not_safe() {
    // 3.2 lists alarms only through `Alarm`; later releases have them in the status.
    for binary in [need!(interop::etcd(Version::V32)), own::etcd()] {
        let server = Server::fresh(binary);
        await_report(&server, &[], SAFE, &[["alarms", "passed", ""]]);
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: 7,
            alarm: pb::AlarmType::Nospace as i32,
        };
        let mut clients = Clients::new(&server.url());
        clients.maintenance.alarm(alarm).await.unwrap();
        await_report(&server, &[], NOT_SAFE, &[["alarms", "failed", "NOSPACE"]]);
    }
}

#[test]
fn a_database_above_its_quota_is_not_safe() {
    let server = Server::builder(need!(interop::etcd(Version::V34)));
    let server = server.arg("--quota-backend-bytes=10000").start().unwrap();
    await_report(
        &server,
        &[],
        NOT_SAFE,
        &[["size", "failed", "quota is 10 kB"]],
    );
}

#[test]
fn a_downgrade_in_progress_is_not_safe() {
    for (version, target) in [(Version::V35, "3.4"), (Version::V37, "3.6")] {
        let server = Server::fresh(need!(interop::etcd(version)));
        await_report(&server, &[], SAFE, &[["downgrade", "passed", ""]]);
        // 3.5 enables the downgrade but never responds, so only a second attempt confirms it.
        let etcdctl = server.etcdctl(own::etcdctl());
        let enabled = wait::until(wait::TIMEOUT, || {
            let output = etcdctl.run(["--command-timeout=500ms", "downgrade", "enable", target]);
            (output.code == 0 || output.err().contains("in progress")).then_some(())
        });
        assert!(enabled.is_some());
        let findings = [["downgrade", "failed", "in progress"]];
        await_report(&server, &[], NOT_SAFE, &findings);
    }
}

#[test]
fn v2_keys_are_not_safe_and_v2_auth_is_reported() {
    for (version, flags) in [(Version::V31, &[][..]), (Version::V35, &["--enable-v2"])] {
        let server = Server::builder(need!(interop::etcd(version))).args(flags);
        let server = server.start().unwrap();
        v2_write(&server, "PUT", "/v2/keys/dir/key?value=1", "");
        await_report(&server, &[], NOT_SAFE, &[["v2", "failed", "migrate-v2"]]);

        // Stele accepts the empty directory that remains.
        v2_write(&server, "DELETE", "/v2/keys/dir/key", "");
        let root = r#"{"user":"root","password":"secret"}"#;
        v2_write(&server, "PUT", "/v2/auth/users/root", root);
        await_report(&server, &[], SAFE, &[["v2", "warning", "users and roles"]]);

        // Enabling authentication keeps an existing guest role, which here may read nothing.
        v2_write(
            &server,
            "PUT",
            "/v2/auth/roles/guest",
            r#"{"role":"guest"}"#,
        );
        v2_write(&server, "PUT", "/v2/auth/enable", "");
        await_report(
            &server,
            &[],
            UNKNOWN,
            &[["v2", "unknown", "hides the keys"]],
        );
    }
}

/// Stops the last member, replaces `from` in its database, and starts it again.
fn tamper(cluster: &mut Cluster, from: &str, to: &str) {
    let last = cluster.servers.last_mut().unwrap();
    // The member has applied all earlier writes once it has served a read.
    ctl(last, "get any");
    last.stop();
    assert!(damage::replace(last.data_dir(), from, to) > 0);
    last.restart().unwrap();
}

#[test]
fn different_values_are_not_safe() {
    let binary = need!(interop::etcd(Version::V34));
    let mut cluster = Cluster::start(&[&binary; 3], &[]);
    ctl(&cluster.servers[0], "put key original-value");
    tamper(&mut cluster, "original-value", "modified-value");
    let findings = [["hashes", "failed", "different hashes at revision"]];
    await_report(&cluster.servers[0], &[], NOT_SAFE, &findings);
}

#[test]
fn different_keys_are_found_without_hashes() {
    let binary = need!(interop::etcd(Version::V32));
    let mut cluster = Cluster::start(&[&binary; 3], &[]);
    ctl(&cluster.servers[0], "put first-key 1");
    ctl(&cluster.servers[0], "put other-key 2");
    tamper(&mut cluster, "other-key", "first-key");
    let server = &cluster.servers[0];
    let findings = [["hashes", "failed", "m1 2, m2 2, m3 1"]];
    await_report(server, &[], NOT_SAFE, &findings);

    // The last member does not have this key, so its revision falls behind.
    ctl(server, "del other-key");
    let findings = [["hashes", "failed", "different revisions"]];
    await_report(server, &[], NOT_SAFE, &findings);
}

/// Checks two members that require client certificates, before and after enabling authentication.
/// `accepts_password` says whether a login overrides the user of the certificate.
fn secured(binary: &Path, accepts_password: bool, findings: &[[&str; 3]]) {
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("ca");
    let ca_file = ca.write(files.path(), "ca.crt");
    let [cert, key] = ca.issue(files.path(), "server", "server").server_flags("");
    let trusted = format!("--trusted-ca-file={ca_file}");
    let args = [&*cert, &key, &trusted, "--client-cert-auth"];
    let cluster = Cluster::start_with(&[binary; 2], &args, Builder::secure_clients);
    let server = &cluster.servers[0];

    let cacert = format!("--cacert={ca_file}");
    await_report(
        server,
        &[],
        UNKNOWN,
        &[["members", "unknown", "certificate"]],
    );
    let [cert, key] = ca.issue(files.path(), "client", "guest").client_flags();
    let tls = [&*cacert, &cert, &key];
    await_report(server, &tls, SAFE, findings);

    for line in [
        "user add root:secret",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        ctl(server, &format!("{} {line}", tls.join(" ")));
    }
    let denied = [["hashes", "unknown", "log in with the root role"]];
    await_report(server, &tls, UNKNOWN, &denied);
    let wrong = [&tls[..], &["--user=root:wrong"]].concat();
    await_report(
        server,
        &wrong,
        UNKNOWN,
        &[["members", "unknown", "password"]],
    );
    if accepts_password {
        let root = [&tls[..], &["--user=root:secret"]].concat();
        await_report(server, &root, SAFE, findings);
    }
    let [cert, key] = ca.issue(files.path(), "root", "root").client_flags();
    await_report(server, &[&cacert, &cert, &key], SAFE, findings);
}

#[test]
fn tls_and_authentication_of_3_2() {
    secured(
        &need!(interop::etcd(Version::V32)),
        false,
        &[NO_HASH, V2_SERVED],
    );
}

#[test]
fn tls_and_authentication_of_3_5() {
    secured(
        &need!(interop::etcd(Version::V35)),
        true,
        &[SAME_HASH, V2_OFF, QUOTA],
    );
}

#[test]
fn tls_and_authentication_of_stele() {
    secured(&own::etcd(), true, &[SAME_HASH, V2_ABSENT, QUOTA]);
}

#[test]
fn a_migration_keeps_ttls_and_hidden_keys_unless_told_otherwise() {
    let old = Server::builder(need!(interop::etcd(Version::V35))).arg("--enable-v2");
    let mut old = old.start().unwrap();
    v2_write(&old, "PUT", "/v2/keys/_dir/key?value=1", "");
    v2_write(&old, "PUT", "/v2/keys/lock?value=2&ttl=86400", "");
    old.stop();
    let migrate = |flags: &[&str]| {
        let home = tempfile::tempdir().unwrap();
        let new = home.path().join("new");
        let output = format!("--output={}", new.display());
        let args = ["migrate-v2", old.data_dir().to_str().unwrap(), &output];
        testkit::Etcdctl::offline(own::etcdutl()).ok(&[&args, flags].concat());
        let server = Server::builder(own::etcd()).data_dir(new).start().unwrap();
        let etcdctl = server.etcdctl(own::etcdctl());
        let fields = etcdctl.ok(&["get", "/lock", "-w", "fields"]);
        let has_lease = !fields.contains("\"Lease\" : 0\n");
        (etcdctl.ok(&["get", "/", "--prefix"]), has_lease)
    };
    let all = "/_dir/key\n1\n/lock\n2\n".to_owned();
    assert_eq!(migrate(&[]), (all.clone(), true));
    assert_eq!(migrate(&["--leases", "--hidden"]), (all, true));
    let reduced = migrate(&["--leases=false", "--hidden=false"]);
    assert_eq!(reduced, ("/lock\n2\n".to_owned(), false));
}
