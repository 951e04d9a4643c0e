//! `etcdutl recover`, and the advice for a wiped member.

use serde_json::Value;
use testkit::{Cluster, Server, Version, files, interop, need, own, wait};

use super::recover_steps::operator_shell;
use super::{Backup, IDENTITY, back_up, ctl, ruin, shell, value};

fn recover(backup: &Backup, servers: &[&Server], flags: &[&str]) -> Value {
    let dirs: Vec<&str> = servers
        .iter()
        .map(|server| server.data_dir().to_str().unwrap())
        .collect();
    let output = backup
        .etcdutl()
        .ok(&[&["recover", "-w", "json"], &dirs[..], flags].concat());
    serde_json::from_str(&output).unwrap()
}

/// Puts a key through a member that may just have lost its leader.
fn put(server: &Server, value: &str) {
    wait::until(wait::TIMEOUT, || {
        Some(ctl(server).run(["put", "k", value])).filter(|output| output.code == 0)
    })
    .unwrap();
}

#[test]
fn finds_the_copy_that_holds_the_most_and_makes_it_a_cluster() {
    let etcd = need!(interop::etcd(Version::V37));
    let backup = Backup::directory();
    let flags = backup.flags();
    let mut cluster = Cluster::start(
        &[own::etcd(), own::etcd(), own::etcd()],
        &flags.each_ref().map(String::as_str),
    );
    let [old, new, other] = &mut cluster.servers[..] else {
        unreachable!()
    };
    put(old, "old");
    back_up(old, &[]);
    old.stop();
    put(new, "new");
    back_up(new, &[]);
    new.stop();
    let running = backup.etcdutl().run([
        "recover",
        "--timeout=1ms",
        other.data_dir().to_str().unwrap(),
    ]);
    assert!(
        running.err().contains("is etcd running on it?"),
        "{}",
        running.err()
    );
    other.kill();

    let with_backup = ["--backup", &backup.url];
    let before = [&*old, &*new].map(|server| files::state(server.data_dir()));
    assert_eq!(
        recover(&backup, &[old, new], &with_backup)["method"],
        "restart"
    );
    let without = recover(&backup, &[old], &["--backup=none"]);
    assert_eq!(without["method"], "force-new-cluster");
    assert_eq!(recover(&backup, &[old], &[])["method"], "restore-backup");
    assert_eq!(
        recover(&backup, &[old], &with_backup)["method"],
        "restore-backup"
    );
    assert_eq!(
        [&*old, &*new].map(|server| files::state(server.data_dir())),
        before
    );
    ruin(other.data_dir());
    let plan = recover(&backup, &[other, new], &with_backup);
    assert_eq!(
        [&plan["method"], &plan["data_dir"]],
        ["force-new-cluster", new.data_dir().to_str().unwrap()]
    );

    let check = |server: &mut Server, flags: &[&str], binary| {
        let applied = recover(&backup, &[server], &[flags, &["--apply"]].concat());
        assert!(
            std::path::Path::new(applied["kept"].as_str().unwrap())
                .join("snap/db")
                .exists()
        );
        let alone = Server::builder(binary)
            .data_dir(server.data_dir())
            .start()
            .unwrap();
        assert_eq!(value(&alone, "k"), "new");
        put(&alone, "recovered");
        assert_eq!(ctl(&alone).ok(&["member", "list"]).lines().count(), 1);
    };
    files::copy_dir(new.data_dir(), &backup.path("copy"));
    check(old, &with_backup, own::etcd());
    check(new, &with_backup, etcd);
    // Without its WAL, only the database is left.
    std::fs::remove_dir_all(backup.path("copy/member/wal")).unwrap();
    let advice = backup.etcdutl().ok(&["recover", "copy", "--backup=none"]);
    assert!(
        advice.contains("--name NAME") && !advice.contains("member add"),
        "{advice}"
    );
    assert_eq!(advice.matches("pass --wal-dir").count(), 2, "{advice}");
    let unknown = backup
        .etcdutl()
        .run(["recover", "copy", "--apply", "--backup=none"]);
    assert!(unknown.err().contains("pass --name"), "{}", unknown.err());
    let advice = backup
        .etcdutl()
        .ok(&["recover", "copy", "--apply", "--name=m2", "--backup=none"]);
    assert!(
        advice.contains("the database in copy holds the most"),
        "{advice}"
    );
    assert!(
        advice.matches("member add").count() == 2 && !advice.contains("add m2"),
        "{advice}"
    );
    assert_eq!(
        value(
            &Server::builder(own::etcd())
                .data_dir(backup.path("copy"))
                .start()
                .unwrap(),
            "k"
        ),
        "new"
    );
}

