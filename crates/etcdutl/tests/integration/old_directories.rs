//! Tests on data directories written by old etcd releases: the report of `check`, the result of
//! `migrate-v2`, and that both Stele and etcd 3.7 serve that result.

#![allow(clippy::disallowed_methods)] // tests may use the real file system

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use testkit::interop::{self, Version};
use testkit::{Etcdctl, Server, need, old, own};

const ETCDUTL: &str = env!("CARGO_BIN_EXE_etcdutl");

struct RunOutput {
    code: i32,
    out: String,
    err: String,
}

fn run(args: &[&str]) -> RunOutput {
    run_with(args, &[])
}

fn run_with(args: &[&str], variables: &[(&str, &str)]) -> RunOutput {
    let mut command = Command::new(ETCDUTL);
    command.args(args).envs(variables.iter().copied());
    let output = command.output().unwrap();
    RunOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn ok(args: &[&str]) -> String {
    let output = run(args);
    assert_eq!(output.code, 0, "{args:?}: {}{}", output.out, output.err);
    output.out
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns the rest of the report line that starts with `heading`.
fn line<'r>(report: &'r str, heading: &str) -> &'r str {
    let mut lines = report.lines().filter_map(|line| line.strip_prefix(heading));
    lines.next().map_or("", str::trim_start)
}

/// Removes `/ttl` from a report of `check`, which counts it only while the clock is before its
/// expiry. A unit test covers both sides of that moment.
fn without_ttl_key(report: &str) -> String {
    let counted = "14 keys of the v2 API, 1 of them with a time to live";
    if !report.contains(counted) {
        return report.to_owned();
    }
    let report = report.replace(counted, "13 keys of the v2 API");
    report.replace("the 14 keys", "the 13 keys")
}

/// Returns the length, modification time and inode of every file.
fn stamps(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime, u64)> {
    let mut stamps = BTreeMap::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(path) = open.pop() {
        for entry in std::fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            let meta = std::fs::metadata(&path).unwrap();
            if meta.is_dir() {
                open.push(path);
            } else {
                let stamp = (meta.len(), meta.modified().unwrap(), meta.ino());
                stamps.insert(path.strip_prefix(dir).unwrap().to_path_buf(), stamp);
            }
        }
    }
    stamps
}

#[test]
fn check_explains_every_directory() {
    for name in old::names() {
        let unpacked = old::unpack(&name);
        let dir = unpacked.member("m1");
        let before = stamps(&dir);
        let report = ok(&["check", text(&dir)]);
        assert_eq!(stamps(&dir), before, "{name}");
        let minor = name.rsplitn(2, '.').last().unwrap();
        let release = line(&report, "Written by");
        assert!(
            release.starts_with(&format!("release {minor}")),
            "{name}: {report}"
        );
        let has_v2 = name.ends_with("-mixed") || name.ends_with("-v2only");
        assert_eq!(
            line(&without_ttl_key(&report), "v2 store"),
            if has_v2 { "13 keys of the v2 API" } else { "" },
            "{name}"
        );
        let start = line(&report, "A start");
        assert_eq!(start.contains("migrate-v2"), has_v2, "{name}: {report}");
        let members = if name.ends_with("-two-members") {
            "2: "
        } else {
            "1: "
        };
        assert!(
            line(&report, "Members").starts_with(members),
            "{name}: {report}"
        );
        assert!(
            !line(&report, "Members").contains("learner"),
            "{name}: {report}"
        );
        let is_wrong = ["3.3.27-zombie", "3.5.16-two-members"].contains(&name.as_str());
        assert_eq!(
            report.contains("a start corrects the database"),
            is_wrong,
            "{name}: {report}"
        );
        assert_eq!(line(&report, "Verdict"), "sound", "{name}");
    }
}

