//! Recoveries behind links: their undo, their repetition, and volumes that are missing.

use testkit::files;

use super::recover_steps::{eventually, operator_shell, plan};
use super::{Backup, back_up};

const NONE: &str = "--backup=none";

/// Leaves a member without a quorum in `data`, whose WAL is a link to `volume`.
fn survivor() -> Backup {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let peer = format!(
        "--peer-urls=http://127.0.0.1:{}",
        super::secrets::serve(|_| String::new())
    );
    eventually(&server, &["member", "add", "lost", &peer]);
    server.stop();
    files::copy_dir(server.data_dir(), &backup.path("data"));
    sh(
        &backup,
        "mv data/member/wal volume && ln -s ../../volume data/member/wal",
    );
    backup
}

fn sh(backup: &Backup, script: &str) -> String {
    operator_shell(backup).ok(&["-c", script])
}

fn checksums(backup: &Backup, member: &str) -> String {
    sh(
        backup,
        &format!("cd data/{member} && cksum backup-history snap/db wal/*.wal"),
    )
}

#[test]
fn the_printed_undo_puts_back_the_data_of_its_own_recovery() {
    let backup = survivor();
    sh(&backup, "mkdir data/member.before-recovery");
    let old = checksums(&backup, "member");
    assert!(sh(&backup, "etcdutl recover data").contains("LINKED      data/member/wal"));
    let args = ["data", "--apply", "--backup", &backup.url];
    let applied = plan(&backup, &args);
    let new = checksums(&backup, "member");
    for wrong in ["data/member.before-recovery", "data/member.v2", "data"] {
        let refused = backup.etcdutl().run(["recover", "--undo", wrong]);
        assert!(refused.code != 0 && refused.err().contains("cannot put back"));
    }
    sh(&backup, applied["undo"].as_str().unwrap());
    assert_eq!(checksums(&backup, "member"), old);
    assert_eq!(checksums(&backup, "member.before-recovery.2"), old);
    assert_eq!(checksums(&backup, "member.undone"), new);
    assert!(backup.path("data/member/wal").is_symlink());
}

#[test]
fn a_repetition_reports_the_recovery_that_it_completes() {
    let backup = survivor();
    let args = ["data", "--apply", "--backup", &backup.url];
    let applied = plan(&backup, &args);
    let journal = r#"2{"kept":"member.before-recovery","old":[],"new":[]}"#;
    std::fs::write(backup.path("volume/unfinished-replacement.wal"), journal).unwrap();
    assert_eq!(plan(&backup, &args)["undo"], applied["undo"]);
}

#[test]
fn a_missing_volume_keeps_its_link_and_a_lost_wal_can_be_undone() {
    let backup = survivor();
    sh(&backup, "mv volume away");
    assert!(sh(&backup, "etcdutl recover data").contains("mount its volume"));
    let refused = backup.etcdutl().run(["recover", "data", "--apply", NONE]);
    assert!(refused.code != 0 && refused.err().contains("mount its volume"));
    sh(
        &backup,
        "rm data/member/wal && cp data/member/snap/db old.db",
    );
    let peer = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    let applied = plan(&backup, &["data", "--apply", NONE, "--name=new", peer]);
    sh(&backup, applied["undo"].as_str().unwrap());
    assert_eq!(
        sh(
            &backup,
            "cmp data/member/snap/db old.db && ls data/member/wal"
        ),
        ""
    );
}

#[test]
fn an_undo_spares_a_running_member_another_directory_and_a_returned_volume() {
    let backup = survivor();
    sh(&backup, "rm data/member/wal");
    let peer = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    plan(&backup, &["data", "--apply", NONE, "--name=new", peer]);
    let refusal = |dir: &str| {
        let kept = format!("{dir}/member.before-recovery");
        let output = backup.etcdutl().run(["recover", "--undo", &kept]);
        assert_ne!(output.code, 0);
        output.err()
    };
    let database = std::fs::File::open(backup.path("data/member/snap/db")).unwrap();
    database.lock().unwrap();
    assert!(refusal("data").contains("snap/db"));
    database.unlock().unwrap();
    sh(
        &backup,
        "mkdir other && cp -a data/member.before-recovery other",
    );
    assert!(refusal("other").contains("no member directory"));
    sh(
        &backup,
        "rm -r data/member/wal && ln -s ../../volume data/member/wal",
    );
    assert!(refusal("data").contains("linked or mounted since"));
}
