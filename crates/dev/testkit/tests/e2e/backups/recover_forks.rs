//! `etcdutl recover` brings back the writes of the side of a fork that a forced member has removed,
//! whether its members wait for the operator or have set their data aside.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::Value;
use testkit::{Cluster, Server, files, own};

use super::Backup;
use super::recover_steps::{Started, eventually, follow, operator_shell, plan, text};

const WAITS: &str = "waits for the operator";
const LOST: &str = "has committed entries that the chosen copy lacks";

/// Returns three stopped members with `--auto-join`. The first was recovered while the other two
/// had a newer value of `k`, and has then removed them. The second has a copy `shared` in its
/// home, from before the fork.
fn fork(scratch: &Backup) -> Cluster {
    let flags = [
        "--auto-join",
        "--heartbeat-interval=20",
        "--election-timeout=200",
        "--unsafe-no-fsync",
    ];
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &flags);
    let [forced, second, third] = &mut cluster.servers[..] else {
        unreachable!()
    };
    eventually(second, &["put", "k", "shared"]);
    second.stop();
    files::copy_dir(second.data_dir(), &second.home().join("shared"));
    second.respawn();
    eventually(second, &["get", "k"]);
    eventually(forced, &["get", "k"]);
    forced.stop();
    eventually(second, &["put", "k", "newer"]);
    eventually(third, &["get", "k"]);
    plan(scratch, &[text(forced.data_dir()), "--apply"]);
    forced.respawn();
    for server in [second, third] {
        server.wait_for_log("stays idle");
        server.stop();
    }
    // The forced side has the longer log, so the indexes alone do not show the loss.
    for _ in 0..10 {
        eventually(forced, &["put", "k", "forced"]);
    }
    forced.stop();
    cluster
}

/// Runs a printed `etcdutl recover` command with more `flags`, and returns its report.
fn run(scratch: &Backup, command: &Value, flags: &str) -> Value {
    let script = format!("{} -w json {flags}", command.as_str().unwrap());
    serde_json::from_str(&operator_shell(scratch).ok(&["-c", &script])).unwrap()
}

/// Removes and returns the steps of `report` from the first start of a member on.
fn split_at_start(report: &mut Value) -> Vec<Value> {
    let steps = report["steps"].as_array_mut().unwrap();
    let starts = |step: &Value| step["commands"].to_string().contains("\"etcd ");
    steps.split_off(steps.iter().position(starts).unwrap())
}

/// Runs the commands of `report` until its first member runs, at the addresses of `server`, and
/// asserts that it has the writes that the forced member lacks.
fn assert_brings_back(scratch: &Backup, mut report: Value, server: &Server) -> Started {
    let start = split_at_start(&mut report).swap_remove(0);
    report["steps"].as_array_mut().unwrap().push(start);
    let started = follow(scratch, &report);
    assert_eq!(eventually(server, &["get", "k"]), "k\nnewer\n");
    eventually(server, &["put", "other", "v"]);
    started
}

fn move_files(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    fs::rename(from, to).unwrap();
}

/// Fills the directory `data`, as if the second member had set its data aside as `old` and then
/// joined the first. `wal` is the separate WAL directory, and the place to which it was moved.
fn rejoin(scratch: &Backup, servers: &[Server], old: &str, wal: Option<(&str, &str)>) {
    let member = scratch.path("data/member");
    let old = scratch.path(old);
    if old.starts_with(&member) {
        fs::create_dir(scratch.path("data")).unwrap();
        for (link, volume) in [("data/member", "one"), ("log", "two")] {
            fs::create_dir(scratch.path(volume)).unwrap();
            symlink(scratch.path(volume), scratch.path(link)).unwrap();
        }
    }
    files::copy_dir(&servers[0].data_dir().join("member"), &member);
    files::copy_dir(&servers[1].data_dir().join("member"), &old);
    if let Some((usual, moved)) = wal {
        files::copy_dir(&member.join("wal"), &scratch.path(usual));
        fs::remove_dir_all(member.join("wal")).unwrap();
        move_files(&old.join("wal"), &scratch.path(moved));
    }
}

#[test]
fn the_logged_command_recovers_members_that_wait_after_a_fork() {
    let scratch = Backup::directory();
    let mut cluster = fork(&scratch);
    let [forced, second, third] = &mut cluster.servers[..] else {
        unreachable!()
    };
    forced.respawn();
    second.respawn();
    let log = second.wait_for_log(WAITS);
    forced.stop();
    second.stop();
    let line = log.lines().find(|line| line.contains(WAITS)).unwrap();
    let command = &serde_json::from_str::<Value>(line).unwrap()["recover"];
    let check = scratch.etcdutl().run(["check", text(second.data_dir())]);
    assert!(check.out().contains("is rejected by the other members"));

    // They are a majority, but they would wait again after a restart.
    let both = run(&scratch, command, text(third.data_dir()));
    assert_eq!(both["method"], "force-new-cluster");
    let sides = ["recover", text(forced.data_dir()), text(third.data_dir())];
    assert!(scratch.etcdutl().run(sides).err().contains("have diverged"));

    let mut report = run(&scratch, command, "");
    split_at_start(&mut report);
    follow(&scratch, &report);
    second.respawn();
    assert_eq!(eventually(second, &["get", "k"]), "k\nnewer\n");
    second.kill();

    // `--apply` records the fork, so that the other side can keep its writes in turn.
    plan(&scratch, &[text(third.data_dir()), "--apply"]);
    let forks = fs::read(third.data_dir().join("member/forks")).unwrap();
    let forks: Value = serde_json::from_slice(&forks).unwrap();
    assert_eq!(forks[0]["by"], both["directories"][1]["member_id"]);
    third.respawn();
    assert_eq!(eventually(third, &["get", "k"]), "k\nnewer\n");
}