#[test]
fn check_report_matches_golden_text() {
    let unpacked = old::unpack("3.4.15-mixed");
    let dir = unpacked.member("m1");
    let report = ok(&["check", text(&dir)]);
    let want = format!(
        "\
Member      m1 8f59cd1760a9c05d of cluster a8237a807b5f9915
Members     1: m1 8f59cd1760a9c05d at http://127.0.0.1:24380
Written by  release 3.4, in a cluster of version 3.4
Database    25 kB, revision 31, compacted at 20, 20 keys in 31 records, 2 leases, 0 users; applied up to entry 55 of term 0
Log         entries 1 to 55, committed up to 55 in term 2; latest snapshot at entry 55
v2 store    13 keys of the v2 API
A start     is refused, since 3.6 and later do not serve the 13 keys of the v2 API: 'etcdutl migrate-v2 {dir}' converts them to v3, --v2-deprecation=write-only-drop-data drops them
Scope       the structure of the files and the WAL's checksums; a changed value is not detected, so compare members with 'etcdctl endpoint hashkv --cluster'
Verdict     sound
",
        dir = dir.display()
    );
    assert_eq!(without_ttl_key(&report), want);
}

/// Returns the v2 keys in the archives, except `/ttl`.
fn v2_keys() -> Vec<(String, String)> {
    let numbered = (1..=12)
        .filter(|n| *n != 3)
        .map(|n| (format!("/a{n}"), format!("b{n}")));
    let others = [
        ("/dir/sub/x", "deep"),
        ("/queue/00000000000000000019", "job1"),
    ];
    let others = others.map(|(key, value)| (key.to_owned(), value.to_owned()));
    numbered.chain(others).collect()
}

/// Returns the v3 keys that the archives' README lists under "Keys".
fn v3_keys() -> Vec<(String, String)> {
    let as_written = [2, 3, 4].into_iter().chain(10..=20);
    let numbered = as_written.map(|n| (format!("k{n}"), format!("v{n}")));
    let others = [
        ("k1", "v1c"),
        ("k7", "after"),
        ("k8", "again"),
        ("leased", "here"),
        ("leased2", "there"),
        ("t1", "yes"),
    ];
    let others = others.map(|(key, value)| (key.to_owned(), value.to_owned()));
    numbered.chain(others).collect()
}

/// Returns all keys and values, in key order.
fn stored(tool: &Etcdctl) -> Vec<(String, String)> {
    let text = tool.ok(&["get", "", "--prefix"]);
    let lines: Vec<&str> = text.lines().collect();
    let pairs = lines
        .chunks(2)
        .map(|pair| (pair[0].to_owned(), pair[1].to_owned()));
    pairs.collect()
}

fn expected(name: &str) -> Vec<(String, String)> {
    let mut keys = v2_keys();
    keys.push(("/ttl".to_owned(), "short".to_owned()));
    if name.ends_with("-mixed") {
        keys.extend(v3_keys());
    }
    keys.sort();
    keys
}

/// Starts a server on a directory, compares all keys, and checks that it accepts writes.
fn assert_serves(binary: &Path, etcdctl: &Path, dir: &Path, want: &[(String, String)]) {
    let mut server = Server::builder(binary).data_dir(dir).start().unwrap();
    let tool = server.etcdctl(etcdctl);
    assert_eq!(stored(&tool), want, "{}", binary.display());
    tool.ok(&["put", "zz", "new"]);
    tool.ok(&["del", "zz"]);
    server.stop();
}

/// Runs the command in the line `Undo` of a report.
fn undo(report: &str) {
    ok(&line(report, "Undo").split(' ').skip(1).collect::<Vec<_>>());
}

#[test]
fn the_printed_undo_of_a_migration_puts_back_a_separate_wal() {
    let unpacked = old::unpack("3.4.15-mixed");
    let dir = unpacked.member("m1");
    let wal = dir.with_file_name("link");
    std::fs::rename(dir.join("member/wal"), dir.with_file_name("volume")).unwrap();
    std::os::unix::fs::symlink("volume", &wal).unwrap();
    let migrate = || ok(&["migrate-v2", text(&dir), "--wal-dir", text(&wal)]);
    let migrated = migrate();
    let refused = run(&["recover", "--undo", text(&dir.join("member.v2"))]);
    assert!(refused.code != 0 && refused.err.contains("--wal-dir"));
    undo(&migrated);
    assert!(wal.is_symlink());
    assert_eq!(line(&migrate(), "Hash"), line(&migrated, "Hash"));
}

