//! The commands that `etcdutl recover` prints work when they are run one after the other.

use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;
use testkit::{Cluster, Etcdctl, Server, files, guard, own, wait};

use super::{Backup, PLAINTEXT, back_up, ctl, ruin, value};

/// The members that the printed commands have started. They are killed on drop.
pub(super) struct Started(Vec<Child>);

impl Drop for Started {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
            guard::release(child.id());
        }
    }
}

pub(super) fn plan(backup: &Backup, args: &[&str]) -> Value {
    let args = [&["recover", "-w=json"], args].concat();
    serde_json::from_str(&backup.etcdutl().ok(&args)).unwrap()
}

/// Runs every command of `plan` without a pause, in the shell of an operator who has exported the
/// variables of `etcdctl`.
pub(super) fn follow(backup: &Backup, plan: &Value) -> Started {
    follow_with(backup, plan, ("ETCDCTL_PASSWORD", "secret"))
}

/// Returns a shell that finds the three programs, and runs in the scratch directory.
pub(super) fn operator_shell(backup: &Backup) -> Etcdctl {
    let dirs = [own::etcd(), own::etcdctl(), own::etcdutl()];
    let dirs = dirs.map(|binary| binary.parent().unwrap().display().to_string());
    let path = format!("{}:{}", dirs.join(":"), std::env::var("PATH").unwrap());
    let mut sh = Etcdctl::offline("sh");
    sh.dir = Some(backup.path(""));
    sh.env = vec![
        ("PATH".into(), path),
        ("ETCDCTL_ENDPOINTS".into(), "unused.invalid:1".into()),
    ];
    sh
}

/// Like [`follow`], with this variable in place of the password.
fn follow_with(backup: &Backup, plan: &Value, variable: (&str, &str)) -> Started {
    let mut sh = operator_shell(backup);
    sh.env.push((variable.0.into(), variable.1.into()));
    let steps = plan["steps"].as_array().unwrap().iter();
    let mut started = Started(Vec::new());
    for command in steps.flat_map(|step| step["commands"].as_array().unwrap()) {
        let command = command.as_str().unwrap();
        println!("$ {command}");
        if command.starts_with("etcd ") {
            let mut server = sh.command(["-c", &format!("exec {command}")]);
            let server = server.stdout(Stdio::null()).stderr(Stdio::null());
            started.0.push(server.spawn().unwrap());
            guard::watch(started.0.last().unwrap());
        } else {
            sh.ok(&["-c", command]);
        }
    }
    started
}

/// Runs `etcdctl` until it succeeds, and returns its output.
pub(super) fn eventually(server: &Server, args: &[&str]) -> String {
    let run = || Some(ctl(server).run(args.iter().copied())).filter(|output| output.code == 0);
    wait::until(wait::TIMEOUT, run).unwrap().out()
}

/// Starts members that advertise their real ports and write to `url`, if any, and puts a key.
fn cluster(members: usize, url: &str) -> Cluster {
    let flags = [
        &format!("--backup-url={url}"),
        "--backup-interval=200ms",
        PLAINTEXT,
    ];
    let cluster = Cluster::start(&vec![own::etcd(); members], &flags);
    eventually(&cluster.servers[0], &["put", "k", "v"]);
    cluster
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_survivor_grows_back_to_three_members_with_the_exported_user() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &["--bcrypt-cost=4"]);
    let first = &cluster.servers[0];
    eventually(first, &["put", "k", "v"]);
    ctl(first).ok(&["user", "add", "root:secret"]);
    ctl(first).ok(&["user", "add", "admin:other"]);
    ctl(first).ok(&["user", "grant-role", "admin", "root"]);
    ctl(first).ok(&["auth", "enable"]);
    // The next entry records in the WAL that the last one is committed.
    eventually(first, &["--user=root:secret", "put", "k", "last"]);
    cluster.servers.iter_mut().for_each(Server::kill);

    let plan = plan(&backup, &[text(cluster.servers[0].data_dir())]);
    assert_eq!(plan["method"], "force-new-cluster");
    let steps = plan["steps"].to_string();
    assert!(steps.contains(" --apply") && !steps.contains("--force-new-cluster"));
    assert_eq!(steps.matches("--data-dir /").count(), 3, "{steps}");
    let _started = follow_with(&backup, &plan, ("ETCDCTL_USER", "admin:other"));
    for server in &cluster.servers {
        let members = eventually(server, &["--user=root:secret", "member", "list"]);
        assert_eq!(members.matches(", false").count(), 3, "{members}");
        eventually(server, &["--user=root:secret", "put", "k", "recovered"]);
    }
}

