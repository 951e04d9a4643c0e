//! States in which backups are not safe: each is reported, and none is made worse.

use serde_json::Value;
use testkit::inject::damage;
use testkit::inject::tmpfs::Tmpfs;
use testkit::{Cluster, Server, files, own, scrape, wait};

use super::{Backup, IDENTITY, PLAINTEXT, back_up, ctl, wait_for_metric};

/// The public key of `backup-format-1/test.key`.
pub(super) const RECIPIENT: &str =
    "--backup-encryption-recipient=age1rvfxx4dj57vpqxc8epu9h3k4zzez7gp3a9ayt4qupcjxqrtz23qqvttsrg";

pub(super) fn status(server: &Server) -> Option<Value> {
    serde_json::from_str(&ctl(server).run(["backup", "status", "-w", "json"]).out()).ok()
}

/// Waits until exactly one member writes, and returns its position.
pub(super) fn writer(cluster: &Cluster) -> usize {
    let writes = |at: &usize| {
        let metrics = scrape::scrape(&cluster.servers[*at].endpoint());
        metrics["stele_backup_writer"]
            .samples
            .values()
            .any(|value| *value > 0.0)
    };
    let only = || {
        let all: Vec<usize> = (0..cluster.servers.len()).filter(writes).collect();
        (all.len() == 1).then(|| all[0])
    };
    wait::until(wait::TIMEOUT, only).unwrap()
}

/// Waits until the status contains `part`, and the metric shows the problem with this `reason`.
pub(super) fn wait_for_problem(server: &Server, reason: &str, part: &str) {
    let is_shown = || {
        let samples = &scrape::scrape(&server.endpoint())["stele_backup_problem"].samples;
        let mut samples = samples.iter();
        samples.find(|((_, labels), value)| labels["reason"] == reason && **value > 0.0)?;
        status(server)?["error"]
            .as_str()?
            .contains(part)
            .then_some(())
    };
    let shown = wait::until(wait::TIMEOUT, is_shown);
    assert!(shown.is_some(), "{reason}: {:?}", status(server));
}

pub(super) fn assert_no_backup(server: &Server, part: &str) {
    let fails = || {
        let output = ctl(server).run(["backup", "now", "--command-timeout=30s"]);
        assert_ne!(output.code, 0, "{}", output.out());
        output.err().contains(part).then_some(())
    };
    wait::until(wait::TIMEOUT, fails).unwrap();
}