#[test]
fn migration_in_place_never_takes_a_linked_wal_off_its_volume() {
    let unpacked = old::unpack("3.4.15-mixed");
    let dir = unpacked.member("m1");
    let wal = dir.join("member/wal");
    let elsewhere = dir.with_file_name("volume");
    std::fs::rename(&wal, &elsewhere).unwrap();
    std::os::unix::fs::symlink(&elsewhere, &wal).unwrap();
    let migrated = ok(&["migrate-v2", text(&dir)]);
    assert_eq!(wal.read_link().unwrap(), elsewhere);
    assert_eq!(line(&ok(&["check", text(&dir)]), "Verdict"), "sound");
    assert!(line(&migrated, "LINKED").contains("volume"));
    undo(&migrated);
    assert_eq!(wal.read_link().unwrap(), elsewhere);
    // The link also stays if the flag names its target.
    let repeated = ok(&["migrate-v2", text(&dir), "--wal-dir", text(&elsewhere)]);
    assert_eq!(line(&repeated, "Hash"), line(&migrated, "Hash"));
    assert_eq!(wal.read_link().unwrap(), elsewhere);
}

#[test]
fn migrated_directories_are_served_by_our_server_and_the_real_one() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut binaries = [own::etcd(), real];
    for name in old::names() {
        let unpacked = old::unpack(&name);
        let dir = unpacked.member("m1");
        let before = stamps(&dir.join("member"));
        let output = ok(&["migrate-v2", text(&dir)]);
        if !(name.ends_with("-mixed") || name.ends_with("-v2only")) {
            assert_eq!(output, "no v2 keys to migrate\n", "{name}");
            assert_eq!(stamps(&dir.join("member")), before, "{name}");
            continue;
        }
        assert_eq!(stamps(&dir.join("member.v2")), before, "{name}");
        let report = ok(&["check", text(&dir)]);
        assert_eq!(line(&report, "Verdict"), "sound", "{name}: {report}");
        assert!(
            line(&report, "A start").contains("becomes the leader"),
            "{name}: {report}"
        );
        assert_eq!(
            ok(&["migrate-v2", text(&dir)]),
            "no v2 keys to migrate\n",
            "{name}"
        );
        let want = expected(&name);
        for binary in &binaries {
            assert_serves(binary, &etcdctl, &dir, &want);
        }
        binaries.reverse();
    }
}

#[test]
fn migration_preserves_key_order_and_leases() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    for (name, offset) in [
        ("2.3.8-v2only", 0),
        ("3.3.27-v2only", 0),
        ("3.2.32-mixed", 31),
    ] {
        let unpacked = old::unpack(name);
        let dir = unpacked.member("m1");
        let new = unpacked.root().join("new");
        let before = stamps(&dir);
        ok(&["migrate-v2", text(&dir), "--output", text(&new)]);
        assert_eq!(stamps(&dir), before, "{name}");
        let server = Server::builder(own::etcd()).data_dir(&new).start().unwrap();
        let tool = server.etcdctl(&etcdctl);
        for (key, index) in [
            ("/a1", 4),
            ("/a12", 15),
            ("/queue/00000000000000000019", 19),
        ] {
            let fields = tool.ok(&["get", key, "-w", "fields"]);
            let revision = index + offset;
            assert!(
                fields.contains(&format!("\"CreateRevision\" : {revision}\n")),
                "{fields}"
            );
            assert!(
                fields.contains(&format!("\"ModRevision\" : {revision}\n")),
                "{fields}"
            );
            assert!(fields.contains("\"Version\" : 1\n"), "{fields}");
        }
        let fields = tool.ok(&["get", "/ttl", "-w", "fields"]);
        let lease = fields
            .lines()
            .find_map(|line| line.strip_prefix("\"Lease\" : "));
        let lease: i64 = lease.unwrap().parse().unwrap();
        let left = tool.ok(&["lease", "timetolive", &format!("{lease:x}"), "--keys"]);
        assert!(left.contains("attached keys([/ttl])"), "{left}");
    }
}