#[test]
fn a_member_that_fails_to_start_does_not_cost_the_quorum_again() {
    let backup = Backup::directory();
    let mut cluster = cluster(2, "");
    cluster.servers[0].stop();
    cluster.servers[1].kill();
    let survivor = &mut cluster.servers[0];
    // A directory next to the link would be on another volume.
    let dir = survivor.data_dir();
    let volume = survivor.home().join("volume");
    std::fs::rename(dir, &volume).unwrap();
    std::os::unix::fs::symlink(&volume, dir).unwrap();
    let mut plan = plan(&backup, &[text(dir)]);
    let mut steps = plan["steps"].as_array_mut().unwrap().iter_mut();
    let addition = steps.find(|step| step.to_string().contains("member add"));
    let commands = addition.unwrap()["commands"].as_array_mut().unwrap();
    let start = commands.split_off(1)[0].to_string();
    assert!(start.contains(&format!("{}/", text(dir))), "{start}");
    let _started = follow(&backup, &plan);
    eventually(survivor, &["put", "k", "recovered"]);
}

#[test]
fn the_commands_of_a_restart_create_no_cluster_on_a_missing_directory() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, "");
    cluster.servers[0].stop();
    let dir = cluster.servers[0].data_dir();
    let plan = plan(&backup, &[text(dir)]);
    assert_eq!(plan["method"], "restart");
    std::fs::remove_dir_all(dir).unwrap();
    let start = plan["steps"][0]["commands"][0].as_str().unwrap();
    let output = operator_shell(&backup).run(["-c", &format!("exec {start}")]);
    assert_ne!(output.code, 0);
}

#[test]
fn a_bind_mount_counts_as_a_mount_point() {
    testkit::need!(testkit::root::require());
    let backup = Backup::directory();
    let mut cluster = cluster(2, "");
    cluster.servers.iter_mut().for_each(Server::kill);
    let sh = operator_shell(&backup);
    if sh.run(["-c", "unshare --mount true"]).code != 0 {
        return testkit::skip::report(&testkit::Skip::new("needs a mount namespace"));
    }
    let script = r#"unshare --mount sh -c 'mount --bind "$0/member/wal" "$0/member/wal" &&
        exec etcdutl recover "$0" --apply' "$0""#;
    let survivor = &mut cluster.servers[0];
    let report = sh.ok(&["-c", script, text(survivor.data_dir())]);
    assert!(
        report.contains("member/wal/removed-wal-before-recovery"),
        "{report}"
    );
    survivor.respawn();
    eventually(survivor, &["put", "k", "recovered"]);
}

#[test]
fn the_last_step_points_the_services_at_the_new_directories() {
    let backup = Backup::directory();
    back_up(&backup.member().start().unwrap(), &[]);
    let recover = ["recover", "--backup", &backup.url];
    for flags in [&[][..], &["new", "--wal-dir=wal"]] {
        let advice = backup.etcdutl().ok(&[&recover[..], flags].concat());
        let last = advice.lines().last().unwrap();
        assert!(last.contains("each member's service"), "{advice}");
        assert!(advice.contains("--apply prepares"), "{advice}");
    }
}

#[test]
fn a_survivor_that_has_spent_the_forcing_flag_can_be_recovered() {
    let backup = Backup::directory();
    let mut cluster = Cluster::start(
        &vec![own::etcd(); 2],
        &["--auto-join", "--force-new-cluster"],
    );
    eventually(&cluster.servers[0], &["put", "k", "v"]);
    cluster.servers[0].stop();
    cluster.servers[1].kill();
    let survivor = &mut cluster.servers[0];
    let mut plan = plan(&backup, &[text(survivor.data_dir())]);
    assert!(plan["steps"].to_string().contains("join by themselves"));
    // The start needs the member's usual flags.
    let steps = plan["steps"].as_array_mut().unwrap();
    let start = steps
        .iter()
        .position(|step| step["commands"].to_string().contains("\"etcd "));
    steps.truncate(start.unwrap());
    follow(&backup, &plan);
    survivor.respawn();
    assert_eq!(eventually(survivor, &["get", "k"]), "k\nv\n");
}

