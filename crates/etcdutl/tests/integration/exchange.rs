//! Round trips of files from etcd through `etcdutl` back to etcd, and tests that kill `etcdutl`
//! midway.

#![allow(clippy::disallowed_methods)] // tests may use the real clock and file system

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use testkit::interop::{self, Version};
use testkit::{Server, Skip, need, own};

const ETCDUTL: &str = env!("CARGO_BIN_EXE_etcdutl");

/// Saves a snapshot of an etcd server with `values` keys of `size` bytes, and returns its path.
fn snapshot(version: Version, home: &Path, values: usize, size: usize) -> Result<PathBuf, Skip> {
    let etcdctl = interop::etcdctl(version)?;
    let mut server = Server::fresh(interop::etcd(version)?);
    let tool = server.etcdctl(&etcdctl);
    for i in 0..values {
        let value = "v".repeat(size);
        tool.run_with_input(["put", &format!("k{i}")], value.as_bytes())
            .ok();
    }
    let path = home.join(format!("{}.db", version.minor()));
    tool.ok(&["snapshot", "save", path.to_str().unwrap()]);
    server.stop();
    Ok(path)
}

fn run(binary: impl AsRef<Path>, args: &[&str]) -> String {
    let output = Command::new(binary.as_ref()).args(args).output().unwrap();
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {err}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn snapshots_of_all_releases_are_restored_and_served_by_them() {
    for version in [Version::V35, Version::V36, Version::V37] {
        let home = tempfile::tempdir().unwrap();
        let file = need!(snapshot(version, home.path(), 12, 100));
        let file = file.to_str().unwrap();
        let hash = run(ETCDUTL, &["hashkv", file]);
        let dir = home.path().join("m1");
        let dir_text = dir.to_str().unwrap();
        let peer = "http://127.0.0.1:2380";
        let cluster = format!("m1={peer}");
        run(
            ETCDUTL,
            &[
                "snapshot",
                "restore",
                file,
                "--data-dir",
                dir_text,
                "--name",
                "m1",
                "--initial-cluster",
                &cluster,
                "--initial-advertise-peer-urls",
                peer,
            ],
        );
        assert!(run(ETCDUTL, &["check", dir_text]).contains("becomes the leader"));
        let binary = need!(interop::etcd(version));
        let mut server = Server::builder(binary).data_dir(&dir).start().unwrap();
        let tool = server.etcdctl(need!(interop::etcdctl(version)));
        assert_eq!(
            tool.ok(&["get", "k11", "--print-value-only"]).trim(),
            "v".repeat(100)
        );
        tool.ok(&["put", "after", "restore"]);
        server.stop();
        let report = run(ETCDUTL, &["check", dir_text]);
        assert!(report.contains("sound"), "{report}");
        assert_ne!(
            run(
                ETCDUTL,
                &["hashkv", dir.join("member/snap/db").to_str().unwrap()]
            ),
            hash
        );
    }
}

/// Runs the tool repeatedly and kills it after increasing delays, until a run completes. Calls
/// `verify` after each run, with whether it completed.
fn kill_after_increasing_delays(args: &[&str], verify: &mut dyn FnMut(bool)) {
    let mut delay = Duration::from_millis(1);
    loop {
        let mut child = Command::new(ETCDUTL)
            .args(args)
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        std::thread::sleep(delay);
        let completed = child.try_wait().unwrap().is_some();
        let _ = child.kill();
        child.wait().unwrap();
        verify(completed);
        if completed {
            return;
        }
        delay += delay / 3 + Duration::from_millis(1);
    }
}

#[test]
fn a_killed_process_leaves_the_old_state_or_the_new_one() {
    let home = tempfile::tempdir().unwrap();
    let file = need!(snapshot(Version::V37, home.path(), 40, 900_000));
    let file = file.to_str().unwrap();
    let dir = home.path().join("default.etcd");
    let text = dir.to_str().unwrap();
    let restore = ["snapshot", "restore", file, "--data-dir", text];
    kill_after_increasing_delays(&restore, &mut |completed| {
        // The directory is either complete or absent, and leftovers do not block the next attempt.
        if dir.exists() {
            assert!(run(ETCDUTL, &["check", text]).contains("sound"));
            if !completed {
                std::fs::remove_dir_all(&dir).unwrap();
            }
        }
    });
    let db = dir.join("member/snap/db");
    let hash = run(ETCDUTL, &["hashkv", db.to_str().unwrap()]);
    kill_after_increasing_delays(&["defrag", "--data-dir", text], &mut |_| {
        assert_eq!(run(ETCDUTL, &["hashkv", db.to_str().unwrap()]), hash);
    });
    for target in ["3.5", "3.7"] {
        let migrate = ["migrate", "--data-dir", text, "--target-version", target];
        kill_after_increasing_delays(&migrate, &mut |_| {
            assert!(run(ETCDUTL, &["check", text]).contains("sound"));
        });
    }
}

#[test]
fn check_detects_and_repairs_stale_wal_of_single_member() {
    let binary = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut server = Server::fresh(&binary);
    let tool = server.etcdctl(&etcdctl);
    tool.ok(&["put", "early", "1"]);
    server.stop();
    let dir = server.data_dir().to_path_buf();
    let text = dir.to_str().unwrap();
    let log = dir.join("member/wal");
    let old = dir.join("member/old");
    testkit::files::copy_dir(&log, &old);
    server.restart().unwrap();
    for i in 0..20 {
        tool.ok(&["put", "late", &i.to_string()]);
    }
    server.stop();
    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(&old, &log).unwrap();

    let output = Command::new(ETCDUTL)
        .args(["check", text])
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(1), "{report}");
    assert!(report.contains("before the database"), "{report}");
    // Root may repair a directory that belongs to another user.
    let snapshots = dir.join("member/snap");
    let is_root = [&log, &snapshots].map(|dir| chown(dir, Some(1), Some(1)).is_ok()) == [true; 2];
    let repaired = run(ETCDUTL, &["check", text, "--repair"]);
    assert!(repaired.contains("started a new WAL"), "{repaired}");
    assert!(dir.join("member/wal.old.1").is_dir());
    let files = [&log, &snapshots].map(|dir| std::fs::read_dir(dir).unwrap());
    for file in files.into_iter().flatten() {
        let file = file.unwrap();
        assert!(!is_root || file.metadata().unwrap().uid() == 1, "{file:?}");
    }
    server.restart().unwrap();
    assert_eq!(tool.ok(&["get", "late", "--print-value-only"]).trim(), "19");
    tool.ok(&["put", "later", "1"]);
    assert_eq!(tool.ok(&["get", "later", "--print-value-only"]).trim(), "1");
}