/// Migrates a fresh copy of an archive; returns the tool's output.
fn migrate_archive(name: &str, args: &[&str]) -> String {
    let unpacked = old::unpack(name);
    let dir = unpacked.member("m1");
    ok(&[&["migrate-v2", text(&dir)], args].concat())
}

/// The expected values are constants, so they cannot depend on when the test runs.
#[test]
fn a_migration_does_not_depend_on_the_clock() {
    // The snapshot of 3.4 covers its last SYNC; the log of 3.3 has none.
    for (name, time, hash) in [
        (
            "2.3.8-v2only",
            "2026-12-17T19:56:01.018910952Z",
            "adff205fcf83bdd0",
        ),
        (
            "3.3.27-v2only",
            "2026-12-17T19:50:55.221Z",
            "0afd785d9df127a5",
        ),
        (
            "3.4.15-mixed",
            "2026-12-17T19:51:05.943808221Z",
            "077622d25b649021",
        ),
    ] {
        let output = migrate_archive(name, &[]);
        assert!(line(&output, "Leases").ends_with(time), "{name}: {output}");
        assert_eq!(line(&output, "Hash"), hash, "{name}");
    }
}

#[test]
fn the_migration_hash_covers_the_ttls_of_leases() {
    let at = |time| migrate_archive("3.4.15-mixed", &["--as-of", time]);
    let first = at("2026-12-20T00:00:00Z");
    let second = at("2026-12-20T00:00:01Z");
    assert_eq!(line(&first, "Migrated"), line(&second, "Migrated"));
    assert_ne!(line(&first, "Hash"), line(&second, "Hash"));
    let expired = at("2027-01-01T00:00:00Z");
    assert_eq!(line(&expired, "Note"), "1 key with a time to live left out");
    assert_eq!(run(&["migrate-v2", "dir", "--as-of=now"]).code, 128);
}

#[test]
fn no_ttl_omits_keys_and_bad_arguments_fail() {
    let unpacked = old::unpack("3.5.35-mixed");
    let dir = unpacked.member("m1");
    let output = ok(&["migrate-v2", text(&dir), "--no-ttl"]);
    let want = format!(
        "\
Migrated    13 keys of the v2 API, at revisions 35 to 50
Note        1 key with a time to live left out
Hash        {1}
Kept        the old data, as {0}/member.v2
Next        start etcd on {0}
",
        dir.display(),
        line(&output, "Hash")
    );
    assert_eq!(output, want);
    assert_eq!(run(&["migrate-v2"]).code, 128);
    let missing = run(&["migrate-v2", "/nowhere"]);
    assert_eq!(missing.code, 1);
    assert!(
        missing
            .err
            .contains("stat /nowhere: no such file or directory"),
        "{}",
        missing.err
    );
}

#[test]
fn migration_replaces_separate_wal_dir() {
    let unpacked = old::unpack("3.3.27-v2only");
    let dir = unpacked.member("m1");
    let log = unpacked.root().join("log");
    std::fs::rename(dir.join("member/wal"), &log).unwrap();
    let without = run(&["migrate-v2", text(&dir)]);
    assert!(
        without.err.contains("is it elsewhere (--wal-dir)?"),
        "{}",
        without.err
    );
    let output = ok(&["migrate-v2", text(&dir), "--wal-dir", text(&log)]);
    assert!(
        output.contains("log.v2") && output.contains("member.v2"),
        "{output}"
    );
    let report = ok(&["check", text(&dir), "--wal-dir", text(&log)]);
    assert!(
        line(&report, "A start").contains("becomes the leader"),
        "{report}"
    );
    assert!(!dir.join("member/wal").exists());
}

#[test]
fn migration_rejects_running_member() {
    let binary = need!(interop::etcd(Version::V35));
    let server = Server::builder(binary)
        .args(&["--enable-v2=true"])
        .start()
        .unwrap();
    let url = format!("{}/v2/keys/a", server.url());
    let put = Command::new("curl")
        .args(["-sf", "-XPUT", &url, "-d", "value=b"])
        .output()
        .unwrap();
    assert!(put.status.success(), "{put:?}");
    let dir = server.data_dir();
    let output = run(&["migrate-v2", text(dir), "--timeout", "1s"]);
    assert_eq!(output.code, 1);
    assert!(
        output.err.contains("another process has locked"),
        "{}",
        output.err
    );
    let entries = std::fs::read_dir(dir).unwrap().count();
    assert_eq!(entries, 1);
}