#[test]
fn a_backup_alone_gives_the_members_the_login_and_the_alarms() {
    let backup = Backup::directory();
    let url = format!("--backup-url={}", backup.url);
    let flags = [
        &url,
        PLAINTEXT,
        "--quota-backend-bytes=500000",
        "--bcrypt-cost=4",
    ];
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &flags);
    let first = &cluster.servers[0];
    eventually(first, &["put", "k", "v"]);
    ctl(first).ok(&["user", "add", "root:secret"]);
    ctl(first).ok(&["auth", "enable"]);
    let large = ctl(first).run_with_input(["--user=root:secret", "put", "x"], &vec![b'x'; 600_000]);
    assert!(large.err().contains("space exceeded"), "{}", large.err());
    let alarms = || ctl(first).ok(&["--user=root:secret", "alarm", "list"]);
    wait::until(wait::TIMEOUT, || alarms().contains("NOSPACE").then_some(())).unwrap();
    back_up(first, &["--user=root:secret"]);
    cluster.servers.iter_mut().for_each(Server::kill);

    let restored = backup.run("restore", &["--output=out.db"]);
    let status = backup.etcdutl().run(["snapshot", "status", "out.db"]);
    let again = backup.etcdutl().run(["snapshot", "restore", "out.db"]);
    let named = backup.etcdutl().run(["check", "default.etcd"]);
    for said in [restored.err(), status.err(), again.err(), named.out()] {
        assert!(said.contains("a NOSPACE alarm is active"), "{said}");
    }
    let by_directory = plan(&backup, &["m2.etcd", "--backup", &backup.url]).to_string();
    assert!(
        by_directory.contains("--name m2 --data-dir m2.etcd "),
        "{by_directory}"
    );

    let _started = follow(&backup, &plan(&backup, &["--backup", &backup.url]));
    for server in &cluster.servers {
        let read = eventually(server, &["--user=root:secret", "get", "k"]);
        assert_eq!(read, "k\nv\n");
        eventually(server, &["--user=root:secret", "put", "other", "v"]);
    }
}

#[test]
fn backups_inside_the_data_directory_are_found_after_it_is_moved_aside() {
    for inside in ["backups", "member/backups"] {
        let backup = Backup::directory();
        let mut cluster = cluster(1, &backup.url);
        let server = &mut cluster.servers[0];
        back_up(server, &[]);
        server.kill();
        let dir = server.data_dir();
        files::copy_dir(&backup.path("backups"), &dir.join(inside));
        ruin(dir);
        std::fs::write(dir.join("server.crt"), "stays").unwrap();

        let url = format!("file://{}", dir.join(inside).display());
        let _started = follow(&backup, &plan(&backup, &[text(dir), "--backup", &url]));
        assert_eq!(eventually(server, &["get", "k"]), "k\nv\n");
        assert!(dir.join("server.crt").exists());
        assert_eq!(dir.join(inside).exists(), inside == "backups");
    }
}

#[test]
fn a_database_without_its_wal_is_restored_in_place() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, "");
    let server = &mut cluster.servers[0];
    server.stop();
    std::fs::remove_dir_all(server.data_dir().join("member/wal")).unwrap();
    let plan = plan(&backup, &[text(server.data_dir())]);
    assert_eq!(plan["method"], "restore-database");
    let _started = follow(&backup, &plan);
    assert_eq!(eventually(server, &["get", "k"]), "k\nv\n");
}

#[test]
fn a_complete_wal_without_its_database_becomes_a_cluster() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, "");
    let server = &mut cluster.servers[0];
    // A voter that never starts costs the quorum.
    let add = ["member", "add", "lost", "--peer-urls=http://127.0.0.1:1"];
    eventually(server, &add);
    server.stop();
    std::fs::remove_dir_all(server.data_dir().join("member/snap")).unwrap();
    let plan = plan(&backup, &[text(server.data_dir()), "--apply"]);
    assert_eq!(plan["method"], "force-new-cluster");
    server.respawn();
    assert_eq!(eventually(server, &["get", "k"]), "k\nv\n");
}

#[test]
fn a_complete_wal_replaces_a_corrupt_database() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, "");
    let server = &mut cluster.servers[0];
    server.stop();
    for (dir, flag) in [("printed", "--apply=false"), ("applied", "--apply")] {
        files::copy_dir(server.data_dir(), &backup.path(dir));
        std::fs::write(backup.path(dir).join("member/snap/db"), "garbage").unwrap();
        let plan = plan(&backup, &[dir, flag]);
        assert!(plan["lost"].to_string().contains("only to the database"));
        let _started = follow(&backup, &plan);
        assert_eq!(eventually(server, &["get", "k"]), "k\nv\n");
    }
}

