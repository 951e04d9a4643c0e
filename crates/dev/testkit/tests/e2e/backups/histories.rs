//! Which history a cluster writes to, and which member writes.

use testkit::{Cluster, Server, Version, files, interop, need, own};

use super::{Backup, IDENTITY, back_up, ctl, value};

#[test]
fn restored_copied_and_forced_members_never_touch_their_ancestors_backups() {
    let backup = Backup::directory();
    let mut server = backup.member().arg("--backup-interval=1h").start().unwrap();
    let history_of = |server: &Server| back_up(server, &[])["history"].as_str().unwrap().to_owned();
    ctl(&server).ok(&["put", "k", "1"]);
    let ancestor = history_of(&server);
    server.kill();
    files::copy_dir(server.data_dir(), &backup.path("image"));
    server.restart().unwrap();
    ctl(&server).ok(&["put", "k", "2"]);
    assert_eq!(history_of(&server), ancestor);
    server.kill();
    let written = backup.files(&ancestor);

    // The copies have the ancestor's cluster ID, and each would prune everything at once.
    backup
        .run(
            "restore",
            &[&IDENTITY[..], &["--data-dir=drill", "--bump-revision=0"]].concat(),
        )
        .ok();
    files::copy_dir(server.data_dir(), &backup.path("copy"));
    let mut seen = vec![ancestor.clone()];
    let mut check = |server: &Server| {
        ctl(server).ok(&["put", "k", "drill"]);
        let history = history_of(server);
        assert!(!seen.contains(&history), "{history} in {seen:?}");
        seen.push(history);
    };
    for dir in ["drill", "copy"] {
        check(
            &backup
                .member()
                .data_dir(backup.path(dir))
                .arg("--backup-retention=200ms")
                .start()
                .unwrap(),
        );
    }
    // A disk image brings the old files back into the same directory.
    for dir in ["member/snap", "member/wal"] {
        std::fs::remove_dir_all(server.data_dir().join(dir)).unwrap();
        files::copy_dir(
            &backup.path("image").join(dir),
            &server.data_dir().join(dir),
        );
    }
    server.restart().unwrap();
    check(&server);
    server.add_arg("--force-new-cluster");
    server.restart().unwrap();
    check(&server);

    assert_eq!(backup.files(&ancestor), written);
    let list = backup.json("list", &[]);
    let parents = list["histories"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|history| history["parent"] == ancestor[..]);
    assert_eq!(parents.count(), 3);
    backup.fails(
        "restore",
        &["--output=out.db"],
        &format!("--history {ancestor}"),
    );
    assert_eq!(
        value(
            &backup.serve(&["--history", &ancestor], &own::etcdutl(), &own::etcd()),
            "k"
        ),
        "2"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_backs_up_a_cluster_that_etcd_leads() {
    let etcd = need!(interop::etcd(Version::V37));
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[etcd.clone(), etcd, own::etcd()], &[]);
    for flag in backup.flags() {
        cluster.servers[2].add_arg(&flag);
    }
    cluster.servers[2].restart().unwrap();
    cluster.move_leader(0).await;
    ctl(&cluster.servers[0]).ok(&["put", "k", "v"]);
    assert_eq!(back_up(&cluster.servers[2], &[])["revision"], 2);
    assert!(
        ctl(&cluster.servers[0])
            .run(["backup", "now"])
            .err()
            .contains("no built-in backups")
    );
    assert_eq!(
        value(&backup.serve(&[], &own::etcdutl(), &own::etcd()), "k"),
        "v"
    );
}

fn turn_on(backup: &Backup, server: &mut Server) {
    backup.flags().iter().for_each(|flag| server.add_arg(flag));
    server.restart().unwrap();
}

#[test]
fn a_rolling_update_gives_one_history_although_its_writer_is_unreachable() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let [first, others @ ..] = &mut cluster.servers[..] else {
        unreachable!()
    };
    turn_on(&backup, first);
    let history = back_up(first, &[])["history"].clone();
    first.kill();
    turn_on(&backup, &mut others[0]);
    others[0].wait_for_log("waiting for members that may have started a backup history");
    turn_on(&backup, &mut others[1]);
    first.restart().unwrap();
    for server in &cluster.servers {
        assert_eq!(back_up(server, &[])["history"], history);
    }
    backup.run("restore", &["--output=out.db"]).ok();
}

#[test]
fn a_lost_member_does_not_prevent_the_first_backup() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    cluster.servers[2].kill();
    for server in &mut cluster.servers[..2] {
        turn_on(&backup, server);
    }
    back_up(&cluster.servers[0], &[]);
    backup.run("restore", &["--output=out.db"]).ok();
}