#[test]
fn check_reports_corrupt_wal_without_database() {
    let unpacked = old::unpack("2.3.8-v2only");
    let dir = unpacked.member("m1");
    let log = testkit::files::last_wal(&dir);
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[1341] ^= 1;
    std::fs::write(&log, bytes).unwrap();
    let output = run(&["check", text(&dir)]);
    assert_eq!(output.code, 1);
    assert!(
        output.out.contains("The WAL is corrupt: "),
        "{}",
        output.out
    );
    assert_eq!(run(&["migrate-v2", text(&dir)]).code, 1);
}

#[test]
fn migrate_kubernetes_validates_target_and_writes_version_file() {
    let unpacked = old::unpack("2.3.8-v2only");
    let dir = unpacked.member("m1");
    let environment = |storage, version| {
        [
            ("DATA_DIRECTORY", text(&dir)),
            ("TARGET_STORAGE", storage),
            ("TARGET_VERSION", version),
        ]
    };
    let back = run_with(&["migrate-kubernetes"], &environment("etcd2", "2.2.1"));
    assert_eq!(back.code, 1);
    assert!(back.err.contains("is not supported"), "{}", back.err);
    let future = run_with(&["migrate-kubernetes"], &environment("etcd3", "3.9.0"));
    assert!(
        future.err.contains("newer than this release"),
        "{}",
        future.err
    );
    assert!(!dir.join("version.txt").exists());

    for first in [true, false] {
        let output = run_with(&["migrate-kubernetes"], &environment("etcd3", "3.0.17"));
        assert_eq!(output.code, 0, "{}", output.err);
        assert_eq!(
            output
                .out
                .contains("keys of the v2 API, at revisions 4 to 19"),
            first,
            "{}",
            output.out
        );
        let version = std::fs::read_to_string(dir.join("version.txt")).unwrap();
        assert!(
            version.starts_with("3.7.") && version.ends_with("/etcd3"),
            "{version}"
        );
    }
}

#[test]
fn backup_starts_as_single_member_with_all_keys() {
    let real = need!(interop::etcd(Version::V35));
    let etcdctl = need!(interop::etcdctl(Version::V35));
    for name in ["3.4.15-mixed", "3.5.16-two-members", "3.3.27-v3"] {
        let unpacked = old::unpack(name);
        let dir = unpacked.member("m1");
        let copy = unpacked.root().join("copy");
        let before = stamps(&dir);
        ok(&[
            "backup",
            "--data-dir",
            text(&dir),
            "--backup-dir",
            text(&copy),
        ]);
        assert_eq!(stamps(&dir), before, "{name}");
        let server = Server::builder(&real).data_dir(&copy);
        let server = server
            .args(&["--force-new-cluster", "--enable-v2=true"])
            .start()
            .unwrap();
        let tool = server.etcdctl(&etcdctl);
        let key = if name.ends_with("-two-members") {
            "b12"
        } else {
            "k20"
        };
        assert!(tool.ok(&["get", key]).starts_with(key), "{name}");
        assert_eq!(tool.ok(&["member", "list"]).lines().count(), 1, "{name}");
    }
}

#[test]
fn a_migrated_member_still_knows_that_it_may_not_vote() {
    const MARKER: &str = "member/incomplete-log";
    let unpacked = old::unpack("3.5.35-mixed");
    let dir = unpacked.member("m1");
    let new = unpacked.root().join("new");
    std::fs::write(dir.join(MARKER), "lost-volume\n").unwrap();
    ok(&["migrate-v2", text(&dir), "--output", text(&new)]);
    ok(&["migrate-v2", text(&dir)]);
    for migrated in [dir, new] {
        assert_eq!(
            std::fs::read(migrated.join(MARKER)).unwrap(),
            b"lost-volume\n"
        );
    }
}