#[test]
fn linked_directories_and_databases_stay_on_their_volumes() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, &backup.url);
    let server = &mut cluster.servers[0];
    back_up(server, &[]);
    server.kill();
    let all = ["member", "member/snap", "member/wal", "member/snap/db"];
    for (links, has_other_file, flag) in [
        (&all[..1], false, "--apply=false"),
        (&all[2..3], false, "--apply=false"),
        (&all[2..3], false, "--wal-dir=member-wal"),
        (&all[2..], true, "--apply=false"),
        (&all[3..], false, "--apply"),
        (&all[..], true, "--apply"),
    ] {
        let scratch = Backup::directory();
        let dir = scratch.path("data");
        files::copy_dir(server.data_dir(), &dir);
        let volume = |link: &str| scratch.path(&link.replace('/', "-"));
        for link in links {
            std::fs::rename(dir.join(link), volume(link)).unwrap();
            std::os::unix::fs::symlink(volume(link), dir.join(link)).unwrap();
        }
        ruin(&dir);
        if has_other_file {
            std::fs::write(dir.join("server.crt"), "stays").unwrap();
        }

        let plan = plan(&scratch, &["data", "--backup", &backup.url, flag]);
        let _started = follow(&scratch, &plan);
        assert_eq!(eventually(server, &["get", "k"]), "k\nv\n");
        for link in links {
            assert_eq!(dir.join(link).read_link().unwrap(), volume(link));
        }
        let kept = "data/member.before-recovery";
        assert_eq!(
            std::fs::read(scratch.path(kept).join("snap/db")).unwrap(),
            b"garbage"
        );
    }
}

#[test]
fn a_cluster_without_learners_gets_its_members_back_as_voters() {
    let backup = Backup::directory();
    let flags = ["--act-as-release=3.3", &backup.flags()[0], PLAINTEXT];
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &flags);
    let first = &cluster.servers[0];
    first.wait_for_log(r#""cluster-version":"3.3"#);
    eventually(first, &["put", "k", "v"]);
    back_up(first, &[]);
    cluster.servers[0].stop();
    cluster.servers[1].kill();
    let steps = plan(&backup, &["--backup", &backup.url])["steps"].to_string();
    assert!(steps.contains("as a voter") && !steps.contains("--learner"));
    let dir = text(cluster.servers[0].data_dir());
    let plan = plan(&backup, &[dir, "--backup", &backup.url]);
    let _started = follow_with(&backup, &plan, ("ETCD_ACT_AS_RELEASE", "3.3"));
    assert_eq!(eventually(&cluster.servers[1], &["get", "k"]), "k\nv\n");
}

#[test]
fn root_creates_the_new_directories_for_the_user_of_the_service() {
    if !disk::may_change_owners() {
        return testkit::skip::report(&testkit::Skip::new("needs root"));
    }
    let backup = Backup::directory();
    let mut cluster = cluster(2, "");
    cluster.servers[0].stop();
    cluster.servers[1].kill();
    files::copy_dir(cluster.servers[0].data_dir(), &backup.path("lib/m1"));
    let sh = operator_shell(&backup);
    sh.ok(&["-c", "chown -R 1:2 lib"]);
    drop(follow(&backup, &plan(&backup, &["lib/m1", "--apply"])));
    assert_eq!(
        sh.ok(&["-c", "stat -c %u:%g lib/*/member/snap/db"]),
        "1:2\n1:2\n"
    );
}

#[test]
fn a_newer_history_counts_as_lost_and_can_be_chosen() {
    let backup = Backup::directory();
    let mut cluster = cluster(1, &backup.url);
    let server = &mut cluster.servers[0];
    back_up(server, &[]);
    server.stop();
    let old = text(server.data_dir()).to_owned();
    let alone = plan(&backup, &[&old, "--backup", &backup.url]);
    assert_eq!([&alone["method"], &alone["lost"]], ["restart", "nothing"]);

    // Each copy of the directory starts a history that descends from the last.
    let mut from = server.data_dir().to_path_buf();
    let mut newest = String::new();
    for name in ["child", "grandchild"] {
        files::copy_dir(&from, &backup.path(name));
        from = backup.path(name);
        server.add_arg(&format!("--data-dir={}", from.display()));
        server.restart().unwrap();
        eventually(server, &["put", "k", name]);
        newest = back_up(server, &[])["history"].as_str().unwrap().to_owned();
        server.stop();
    }
    let advice = plan(&backup, &[&old, "--backup", &backup.url]);
    assert_eq!(advice["newer_histories"][1]["descendant"], true);
    let lost = advice["lost"].as_str().unwrap();
    assert!(
        lost.contains(&format!("{newest} up to revision ")),
        "{lost}"
    );

    let chosen = plan(
        &backup,
        &[&old, "--backup", &backup.url, "--history", &newest],
    );
    assert_eq!(chosen["newer_histories"], serde_json::json!([]));
    let _started = follow(&backup, &chosen);
    eventually(server, &["get", "k"]);
    assert_eq!(value(server, "k"), "grandchild");
}

