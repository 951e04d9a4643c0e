//! `--initial-auth-file` through crashes and elections, and in clusters that already exist.

use std::path::Path;
use std::time::Duration;

use testkit::{Etcdctl, Server, Version, interop, need, own, unserved, wait, web};

use super::{FAST_HASHES, Files, ROOT, assert_fails, retry, run, status};
use crate::auto_join::{Site, wipe};

/// Stalls the seeding at its first password, after [`ROLES_EXIST`].
const STALL: &str = "--bcrypt-cost=31";
const ROLES_EXIST: &str = "granted/updated a permission";
const DISABLED: &str = "authentication was disabled, although --initial-auth-file is set";

fn spawn(args: &[&str]) -> Server {
    Server::builder(own::etcd())
        .metrics_port()
        .arg(FAST_HASHES)
        .args(args)
        .spawn()
}

fn spawn_member(site: &mut Site, at: usize, args: &[&str]) -> Server {
    site.spawn_as(&own::etcd(), at, &[&[FAST_HASHES], args].concat())
}

/// Checks that the member has exactly the content of one [`Files::with_user`], and returns that user.
fn seeded_user(server: &mut Server) -> String {
    server.wait_ready().unwrap();
    assert_fails(
        &run(server, &["get", "k", "--consistency=s"]),
        "user name is empty",
    );
    let users = retry(server, &[ROOT, "user", "list"]);
    let name = users.lines().next().unwrap();
    assert_eq!(users, format!("{name}\nroot\n"));
    assert_eq!(retry(server, &[ROOT, "role", "list"]), users);
    retry(
        server,
        &[&format!("--user={name}:other"), "get", &format!("{name}/k")],
    );
    name.to_owned()
}

#[test]
fn only_liveness_probes_pass_while_the_leader_seeds() {
    let files = Files::with_user("ann");
    let mut server = spawn(&[&files.flag(), STALL]);
    server.wait_for_log(ROLES_EXIST);
    unserved::assert_silent(&server);

    server.remove_arg(STALL);
    server.respawn();
    assert_eq!(seeded_user(&mut server), "ann");
    assert_eq!(web::get(&server.metrics_endpoint(), "/readyz").status, 200);
}

#[test]
fn a_member_that_has_waited_seeds_what_its_files_hold_by_then() {
    let files = Files::with_user("ann");
    let mut site = Site::new(2, "http");
    files.write("other", "outdated");
    let mut first = spawn_member(&mut site, 0, &[&files.flag()]);
    first.wait_for_log("serving peer traffic");
    // Both members read the old password, and neither has a quorum while the other is paused.
    first.pause();
    let second = spawn_member(&mut site, 1, &[&files.flag()]);
    second.wait_for_log("starting an etcd server");
    files.write("other", "other");
    first.resume();
    assert_eq!(seeded_user(&mut first), "ann");
}

#[test]
fn a_crash_after_any_step_ends_with_one_whole_file() {
    let old = Files::with_user("ann");
    let new = Files::with_user("bob");
    for step in [
        "starting local member",
        "added a user",
        ROLES_EXIST,
        "granted a role",
        "enabled authentication",
        "deleted a user",
    ] {
        let builder = Server::builder(own::etcd()).args(&[FAST_HASHES, &old.flag()]);
        let mut server = builder.slow_syncs(Duration::from_millis(10)).spawn();
        server.wait_for_log(step);
        server.kill();
        let was_enabled = server.log().contains("enabled authentication");
        server.syncs().clear();
        server.add_arg(&new.flag());
        server.respawn();
        assert!(seeded_user(&mut server) == "ann" || !was_enabled, "{step}");
    }
}

