//! Backups that were encrypted continue in plaintext only if the operator says so, whatever the
//! member has lost.

use std::fs;
use std::path::PathBuf;

use testkit::{Cluster, Server, own};

use super::unsafe_states::{RECIPIENT, assert_no_backup, wait_for_problem};
use super::{Backup, IDENTITY, back_up, ctl};

const NONE: &str = "--backup-encryption-recipient=none";
const ENCRYPTED: &str = "the backups are encrypted";
const FORGOTTEN: &str = "no longer says whether the backups were encrypted";

fn marker(server: &Server) -> PathBuf {
    server.data_dir().join("member/backup-history")
}

fn zero(path: &std::path::Path) {
    let length = fs::read(path).unwrap().len();
    fs::write(path, vec![0; length]).unwrap();
}

/// Returns an empty store whose directory exists.
fn empty_store() -> Backup {
    let backup = Backup::directory();
    fs::create_dir(backup.path("backups")).unwrap();
    backup
}

fn restart(server: &mut Server, backup: &Backup, flags: &[&str]) {
    let usual = backup.flags();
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
    let other = backup.member().arg("--initial-cluster-token=other");
    assert_refuses(&other.start().unwrap(), &backup, ENCRYPTED);

    restart(&mut server, &backup, &[NONE]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
    // The decision outlasts the flag and the history, although the old history is still there.
    restart(&mut server, &backup, &["--force-new-cluster"]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
}

#[test]
fn a_damaged_marker_stops_backups_unless_the_store_shows_that_they_were_plaintext() {
    let old = Backup::directory();
    let new = empty_store();
    let mut server = old.member().arg(RECIPIENT).start().unwrap();
    back_up(&server, &[]);
    server.stop();
    zero(&marker(&server));
    // The first start replaces the damaged file.
    for flags in [&["--force-new-cluster"][..], &[]] {
        restart(&mut server, &new, flags);
        assert_refuses(&server, &new, FORGOTTEN);
    }
    restart(&mut server, &new, &[NONE]);
    back_up(&server, &[]);
    server.stop();
    zero(&marker(&server));
    restart(&mut server, &new, &[]);
    assert_eq!(back_up(&server, &[])["encrypted"], false);
}

#[test]
fn a_new_writer_does_not_resume_an_older_plaintext_end() {
    let plain = Backup::directory();
    let encrypted = empty_store();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let [keyless, keyed, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    let enable = |server: &mut Server, backup: &Backup| {
        backup.flags().iter().for_each(|flag| server.add_arg(flag));
        server.restart().unwrap();
    };
    enable(keyless, &plain);
    back_up(keyless, &[]);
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
    let new = empty_store();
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
    let restored = new.member().data_dir(old.path("restored"));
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
