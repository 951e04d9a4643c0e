//! What a recovered or restored cluster has: every write in the best log, a new revision and term,
//! and none of the old members.

use std::path::Path;
use std::sync::Arc;

use api::etcdserverpb as pb;
use api::raftpb::{Entry, EntryType};
use disk::RealFs;
use membership::{Change, Member};
use prost::Message as _;
use serde_json::Value;
use testkit::{Cluster, Server, Version, files, interop, need, own, wait};

use super::recover_steps::{eventually, operator_shell, plan, text};
use super::{Backup, back_up, ctl, value};

/// The ID of a member that only an uncommitted entry adds.
const PROPOSED: u64 = 0x5eed;

/// Returns the cluster ID, the revision and the term after a put.
fn put(server: &Server, key: &str, value: &str) -> [u64; 3] {
    let response = eventually(server, &["put", key, value, "-w=json"]);
    let response: Value = serde_json::from_str(&response).unwrap();
    ["cluster_id", "revision", "raft_term"].map(|field| response["header"][field].as_u64().unwrap())
}

#[track_caller]
fn assert_continues(old: [u64; 3], new: [u64; 3]) {
    assert!(
        new[0] == old[0] && new[1] > old[1] && new[2] > old[2],
        "{old:?}, {new:?}"
    );
    assert!(new[1] < 100_000_000_000_000);
}

/// Appends what a leader has sent without committing it: a transaction that sets `k` if that still
/// has this `revision`, and the addition of a member.
fn append_uncommitted(data_dir: &Path, revision: u64) {
    let condition = pb::Compare {
        key: "k".into(),
        target: pb::compare::CompareTarget::Mod as i32,
        target_union: Some(pb::compare::TargetUnion::ModRevision(revision as i64)),
        ..Default::default()
    };
    let write = pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(client::put(
            "k",
            "uncommitted",
        ))),
    };
    let request = pb::InternalRaftRequest {
        txn: Some(pb::TxnRequest {
            compare: vec![condition],
            success: vec![write],
            ..Default::default()
        }),
        ..Default::default()
    };
    let member = Member {
        id: PROPOSED,
        peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        ..Member::default()
    };
    let as_learner = false;
    let addition = Change::Add { member, as_learner }.encode(0);
    let dir = data_dir.join("member/wal");
    let start = wal::newest_snapshot(&RealFs, &dir)
        .unwrap()
        .unwrap_or_default();
    let (mut wal, log) =
        wal::Wal::open(Arc::new(RealFs), &dir, &start, wal::Options::for_tools()).unwrap();
    let last = log.entries.last().unwrap();
    let tail = [
        (EntryType::Normal, request.encode_to_vec()),
        (EntryType::ConfChange, addition.encode_to_vec()),
    ];
    let entries = (last.index + 1..)
        .zip(tail)
        .map(|(index, (kind, data))| Entry {
            index,
            term: last.term,
            r#type: kind as i32,
            data: data.into(),
        });
    wal.save(None, &entries.collect::<Vec<_>>()).unwrap();
    wal.close().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_whole_log_is_kept_and_etcd_starts_on_the_result_and_joins_it() {
    let etcd = need!(interop::etcd(Version::V37));
    let scratch = Backup::directory();
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    let [survivor, second, third] = &mut cluster.servers[..] else {
        unreachable!()
    };
    survivor.wait_storage_version();
    let [_, revision, _] = put(survivor, "k", "committed");
    survivor.stop();
    (0..5).for_each(|_| _ = put(second, "other", "lost"));
    let lost = put(second, "other", "lost");
    second.kill();
    third.kill();
    append_uncommitted(survivor.data_dir(), revision);

    let report = plan(&scratch, &[text(survivor.data_dir()), "--apply"]);
    assert_eq!(report["discarded_entries"], 0);
    let database = survivor.data_dir().join("member/snap/db");
    let removed = ["bbolt", "keys", text(&database), "members_removed"];
    let removed = scratch.etcdutl().ok(&removed);
    assert!(
        removed.lines().count() == 3 && removed.lines().any(|id| id == format!("{PROPOSED:x}")),
        "{removed}"
    );
    survivor.restart_as(&etcd).unwrap();
    assert_eq!(value(survivor, "k"), "uncommitted");
    let first = put(survivor, "other", "first attempt");
    assert_continues(lost, first);
    let status = ctl(survivor).ok(&["endpoint", "status", "-w=json"]);
    let status: Value = serde_json::from_str(&status).unwrap();
    assert!(status[0]["Status"]["raftIndex"].as_u64() > Some(first[1]));
    let resumed = ctl(survivor).run(["watch", "other", &format!("--rev={}", lost[1] + 1)]);
    assert!(resumed.err().contains("compacted"), "{resumed:?}");

    survivor.stop();
    operator_shell(&scratch).ok(&["-c", report["undo"].as_str().unwrap()]);
    plan(&scratch, &[text(survivor.data_dir()), "--apply"]);
    survivor.restart_as(own::etcd()).unwrap();
    assert_continues(first, put(survivor, "other", "second attempt"));
    second.respawn();
    second.wait_exit(wait::TIMEOUT).unwrap();
    assert!(second.log().contains("permanently removed"));

    cluster.truncate(1);
    cluster.join(0, &etcd, false).await;
    assert_eq!(value(&cluster.servers[1], "k"), "uncommitted");
    cluster.assert_same_keys().await;
}

