//! The tools and the members say what a backup or a restore lacks: later changes of users, the
//! current key, encryption, or any data.

use std::fs;

use serde_json::json;
use testkit::{Cluster, own, wait};

use super::recover_steps::eventually;
use super::secrets::serve;
use super::unsafe_states::{RECIPIENT, status, wait_for_problem, writer};
use super::{Backup, back_up, ctl, wait_for_metric};

/// The private key of [`RECIPIENT`].
const KEY: &str = include_str!("../../backup-format-1/test.key");
/// A public key whose private key nobody has.
const RETIRED: &str =
    "--backup-encryption-recipient=age16tvvc4thr6tp67c5kly98s3pxztejz0dsef0n774xqtgavgzfswq22jtzw";
const CHECK: [&str; 2] = ["--identity=key", "--output=test.db"];

fn store_with_key() -> Backup {
    let backup = Backup::directory();
    fs::write(backup.path("key"), KEY).unwrap();
    backup
}

#[test]
fn a_restore_names_the_later_changes_that_have_no_revision() {
    let backup = Backup::directory();
    let server = backup.member().arg("--bcrypt-cost=4").start().unwrap();
    back_up(&server, &[]);
    let run = |commands: &[&str]| {
        for command in commands {
            ctl(&server).run(command.split(' ')).ok();
        }
        back_up(&server, &["--user=root:secret"]);
    };
    let left_out = |flags: &[&str]| backup.json("restore", flags)["left_out"].clone();
    let by_revision = ["--to-revision=2", "--output=test.db"];
    run(&["user add root:secret", "user add leaver:old", "put k v"]);
    assert_eq!(left_out(&by_revision), json!([]));

    run(&["user add early:new", "user delete early", "role add app"]);
    assert_eq!(left_out(&by_revision), json!([]));

    run(&["put k mistake", "user delete leaver", "auth enable"]);
    let expected = [
        "the later 'auth enable', so the restored cluster has authentication disabled",
        r#"the later deletion of user "leaver""#,
        r#"the later change of user "root""#,
        r#"the later addition of role "root""#,
    ];
    assert_eq!(left_out(&by_revision), json!(expected));
    let printed = backup.run("restore", &by_revision).ok();
    assert_eq!(printed.matches("\nLeft out ").count(), expected.len());
    assert_eq!(left_out(&["--output=test.db"]), json!([]));

    // The `auth enable` has preceded the next mistake.
    run(&["--user=root:secret del k"]);
    let flags = ["--to-revision=3", "--output=test.db"];
    assert_eq!(left_out(&flags), json!([]));
    let restored = backup.serve(&flags[..1], &own::etcdutl(), &own::etcd());
    assert!(
        ctl(&restored)
            .run(["get", "k"])
            .err()
            .contains("user name is empty")
    );
    let read = ctl(&restored).ok(&["--user=root:secret", "get", "k"]);
    assert_eq!(read, "k\nmistake\n");
}

#[test]
fn every_command_with_an_identity_rejects_plaintext_unless_told_otherwise() {
    let backup = store_with_key();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    ctl(&server).ok(&["put", "k", "v"]);
    back_up(&server, &[]);
    let url = backup.url.as_str();
    for (command, result) in [
        (
            &["backup", "restore", url, "--output=test.db"][..],
            "test.db",
        ),
        (&["backup", "restore", url, "--data-dir=a"], "a/member/wal"),
        (
            &["recover", "b", "--backup", url, "--apply"],
            "b/member/wal",
        ),
        (&["backup", "verify", url], ""),
        (&["backup", "history", url, "k"], ""),
        (&["backup", "diff", url, "--from=1"], ""),
    ] {
        let strict = [command, &["--identity=key"]].concat();
        let rejected = backup.etcdutl().run(&strict);
        let error = rejected.err();
        let (_, remedy) = error.split_once("anyway, pass ").expect(&error);
        assert!(rejected.code != 0 && error.contains("is not encrypted"));
        assert!(result.is_empty() || !backup.path(result).exists());
        let remedy = remedy.split_whitespace().next().unwrap();
        backup.etcdutl().ok(&[&strict[..], &[remedy]].concat());
        assert!(backup.path(result).exists(), "{command:?}");
    }

    server.add_arg(RECIPIENT);
    server.restart().unwrap();
    back_up(&server, &[]);
    assert_eq!(backup.json("restore", &CHECK)["encrypted"], true);
    assert!(backup.run("verify", &[]).ok().contains("are not encrypted"));
}

