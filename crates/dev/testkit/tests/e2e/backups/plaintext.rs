//! Backups are plaintext only if the operator says so, or if they already are, whatever the member
//! has lost.

use std::fs;
use std::path::PathBuf;

use testkit::{Cluster, Server, files, own, wait};

use super::unsafe_states::{RECIPIENT, assert_no_backup, wait_for_problem};
use super::{Backup, IDENTITY, PLAINTEXT, back_up, ctl};

const ENCRYPTED: &str = "the backups are encrypted";
const UNDECIDED: &str = "needs --backup-encryption-recipient";

fn marker(server: &Server) -> PathBuf {
    server.data_dir().join("member/backup-history")
}

fn zero(path: &std::path::Path) {
    let length = fs::read(path).unwrap().len();
    fs::write(path, vec![0; length]).unwrap();
}

fn restart(server: &mut Server, backup: &Backup, flags: &[&str]) {
    let usual = backup.undecided_flags();
    server.set_args(&[&usual.each_ref().map(String::as_str), flags].concat());
    server.restart().unwrap();
}

/// Asserts that the member serves, writes no backup, and says why and how to continue.
fn assert_refuses(server: &Server, backup: &Backup, reason: &str) {
    let before = backup.files("");
    ctl(server).ok(&["put", "k", "secret", "--command-timeout=30s"]);
    assert_no_backup(server, reason);
    wait_for_problem(server, "encryption", "'none'");
    server.wait_for_log(reason);
    assert_eq!(backup.files(""), before);
}

/// Saves a snapshot, stops the member, and restores the file as a cluster with other IDs.
fn restore_snapshot(server: &mut Server, scratch: &Backup) -> PathBuf {
    let file = scratch.path("saved.db").display().to_string();
    ctl(server).ok(&["snapshot", "save", &file, "--command-timeout=30s"]);
    server.stop();
    let restore = ["snapshot", "restore", &file, "--data-dir=restored"];
    let token = ["--initial-cluster-token=restored"];
    let args = [&restore[..], &token, &IDENTITY].concat();
    scratch.etcdutl().ok(&args);
    scratch.path("restored")
}

#[test]
fn a_new_cluster_starts_only_with_a_key_or_none() {
    let backup = Backup::directory();
    let assert_stops = |flags: &[&str]| {
        let mut server = backup.undecided_member().args(flags).spawn();
        assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
        let log = server.log();
        assert!(log.contains(UNDECIDED) && log.contains("'none'"), "{log}");
        assert!(!server.data_dir().join("member/wal").exists());
        server
    };
    assert_stops(&["--backup-encryption-recipient="]);
    let mut server = assert_stops(&["--auto-join"]);
    // A supervisor's restart fares no better.
    server.respawn();
    assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
    assert!(backup.files("").is_empty());

    server.add_arg(PLAINTEXT);
    server.restart().unwrap();
    assert_eq!(back_up(&server, &[])["encrypted"], false);
    server.stop();
    // These backups are not its own, although it would have the same IDs.
    assert_stops(&[]);
}

#[test]
fn a_new_cluster_does_not_start_with_a_mistyped_key() {
    let backup = Backup::directory();
    let (flag, key) = RECIPIENT.split_once('=').unwrap();
    for value in ["missing.pub", "None", &format!("none,{key}")] {
        let mut server = backup.member().arg(format!("{flag}={value}")).spawn();
        assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
        let log = server.log();
        assert!(log.contains(&format!("cannot use {flag}")), "{log}");
        assert!(!server.data_dir().join("member/wal").exists());
    }
}

#[test]
fn plain_backups_continue_only_in_the_store_that_has_them() {
    let own_store = Backup::directory();
    let foreign = Backup::directory();
    let moved = Backup::directory();
    let stranger = foreign.member().arg("--initial-cluster-token=other");
    back_up(&stranger.start().unwrap(), &[]);
    let mut server = own_store.member().start().unwrap();
    let history = back_up(&server, &[])["history"].clone();
    restart(&mut server, &own_store, &[]);
    ctl(&server).ok(&["put", "k", "v", "--command-timeout=30s"]);
    assert_eq!(back_up(&server, &[])["history"], history);

    for store in [&foreign, &moved] {
        restart(&mut server, store, &[]);
        assert_refuses(&server, store, UNDECIDED);
    }
    // The member notices them without a restart.
    files::copy_dir(&own_store.path("backups"), &own_store.path("copy"));
    fs::rename(own_store.path("copy"), moved.path("backups")).unwrap();
    assert_eq!(back_up(&server, &[])["history"], history);
}

#[test]
fn a_restored_cluster_continues_the_plain_backups_of_its_origin() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let from_snapshot = restore_snapshot(&mut server, &backup);
    let flags = [&IDENTITY[..], &["--data-dir=from-backup"]].concat();
    backup.run("restore", &flags).ok();
    let elsewhere = Backup::directory();
    for dir in [from_snapshot, backup.path("from-backup")] {
        let mut server = elsewhere.undecided_member().data_dir(dir).start().unwrap();
        assert_refuses(&server, &elsewhere, UNDECIDED);
        restart(&mut server, &backup, &[]);
        assert_eq!(back_up(&server, &[])["encrypted"], false);
    }
}