#[test]
fn etcd_3_6_starts_on_a_migrated_directory() {
    let old = need!(interop::etcd(Version::V36));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let wal_dir = tempfile::tempdir().unwrap();
    let wal_flag = format!("--wal-dir={}", wal_dir.path().display());
    let mut server = Server::builder(own::etcd()).arg(&wal_flag).start().unwrap();
    server.wait_storage_version();
    let tool = server.etcdctl(&etcdctl);
    tool.ok(&["put", "key", "value"]);
    server.stop();
    let data_flag = format!("--data-dir={}", server.data_dir().display());
    let migrate = ["migrate", &data_flag, &wal_flag, "--target-version=3.6"];
    let output = testkit::etcdctl::Etcdctl::offline(ETCDUTL).run(migrate);
    let err = output.err();
    assert!(err.contains("updated storage version"), "{err}");
    output.ok();
    for binary in [old, own::etcd()] {
        server.restart_as(binary).unwrap();
        assert_eq!(tool.ok(&["get", "key"]), "key\nvalue\n");
        tool.ok(&["put", "other", "value"]);
        server.stop();
    }
}

fn assert_owner(path: &Path, owner: (u32, u32)) {
    let found = std::fs::metadata(path).unwrap();
    assert_eq!((found.uid(), found.gid()), owner, "{}", path.display());
    for entry in std::fs::read_dir(path).into_iter().flatten() {
        assert_owner(&entry.unwrap().path(), owner);
    }
}

#[test]
fn files_that_root_creates_keep_the_owner_of_the_data_directory() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let home = tempfile::tempdir().unwrap();
    let backups = tempfile::tempdir().unwrap();
    let [served, restored] = ["served", "restored"].map(|name| {
        let dir = home.path().join(name);
        std::fs::create_dir(&dir).unwrap();
        // An ordinary user cannot give the directory away and remains its owner.
        let _ = chown(&dir, Some(1), Some(2));
        dir
    });
    let found = std::fs::metadata(&served).unwrap();
    let owner = (found.uid(), found.gid());
    let mut server = Server::builder(own::etcd())
        .data_dir(&served)
        .start()
        .unwrap();
    server.wait_storage_version();
    let file = backups.path().join("s.db");
    let file = file.to_str().unwrap();
    server.etcdctl(&etcdctl).ok(&["defrag"]);
    server.etcdctl(&etcdctl).ok(&["snapshot", "save", file]);
    server.stop();
    assert_owner(&served, owner);

    let dir = format!("--data-dir={}", restored.display());
    let db = restored.join("member/snap/db").display().to_string();
    let copy = format!("--output={db}.new");
    for args in [
        &["snapshot", "restore", file, &dir][..],
        &["defrag", &dir],
        &["migrate", &dir, "--target-version=3.6"],
        &["bbolt", "compact", &copy, &db],
    ] {
        run(ETCDUTL, args);
        assert_owner(&restored, owner);
    }
}
