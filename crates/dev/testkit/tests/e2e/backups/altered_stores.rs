//! What `backup now` confirms is restorable, also after an operator has moved or damaged files.

use std::fs;
use std::os::unix::fs::symlink;

use testkit::Server;

use super::{Backup, back_up, ctl};

const OUTPUT: [&str; 2] = ["--output", "restored.db"];

fn assert_next_write_is_restorable(backup: &Backup, server: &Server) {
    ctl(server).ok(&["put", "k", "v"]);
    let expected = format!("revision {} of", back_up(server, &[])["revision"]);
    let restored = backup.run("restore", &OUTPUT).ok();
    assert!(restored.contains(&expected), "{expected}: {restored}");
    fs::remove_file(backup.path(OUTPUT[1])).unwrap();
}

#[test]
fn readers_follow_linked_directories_and_reject_broken_links() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    assert_next_write_is_restorable(&backup, &server);
    server.stop();
    let manifest = backup.files("/manifests/").remove(0);
    // These are the group, the directory of all manifests, and the history.
    for (level, dir) in manifest.ancestors().skip(1).take(3).enumerate() {
        let away = backup.path("away");
        let target = backup.path(&level.to_string());
        fs::rename(dir, &away).unwrap();
        symlink(&target, dir).unwrap();
        backup.fails("restore", &OUTPUT, "is a broken link");
        fs::rename(&away, &target).unwrap();
    }
    server.restart().unwrap();
    assert_next_write_is_restorable(&backup, &server);
}

#[test]
fn broken_link_of_another_history_blocks_only_the_automatic_bump() {
    let backup = Backup::directory();
    let server = backup.member().start().unwrap();
    assert_next_write_is_restorable(&backup, &server);
    let manifest = backup.files("/manifests/").remove(0);
    let history = manifest.ancestors().nth(3).unwrap();
    symlink("gone", history.with_file_name("0123456789abcdef")).unwrap();
    let chosen = format!("--history={}", history.file_name().unwrap().display());
    let snapshot = backup.run("restore", &[&chosen, "--output=restored.db"]);
    assert!(snapshot.err().contains("may be too low"));
    snapshot.ok();
    let flags = [chosen.as_str(), "--data-dir=restored", "--bump-revision=9"];
    backup.fails("restore", &flags[..2], "without --bump-revision");
    backup.run("restore", &flags).ok();
}

#[test]
fn backup_now_replaces_a_chain_with_a_truncated_manifest() {
    let backup = Backup::directory();
    // With this interval, no sample finds the damage first.
    let server = backup.member().arg("--backup-interval=1m").start().unwrap();
    for _ in 0..2 {
        assert_next_write_is_restorable(&backup, &server);
    }
    let manifest = backup.files("/manifests/").pop().unwrap();
    let content = fs::read(&manifest).unwrap();
    fs::write(&manifest, &content[..content.len() - 2]).unwrap();
    assert_next_write_is_restorable(&backup, &server);
}