/// Stops a single member after it has added a voter that never starts.
fn lose_quorum(server: &mut Server) {
    let peer = super::secrets::serve(|_| String::new());
    let peer = format!("--peer-urls=http://127.0.0.1:{peer}");
    eventually(server, &["member", "add", "lost", &peer]);
    server.stop();
}

#[test]
fn a_separate_wal_is_replaced_and_put_back() {
    let scratch = Backup::directory();
    let wal = format!("--wal-dir={}", text(&scratch.path("log")));
    let builder = Server::builder(own::etcd()).data_dir(scratch.path("data"));
    let mut server = builder.arg(&wal).start().unwrap();
    let old = put(&server, "k", "v");
    lose_quorum(&mut server);
    let sh = operator_shell(&scratch);
    let checksums = || sh.ok(&["-c", "cksum data/member/snap/db log/*.wal"]);
    let before = checksums();

    let printed = plan(&scratch, &["data", &wal, "--bump-revision=1000"]);
    let apply = format!(
        "{} -w json",
        printed["steps"][1]["commands"][0].as_str().unwrap()
    );
    let report: Value = serde_json::from_str(&sh.ok(&["-c", &apply])).unwrap();
    server.restart().unwrap();
    let new = put(&server, "other", "v");
    assert_continues(old, new);
    assert_eq!((new[1], &*value(&server, "k")), (old[1] + 1001, "v"));
    server.stop();
    sh.ok(&["-c", report["undo"].as_str().unwrap()]);
    assert_eq!(checksums(), before);
}

#[test]
fn every_source_keeps_the_cluster_id_and_the_backups_continue() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    put(&server, "k", "v");
    let old_history = back_up(&server, &[])["history"].clone();
    let mut last = put(&server, "k", "v");
    back_up(&server, &[]);
    lose_quorum(&mut server);
    for dir in ["log", "database"] {
        files::copy_dir(server.data_dir(), &backup.path(dir));
    }
    std::fs::remove_dir_all(backup.path("database/member/wal")).unwrap();
    let before = files::state(&backup.path("log"));
    std::fs::rename(backup.path("backups"), backup.path("away")).unwrap();
    let refusal = backup.etcdutl().run(["recover", "log", "--apply"]);
    std::fs::rename(backup.path("away"), backup.path("backups")).unwrap();
    assert!(refusal.code != 0 && refusal.err().contains("--backup=none"));
    assert_eq!(files::state(&backup.path("log")), before);

    for (dir, methods) in [
        ("log", &["force-new-cluster"][..]),
        // The backup may have the last entry of the database too.
        ("database", &["restore-database", "restore-backup"]),
        ("nothing", &["restore-backup"]),
    ] {
        let history = format!("--history={}", old_history.as_str().unwrap());
        let args = [
            dir,
            "--backup",
            &backup.url,
            &history,
            "--name=m1",
            "--apply",
        ];
        let method = plan(&backup, &args)["method"].clone();
        assert!(methods.contains(&method.as_str().unwrap()), "{method}");
        assert_eq!(plan(&backup, &args)["method"], "restart");
        let server = backup.member().data_dir(backup.path(dir)).start().unwrap();
        assert_eq!(value(&server, "k"), "v");
        let new = put(&server, "source", dir);
        assert_continues(std::mem::replace(&mut last, new), new);

        let history = back_up(&server, &[])["history"].clone();
        let list = backup.json("list", &[]);
        let mut histories = list["histories"].as_array().unwrap().iter();
        assert!(histories.any(|it| it["id"] == history && it["parent"] == old_history));
        let flags = ["--history", history.as_str().unwrap()];
        let restored = backup.serve(&flags, &own::etcdutl(), &own::etcd());
        assert_eq!(value(&restored, "source"), dir);
    }
}

