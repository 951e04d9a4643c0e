//! Snapshot exchange. Stele and etcd restore and serve each other's snapshots.

use std::path::Path;

use testkit::grpc::{Clients, KvHash};
use testkit::interop::{self, Version};
use testkit::{Etcdctl, Server, need, old, own};

/// Writes keys of several sizes, with history, a deletion, a compaction and a lease.
async fn fill(clients: &mut Clients) {
    clients.grant(7001, 5000).await.unwrap();
    for pass in 0..20 {
        for key in 0..20 {
            let value = format!("{pass}-{}", "v".repeat(key * 40));
            clients.put(&format!("key/{key:03}"), &value).await.unwrap();
        }
    }
    clients.delete("key/005").await.unwrap();
    clients.compact(150, true).await.unwrap();
    let request = api::etcdserverpb::PutRequest {
        key: "leased".into(),
        value: "v".into(),
        lease: 7001,
        ..Default::default()
    };
    clients.kv.put(request).await.unwrap();
}

async fn history(clients: &mut Clients) -> Vec<KvHash> {
    let mut hashes = Vec::new();
    for revision in [0, 160, 300] {
        hashes.push(clients.hash_kv(revision).await.unwrap());
    }
    hashes
}

fn restore(etcdutl: &Path, snapshot: &Path, into: &Path, extra_args: &[&str]) {
    let snapshot = snapshot.display().to_string();
    let into = into.display().to_string();
    let mut args = vec![
        "snapshot",
        "restore",
        &snapshot,
        "--data-dir",
        &into,
        "--name=m1",
        "--initial-cluster=m1=http://127.0.0.1:2380",
        "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    ];
    args.extend(extra_args);
    Etcdctl::offline(etcdutl).run(args).ok();
}

/// Saves a snapshot of `from`, restores it with etcd's `etcdutl` and serves it with `to`.
async fn exchange(from: &Path, to: &Path) {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let source = Server::fresh(from);
    source.wait_storage_version();
    let mut clients = Clients::new(&source.url());
    fill(&mut clients).await;
    let expected = history(&mut clients).await;

    let tool = source.etcdctl(&etcdctl);
    let printed = tool.ok(&["snapshot", "save", "s.db"]);
    assert!(printed.contains("Snapshot saved at s.db"), "{printed}");
    assert!(printed.contains("Server version 3.7.0"), "{printed}");
    let snapshot = source.home().join("s.db");
    let status = Etcdctl::offline(&etcdutl)
        .run([
            "snapshot",
            "status",
            snapshot.to_str().unwrap(),
            "-w",
            "json",
        ])
        .ok();
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["revision"], expected[0].revision);
    assert_eq!(status["totalKey"], 20);
    assert_eq!(status["version"], "3.7.0");

    let restored = source.home().join("restored");
    restore(&etcdutl, &snapshot, &restored, &[]);
    let target = Server::builder(to).data_dir(&restored).start().unwrap();
    let mut clients = Clients::new(&target.url());
    assert_eq!(history(&mut clients).await, expected);
    let (_, granted, keys) = clients.time_to_live(7001).await.unwrap();
    assert_eq!((granted, keys), (5000, vec!["leased".to_owned()]));
    let next = clients.put("after", "x").await.unwrap();
    assert_eq!(next, expected[0].revision + 1);
    assert!(
        clients.get("key/001", 140).await.is_err(),
        "compacted before"
    );

    // Disaster recovery that is safe for caching clients: bump the revision and mark older ones as
    // compacted.
    let bumped = source.home().join("bumped");
    restore(
        &etcdutl,
        &snapshot,
        &bumped,
        &["--bump-revision=1000000", "--mark-compacted"],
    );
    let target = Server::builder(to).data_dir(&bumped).start().unwrap();
    let mut clients = Clients::new(&target.url());
    let (kv, revision) = clients.get("key/001", 0).await.unwrap();
    assert_eq!(kv.unwrap().value, format!("19-{}", "v".repeat(40)));
    assert_eq!(revision, expected[0].revision + 1_000_000);
    let error = clients.get("key/001", revision - 1).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error}");
}

#[tokio::test]
async fn stele_snapshot_is_served_by_etcd() {
    let real = need!(interop::etcd(Version::V37));
    exchange(&own::etcd(), &real).await;
}

#[tokio::test]
async fn etcd_snapshot_is_served_by_stele() {
    let real = need!(interop::etcd(Version::V37));
    exchange(&real, &own::etcd()).await;
}

#[tokio::test]
async fn stele_snapshot_is_served_by_stele() {
    exchange(&own::etcd(), &own::etcd()).await;
}

/// A raw database file has no trailing checksum, and is restored only with `--skip-hash-check`.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_database_file_itself_is_a_snapshot_without_checksum() {
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let real = need!(interop::etcd(Version::V37));
    let mut source = Server::fresh(own::etcd());
    let mut clients = Clients::new(&source.url());
    fill(&mut clients).await;
    let expected = history(&mut clients).await;
    source.stop();
    let db = source.data_dir().join("member/snap/db");
    let rejected_dir = source.home().join("refused");
    let output = Etcdctl::offline(&etcdutl).run([
        "snapshot",
        "restore",
        db.to_str().unwrap(),
        "--data-dir",
        rejected_dir.to_str().unwrap(),
    ]);
    assert_ne!(output.code, 0);
    assert!(
        output.err().contains("snapshot missing hash"),
        "{}",
        output.err()
    );
    let restored = source.home().join("restored");
    restore(&etcdutl, &db, &restored, &["--skip-hash-check"]);
    let target = Server::builder(real).data_dir(&restored).start().unwrap();
    assert_eq!(history(&mut Clients::new(&target.url())).await, expected);
}