#[test]
fn the_printed_commands_bring_back_data_that_was_set_aside() {
    let cluster = fork(&Backup::directory());
    let beside = "data/member.removed-a1";
    let inside = "data/member/removed-a1";
    let numbered = "data/member.removed-a1-2";
    for (old, wal, flags) in [
        (beside, None, ""),
        (beside, None, "--apply"),
        (numbered, Some(("log", "log.removed-a1-2")), ""),
        (inside, None, ""),
        (inside, Some(("log", "log/removed-a1")), ""),
    ] {
        let scratch = Backup::directory();
        rejoin(&scratch, &cluster.servers, old, wal);
        let wal_flag = format!("--wal-dir={}", wal.map_or("", |(usual, _)| usual));
        let report = plan(&scratch, &["data", &wal_flag]);
        assert_eq!(
            [&report["method"], &report["data_dir"]],
            ["restart", "data"]
        );
        assert_eq!(report["set_aside"][0]["has_lost_entries"], true, "{report}");
        assert!(report["lost"].to_string().contains("was set aside"));
        let check = scratch.etcdutl().run(["check", old, &wal_flag]).out();
        assert!(check.contains("has set this data aside") && check.contains("\nLog "));

        let database = fs::read(scratch.path("data/member/snap/db")).unwrap();
        let report = run(&scratch, &report["set_aside"][0]["command"], flags);
        assert_eq!(report["method"], "force-new-cluster");
        assert_eq!(report["data_dir"], "data");
        assert!(report["lost"].to_string().contains("only data/member has"));
        let kept = scratch.path("data/member.before-recovery/snap/db");
        let _started = assert_brings_back(&scratch, report, &cluster.servers[1]);
        assert!(fs::read(kept).unwrap() == database);
    }
}

#[test]
fn a_database_that_was_set_aside_without_its_wal_is_restored() {
    let cluster = fork(&Backup::directory());
    for (old, flags) in [
        ("data/member.removed-a1", &["--name=m2"][..]),
        ("data/member.removed-a1", &["--name=m2", "--apply"]),
        ("data/member/removed-a1", &["--name=m2"]),
    ] {
        let scratch = Backup::directory();
        rejoin(&scratch, &cluster.servers, old, None);
        fs::write(scratch.path("data/server.crt"), "stays").unwrap();
        fs::remove_dir_all(scratch.path(old).join("wal")).unwrap();
        let report = plan(&scratch, &[&[old], flags].concat());
        assert_eq!(report["method"], "restore-database");
        let _started = assert_brings_back(&scratch, report, &cluster.servers[1]);
        assert!(scratch.path(old).join("snap/db").exists());
    }
}

#[test]
fn data_that_was_set_aside_is_reported_and_never_chosen_or_an_obstacle() {
    let scratch = Backup::directory();
    let cluster = fork(&scratch);
    rejoin(&scratch, &cluster.servers, "data/member/removed-1", None);
    let lagging = cluster.servers[1].home().join("shared/member");
    files::copy_dir(&lagging, &scratch.path("data/member/removed-2"));
    fs::create_dir_all(scratch.path("data/member/removed-3/snap")).unwrap();
    fs::write(scratch.path("data/member/removed-3/snap/db"), "garbage").unwrap();

    let report = plan(&scratch, &["data"]);
    let found = [0, 1, 2].map(|at| report["set_aside"][at]["has_lost_entries"].as_bool());
    assert_eq!(found, [Some(true), Some(false), None], "{report}");
    assert_eq!(report["method"], "restart");
    let printed = scratch.etcdutl().ok(&["recover", "data"]);
    assert_eq!(printed.matches(LOST).count(), 1, "{printed}");

    // `--apply` moves it along with a `member` that is no link, and the printed command follows.
    fs::remove_file(scratch.path("data/member")).unwrap();
    move_files(&scratch.path("one"), &scratch.path("data/member"));
    fs::remove_dir_all(scratch.path("data/member/wal")).unwrap();
    let report = plan(&scratch, &["data", "--apply"]);
    let command = &report["set_aside"][0]["command"];
    assert_eq!(run(&scratch, command, "")["data_dir"], "data");

    // A member that has not joined yet has no other data.
    let old = cluster.servers[1].data_dir().join("member");
    files::copy_dir(&old, &scratch.path("waiting/member.removed-1"));
    let error = scratch.etcdutl().run(["recover", "waiting"]).err();
    let (_, command) = error.trim_end().rsplit_once("run: ").expect(&error);
    let report = run(&scratch, &command.into(), "");
    let _started = assert_brings_back(&scratch, report, &cluster.servers[1]);
}