#[test]
fn the_printed_flags_restore_equal_members_with_a_new_term() {
    let backup = Backup::directory();
    let usual = backup.flags();
    let usual = usual.each_ref().map(String::as_str);
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &usual);
    let mut last = put(&cluster.servers[0], "k", "v");
    let history = back_up(&cluster.servers[0], &[])["history"].clone();
    let peer = |at: usize| format!("http://{}", cluster.servers[at].peer_endpoint());
    let peers = [peer(0), peer(1)];
    let restore = |at: usize, server: &mut Server, flags: &str| {
        server.kill();
        std::fs::remove_dir_all(server.data_dir()).unwrap();
        let command = format!(
            "etcdutl backup restore {} {flags} --name m{} --data-dir '{}' --initial-advertise-peer-urls {} \
             --initial-cluster m1={},m2={}",
            backup.url,
            at + 1,
            text(server.data_dir()),
            peers[at],
            peers[0],
            peers[1]
        );
        operator_shell(&backup).ok(&["-c", &command])
    };
    // The second attempt cannot learn from the backups what the first has reached.
    for _attempt in 0..2 {
        cluster.servers.iter_mut().for_each(Server::kill);
        let chosen = format!("--history {}", history.as_str().unwrap());
        let report = restore(0, &mut cluster.servers[0], &chosen);
        let (_, flags) = report
            .split_once("restore the other members with ")
            .unwrap();
        restore(1, &mut cluster.servers[1], flags.trim());
        let terms = cluster.servers.iter().map(|server| {
            let log = server.data_dir().join("member/wal");
            let start = wal::newest_snapshot(&RealFs, &log).unwrap().unwrap();
            wal::verify(&RealFs, &log, &start).unwrap().term
        });
        let terms: Vec<u64> = terms.collect();
        assert_eq!(terms[0], terms[1]);
        for server in &mut cluster.servers {
            for flag in usual {
                server.remove_arg(flag);
            }
            server.respawn();
        }
        let new = put(&cluster.servers[1], "k", "restored");
        assert!(new[0] != last[0] && new[1] > last[1] && new[2] > last[2]);
        last = new;
    }
}

/// Recovers the only copy twice. Returns the cluster after the second attempt, with the stopped members
/// that had joined the first one.
async fn recover_twice(backup: &Backup, backup_flag: &str) -> Cluster {
    let flags = backup.flags();
    let mut cluster = Cluster::start(&[own::etcd()], &flags.each_ref().map(String::as_str));
    put(&cluster.servers[0], "k", "v");
    back_up(&cluster.servers[0], &[]);
    lose_quorum(&mut cluster.servers[0]);
    let dir = cluster.servers[0].data_dir().to_owned();
    let args = [text(&dir), backup_flag, "--apply"];
    let report = plan(backup, &args);
    cluster.servers[0].restart().unwrap();
    for _ in 0..2 {
        cluster.join(0, &own::etcd(), false).await;
    }
    put(&cluster.servers[0], "k", "first attempt");
    back_up(&cluster.servers[0], &[]);
    cluster.servers.iter_mut().for_each(Server::kill);
    operator_shell(backup).ok(&["-c", report["undo"].as_str().unwrap()]);
    plan(backup, &args);
    cluster.servers[0].restart().unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_only_a_newer_history_names_stop() {
    let backup = Backup::directory();
    let mut cluster = recover_twice(&backup, &format!("--backup={}", backup.url)).await;
    let joiner = &mut cluster.servers[1];
    joiner.respawn();
    joiner.wait_exit(wait::TIMEOUT).unwrap();
    assert!(joiner.log().contains("permanently removed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_no_copy_names_never_learn_the_new_term() {
    let backup = Backup::directory();
    let mut cluster = recover_twice(&backup, "--backup=none").await;
    let [.., term] = put(&cluster.servers[0], "k", "second attempt");
    cluster.servers[1..].iter_mut().for_each(Server::respawn);
    // They elect a leader of their own, whose messages reach the recovered member too.
    for server in &mut cluster.servers[1..] {
        server.wait_ready().unwrap();
    }
    let [.., old_term] = put(&cluster.servers[1], "k", "old side");
    assert!(old_term < term);
    assert_eq!(put(&cluster.servers[0], "other", "v")[2], term);
    assert_eq!(value(&cluster.servers[0], "k"), "second attempt");
}
