//! The server and the tools agree about a data directory: its spelling, its owner, and what counts
//! as empty.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::Path;

use serde_json::Value;
use testkit::inject::tmpfs::Tmpfs;
use testkit::{Builder, Server, Skip, files, own, skip};

use super::{Backup, IDENTITY, back_up, ctl, shell, value};

const NOBODY: u32 = 65534;

/// Starts a member and puts a key.
fn with_key(builder: Builder) -> Server {
    let server = builder.start().unwrap();
    ctl(&server).ok(&["put", "k", "v"]);
    server
}

fn save_snapshot(scratch: &Backup, server: &Server) {
    ctl(server).ok(&["snapshot", "save", scratch.path("s.db").to_str().unwrap()]);
}

fn restore_snapshot(scratch: &Backup, flags: &[&str]) -> testkit::Output {
    scratch
        .etcdutl()
        .run([&["snapshot", "restore", "s.db"], flags, &IDENTITY].concat())
}

fn assert_has_key(server: &mut Server) {
    server.restart().unwrap();
    assert_eq!(value(server, "k"), "v");
    server.stop();
}

#[test]
fn every_spelling_of_the_directories_starts_and_restores() {
    for (data, log) in [
        ("data/", "log/"),
        ("./data/.", "log/."),
        ("no/../data//", "log/no/.."),
        ("data/no/..", "data/member/wal/"),
    ] {
        let scratch = Backup::directory();
        let wal_flag = format!("--wal-dir={}", scratch.path(log).display());
        let mut server = with_key(
            Server::builder(own::etcd())
                .data_dir(scratch.path(data))
                .arg(&wal_flag),
        );
        save_snapshot(&scratch, &server);
        server.stop();
        scratch.etcdutl().ok(&["check", data, &wal_flag]);
        for dir in ["data", "log"]
            .map(|dir| scratch.path(dir))
            .iter()
            .filter(|dir| dir.exists())
        {
            fs::remove_dir_all(dir).unwrap();
        }
        restore_snapshot(&scratch, &["--data-dir", data, &wal_flag]).ok();
        assert_has_key(&mut server);
    }
}

#[test]
fn recovery_accepts_a_wal_dir_that_names_the_default() {
    let scratch = Backup::directory();
    let mut server = with_key(Server::builder(own::etcd()).data_dir(scratch.path("data")));
    server.stop();
    fs::write(scratch.path("data/member/incomplete-log"), "lost-volume\n").unwrap();
    let wal_flag = format!("--wal-dir={}/", scratch.path("data/member/wal").display());
    scratch
        .etcdutl()
        .ok(&["recover", "data", &wal_flag, "--apply"]);
    assert!(scratch.path("data/member.before-recovery/wal").is_dir());
    assert_has_key(&mut server);
}

/// Repairs a member whose `--wal-dir` is a link to `volume`, which holds an old copy of the WAL.
fn repair_old_log(scratch: &Backup, volume: &Path) {
    symlink(volume, scratch.path("log")).unwrap();
    let wal_flag = format!("--wal-dir={}/", scratch.path("log").display());
    let mut server = with_key(
        Server::builder(own::etcd())
            .data_dir(scratch.path("data"))
            .arg(&wal_flag),
    );
    server.stop();
    let segment = files::newest(volume, "wal").unwrap();
    let old = fs::read(&segment).unwrap();
    assert_has_key(&mut server);
    fs::write(segment, old).unwrap();
    let report = scratch
        .etcdutl()
        .ok(&["check", "data", &wal_flag, "--repair"]);
    assert!(report.contains("started a new WAL"), "{report}");
    assert!(scratch.path("log").is_symlink());
    assert_has_key(&mut server);
}

#[test]
fn a_repaired_wal_stays_on_its_volume() {
    let scratch = Backup::directory();
    fs::create_dir(scratch.path("volume")).unwrap();
    repair_old_log(&scratch, &scratch.path("volume"));
    match Tmpfs::mount(256) {
        Ok(volume) => repair_old_log(&Backup::directory(), volume.path()),
        Err(reason) => skip::report(&reason),
    }
}

#[test]
fn a_restore_accepts_what_a_member_has_left_but_no_other_files() {
    let scratch = Backup::directory();
    let builder = Server::builder(own::etcd()).data_dir(scratch.path("data"));
    let mut server = with_key(builder.secure_peers().arg("--peer-auto-tls"));
    save_snapshot(&scratch, &server);
    server.stop();
    let path = |name: &str| scratch.path("data").join(name);
    fs::rename(path("member"), path("member.before-recovery.2")).unwrap();
    fs::create_dir_all(path("member/wal.tmp")).unwrap();
    for file in [
        "member/differs",
        "member/incomplete-log",
        "member/auto-join.tmp",
        "notes",
    ] {
        fs::write(path(file), "lost-volume\n").unwrap();
    }
    assert!(
        restore_snapshot(&scratch, &["--data-dir=data"])
            .err()
            .contains("not empty")
    );
    fs::remove_file(path("notes")).unwrap();
    restore_snapshot(&scratch, &["--data-dir=data"]).ok();
    assert_has_key(&mut server);
}

