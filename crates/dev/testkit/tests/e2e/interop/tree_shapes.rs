//! etcd keeps working on the B+trees that Stele's server and tools leave in a database.
//!
//! The tests of the `bbolt` crate cover the engine with far deeper trees.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use bbolt::{PageKind, RawItem, RawPage};
use disk::{Fs, OpenOptions, RealFs};
use testkit::etcdctl::{self, Output};
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Etcdctl, Server, need, own, wait};

use crate::backups::{Backup, back_up};

const WARNING: &str = "etcd needs a defrag first";

fn database(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}

fn etcdutl(args: &[&str]) -> Output {
    Etcdctl::offline(own::etcdutl()).run(args)
}

/// Writes enough records for a tree of three levels, with two records in each leaf.
async fn fill(server: &Server) {
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(rustix::param::page_size() * 3 / 8);
    for number in 0..rustix::param::page_size() / 12 {
        clients.put(&format!("k{number:05}"), &value).await.unwrap();
    }
}

/// Leaves the first lower branch of the bucket `key` with only its first leaf. A compaction by
/// Stele 0.1.0 could leave that shape.
fn cut_first_branch(path: &Path) {
    let options = OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let file = RealFs.open(path, options).unwrap();
    let page_size = bbolt::page_size(file.as_ref()).unwrap();
    let read = |id| RawPage::read(file.as_ref(), id, page_size).unwrap();
    let metas = [0, 1].map(|id| read(id).meta().unwrap());
    let buckets = read(metas.iter().max_by_key(|meta| meta.txid).unwrap().root);
    let root = (0..).find_map(|index| match buckets.item(index).unwrap() {
        RawItem::Bucket {
            key: b"key", root, ..
        } => Some(read(root)),
        _ => None,
    });
    let Ok(RawItem::Child { page, .. }) = root.as_ref().unwrap().item(0) else {
        panic!("the bucket has a single page");
    };
    let mut branch = read(page);
    assert_eq!(branch.kind(), Some(PageKind::Branch));
    branch.remove_items(1, usize::MAX).unwrap();
    branch.write(file.as_ref(), page).unwrap();
}

/// Overwrites the first key and compacts, which deletes one record of the first leaf.
async fn compact_first_record(server: &Server) -> Result<(), tonic::Status> {
    let mut clients = Clients::new(&server.url());
    let revision = clients.put("k00000", "new").await?;
    clients.compact(revision, true).await
}

/// Restores the database `file` into a new directory below `home`.
fn restore(file: &str, home: &Path, name: &str) -> PathBuf {
    let dir = home.join(name);
    let flag = format!("--data-dir={}", dir.display());
    etcdutl(&["snapshot", "restore", file, "--skip-hash-check", &flag]).ok();
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn single_child_branch_is_a_warning_whose_advice_lets_etcd_compact() {
    let real = need!(interop::etcd(Version::V37));
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("it's data");
    let start = |binary: &Path, dir: &Path| Server::builder(binary).data_dir(dir).start().unwrap();
    let mut server = start(&own::etcd(), &dir);
    fill(&server).await;
    server.stop();
    let db = database(&dir);
    let dir_text = dir.to_str().unwrap();
    let db_text = db.to_str().unwrap();
    assert!(!etcdutl(&["check", dir_text]).ok().contains(WARNING));
    cut_first_branch(&db);

    // The server and every tool accept the file.
    server.restart().unwrap();
    Clients::new(&server.url()).put("a", "b").await.unwrap();
    server.stop();
    etcdutl(&["recover", dir_text]).ok();
    for command in [["bbolt", "check"], ["snapshot", "status"]] {
        let output = etcdutl(&[command[0], command[1], db_text]);
        assert!(output.err().contains(WARNING), "{output:?}");
        output.ok();
    }
    let copy = |name: &str| {
        let copy = home.path().join(name);
        testkit::files::copy_dir(&dir, &copy);
        copy
    };
    let mut ours = start(&own::etcd(), &copy("ours"));
    compact_first_record(&ours).await.unwrap();
    ours.stop();
    let repaired = etcdutl(&["check", ours.data_dir().to_str().unwrap()]).ok();
    assert!(!repaired.contains(WARNING), "{repaired}");

    // A restore repairs the file.
    let mut restored = start(&real, &restore(db_text, home.path(), "restored"));
    compact_first_record(&restored).await.unwrap();
    restored.stop();

    // The warning is true.
    let mut theirs = start(&real, &copy("theirs"));
    let _ = compact_first_record(&theirs).await;
    assert!(theirs.wait_exit(wait::TIMEOUT).is_some());
    assert!(
        theirs
            .log()
            .contains("parent must have at least 2 children")
    );

    let report = etcdutl(&["check", dir_text]).ok();
    let warning = report.lines().find(|line| line.contains(WARNING));
    let (_, advice) = warning.expect(&report).split_once("run: ").unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", advice]);
    shell.env("PATH", own::etcdutl().parent().unwrap());
    etcdctl::finish(shell, b"").ok();
    assert!(!etcdutl(&["check", dir_text]).ok().contains(WARNING));
    assert_eq!(etcdutl(&["bbolt", "check", db_text]).err(), "");
    server.restart_as(real).unwrap();
    compact_first_record(&server).await.unwrap();
    let mut clients = Clients::new(&server.url());
    clients.put("after", "the compaction").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn go_deletes_in_the_files_of_every_writer() {
    let boltcheck = need!(interop::build_go_binary("boltcheck"));
    let backup = Backup::directory();
    let [url, interval, plaintext] = backup.flags();
    let delete_with_go = |writer: &str, file: &Path| {
        for version in ["-old=false", "-old=true"] {
            let copy = backup.path("copy");
            fs::copy(file, &copy).unwrap();
            let mut command = Command::new(&boltcheck);
            command.args(["-no-sync", version, "delete"]).arg(&copy);
            let output = command.args(["1", "100"]).output().unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{writer}, {version}: {errors}");
        }
    };
    let builder = Server::builder(own::etcd()).args(&[&url, &interval, &plaintext]);
    let mut server = builder.start().unwrap();
    fill(&server).await;
    let tool = server.etcdctl(own::etcdctl());
    tool.ok(&["del", "k00003", "k00100"]);
    compact_first_record(&server).await.unwrap();
    back_up(&server, &[]);
    let snapshot = backup.path("snapshot.db");
    let snapshot_text = snapshot.to_str().unwrap();
    tool.ok(&["snapshot", "save", snapshot_text]);
    server.wait_storage_version();
    server.stop();
    let db = database(server.data_dir());
    delete_with_go("compaction", &db);
    delete_with_go("snapshot save", &snapshot);

    let restored = restore(snapshot_text, snapshot.parent().unwrap(), "restored");
    delete_with_go("snapshot restore", &database(&restored));
    backup.run("restore", &["--output", "backup.db"]).ok();
    delete_with_go("backup restore", &backup.path("backup.db"));
    let data_dir = format!("--data-dir={}", server.data_dir().display());
    etcdutl(&["migrate", &data_dir, "--target-version=3.6", "--force"]).ok();
    delete_with_go("migrate", &db);
    etcdutl(&["defrag", &data_dir]).ok();
    delete_with_go("defrag", &db);
}
