//! `etcdutl backup` and `etcdctl backup` on one member.

use serde_json::Value;
use testkit::grpc::Clients;
use testkit::inject::tmpfs::Tmpfs;
use testkit::{Server, Version, interop, need, own};

use super::{Backup, IDENTITY, back_up, ctl, shell, value, wait_for_metric};

fn put(server: &Server, args: &[&str]) -> String {
    let response: Value =
        serde_json::from_str(&ctl(server).ok(&[&["put", "-w", "json"], args].concat())).unwrap();
    response["header"]["revision"].to_string()
}

/// Returns everything that a restore must bring back.
fn observe(server: &Server) -> [String; 3] {
    let keys: Value =
        serde_json::from_str(&ctl(server).ok(&["get", "", "--prefix", "-w", "json"])).unwrap();
    let keys = format!("{} {}", keys["header"]["revision"], keys["kvs"]);
    [
        keys,
        ctl(server).ok(&["lease", "list"]),
        ctl(server).ok(&["user", "list"]),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_serves_a_moment_from_the_middle_of_an_increment() {
    let etcd = need!(interop::etcd(Version::V37));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let backup = Backup::directory();
    let mut server = backup
        .member()
        .args(&["--backup-interval=1h", "--bcrypt-cost=4"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    server.wait_storage_version();
    back_up(&server, &[]);
    clients.grant(0x77, 600).await.unwrap();
    ctl(&server).ok(&["user", "add", "alice:pw"]);
    put(&server, &["mode", "old"]);
    put(&server, &["mode", "good"]);
    clients.compact(3, true).await.unwrap();
    let revision = put(&server, &["lock", "held", "--lease=77"]);
    let expected = observe(&server);
    let hash = clients.hash_kv(0).await.unwrap();
    ctl(&server).ok(&["lease", "revoke", "77"]);
    ctl(&server).ok(&["user", "delete", "alice"]);
    put(&server, &["mode", "bad"]);
    let latest = observe(&server);
    back_up(&server, &[]);
    server.stop();

    let restored = backup.serve(&["--to-revision", &revision], &etcdutl, &etcd);
    assert_eq!(observe(&restored), expected);
    assert_eq!(
        Clients::new(&restored.url()).hash_kv(0).await.unwrap(),
        hash
    );
    testkit::Etcdctl::offline(&etcdutl).ok(&[
        "snapshot",
        "status",
        backup.path("restored.db").to_str().unwrap(),
    ]);
    let time = backup.json("history", &["lock"])[0]["time"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        observe(&backup.serve(&["--to-time", &time], &own::etcdutl(), &own::etcd())),
        expected
    );
    assert_eq!(observe(&backup.serve(&[], &etcdutl, &own::etcd())), latest);

    let flags = [
        &IDENTITY[..],
        &[
            "--data-dir=new",
            "--to-revision",
            &revision,
            "--drop-leases",
        ],
    ]
    .concat();
    let report = backup.json("restore", &flags);
    let next = report["final_revision"].as_i64().unwrap() + 1;
    assert!(next > 1_000_000_006);
    let bumped = Server::builder(&etcd)
        .data_dir(backup.path("new"))
        .start()
        .unwrap();
    assert_eq!(
        [value(&bumped, "mode"), value(&bumped, "lock")],
        ["good", ""]
    );
    assert!(
        ctl(&bumped)
            .run(["get", "mode", "--rev=6"])
            .err()
            .contains("compacted")
    );
    assert_eq!(put(&bumped, &["k", "v"]), next.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn history_and_diff_bring_a_prefix_back() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let mut clients = Clients::new(&server.url());
    let pairs: [(&[u8], &[u8]); 4] = [
        (b"app/plain", b"1"),
        (b"app/\xff\x00 \"$(x)`\x1b[2J", b"END\n\nEND\n\xfe'\\"),
        (b"app/-empty", b""),
        (b"app/rewritten", b"-v"),
    ];
    for (key, value) in pairs {
        clients.kv.put(client::put(key, value)).await.unwrap();
    }
    let from = put(&server, &["other", "1"]);
    let dump = || ctl(&server).ok(&["get", "app/", "--prefix", "--hex"]);
    let before = dump();
    ctl(&server).ok(&["del", "", "--prefix"]);
    put(&server, &["app/rewritten", "wrong"]);
    back_up(&server, &[]);

    let events = backup.json("history", &["app/plain"]);
    assert_eq!(
        [&events[0]["value"], &events[1]["type"]],
        ["MQ==", "DELETE"]
    );
    let shown = backup
        .run("diff", &["--from", &from, "--prefix", "app/"])
        .ok();
    assert!(
        shown.lines().count() == 4
            && shown.contains("MODIFIED  \"app/rewritten\"")
            && !shown.contains('\x1b'),
        "{shown}"
    );
    assert_only_a_prefix_without_keys_causes_a_warning(&backup);
    let script = backup
        .run(
            "diff",
            &["--from", &from, "--prefix", "app/", "--emit-puts"],
        )
        .ok();
    shell(&script, &server);
    assert_eq!([dump(), value(&server, "other")], [before, String::new()]);
    // A second run overwrites nothing that has changed since, and fails only if a key is missing.
    put(&server, &["app/plain", "newer"]);
    let count = |output: &str| ["SUCCESS\n", "FAILURE\n"].map(|word| output.matches(word).count());
    assert_eq!(count(&shell(&script, &server)), [3, 1]);
    assert_eq!(value(&server, "app/plain"), "newer");
    ctl(&server).ok(&["del", "app/rewritten"]);
    let output = shell(&format!("(\n{script}) || echo status $?"), &server);
    assert_eq!(count(&output), [2, 2]);
    assert!(output.ends_with("status 1\n"), "{output}");

    server.kill();
    assert_the_script_fails_without_a_member(&script, &server);
}

fn assert_only_a_prefix_without_keys_causes_a_warning(backup: &Backup) {
    for (flags, warns) in [
        (&["--from=latest", "--prefix=app/"][..], false),
        (&["--from=latest", "--prefix=/app/"][..], true),
        (&["--from=latest", "--key=app/", "--emit-puts"][..], true),
    ] {
        let output = backup.run("diff", flags);
        assert_eq!(output.err().contains("matches no key"), warns, "{flags:?}");
        output.ok();
    }
}

fn assert_the_script_fails_without_a_member(script: &str, server: &Server) {
    let timeouts = "export ETCDCTL_DIAL_TIMEOUT=100ms ETCDCTL_COMMAND_TIMEOUT=100ms";
    let output = shell(
        &format!("{timeouts}\n(\n{script}) || echo status $?"),
        server,
    );
    assert_eq!(output, "status 1\n");
}

#[test]
fn bad_backups_and_bad_requests_give_clear_errors_and_no_result() {
    let backup = Backup::directory();
    backup.fails("list", &[], "there is no backup");
    std::fs::remove_dir(backup.path("backups")).unwrap();
    backup.fails("list", &[], "no such file or directory");
    std::fs::create_dir(backup.path("backups")).unwrap();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    put(&server, &["k", &"v".repeat(100_000)]);
    back_up(&server, &["--full"]);
    put(&server, &["k", "last"]);
    back_up(&server, &[]);
    server.stop();
    assert!(backup.run("verify", &[]).ok().ends_with("intact\n"));
    let fails = |flags: &[&str], part| {
        backup.fails("restore", &[flags, &["--output=out.db"]].concat(), part);
        backup.fails("restore", &[flags, &["--data-dir=out"]].concat(), part);
        assert_eq!(
            std::fs::read_dir(backup.path("")).unwrap().count(),
            1,
            "{part}"
        );
    };
    fails(
        &["--to-revision=99"],
        "revision 99 cannot be restored; the backup has revisions 1 to 3",
    );
    fails(
        &["--to-time=2001-01-01T00:00:00+02:00"],
        "cannot be restored",
    );
    fails(&["--to-time=2200-01-01T00:00:00Z"], "in the future");
    fails(&["--to-time=noon"], "is not a time");
    fails(&["--history=0000000000000001"], "there is no history");

    let piece = backup.files("/data/").pop().unwrap();
    let manifest = backup.files("/manifests/").pop().unwrap();
    let bytes = std::fs::read(&piece).unwrap();
    let json = std::fs::read_to_string(&manifest).unwrap();
    for (content, part) in [
        (bytes[..9].to_vec(), "truncated"),
        (vec![0; bytes.len()], "checksum mismatch"),
    ] {
        std::fs::write(&piece, content).unwrap();
        fails(&[], part);
        backup.fails("verify", &[], part);
    }
    std::fs::remove_file(&piece).unwrap();
    fails(&[], "missing");
    std::fs::write(&piece, bytes).unwrap();
    std::fs::write(&manifest, json.replace(r#""format":1"#, r#""format":2"#)).unwrap();
    fails(&[], "use a newer release");
    backup.fails("list", &[], "use a newer release");
    std::fs::write(&manifest, json).unwrap();

    // An earlier full copy stands in for a corrupt one.
    let full: Value =
        serde_json::from_slice(&std::fs::read(&backup.files("-full-")[0]).unwrap()).unwrap();
    let piece = backup.files(full["upload"].as_str().unwrap()).remove(0);
    std::fs::write(&piece, vec![0; std::fs::read(&piece).unwrap().len()]).unwrap();
    assert_eq!(
        value(&backup.serve(&[], &own::etcdutl(), &own::etcd()), "k"),
        "last"
    );

    let diff = || backup.run("diff", &["--from=2"]).ok();
    assert_eq!(diff(), "MODIFIED  \"k\"\n");
    std::fs::write(&backup.files("-full-")[0], "garbage").unwrap();
    assert_eq!(diff(), "MODIFIED  \"k\"\n");
    assert_eq!(
        backup.json("restore", &["--output=restored.db"])["revision"],
        3
    );

    let fifo = backup.path("fifo").display().to_string();
    testkit::Etcdctl::offline("mkfifo").ok(&[&fifo]);
    backup.fails("restore", &["--output", &fifo], "is not a regular file");

    testkit::need!(testkit::root::require());
    if let Ok(small) = Tmpfs::mount(1) {
        std::fs::write(small.path().join("filler"), vec![0; 1000 << 10]).unwrap();
        backup.fails(
            "restore",
            &["--output", small.path().join("out.db").to_str().unwrap()],
            "no space left",
        );
        assert_eq!(std::fs::read_dir(small.path()).unwrap().count(), 1);
    }
}

#[test]
fn an_outage_beyond_the_hold_leaves_a_recorded_gap_and_never_fills_the_quota() {
    let backup = Backup::directory();
    let server = backup
        .member()
        .arg("--quota-backend-bytes=16777216")
        .start()
        .unwrap();
    back_up(&server, &[]);
    std::fs::rename(backup.path("backups"), backup.path("away")).unwrap();
    assert!(
        ctl(&server)
            .run(["backup", "now"])
            .err()
            .contains("backup failed: stat")
    );
    // Twice the quota in all. Each physical compaction takes at least one commit.
    let megabyte = vec![b'v'; 1 << 20];
    for _ in 0..32 {
        let response = ctl(&server)
            .run_with_input(["put", "k", "-w", "json"], &megabyte)
            .ok();
        let revision =
            serde_json::from_str::<Value>(&response).unwrap()["header"]["revision"].to_string();
        ctl(&server).ok(&["compact", &revision, "--physical"]);
    }
    wait_for_metric(&server, "stele_backup_failures_total", |failures| {
        failures > 0.0
    });
    wait_for_metric(&server, "stele_backup_age_seconds", |age| age > 0.5);
    std::fs::rename(backup.path("away"), backup.path("backups")).unwrap();
    assert_eq!(back_up(&server, &[])["gaps"], 1);
    wait_for_metric(&server, "stele_backup_gaps_total", |gaps| gaps > 0.0);
    let gap = &backup.json("list", &[])["histories"][0]["gaps"][0];
    assert_eq!([&gap["after_revision"], &gap["before_revision"]], [1, 33]);
    backup.fails(
        "restore",
        &["--to-revision=9", "--output=out.db"],
        "cannot be restored",
    );
    backup.run("verify", &[]).ok();
}

#[test]
fn a_time_whose_state_is_unknown_is_not_claimed() {
    let backup = Backup::directory();
    let mut server = backup.member().arg("--backup-interval=1h").start().unwrap();
    put(&server, &["k", "saved"]);
    let saved = back_up(&server, &[])["time"].as_str().unwrap().to_owned();
    put(&server, &["k", "unsaved"]);
    let time = testkit::Etcdctl::offline("date").ok(&["-u", "+%Y-%m-%dT%H:%M:%S.%6NZ"]);
    let time = time.trim_end();
    server.restart().unwrap();
    back_up(&server, &[]);
    let event = backup.json("history", &["k"])[1].clone();
    assert_eq!(event["time_is_upper_bound"], true);
    let restored = backup.run("restore", &["--to-time", time, "--output=out.db"]);
    let diff = backup.run("diff", &["--from", time, "--emit-puts"]);
    for output in [&restored, &diff] {
        assert!(
            output
                .err()
                .contains("the state at the requested time is unknown"),
            "{}",
            output.err()
        );
    }
    let report = restored.ok();
    assert!(
        report.contains(&format!("as of {saved}\n")) && report.contains("revisions 3 to 3"),
        "{report}"
    );
}

#[test]
fn relative_times_count_back_from_now() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    put(&server, &["k", "v"]);
    back_up(&server, &[]);
    server.stop();
    let report = backup.json("restore", &["--to-time", "-1ms", "--output=out.db"]);
    // The backup cannot know what happened after its end.
    assert!(report["revision"] == 2 && report["approximate"] == true);
    backup.run("diff", &["--from", "-2ms", "--to=-1ms"]).ok();
    for (time, part) in [("-24h", "cannot be restored"), ("-15", "is not a time")] {
        backup.fails("restore", &["--to-time", time, "--output=out.db"], part);
    }
}

/// Asserts that `actual` has all fields of `expected`, with the same values.
fn assert_includes(actual: &Value, expected: &Value) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (name, value) in expected {
                assert_includes(&actual[name], value);
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            actual
                .iter()
                .zip(expected)
                .for_each(|(one, other)| assert_includes(one, other));
        }
        _ => assert_eq!(actual, expected),
    }
}

/// The first release with backups wrote `backup-format-1`, through a crash, a compaction and the
/// start of encryption. `expected.jsonl` has the output of its commands.
#[test]
fn released_backups_give_the_released_results() {
    let backup = Backup::directory();
    let sample = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backup-format-1");
    testkit::files::copy_dir(&sample.join("backups"), &backup.path("backups"));
    std::fs::copy(sample.join("test.key"), backup.path("test.key")).unwrap();
    let cases = std::fs::read_to_string(sample.join("expected.jsonl")).unwrap();
    for line in cases.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let args = case["args"].as_array().unwrap().iter();
        let mut args: Vec<&str> = args.filter_map(Value::as_str).collect();
        args.push("--require-encryption=false");
        let output = backup.json(case["command"].as_str().unwrap(), &args);
        assert_includes(&output, &case["output"]);
        if let Some(hash) = case["hash"].as_u64() {
            let status = backup
                .etcdutl()
                .ok(&["snapshot", "status", "out.db", "-w", "json"]);
            assert_eq!(
                serde_json::from_str::<Value>(&status).unwrap()["hash"],
                hash
            );
        }
    }
}

#[test]
fn only_root_may_ask_and_backups_are_off_by_default() {
    let plain = Server::fresh(own::etcd());
    assert!(
        ctl(&plain)
            .run(["backup", "status"])
            .err()
            .contains("set --backup-url")
    );
    let backup = Backup::directory();
    let server = backup.member().arg("--bcrypt-cost=4").start().unwrap();
    for command in ["user add root:pw", "user add alice:pw", "auth enable"] {
        ctl(&server).run(command.split(' ')).ok();
    }
    for command in ["status", "now"] {
        assert!(
            ctl(&server)
                .run(["backup", command, "--user=alice:pw"])
                .err()
                .contains("permission denied")
        );
        assert_ne!(ctl(&server).run(["backup", command]).code, 0);
        assert!(
            ctl(&server)
                .ok(&["backup", command, "--user=root:pw"])
                .contains(&backup.url)
        );
    }
}

#[test]
fn backup_now_says_that_it_has_not_checked_the_content() {
    let backup = Backup::directory();
    let server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let report = ctl(&server).ok(&["backup", "now"]);
    assert!(report.contains("`etcdutl backup verify`"), "{report}");
    backup.run("verify", &[]).ok();
}
