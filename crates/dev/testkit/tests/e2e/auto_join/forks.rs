//! Members that return with their data after another one was forced.

use std::process::Command;

use testkit::{Server, own};

use super::forcing::{FLAG, restart_forces};
use super::{
    Site, assert_alive_and_unready, eventually, form, has_key, log_line, members, retry, wipe,
};

const WAITS: &str = "this member has writes that the forced cluster lacks";

fn has_set_aside(server: &Server) -> bool {
    let mut entries = std::fs::read_dir(server.data_dir()).unwrap();
    entries.any(|it| {
        it.unwrap()
            .file_name()
            .to_string_lossy()
            .contains("removed")
    })
}

/// Forms three members, and stops them so that the first lacks the key `late`, which the others have.
fn form_with_late_write() -> Vec<Server> {
    let mut servers = form(3, &[]);
    // No entry may follow the put, or the two members could stop with different commit indexes.
    servers.iter().for_each(Server::wait_storage_version);
    servers[0].stop();
    retry(&servers[1], &["put", "late", "v"]);
    has_key(&servers[2]);
    for server in &mut servers[1..] {
        server.stop();
    }
    servers
}

/// Runs the `etcdutl recover` that a waiting member has logged, with `--apply`.
fn recover_as_logged(server: &mut Server) {
    let line = log_line(server, &[WAITS]);
    let arguments = line["recover"].as_str().unwrap().strip_prefix("etcdutl");
    server.stop();
    let script = format!("\"$0\"{} --apply", arguments.unwrap());
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", &script]).arg(own::etcdutl()).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_majority_that_a_forced_member_evicts_keeps_its_newer_writes_and_can_be_recovered() {
    let mut servers = form_with_late_write();
    servers[0].add_arg(FLAG);
    assert!(restart_forces(&mut servers[0]));
    has_key(&servers[0]);
    // The majority runs again before it meets the forced member.
    servers[0].stop();
    servers[1..].iter_mut().for_each(Server::respawn);
    servers[1..].iter().for_each(has_key);
    retry(&servers[1], &["put", "late", "v"]);
    servers[0].respawn();
    for server in &mut servers[1..] {
        log_line(server, &[WAITS]);
        // The next start finds the stored removal.
        server.stop();
        server.respawn();
        log_line(server, &[WAITS]);
        assert_alive_and_unready(server);
        assert!(!has_set_aside(server));
    }

    wipe(&mut servers[0]);
    servers[2].stop();
    recover_as_logged(&mut servers[1]);
    servers[1].respawn();
    assert_eq!(retry(&servers[1], &["get", "late"]), "late\nv\n");
    servers[2].respawn();
    assert_eq!(retry(&servers[2], &["get", "late"]), "late\nv\n");
    assert!(has_set_aside(&servers[2]));
}

#[test]
fn a_joiner_passes_on_the_fork_that_recover_has_recorded() {
    let mut servers = form_with_late_write();
    let mut recover = Command::new(own::etcdutl());
    recover.args(["recover", "--apply"]);
    let output = recover.arg(servers[0].data_dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    wipe(&mut servers[1]);
    servers[..2].iter_mut().for_each(Server::respawn);
    has_key(&servers[1]);
    servers[0].kill();
    servers[2].respawn();
    log_line(&servers[2], &[WAITS]);
    assert!(!has_set_aside(&servers[2]));

    // The other remedy discards the newer write.
    wipe(&mut servers[2]);
    servers[0].respawn();
    servers[2].respawn();
    has_key(&servers[2]);
    assert_eq!(retry(&servers[2], &["get", "late"]), "");
}

#[test]
fn members_without_newer_writes_follow_the_forced_one_after_a_restart() {
    let mut servers = form(3, &[]);
    servers[0].stop();
    // A restart and a health check commit entries, but no writes.
    servers[1].stop();
    servers[1].respawn();
    retry(&servers[1], &["endpoint", "health"]);
    for server in &mut servers[1..] {
        server.stop();
    }
    servers[0].add_arg(FLAG);
    assert!(restart_forces(&mut servers[0]));
    servers[1..].iter_mut().for_each(Server::respawn);
    for server in &servers[1..] {
        has_key(server);
        assert!(has_set_aside(server));
    }
    assert_eq!(members(&servers[0]).len(), 3);
}

#[test]
fn a_member_that_the_forced_survivor_never_knew_keeps_its_data() {
    let mut site = Site::new(4, "http");
    let three = site.list(3);
    let lax = "--strict-reconfig-check=false";
    let mut servers: Vec<Server> = (0..3).map(|at| site.spawn(at, &[&three, lax])).collect();
    retry(&servers[0], &["put", "k", "v"]);
    servers[0].stop();
    let mut late = site.spawn(3, &[]);
    has_key(&late);
    late.stop();
    servers[1..].iter_mut().for_each(Server::kill);
    servers[0].add_arg(FLAG);
    assert!(restart_forces(&mut servers[0]));
    has_key(&servers[0]);
    // On a busy machine, the survivor may respond too late for a start.
    eventually("the member notices", || {
        late.kill();
        late.respawn();
        let has_decided =
            |log: &String| log.contains(WAITS) || log.contains("serving peer traffic");
        let log = eventually("the start has decided", || {
            Some(late.log()).filter(has_decided)
        });
        log.contains(WAITS).then_some(())
    });
    assert!(!has_set_aside(&late));
}

#[test]
fn a_voter_keeps_its_data_despite_the_stored_removal_of_an_undone_forcing() {
    let mut servers = form(3, &[]);
    servers.iter().for_each(has_key);
    servers[2].stop();
    let path = servers[2].data_dir().join("member/auto-join");
    let marker = std::fs::read_to_string(&path).unwrap();
    let stale = marker.replace(r#""stage":"started""#, r#""stage":"removed""#);
    assert_ne!(stale, marker);
    std::fs::write(&path, stale).unwrap();

    servers[2].respawn();
    has_key(&servers[2]);
    assert!(!has_set_aside(&servers[2]));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), marker);
}