#[test]
fn copies_from_before_and_after_a_restore_are_not_compared() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    (0..8).for_each(|_| put(&server, "old"));
    back_up(&server, &[]);
    server.stop();
    let old = server.data_dir().to_str().unwrap();
    // Some builds of Stele 0.1.0 restore a sole member with both its old cluster ID and the marker.
    backup.run("restore", &["--output=s.db"]).ok();
    backup.run("restore", &["--data-dir=marked"]).ok();
    let restore =
        "snapshot restore s.db --data-dir=new --bump-revision=1000000000 --mark-compacted";
    backup
        .etcdutl()
        .run(restore.split(' ').chain(IDENTITY))
        .ok();
    let marker = |dir| backup.path(dir).join("member/backup-history");
    std::fs::copy(marker("marked"), marker("new")).unwrap();
    let mut restored = Server::builder(own::etcd())
        .data_dir(backup.path("new"))
        .start()
        .unwrap();
    restored.stop();
    let fails = |part: &str| {
        for others in [&[old, "--backup=none"][..], &["--backup", &backup.url]] {
            let output = backup.etcdutl().run([&["recover", "new"], others].concat());
            assert!(
                output.code != 0 && output.err().contains(part),
                "{}",
                output.err()
            );
        }
    };
    fails("new was restored from history");
    // As after `snapshot restore`.
    std::fs::remove_file(marker("new")).unwrap();
    fails("has revision 9 at entry");
}

#[test]
fn copies_from_both_sides_of_a_forced_cluster_are_not_compared() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let [forced, old, other] = &mut cluster.servers[..] else {
        unreachable!()
    };
    put(forced, "shared");
    forced.stop();
    (0..10).for_each(|_| put(old, "old"));
    old.stop();
    other.kill();
    forced.add_arg("--force-new-cluster");
    // First the old side has the longer log, then the forced one.
    for puts in [1, 20] {
        forced.restart().unwrap();
        (0..puts).for_each(|_| put(forced, "new"));
        forced.stop();
        let [one, other] = [&*forced, &*old].map(|it| it.data_dir().to_str().unwrap());
        let output = backup.etcdutl().run(["recover", one, other]);
        assert!(
            output.code != 0 && output.err().contains("their logs have diverged"),
            "{}",
            output.err()
        );
    }
}

#[test]
fn the_printed_commands_keep_the_data_of_a_linked_directory_under_an_unused_name() {
    let backup = Backup::directory();
    let mut server = backup.member().arg("--backup-interval=1h").start().unwrap();
    put(&server, "saved");
    back_up(&server, &[]);
    put(&server, "unsaved");
    server.kill();
    std::os::unix::fs::symlink(server.data_dir(), backup.path("link")).unwrap();
    std::fs::create_dir(backup.path("link/member.before-recovery")).unwrap();
    ruin(&backup.path("link"));
    let flags = [
        "recover",
        "link",
        "-w=json",
        "--backup",
        &backup.url,
        IDENTITY[0],
        IDENTITY[2],
    ];
    let plan: Value = serde_json::from_str(&backup.etcdutl().ok(&flags)).unwrap();
    assert_eq!(plan["method"], "restore-backup");
    assert_ne!(plan["discarded_entries"], 0, "the WAL has the unsaved put");
    let apply = plan["steps"][1]["commands"][0].as_str().unwrap();
    operator_shell(&backup).ok(&["-c", apply]);
    let kept = std::fs::read(backup.path("link/member.before-recovery.2/snap/db"));
    assert_eq!(kept.unwrap(), b"garbage");
    server.restart().unwrap();
    assert_eq!(value(&server, "k"), "saved");
}

#[test]
fn a_wiped_member_logs_the_commands_that_add_it_again() {
    let mut cluster = Cluster::start(
        &[own::etcd(), own::etcd(), own::etcd()],
        &["--strict-reconfig-check=false"],
    );
    let [first, second, wiped] = &mut cluster.servers[..] else {
        unreachable!()
    };
    wiped.stop();
    put(first, "v");
    put(second, "v");
    std::fs::remove_dir_all(wiped.data_dir()).unwrap();
    wiped.respawn();
    wiped.wait_exit(wait::TIMEOUT).unwrap();
    let log = wiped.log();
    let advice: Value = serde_json::from_str(
        log.lines()
            .find(|line| line.contains("has run before"))
            .unwrap(),
    )
    .unwrap();
    // Test members advertise a placeholder instead of their client port.
    for field in ["remove", "add"] {
        let (_, command) = advice[field]
            .as_str()
            .unwrap()
            .split_once(" member ")
            .unwrap();
        shell(&format!("etcdctl member {command}"), first);
    }
    put(second, "v");
    for flag in advice["start-with"].as_str().unwrap().split(' ') {
        wiped.add_arg(flag);
    }
    wiped.restart().unwrap();
    assert_eq!(value(wiped, "k"), "v");

    // Its ID is no longer the one that the flags of a new cluster give.
    wiped.kill();
    put(first, "w");
    put(second, "w");
    std::fs::remove_dir_all(wiped.data_dir()).unwrap();
    wiped.add_arg("--initial-cluster-state=new");
    wiped.respawn();
    let log = wiped.wait_for_log("has run before");
    assert!(!log.contains(advice["remove"].as_str().unwrap()), "{log}");
}