#[test]
fn no_member_recreates_an_unmounted_directory() {
    let backup = Backup::directory();
    let flags = backup.flags();
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    let mut cluster = Cluster::start(&binaries, &flags.each_ref().map(String::as_str));
    let history = back_up(&cluster.servers[0], &[])["history"].clone();
    for server in &cluster.servers {
        let marker = || std::fs::read_to_string(server.data_dir().join("member/backup-history"));
        let knows = || marker().ok().filter(|text| text.contains(r#""stored":["#));
        wait::until(wait::TIMEOUT, knows).unwrap();
    }
    let dir = backup.path("backups");
    let away = backup.path("away");
    std::fs::rename(&dir, &away).unwrap();
    // The cluster is idle, and each member gets its turn.
    for server in &cluster.servers {
        wait_for_metric(server, "stele_backup_failures_total", |count| count > 0.0);
    }
    wait_for_problem(&cluster.servers[0], "overdue", "mount the backup volume");
    assert_a_restart_keeps_the_age(&mut cluster);
    cluster.servers.iter_mut().for_each(Server::kill);
    cluster.servers.iter_mut().for_each(Server::respawn);
    cluster
        .servers
        .iter_mut()
        .for_each(|server| server.wait_ready().unwrap());
    assert_no_backup(&cluster.servers[0], "mount the backup volume");
    assert!(!dir.exists());
    std::fs::rename(&away, &dir).unwrap();
    assert_eq!(back_up(&cluster.servers[0], &[])["history"], history);
}

#[test]
fn a_new_cluster_never_creates_its_directory() {
    let backup = Backup::directory();
    let dir = backup.path("backups");
    std::fs::remove_dir(&dir).unwrap();
    let server = backup.member().start().unwrap();
    assert_no_backup(&server, "mount the backup volume, or create");
    wait_for_problem(&server, "failing", "mount the backup volume");
    assert!(!dir.exists());
    std::fs::create_dir(&dir).unwrap();
    back_up(&server, &[]);
}

/// Requires an overdue backup, which is at least 5 s old.
fn assert_a_restart_keeps_the_age(cluster: &mut Cluster) {
    cluster.servers[0].restart().unwrap();
    let age = |at: usize| {
        let metrics = scrape::scrape(&cluster.servers[at].endpoint());
        let samples = &metrics["stele_backup_age_seconds"].samples;
        samples.values().copied().sum::<f64>()
    };
    let agrees = || (age(1) - age(0) < 1.0).then_some(());
    wait::until(wait::TIMEOUT, agrees).unwrap();
}

#[test]
fn backups_leave_the_member_the_inodes_that_it_needs() {
    let volume = testkit::need!(Tmpfs::mount(1024));
    let set_inodes = |count: u32| {
        let mut mount = std::process::Command::new("mount");
        mount
            .arg(format!("-oremount,nr_inodes={count}"))
            .arg(volume.path());
        assert!(mount.status().unwrap().success());
    };
    set_inodes(100);
    let backup = Backup::directory_in(tempfile::tempdir_in(volume.path()).unwrap());
    let mut server = backup
        .member()
        .data_dir(backup.path("data"))
        .start()
        .unwrap();
    back_up(&server, &[]);
    let is_refused = || {
        ctl(&server).run(["put", "k", "v"]);
        let output = ctl(&server).run(["backup", "now"]);
        output.err().contains("leave 64 inodes free").then_some(())
    };
    wait::until(wait::TIMEOUT, is_refused).unwrap();
    server.restart().unwrap();
    ctl(&server).ok(&["put", "k", "w", "--command-timeout=30s"]);
    set_inodes(1000);
    back_up(&server, &[]);
}

#[test]
fn a_store_that_never_responds_makes_the_backup_overdue() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let backup = Backup::bucket(testkit::s3::environment(port));
    let server = backup.member().start().unwrap();
    wait_for_problem(&server, "overdue", "overdue");
    server.wait_for_log("the backup is overdue");
}

#[test]
fn only_none_turns_encryption_off() {
    let backup = Backup::directory();
    let empty = "--backup-encryption-recipient=";
    let assert_yields = |server: &Server, part: &str| {
        let before = backup.files("");
        ctl(server).ok(&["put", "k", "secret"]);
        assert_no_backup(server, part);
        wait_for_problem(server, "encryption", part);
        wait_for_metric(server, "stele_backup_writer", |writer| writer < 1.0);
        server.wait_for_log("because they would not be encrypted");
        assert_eq!(backup.files(""), before);
    };
    let mut server = backup.member().arg(RECIPIENT).start().unwrap();
    let restart = |server: &mut Server, flags: &[&str]| {
        let usual = backup.undecided_flags();
        server.set_args(&[&usual.each_ref().map(String::as_str), flags].concat());
        server.restart().unwrap();
    };
    assert_eq!(back_up(&server, &[])["encrypted"], true);
    restart(&mut server, &[empty]);
    assert_yields(&server, "the backups are encrypted");
    restart(&mut server, &[]);
    assert_yields(&server, "the backups are encrypted");
    restart(&mut server, &["--force-new-cluster"]);
    assert_yields(&server, "the backups are encrypted");

    // Once the history is plain, members without a key continue it.
    for flags in [&[PLAINTEXT][..], &[], &[empty]] {
        restart(&mut server, flags);
        assert_eq!(back_up(&server, &[])["encrypted"], false);
    }
    server.wait_for_log("only continues unencrypted backups");
}

#[test]
fn turning_encryption_off_makes_the_backup_restorable_without_the_key() {
    let backup = Backup::directory();
    let mut server = backup.member().arg(RECIPIENT).start().unwrap();
    let history = back_up(&server, &[])["history"].clone();
    server.set_args(&backup.flags().each_ref().map(String::as_str));
    server.restart().unwrap();
    assert_eq!(back_up(&server, &[])["history"], history);
    backup.run("restore", &["--output=out.db"]).ok();
}

#[test]
fn a_recovered_or_restored_member_remembers_the_encryption_and_the_volume() {
    let backup = Backup::directory();
    let mut server = backup.member().arg(RECIPIENT).start().unwrap();
    back_up(&server, &[]);
    server.stop();
    let key = testkit::cache::workspace().join("crates/dev/testkit/tests/backup-format-1/test.key");
    let key = format!("--identity={}", key.display());
    let flags = [&IDENTITY[..], &["--data-dir=restored", &key]].concat();
    backup.run("restore", &flags).ok();
    let path = backup.path("backups").display().to_string();
    let by_path = ["backup", "restore", &path, "--data-dir=by-path", &key];
    backup.etcdutl().ok(&[&by_path[..], &IDENTITY].concat());
    // A second voter that never starts costs the quorum.
    server.restart().unwrap();
    ctl(&server).ok(&["member", "add", "m2", "--peer-urls=http://127.0.0.1:1"]);
    server.stop();
    for name in ["forced", "database"] {
        files::copy_dir(server.data_dir(), &backup.path(name));
    }
    std::fs::remove_dir_all(backup.path("database/member/wal")).unwrap();
    for name in ["forced", "database"] {
        let args = ["recover", name, "--apply", "--name=m1", "--backup=none"];
        backup.etcdutl().ok(&args);
    }

    std::fs::remove_dir_all(backup.path("backups")).unwrap();
    let elsewhere = format!("--backup-url=file://{}", backup.path("new").display());
    std::fs::create_dir(backup.path("new")).unwrap();
    for name in ["restored", "by-path", "forced", "database"] {
        let member = || backup.undecided_member().data_dir(backup.path(name));
        let mut server = member().start().unwrap();
        assert_no_backup(&server, "mount the backup volume");
        server.stop();
        let server = member().arg(&elsewhere).start().unwrap();
        assert_no_backup(&server, "the backups are encrypted");
    }
}

#[test]
fn a_member_without_a_recipient_never_takes_over_encrypted_backups() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    for (at, server) in cluster.servers.iter_mut().enumerate() {
        for flag in backup.undecided_flags() {
            server.add_arg(&flag);
        }
        if at == 0 {
            server.add_arg(RECIPIENT);
        }
        server.restart().unwrap();
        back_up(server, &[]);
    }
    let [keyed, plain, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    wait_for_problem(plain, "encryption", "does not write backups");
    keyed.kill();
    assert_no_backup(plain, "the backups are encrypted");
    keyed.restart().unwrap();
    ctl(plain).ok(&["put", "k", "secret", "--command-timeout=30s"]);
    assert_eq!(back_up(plain, &[])["encrypted"], true);
    keyed.kill();
    assert_eq!(backup.files(".zst"), backup.files(".zst.age"));
}

#[test]
fn members_learn_of_the_encryption_from_a_peer_that_does_not_write() {
    let old = Backup::directory();
    let new = Backup::directory();
    let restart = |server: &mut Server, backup: &Backup, flags: &[&str]| {
        for flag in backup.undecided_flags() {
            server.add_arg(&flag);
        }
        server.remove_arg(RECIPIENT);
        for flag in flags {
            server.add_arg(flag);
        }
        server.restart().unwrap();
    };
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let [first, second] = &mut cluster.servers[..] else {
        unreachable!()
    };
    restart(first, &old, &[RECIPIENT]);
    back_up(first, &[]);
    for server in [&mut *first, &mut *second] {
        restart(server, &new, &[]);
        assert_no_backup(server, "the backups are encrypted");
    }
    assert!(new.files(".zst").is_empty());

    // The members do not keep reminding each other once encryption is off.
    restart(second, &new, &[PLAINTEXT]);
    back_up(second, &[]);
    for server in [first, second] {
        let marker = || std::fs::read_to_string(server.data_dir().join("member/backup-history"));
        let is_plain = || marker().ok()?.find(r#""is_encrypted":false"#);
        wait::until(wait::TIMEOUT, is_plain).unwrap();
    }
}

#[test]
fn a_member_that_differs_from_the_majority_writes_only_if_chosen_and_until_another_can() {
    let healthy = "healthy-value";
    let damaged = "damaged-value";
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let [minority, other, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    let put = |key, value| {
        let done = || (ctl(minority).run(["put", key, value]).code == 0).then_some(());
        wait::until(wait::TIMEOUT, done).unwrap();
    };
    put("k", healthy);
    // A manifest's witnesses would expose damage to the last 16 revisions.
    (0..16).for_each(|_| put("other", "v"));
    minority.stop();
    assert!(damage::replace(minority.data_dir(), healthy, damaged) > 0);
    let enable_backups = |server: &mut Server| {
        backup.flags().iter().for_each(|flag| server.add_arg(flag));
        server.restart().unwrap();
    };
    let restores = |value: &str| {
        backup.run("restore", &["--output=out.db"]).ok();
        let file = std::fs::read(backup.path("out.db")).unwrap();
        String::from_utf8_lossy(&file).contains(value)
    };
    // A marker from an earlier start keeps it from writing before its first comparison.
    minority.restart().unwrap();
    let marker = minority.data_dir().join("member/withdrawn");
    wait::until(wait::TIMEOUT, || marker.exists().then_some(())).unwrap();
    enable_backups(minority);
    assert_ne!(ctl(minority).run(["backup", "now"]).code, 0);
    assert_ne!(backup.run("restore", &["--output=out.db"]).code, 0);

    minority.add_arg("--integrity-report-only");
    minority.restart().unwrap();
    let warns = || status(minority)?["error"].as_str()?.find("have diverged");
    wait::until(wait::TIMEOUT, warns).unwrap();
    back_up(minority, &[]);
    assert!(restores(damaged));

    enable_backups(other);
    // Both write during the handover. If the minority's last increment ends the history, the first
    // full copy is on a side branch, and the new writer has to make another.
    wait::until(wait::TIMEOUT, || restores(healthy).then_some(())).unwrap();
}

#[test]
fn a_retention_below_the_interval_is_reported() {
    let backup = Backup::directory();
    let server = backup.member().arg("--backup-retention=168ns");
    let server = server.start().unwrap();
    wait_for_problem(&server, "retention", "--backup-retention is shorter");
    server.wait_for_log("ignoring the backup retention");
}

#[test]
fn a_cluster_that_was_forced_without_a_backup_url_starts_a_new_history() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    let ancestor = back_up(&server, &[])["history"].clone();
    server.set_args(&["--force-new-cluster"]);
    server.restart().unwrap();
    server.set_args(&backup.flags().each_ref().map(String::as_str));
    server.restart().unwrap();
    assert_ne!(back_up(&server, &[])["history"], ancestor);
    assert_eq!(backup.json("list", &[])["histories"][1]["parent"], ancestor);
}

#[test]
fn a_pruned_moment_is_not_taken_from_an_ancestor() {
    let backup = Backup::directory();
    let mut ancestor = backup.member().start().unwrap();
    let before = back_up(&ancestor, &[]);
    ancestor.stop();
    files::copy_dir(ancestor.data_dir(), &backup.path("copy"));
    let server = backup.member().data_dir(backup.path("copy"));
    let mut server = server.arg("--backup-retention=300ms").start().unwrap();
    let first = back_up(&server, &[]);
    let is_pruned = |server: &Server| {
        ctl(server).ok(&["put", "k", "v"]);
        let list = backup.json("list", &[]);
        let histories = list["histories"].as_array().unwrap();
        let own = histories.iter().find(|it| it["id"] == first["history"])?;
        let oldest = own["spans"][0]["first_revision"].as_i64();
        oldest.filter(|oldest| *oldest > 2)
    };
    wait::until(wait::TIMEOUT, || is_pruned(&server)).unwrap();
    server.stop();
    let at = |status: &Value| format!("--to-time={}", status["time"].as_str().unwrap());
    let assert_pruned = |target: &str| {
        let flags = [target, "--output=out.db"];
        backup.fails("restore", &flags, "retention has deleted that moment");
    };
    assert_pruned(&at(&first));

    // The ancestor now has that time and revision too, with other data.
    ancestor.restart().unwrap();
    ctl(&ancestor).ok(&["put", "k", "other"]);
    back_up(&ancestor, &[]);
    assert_pruned(&at(&first));
    assert_pruned("--to-revision=2");
    let own = backup.json("restore", &[&at(&before), "--output=out.db"]);
    assert_eq!(own["history"], before["history"]);

    // The copy's oldest backup moves past the ancestor's end, but it lacks the ancestor's last write.
    ancestor.stop();
    server.restart().unwrap();
    let head = back_up(&server, &[])["revision"].as_i64().unwrap();
    let is_past = || is_pruned(&server).filter(|oldest| *oldest > head + 1);
    wait::until(wait::TIMEOUT, is_past).unwrap();
    server.stop();
    let decisions = backup.json("prune", &["--older-than=0"]);
    let mut histories = decisions["histories"].as_array().unwrap().iter();
    assert!(histories.all(|it| it["action"] == "keep"), "{decisions}");
}

#[test]
fn the_time_of_a_deleted_history_is_not_taken_from_its_ancestor() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    server.add_arg("--force-new-cluster");
    let [middle, _] = [(); 2].map(|()| {
        server.restart().unwrap();
        back_up(&server, &[])
    });
    let [history, time] = ["history", "time"].map(|field| middle[field].as_str().unwrap());
    backup.run("prune", &["--history", history, "--force"]).ok();
    let flags = ["--to-time", time, "--output=out.db"];
    backup.fails("restore", &flags, "no history has that moment");
}

#[test]
fn backup_now_replaces_a_chain_whose_files_were_deleted() {
    let backup = Backup::directory();
    let server = backup.member().arg("--backup-interval=1h").start().unwrap();
    back_up(&server, &[]);
    for (part, gaps) in [("-start-", 1), ("/data/", 2)] {
        ctl(&server).ok(&["put", "k", "v"]);
        back_up(&server, &[]);
        for file in backup.files(part) {
            std::fs::remove_file(file).unwrap();
        }
        assert_eq!(back_up(&server, &[])["gaps"], gaps);
        backup.run("restore", &["--output=out.db"]).ok();
    }
}