#[test]
fn a_restored_snapshot_does_not_go_into_the_plain_store_of_another_cluster() {
    let encrypted = Backup::directory();
    let foreign = Backup::directory();
    // The restored cluster even has this one's IDs.
    let stranger = foreign.member().arg("--initial-cluster-token=restored");
    back_up(&stranger.start().unwrap(), &[]);
    let mut server = encrypted.member().arg(RECIPIENT).start().unwrap();
    back_up(&server, &[]);
    let dir = restore_snapshot(&mut server, &encrypted);
    let mut restored = foreign.undecided_member().data_dir(dir).start().unwrap();
    assert_refuses(&restored, &foreign, UNDECIDED);
    restart(&mut restored, &encrypted, &[]);
    assert_refuses(&restored, &encrypted, ENCRYPTED);
}

#[test]
fn a_member_that_has_lost_its_marker_finds_the_encryption_in_the_store() {
    let backup = Backup::directory();
    let mut server = backup.member().arg(RECIPIENT).start().unwrap();
    back_up(&server, &[]);
    for lose in [zero, |path: &_| fs::remove_file(path).unwrap()] {
        server.stop();
        lose(&marker(&server));
        restart(&mut server, &backup, &[]);
        assert_refuses(&server, &backup, ENCRYPTED);
    }
    // So does one with other IDs and no past, as after a restore from a snapshot.
    let other = Server::builder(own::etcd()).arg("--initial-cluster-token=other");
    let mut other = other.start().unwrap();
    restart(&mut other, &backup, &[]);
    assert_refuses(&other, &backup, ENCRYPTED);
    other.stop();

    restart(&mut server, &backup, &[PLAINTEXT]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
    // The decision outlasts the flag and the history, although the old history is still there.
    restart(&mut server, &backup, &["--force-new-cluster"]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
}

#[test]
fn a_damaged_marker_stops_backups_unless_the_store_shows_that_they_were_plaintext() {
    let old = Backup::directory();
    let new = Backup::directory();
    let mut server = old.member().arg(RECIPIENT).start().unwrap();
    back_up(&server, &[]);
    server.stop();
    zero(&marker(&server));
    // The first start replaces the damaged file.
    for flags in [&["--force-new-cluster"][..], &[]] {
        restart(&mut server, &new, flags);
        assert_refuses(&server, &new, UNDECIDED);
    }
    restart(&mut server, &new, &[PLAINTEXT]);
    back_up(&server, &[]);
    server.stop();
    zero(&marker(&server));
    restart(&mut server, &new, &[]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
}

#[test]
fn a_new_writer_does_not_resume_an_older_plaintext_end() {
    let plain = Backup::directory();
    let encrypted = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let [keyless, keyed, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    let enable = |server: &mut Server, backup: &Backup| {
        for flag in backup.undecided_flags() {
            server.add_arg(&flag);
        }
        server.restart().unwrap();
    };
    keyless.add_arg(PLAINTEXT);
    enable(keyless, &plain);
    back_up(keyless, &[]);
    keyless.remove_arg(PLAINTEXT);
    keyless.restart().unwrap();
    keyed.add_arg(RECIPIENT);
    enable(keyed, &encrypted);
    let knows = || {
        fs::read_to_string(marker(keyless))
            .ok()?
            .find(r#""is_encrypted":true"#)
    };
    testkit::wait::until(testkit::wait::TIMEOUT, knows).unwrap();
    keyed.kill();
    keyless.restart().unwrap();
    assert_refuses(keyless, &plain, ENCRYPTED);
}

#[test]
fn a_restore_to_a_moment_before_the_encryption_does_not_turn_it_off() {
    let old = Backup::directory();
    let new = Backup::directory();
    let mut server = old.member().start().unwrap();
    ctl(&server).ok(&["put", "k", "public"]);
    back_up(&server, &[]);
    ctl(&server).ok(&["put", "k", "still public"]);
    back_up(&server, &[]);
    restart(&mut server, &old, &[RECIPIENT]);
    back_up(&server, &[]);
    server.stop();
    let flags = [&IDENTITY[..], &["--data-dir=restored", "--to-revision=2"]].concat();
    old.run("restore", &flags).ok();
    let restored = new.undecided_member().data_dir(old.path("restored"));
    assert_refuses(&restored.start().unwrap(), &new, ENCRYPTED);
}

#[test]
fn a_damaged_recipients_file_stops_the_backups_but_not_the_member() {
    let backup = Backup::directory();
    let (flag, key) = RECIPIENT.split_once('=').unwrap();
    let file = backup.path("recipients");
    fs::write(&file, key).unwrap();
    let flag = format!("{flag}={}", file.display());
    let mut server = backup.member().arg(flag).start().unwrap();
    back_up(&server, &[]);
    let zeros = "\0".repeat(key.len());
    for content in ["", &zeros, &key[..40], "none"] {
        server.stop();
        fs::write(&file, content).unwrap();
        server.restart().unwrap();
        ctl(&server).ok(&["put", "k", "secret", "--command-timeout=30s"]);
        assert_no_backup(&server, "recipients");
        wait_for_problem(&server, "failing", "'none'");
    }
    server.wait_for_log("'none'");
    fs::write(&file, key).unwrap();
    assert_eq!(back_up(&server, &[])["encrypted"], true);
    server.stop();
    assert_eq!(backup.files(".zst"), backup.files(".zst.age"));
}