#[test]
fn members_that_were_restored_differently_get_different_cluster_ids() {
    let backup = Backup::directory();
    let server = backup.member().start().unwrap();
    back_up(&server, &[]);
    ctl(&server).ok(&["put", "k", "v"]);
    back_up(&server, &[]);
    let restore = |dir: &str, flags: &[&str]| {
        let cluster = "--initial-cluster=m1=http://127.0.0.1:2380,m2=http://127.0.0.2:2380";
        let report = backup
            .run(
                "restore",
                &[&IDENTITY[..], &[cluster, "--data-dir", dir], flags].concat(),
            )
            .ok();
        let checked = backup.etcdutl().ok(&["check", dir]);
        (checked.lines().next().unwrap().to_owned(), report)
    };
    let (first, report) = restore("a", &[]);
    let advice: Vec<&str> = report
        .split("other members with ")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .collect();
    ctl(&server).ok(&["put", "k", "later"]);
    back_up(&server, &[]);
    assert_eq!(restore("b", &advice).0, first);
    assert_ne!(restore("c", &[]).0, first);
}

#[test]
fn every_restore_of_a_sole_member_gets_its_own_cluster_id() {
    let backup = Backup::directory();
    back_up(&backup.member().start().unwrap(), &[]);
    let [first, second] = ["a", "b"].map(|dir| {
        backup.run("restore", &["--data-dir", dir]).ok();
        let checked = backup.etcdutl().ok(&["check", dir]);
        checked.lines().next().unwrap().to_owned()
    });
    assert_ne!(first, second);
}

#[test]
fn revisions_between_a_forgotten_history_and_the_next_count_as_a_gap() {
    let backup = Backup::directory();
    let mut server = backup.member().arg("--backup-interval=1h").start().unwrap();
    assert_eq!(back_up(&server, &[])["gaps"], 0);
    for value in ["1", "2", "3"] {
        ctl(&server).ok(&["put", "k", value]);
    }
    server.kill();
    std::fs::remove_file(server.data_dir().join("member/backup-history")).unwrap();
    server.restart().unwrap();
    assert_eq!(back_up(&server, &[])["gaps"], 1);
}

#[test]
fn a_time_that_only_one_history_spans_selects_it() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    server.add_arg("--force-new-cluster");
    server.restart().unwrap();
    let [from, _] = ["1", "2"].map(|value| {
        ctl(&server).ok(&["put", "k", value]);
        back_up(&server, &[])
    });
    let [history, time] = ["history", "time"].map(|field| from[field].as_str().unwrap());
    let diff = backup.run("diff", &["--from", time]);
    assert!(diff.err().contains(history), "{}", diff.err());
    assert!(diff.ok().contains("\"k\""));
    let restored = backup.json("restore", &["--to-time", time, "--output=out.db"]);
    assert_eq!(restored["history"], history);
    // Either history may be that of a cluster that has been idle since its last backup.
    server.stop();
    backup.fails("diff", &["--from=-0d"], "several histories match");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_serves_backup_now() {
    let backup = Backup::directory();
    let flags = backup.flags();
    let mut cluster = Cluster::start(&[own::etcd()], &flags.each_ref().map(String::as_str));
    back_up(&cluster.servers[0], &[]);
    cluster.join(0, &own::etcd(), true).await;
    ctl(&cluster.servers[0]).ok(&["put", "k", "v"]);
    assert_eq!(back_up(&cluster.servers[1], &[])["revision"], 2);
}

#[test]
fn diff_warns_if_latest_is_the_end_of_an_earlier_history() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    let diff = |from: &str| {
        let output = backup.run("diff", &["--from", from]);
        assert_eq!(output.code, 0, "{}", output.err());
        output.err()
    };
    back_up(&server, &[]);
    for value in ["2", "3"] {
        ctl(&server).ok(&["put", "k", value]);
    }
    back_up(&server, &[]);
    // After a kill, forcing would discard the last put.
    server.stop();
    server.add_arg("--force-new-cluster");
    server.restart().unwrap();
    back_up(&server, &[]);
    ctl(&server).ok(&["put", "k", "4"]);
    let current = back_up(&server, &[])["history"].clone();

    let warning = diff("2");
    assert!(warning.contains("lacks the changes in later histories"));
    assert!(warning.contains(current.as_str().unwrap()), "{warning}");
    assert!(!diff("4").contains("later histories"));
}
