//! `etcdutl` names what is wrong with a snapshot or a directory, and never calls it intact.

use testkit::{Etcdctl, Server, own};

use super::{Backup, ctl};

/// Asserts that a command fails with a message that contains each of `parts`.
fn fails(etcdutl: &Etcdctl, args: &[&str], parts: &[&str]) {
    let output = etcdutl.run(args.iter().copied());
    let said = output.out() + &output.err();
    let is_named = parts.iter().all(|part| said.contains(part));
    assert!(output.code != 0 && is_named, "{args:?}: {said}");
}

fn snapshot() -> Vec<u8> {
    let server = Server::fresh(own::etcd());
    ctl(&server).ok(&["put", "k", &"marker".repeat(5000)]);
    ctl(&server).ok(&["snapshot", "save", "s.db"]);
    std::fs::read(server.home().join("s.db")).unwrap()
}

#[test]
fn compressed_truncated_and_empty_snapshots_are_named() {
    let scratch = Backup::directory();
    let intact = snapshot();
    let etcdutl = scratch.etcdutl();
    let file = scratch.path("s.db");
    let gzipped = Etcdctl::offline("gzip").run_with_input(["-c"], &intact[..20_000]);
    let zstd = [&b"\x28\xb5\x2f\xfd"[..], &intact].concat();
    let files: [(&[u8], &str); 8] = [
        (b"", "the file is empty"),
        (&gzipped.stdout, "compressed with gzip"),
        (&zstd, "compressed with zstd"),
        (&intact[..20], "truncated"),
        (&intact[..100], "truncated"),
        (&intact[..4096], "truncated"),
        // This length looks like that of a snapshot with a checksum.
        (&intact[..16_416], "truncated: it has 16416 of"),
        (&[b'x'; 10_000], "not an etcd snapshot"),
    ];
    for (content, defect) in files {
        std::fs::write(&file, content).unwrap();
        for command in ["snapshot status", "snapshot restore", "hashkv", "dump db"] {
            let args: Vec<&str> = command.split(' ').chain(["s.db"]).collect();
            fails(&etcdutl, &args, &[defect]);
        }
        let unchecked = ["snapshot", "restore", "s.db", "--skip-hash-check"];
        fails(&etcdutl, &unchecked, &[defect.split(':').next().unwrap()]);
        assert!(!scratch.path("default.etcd").exists());
    }
    std::fs::write(&file, &intact[..intact.len() - 1]).unwrap();
    fails(&etcdutl, &["snapshot", "status", "s.db"], &["truncated"]);
    let parts = [
        "snapshot missing hash but --skip-hash-check=false",
        "truncated",
    ];
    fails(&etcdutl, &["snapshot", "restore", "s.db"], &parts);
}

#[test]
fn snapshot_status_verifies_the_checksum_if_there_is_one() {
    let scratch = Backup::directory();
    let mut content = snapshot();
    let etcdutl = scratch.etcdutl();
    let file = scratch.path("s.db");
    let status = ["snapshot", "status", "s.db"];
    std::fs::write(&file, &content).unwrap();
    let intact = etcdutl.run(status);
    assert_eq!((intact.code, intact.err()), (0, String::new()));

    std::fs::write(&file, &content[..content.len() - 32]).unwrap();
    let unverified = etcdutl.run(status);
    assert!(unverified.err().contains("has no checksum"));
    assert_eq!(unverified.ok(), intact.out());

    let in_value = content.windows(6).rposition(|bytes| bytes == b"marker");
    content[in_value.unwrap()] ^= 1;
    std::fs::write(&file, &content).unwrap();
    fails(&etcdutl, &status, &["expected sha256", "corrupt"]);
    let hashed = etcdutl.run(["hashkv", "s.db"]);
    assert!(hashed.code == 0 && hashed.err().contains("the snapshot is damaged"));
}

#[test]
fn check_does_not_call_an_empty_or_wrong_directory_sound() {
    let scratch = Backup::directory();
    let builder = Server::builder(own::etcd()).data_dir(scratch.path("lib/default"));
    builder.start().unwrap().stop();
    for dir in ["empty", "hollow/member/snap", "blank/member/wal"] {
        std::fs::create_dir_all(scratch.path(dir)).unwrap();
    }
    let segment = "blank/member/wal/0000000000000000-0000000000000000.wal";
    for file in ["hollow/member/snap/db", segment] {
        std::fs::write(scratch.path(file), "").unwrap();
    }
    let etcdutl = scratch.etcdutl();
    for (dir, reason) in [
        ("empty", "it is empty"),
        ("lib", "did you mean lib/default?"),
        ("lib/default/member", "pass the directory that contains"),
        ("lib/default/member/snap", "there is no database"),
        ("hollow", "there is no database"),
        ("blank", "not sound"),
    ] {
        fails(&etcdutl, &["check", dir], &[reason]);
        fails(&etcdutl, &["check", dir, "--repair"], &[reason]);
    }
    fails(
        &etcdutl,
        &["recover", "lib"],
        &["Did you mean lib/default?"],
    );
    etcdutl.ok(&["check", "lib/default"]);
}