/// A snapshot taken during writes is consistent: it equals the source at the same revision.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_under_load_is_consistent() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let real = need!(interop::etcd(Version::V37));
    let source = Server::fresh(own::etcd());
    let mut ledger = testkit::load::Ledger::default();
    let config = testkit::load::LoadConfig::default();
    let load = testkit::load::Load::start(&source.url(), config, &ledger);
    let tool = source.etcdctl(&etcdctl);
    for number in 0..3 {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let tool = tool.clone();
        let name = format!("s{number}.db");
        tokio::task::spawn_blocking(move || tool.ok(&["snapshot", "save", &name]))
            .await
            .unwrap();
    }
    load.stop(&mut ledger).await;
    for number in 0..3 {
        let snapshot = source.home().join(format!("s{number}.db"));
        let restored = source.home().join(format!("restored{number}"));
        restore(&etcdutl, &snapshot, &restored, &[]);
        let target = Server::builder(&real).data_dir(&restored).start().unwrap();
        let mut theirs = Clients::new(&target.url());
        let mut ours = Clients::new(&source.url());
        let then = theirs.hash_kv(0).await.unwrap();
        let now = ours.hash_kv(then.revision).await.unwrap();
        assert_eq!(then, now);
    }
}

/// Returns a server's history hash, keys, users, roles, leases and members. `flags` are passed to
/// `etcdctl`.
fn contents(server: &Server, etcdctl: &Path, flags: &[&str]) -> Vec<String> {
    let client = server.etcdctl(etcdctl);
    let run = |line: &str| client.ok(&[flags, &line.split(' ').collect::<Vec<_>>()].concat());
    let hash = run("endpoint hashkv");
    // Strip the leading endpoint.
    let hash = hash.split_once(", ").map(|(_, hash)| hash.to_owned());
    let lines = [
        "get --from-key a",
        "user list",
        "role list",
        "lease list",
        "member list --consistency=s",
    ];
    let hash = hash.expect("there is a hash");
    let outputs = lines.map(|line| run(line).replace(&server.url(), ""));
    std::iter::once(hash).chain(outputs).collect()
}

/// Asserts that both `etcdutl` binaries report the same about a snapshot, and that etcd serves the
/// same data from both restores. Returns that output.
fn assert_same_restore(
    snapshot: &Path,
    home: &Path,
    flags: &[&str],
    extra_args: &[&str],
) -> Vec<String> {
    let etcd = interop::etcd(Version::V37).expect("the caller has checked for etcd");
    let etcdctl = interop::etcdctl(Version::V37).expect("it comes with the server");
    let real = interop::etcdutl(Version::V37).expect("it comes with the server");
    let file = snapshot.to_str().expect("a UTF-8 path");
    // Use a copy, because a tool may modify its input.
    let [ours, theirs] = [("ours", own::etcdutl()), ("theirs", real)].map(|(name, tool)| {
        let copy = home.join("copy.db");
        std::fs::copy(file, &copy).expect("the snapshot can be copied");
        let copy = copy.to_str().expect("a UTF-8 path");
        let offline = Etcdctl::offline(&tool);
        let mut printed = vec![offline.ok(&["snapshot", "status", copy])];
        printed.push(offline.ok(&["hashkv", copy]));
        let restored = home.join(name);
        restore(&tool, Path::new(file), &restored, extra_args);
        let server = Server::builder(&etcd).data_dir(&restored).start();
        let server = server.unwrap_or_else(|error| panic!("{error}"));
        printed.extend(contents(&server, &etcdctl, flags));
        printed
    });
    assert_eq!(ours, theirs, "{file}");
    ours
}

#[test]
fn restore_of_3_4_snapshots_matches_etcdutl() {
    need!(interop::etcd(Version::V37));
    for (archive, flags) in [
        ("3.4.15-auth", &["--user=root:rootpw"][..]),
        ("3.4.15-mixed", &[]),
        ("3.4.15-two-members", &[]),
    ] {
        let directory = old::unpack(archive);
        let home = tempfile::tempdir().unwrap();
        let db = directory.member("m1").join("member/snap/db");
        let written = assert_same_restore(&db, home.path(), flags, &["--skip-hash-check"]);
        if archive == "3.4.15-two-members" {
            // One member of two cannot elect a leader.
            continue;
        }
        // Stele takes over the directory and serves a snapshot of it.
        let server = Server::builder(own::etcd())
            .data_dir(directory.member("m1"))
            .arg("--v2-deprecation=write-only-drop-data")
            .start()
            .unwrap_or_else(|error| panic!("{error}"));
        let client = server.etcdctl(own::etcdctl());
        client.ok(&[flags, &["snapshot", "save", "s"]].concat());
        let home = tempfile::tempdir().unwrap();
        let saved = assert_same_restore(&server.home().join("s"), home.path(), flags, &[]);
        assert_eq!(saved[1..], written[1..], "{archive}");
    }
}