#[test]
fn a_new_key_alone_restores_the_last_revision_even_from_a_pipe() {
    let backup = store_with_key();
    let mut server = backup.member().arg(RETIRED).start().unwrap();
    back_up(&server, &[]);
    ctl(&server).ok(&["put", "k", "v"]);
    back_up(&server, &[]);
    server.remove_arg(RETIRED);
    server.add_arg(RECIPIENT);
    server.restart().unwrap();
    back_up(&server, &[]);
    server.wait_for_log("public keys of the previous writer");
    server.stop();
    let to = |revision| [&CHECK[..], &["--to-revision", revision]].concat();
    assert_eq!(backup.json("restore", &to("2"))["revision"], 2);
    backup.fails("restore", &to("1"), "wrong key");

    let recover = |flag| {
        let args = [
            "recover",
            "new",
            "--backup",
            &backup.url,
            "--identity=/dev/stdin",
            flag,
        ];
        backup.etcdutl().run_with_input(args, KEY.as_bytes()).ok()
    };
    assert!(recover("--apply=false").contains("--identity KEY_FILE"));
    assert!(recover("--apply").contains("new is a single-member cluster"));
}

#[test]
fn members_report_a_peer_that_has_missed_a_change_of_keys() {
    let backup = store_with_key();
    let [url, interval] = backup.undecided_flags();
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &[&url, &interval, RECIPIENT]);
    back_up(&cluster.servers[0], &[]);
    let file = backup.path("recipients");
    let set_key = |flag: &str| fs::write(&file, flag.split_once('=').unwrap().1).unwrap();
    set_key(RETIRED);
    let standby = 1 - writer(&cluster);
    let missed = &mut cluster.servers[standby];
    missed.remove_arg(RECIPIENT);
    missed.add_arg(&format!("--backup-encryption-recipient={}", file.display()));
    missed.restart().unwrap();
    for server in &cluster.servers {
        wait_for_problem(server, "keys", "has other public keys than");
        server.wait_for_log("different public keys");
    }

    set_key(&RECIPIENT[..RECIPIENT.len() - 1]);
    let missed = &cluster.servers[standby];
    wait_for_problem(missed, "keys", "cannot use its public keys");
    missed.wait_for_log("cannot use the public keys");
    assert_ne!(back_up(&cluster.servers[1 - standby], &[])["error"], "");

    set_key(RECIPIENT);
    for server in &cluster.servers {
        let is_clear = || (back_up(server, &[])["error"] == "").then_some(());
        wait::until(wait::TIMEOUT, is_clear).unwrap();
    }
    backup.run("restore", &CHECK).ok();
}

#[test]
fn the_status_tells_an_empty_store_from_an_unreadable_one() {
    for (flag, expected) in [
        ("--backup-encryption-recipient=missing.pub", "none"),
        ("--backup-url=file:///dev/null/backups", "unknown"),
    ] {
        let backup = Backup::directory();
        let server = backup.existing_member(flag);
        wait_for_metric(&server, "stele_backup_failures_total", |count| count > 0.0);
        let printed = eventually(&server, &["backup", "status"]);
        for heading in ["Restorable", "Full copy"] {
            assert!(
                printed.contains(&format!("{heading:<12}{expected}\n")),
                "{flag}: {printed}"
            );
        }
    }
}

/// A real forced member rejects its former peers within moments, so a mock stands in for it.
#[test]
fn a_removed_member_neither_adopts_the_forced_history_nor_writes() {
    let backup = Backup::directory();
    let server = backup.member().start().unwrap();
    let history = back_up(&server, &[])["history"].clone();
    let parse = |json: &str| serde_json::from_str::<serde_json::Value>(json).unwrap();
    let marker = fs::read_to_string(server.data_dir().join("member/backup-history")).unwrap();
    let mut lineage = parse(&marker)["lineage"].take();
    lineage["generation"] = 1.into();
    lineage["history"] = "00000000000000f0".into();
    let report = backup.path("report");
    let port = serve(move |request| {
        let report = fs::read_to_string(&report).ok();
        report
            .filter(|_| request.contains("/members/backup"))
            .unwrap_or_default()
    });
    let url = format!("--peer-urls=http://127.0.0.1:{port}");
    let added = eventually(
        &server,
        &["member", "add", "forced", "--learner", &url, "-w=json"],
    );
    let id = parse(&added)["member"]["ID"].take();
    let report = json!({"member": id, "members": [id], "is_current": true, "lineage": lineage});
    fs::write(backup.path("report"), report.to_string()).unwrap();

    wait_for_metric(&server, "stele_backup_writer", |writes| writes < 1.0);
    let status = wait::until(wait::TIMEOUT, || status(&server)).unwrap();
    assert_eq!(status["history"], history);
}