fn assert_owned_by_nobody(path: &Path) {
    assert_eq!(path.metadata().unwrap().uid(), NOBODY, "{}", path.display());
    for entry in fs::read_dir(path).into_iter().flatten() {
        assert_owned_by_nobody(&entry.unwrap().path());
    }
}

#[test]
fn what_root_creates_in_a_state_directory_belongs_to_its_user() {
    testkit::need!(testkit::root::require());
    let scratch = Backup::directory();
    let server = with_key(scratch.member());
    back_up(&server, &[]);
    save_snapshot(&scratch, &server);
    fs::create_dir(scratch.path("state")).unwrap();
    if chown(scratch.path("state"), Some(NOBODY), Some(NOBODY)).is_err() {
        return skip::report(&Skip::new("needs root"));
    }
    for command in [
        "snapshot restore s.db --data-dir state/a/data --wal-dir state/a/log/",
        "backup restore backups --data-dir state/b",
        "recover state/c --backup backups --apply",
        "backup --with-v3 --data-dir state/b --backup-dir state/d/copy",
        "migrate-kubernetes state/e",
    ] {
        scratch.etcdutl().run(command.split(' ')).ok();
        assert_owned_by_nobody(&scratch.path("state"));
    }
}

/// Runs the restore command that a waiting member logs, from another working directory.
fn follow_logged_restore(scratch: &Backup, mut server: Server) {
    let log = server.wait_for_log("etcdutl backup restore");
    let line = log
        .lines()
        .find(|line| line.contains("etcdutl backup restore"));
    let line: Value = serde_json::from_str(line.unwrap()).unwrap();
    let dir = scratch.path("");
    let command = line["restore"].as_str().unwrap();
    shell(&format!("cd '{}' && {command}", dir.display()), &server);
    server.wait_ready().unwrap();
    assert_eq!(value(&server, "k"), "v");
}

#[test]
fn the_logged_restore_works_with_relative_paths_certificates_and_other_files() {
    let scratch = Backup::directory();
    back_up(&with_key(scratch.member()), &[]);
    let flags = [
        "--auto-join",
        "--peer-auto-tls",
        "--data-dir=.",
        "--wal-dir=wal/",
    ];
    follow_logged_restore(
        &scratch,
        scratch.member().secure_peers().args(&flags).spawn(),
    );
}

#[test]
fn root_can_run_the_logged_restore_for_another_user() {
    testkit::need!(testkit::root::require());
    // `TMPDIR` may be closed to other users, or mounted without the right to execute.
    let scratch = Backup::directory_in(tempfile::tempdir_in("/tmp").unwrap());
    if chown(scratch.path("backups"), Some(NOBODY), None).is_err() {
        return skip::report(&Skip::new("needs root"));
    }
    // Only the member itself can show its user here.
    fs::set_permissions(scratch.path(""), fs::Permissions::from_mode(0o777)).unwrap();
    // The build directory may be closed to other users.
    fs::copy(own::etcd(), scratch.path("etcd")).unwrap();
    let member = |dir| {
        let user = [
            "setpriv",
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
        ];
        Server::builder(scratch.path("etcd"))
            .arg(format!("--backup-url={}", scratch.url))
            .arg(super::PLAINTEXT)
            .wrapper(&user)
            .data_dir(scratch.path(dir))
    };
    back_up(&with_key(member("lost")), &[]);
    follow_logged_restore(&scratch, member("data").arg("--auto-join").spawn());
    assert_owned_by_nobody(&scratch.path("data"));
}

#[test]
fn a_restore_never_publishes_data_without_its_marker() {
    let backup = Backup::directory();
    back_up(&with_key(backup.member()), &[]);
    let obstacle = backup.path("d/member/backup-history.tmp");
    fs::create_dir_all(&obstacle).unwrap();
    backup.fails("restore", &["--data-dir=d"], "backup-history");
    assert!(!backup.path("d/member/snap/db").exists());
    fs::remove_dir(obstacle).unwrap();
    for (dir, existing) in [("a", ""), ("b", "b"), ("c", "c/member/snap"), ("d", "")] {
        fs::create_dir_all(backup.path(existing)).unwrap();
        backup.run("restore", &["--data-dir", dir]).ok();
        assert!(backup.path(dir).join("member/backup-history").exists());
    }
}

#[test]
fn a_restore_does_not_replace_the_database_of_a_running_member() {
    let backup = Backup::directory();
    let server = with_key(backup.member().data_dir(backup.path("data")));
    back_up(&server, &[]);
    backup.fails(
        "restore",
        &["--output=data/member/snap/db"],
        "is etcd running",
    );
}

#[test]
fn backups_that_root_writes_belong_to_the_user_of_the_data_directory() {
    testkit::need!(testkit::root::require());
    let backup = Backup::directory();
    fs::create_dir(backup.path("data")).unwrap();
    if chown(backup.path("data"), Some(NOBODY), Some(NOBODY)).is_err() {
        return skip::report(&Skip::new("needs root"));
    }
    chown(backup.path("backups"), Some(NOBODY), Some(NOBODY)).unwrap();
    let mut server = with_key(backup.member().data_dir(backup.path("data")));
    back_up(&server, &[]);
    server.stop();
    assert_owned_by_nobody(&backup.path("backups"));
}