#[test]
fn backups_that_were_not_compared_or_listed_count_as_lost() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    let history = back_up(&server, &[])["history"].clone();
    server.stop();
    let dir = text(server.data_dir());
    let lost = |args: &[&str]| plan(&backup, args)["lost"].to_string();
    assert!(lost(&[dir, "--backup=none"]).contains("were not compared (pass --backup)"));

    let history = history.as_str().unwrap();
    let chosen = [dir, "--backup", &backup.url, "--history", history];
    assert_eq!(lost(&chosen), r#""nothing""#);
    let other = backup.path("backups/0000000000000001/manifests");
    std::fs::create_dir_all(&other).unwrap();
    std::fs::write(other.join("newer.json"), r#"{"format":2}"#).unwrap();
    assert!(lost(&chosen).contains("could not be listed"));
}

#[test]
fn the_damaged_end_of_a_backup_counts_as_lost() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    eventually(&server, &["put", "k", "v"]);
    back_up(&server, &[]);
    server.kill();
    // The first full copy has the sequence number 1.
    let mut increments = backup.files(".zst");
    increments.retain(|path| !text(path).contains("/000000000001-"));
    for piece in increments {
        std::fs::remove_file(piece).unwrap();
    }
    let lost = plan(&backup, &["--backup", &backup.url])["lost"].to_string();
    assert!(lost.contains("revisions 2 to 2, which are in a"), "{lost}");
}

#[tokio::test(flavor = "multi_thread")]
async fn emitted_puts_keep_a_negative_lease() {
    let backup = Backup::directory();
    let server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let mut clients = testkit::grpc::Clients::new(&server.url());
    for (key, id) in [("a", -255), ("b", i64::MIN)] {
        let grant = api::etcdserverpb::LeaseGrantRequest { ttl: 600, id };
        clients.lease.lease_grant(grant).await.unwrap();
        let mut put = client::put(key, "v");
        put.lease = id;
        clients.kv.put(put).await.unwrap();
    }
    ctl(&server).ok(&["del", "", "--prefix"]);
    back_up(&server, &[]);
    let args = ["--from=3", "--emit-puts", "--leased"];
    let script = backup.run("diff", &args).ok();
    super::shell(&script, &server);
    let keys = ctl(&server).ok(&["get", "", "--prefix", "-w=json"]);
    let keys: Value = serde_json::from_str(&keys).unwrap();
    assert_eq!(
        [&keys["kvs"][0]["lease"], &keys["kvs"][1]["lease"]],
        [-255, i64::MIN]
    );
}

#[test]
fn the_examples_of_the_help_work() {
    let backup = Backup::directory();
    // A member takes a plain path too.
    let store = backup.path("backups");
    let member = Server::builder(own::etcd()).arg(format!("--backup-url={}", text(&store)));
    let mut server = member.arg(PLAINTEXT).start().unwrap();
    eventually(&server, &["put", "k", "v"]);
    back_up(&server, &[]);
    server.stop();
    let run_examples = |command: &[&str]| {
        let help = backup.etcdutl().ok(&[command, &["--help"]].concat());
        let help = help.replace("\\\n", "").replace("-15m", "-0d");
        let help = help.replace("/var/backups/etcd", text(&store));
        let help = help.replace("/var/lib/etcd/default", text(server.data_dir()));
        let examples = help.split_once("Examples:").unwrap().1.lines();
        let lines = examples.filter_map(|line| line.strip_prefix("  etcdutl "));
        let outputs = lines.map(|line| backup.etcdutl().run(line.split_whitespace()).ok());
        outputs.collect::<Vec<_>>()
    };
    let restored = run_examples(&["backup", "restore"]);
    let advice = "and marked as compacted";
    assert!(restored[1].contains(advice), "{restored:?}");
    assert_eq!(run_examples(&["recover"]).len(), 2);
    let older = backup.json("prune", &["--older-than=7d", "--dry-run"]);
    assert_eq!(older["histories"][0]["action"], "keep");
}