#[test]
fn another_leader_replaces_a_partial_seed_with_its_own_file() {
    let names = ["ann", "bob", "cat"];
    let mut site = Site::new(3, "http");
    let files = names.map(Files::with_user);
    let mut servers = [0, 1, 2].map(|at| spawn_member(&mut site, at, &[&files[at].flag(), STALL]));
    let log = servers[0].wait_for_log(ROLES_EXIST);
    let is_seeding = |name: &&str| log.contains(&format!(r#""role-name":"{name}""#));
    let old = names.iter().position(is_seeding).unwrap();
    for server in &mut servers {
        server.wait_for_log(ROLES_EXIST);
        server.remove_arg(STALL);
    }
    servers.iter_mut().for_each(Server::kill);
    servers.swap(0, old);
    servers[1..].iter_mut().for_each(Server::respawn);
    let user = seeded_user(&mut servers[1]);
    assert_ne!(user, names[old]);
    servers[0].respawn();
    assert_eq!(seeded_user(&mut servers[0]), user);
}

#[test]
fn auto_join_seeds_once_although_auth_is_disabled_and_a_volume_and_a_password_are_lost() {
    let files = Files::with_user("ann");
    let mut site = Site::new(3, "http");
    let mut servers =
        [0, 1, 2].map(|at| spawn_member(&mut site, at, &[&files.flag(), "--auto-join"]));
    for server in &mut servers {
        assert_eq!(seeded_user(server), "ann");
    }
    let reports_it =
        |server: &Server| retry(server, &[ROOT, "endpoint", "status"]).contains(DISABLED);
    assert!(!reports_it(&servers[0]));
    retry(&servers[0], &[ROOT, "auth", "disable"]);
    let before = status(&servers[0]);
    assert!(reports_it(&servers[0]));
    wipe(&mut servers[2]);
    std::fs::remove_file(files.0.path().join("other")).unwrap();
    servers[2].respawn();
    assert_eq!(status(&servers[2]), before);
    servers[2].wait_for_log(DISABLED);
    assert!(reports_it(&servers[2]));
}

fn seeds_beside(binary: &Path) {
    let files = Files::with_user("ann");
    let mut site = Site::new(3, "http");
    let mut servers = Vec::from([0, 1].map(|at| site.spawn_as(binary, at, &[])));
    retry(&servers[0], &["put", "k", "v"]);
    servers.push(spawn_member(&mut site, 2, &[&files.flag()]));
    for server in &mut servers {
        server.wait_for_log("deleted a user");
        assert_eq!(seeded_user(server), "ann");
    }
}

#[test]
fn a_half_seeded_cluster_that_was_put_to_use_is_seeded_again() {
    let old = Files::with_user("ann");
    let mut server = spawn(&[&old.flag(), STALL]);
    server.wait_for_log(ROLES_EXIST);
    server.remove_arg(STALL);
    server.remove_arg(&old.flag());
    server.restart().unwrap();
    retry(&server, &["put", "k", "v"]);
    let new = Files::with_user("bob");
    server.add_arg(&new.flag());
    server.respawn();
    assert_eq!(seeded_user(&mut server), "bob");
}

#[test]
fn an_initial_member_seeds_although_the_leader_lacks_the_flag() {
    seeds_beside(&own::etcd());
}

#[test]
fn an_initial_member_seeds_although_the_leader_is_etcd() {
    seeds_beside(&need!(interop::etcd(Version::V37)));
}

#[test]
fn an_open_cluster_whose_members_all_restart_with_the_flag_is_protected() {
    let files = Files::with_user("ann");
    let mut site = Site::new(3, "http");
    let mut servers = [0, 1, 2].map(|at| spawn_member(&mut site, at, &[]));
    retry(&servers[0], &["put", "k", "v"]);
    retry(&servers[0], &["role", "add", "ann"]);
    retry(
        &servers[0],
        &["role", "grant-permission", "ann", "read", "k"],
    );
    for server in &mut servers {
        server.kill();
        server.add_arg(&files.flag());
    }
    servers.iter_mut().for_each(Server::respawn);
    for server in &mut servers {
        assert_eq!(seeded_user(server), "ann");
    }
    assert_eq!(retry(&servers[0], &[ROOT, "get", "k"]), "k\nv\n");
    let as_ann = run(&servers[0], &["--user=ann:other", "get", "k"]);
    assert_fails(&as_ann, "permission denied");
}

#[test]
fn a_member_that_joins_an_open_cluster_protects_it() {
    let files = Files::with_user("ann");
    let mut site = Site::new(2, "http");
    let alone = site.list(1);
    let mut old = spawn_member(&mut site, 0, &["--auto-join", &alone]);
    retry(&old, &["put", "k", "v"]);
    let mut new = spawn_member(&mut site, 1, &["--auto-join", &files.flag()]);
    assert_eq!(seeded_user(&mut new), "ann");
    assert_eq!(seeded_user(&mut old), "ann");
}

#[test]
fn a_member_refuses_a_cluster_with_users_until_they_are_in_force() {
    let files = Files::with_user("ann");
    let mut site = Site::new(3, "http");
    let [open, _other, mut member] = [0, 1, 2].map(|at| spawn_member(&mut site, at, &[]));
    retry(&member, &["user", "add", "ann:old"]);
    let before = status(&open);
    member.add_arg(&files.flag());
    member.respawn();
    assert_eq!(member.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
    member.wait_for_log("run 'etcdctl auth apply FILE' and 'etcdctl auth enable'");
    assert_eq!(status(&open), before);

    retry(&open, &["auth", "apply", &files.path()]);
    retry(&open, &["role", "add", "root"]);
    retry(&open, &[ROOT, "auth", "enable"]);
    // The member's own data is from before these changes.
    files.write("auth.yaml", "damaged");
    member.respawn();
    assert_eq!(seeded_user(&mut member), "ann");
}

#[test]
fn a_bad_file_stops_a_member_of_an_open_cluster() {
    let files = Files::new("users: []");
    let mut server = spawn(&[]);
    retry(&server, &["put", "k", "v"]);
    server.add_arg(&files.flag());
    server.respawn();
    assert_eq!(server.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
    server.wait_for_log("failed to set up authentication");
}

#[test]
fn a_bad_file_does_not_stop_an_initial_member_that_comes_late() {
    let files = Files::with_user("ann");
    let mut site = Site::new(3, "http");
    let mut servers = [0, 1].map(|at| spawn_member(&mut site, at, &[&files.flag()]));
    for server in &mut servers {
        assert_eq!(seeded_user(server), "ann");
    }
    files.write("other", "\0");
    let mut late = spawn_member(&mut site, 2, &[&files.flag()]);
    assert_eq!(seeded_user(&mut late), "ann");
}

#[test]
fn a_restored_cluster_is_seeded_unless_authentication_was_disabled() {
    let files = Files::with_user("ann");
    let flag = files.flag();
    let restore = |arg: &str, command: &[&str]| {
        let mut server = spawn(&[arg]);
        server.wait_ready().unwrap();
        retry(&server, command);
        let before = status(&server);
        let snapshot = format!("{}.db", files.path());
        retry(&server, &["snapshot", "save", &snapshot]);
        wipe(&mut server);
        let dir = format!("--data-dir={}", server.data_dir().display());
        Etcdctl::offline(own::etcdutl()).ok(&["snapshot", "restore", &snapshot, &dir]);
        server.add_arg(&flag);
        server.respawn();
        (server, before)
    };
    let (disabled, before) = restore(&flag, &[ROOT, "auth", "disable"]);
    disabled.wait_for_log(DISABLED);
    assert_eq!(status(&disabled), before);
    let (mut open, _) = restore(FAST_HASHES, &["put", "k", "v"]);
    assert_eq!(seeded_user(&mut open), "ann");
}

#[test]
fn the_first_backup_holds_the_complete_setup() {
    let files = Files::with_user("ann");
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    // Slower hashes give a backup the time to begin during the setup.
    let mut server = spawn(&[
        &files.flag(),
        "--backup-url",
        &url,
        crate::backups::PLAINTEXT,
        "--bcrypt-cost=12",
    ]);
    server.wait_ready().unwrap();
    retry(&server, &[ROOT, "backup", "now"]);
    retry(&server, &[ROOT, "put", "k", "v"]);
    retry(&server, &[ROOT, "backup", "now"]);
    let before = status(&server);
    wipe(&mut server);
    let dir = format!("--data-dir={}", server.data_dir().display());
    let restore = ["backup", "restore", &url, "--to-revision=1", &dir];
    Etcdctl::offline(own::etcdutl()).ok(&restore);
    server.respawn();
    assert_eq!(status(&server), before);
}

#[test]
fn a_member_with_data_needs_a_valid_file_only_to_seed() {
    let files = Files::with_user("ann");
    let mut seeded = spawn(&[&files.flag()]);
    seeded.wait_ready().unwrap();
    let mut interrupted = spawn(&[&files.flag(), STALL]);
    interrupted.wait_for_log(ROLES_EXIST);
    files.write("other", "");

    interrupted.respawn();
    assert_eq!(
        interrupted.wait_exit(wait::TIMEOUT).unwrap().code(),
        Some(1)
    );
    seeded.respawn();
    assert_eq!(seeded_user(&mut seeded), "ann");
    seeded.wait_for_log("auth.yaml: line 3: ");
}

#[test]
fn only_the_first_start_waits_for_a_named_pipe_which_users_may_share() {
    let files = Files::new(
        "users:
- {name: root, password-file: secret, roles: [root]}
- {name: ann, password-file: secret, roles: [root]}",
    );
    files.replace_by_pipe("secret");
    let mut server = spawn(&[&files.flag()]);
    server.wait_for_log("still reading --initial-auth-file");
    files.write("secret", "secret");
    server.wait_ready().unwrap();
    server.restart().unwrap();
    retry(&server, &["--user=ann:secret", "get", "k"]);
    server.stop();
}

#[test]
fn a_file_that_has_become_a_named_pipe_does_not_block_the_seeding() {
    let files = Files::with_user("ann");
    let mut site = Site::new(2, "http");
    let mut first = spawn_member(&mut site, 0, &[&files.flag()]);
    first.wait_for_log("serving peer traffic");
    files.replace_by_pipe("other");
    let _second = spawn_member(&mut site, 1, &[]);
    assert_eq!(seeded_user(&mut first), "ann");
    first.wait_for_log("not a regular file");
}

#[test]
fn auto_join_forms_no_cluster_with_an_invalid_file() {
    let files = Files::new("users: []");
    let mut site = Site::new(1, "http");
    let mut server = spawn_member(&mut site, 0, &[&files.flag(), "--auto-join"]);
    assert_eq!(server.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
    assert!(!server.data_dir().join("member/wal").exists());
    let valid = Files::with_user("ann");
    server.add_arg(&valid.flag());
    server.respawn();
    assert_eq!(seeded_user(&mut server), "ann");
}

#[test]
fn a_leader_that_still_waits_for_its_pipe_lets_another_member_seed() {
    let waiting = Files::with_user("ann");
    let mut site = Site::new(2, "http");
    let mut first = spawn_member(&mut site, 0, &[&waiting.flag()]);
    first.wait_for_log("serving peer traffic");
    waiting.replace_by_pipe("other");
    first.respawn();
    let files = Files::with_user("bob");
    let reluctant = [
        "--election-timeout=20000",
        "--initial-election-tick-advance=false",
    ];
    let _second = spawn_member(&mut site, 1, &[&files.flag(), reluctant[0], reluctant[1]]);
    assert_eq!(seeded_user(&mut first), "bob");
}
