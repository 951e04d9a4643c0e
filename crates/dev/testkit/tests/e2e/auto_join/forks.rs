//! Members that return with their data after another one was forced.

use std::io::Read as _;
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::{Server, need, own};

use super::forcing::{FLAG, restart_forces};
use super::{
    Site, assert_alive_and_unready, eventually, form, has_key, log_line, members, retry, wipe,
};

const WAITS: &str = "this member has writes that the forced cluster lacks";
const LACKS_PROOF: &str = "no peer can prove that the cluster has its writes";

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

fn recover(server: &Server) {
    let mut recover = Command::new(own::etcdutl());
    recover.args(["recover", "--apply"]);
    let output = recover.arg(server.data_dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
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
    recover(&servers[0]);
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

#[test]
fn a_member_keeps_a_write_that_it_does_not_know_as_committed() {
    let mut servers = form(2, &[]);
    let is_leader = |server: &Server| {
        let metrics = testkit::web::get(&server.endpoint(), "/metrics");
        metrics.text().contains("etcd_server_is_leader 1")
    };
    // On a busy machine, the leader may step down before the put arrives.
    eventually("only the leader has appended a write", || {
        servers.sort_by_key(is_leader);
        servers[0].stop();
        super::etcdctl(&servers[1]).run(["put", "late", "uncommitted", "--command-timeout=1s"]);
        servers[1].kill();
        if log_has(&servers[1], b"uncommitted") {
            return Some(());
        }
        servers.iter_mut().for_each(Server::respawn);
        servers.iter().for_each(has_key);
        None
    });
    recover(&servers[0]);
    servers[0].respawn();
    has_key(&servers[0]);
    servers[1].respawn();
    log_line(&servers[1], &[WAITS]);
    assert!(!has_set_aside(&servers[1]));
}

fn log_has(server: &Server, text: &[u8]) -> bool {
    let mut files = std::fs::read_dir(server.data_dir().join("member/wal")).unwrap();
    files.any(|file| {
        let file = std::fs::File::open(file.unwrap().path()).unwrap();
        let mut start = Vec::new();
        file.take(1 << 20).read_to_end(&mut start).unwrap();
        start.windows(text.len()).any(|it| it == text)
    })
}

#[test]
fn a_member_keeps_its_data_after_a_forcing_by_etcd_which_records_no_fork() {
    let etcd = need!(interop::etcd(Version::V37));
    let mut servers = form_with_late_write();
    servers[0].remove_arg("--auto-join");
    servers[0].add_arg(FLAG);
    servers[0].respawn_as(etcd);
    has_key(&servers[0]);
    servers[0].stop();
    servers[0].remove_arg(FLAG);
    servers[0].add_arg("--auto-join");
    servers[0].respawn_as(own::etcd());
    has_key(&servers[0]);
    servers[1].respawn();
    log_line(&servers[1], &[LACKS_PROOF]);
    assert_alive_and_unready(&servers[1]);
    assert!(!has_set_aside(&servers[1]));
}

#[test]
fn the_last_member_proves_after_a_restart_that_a_quorum_has_removed_the_other() {
    let mut servers = form(2, &["--strict-reconfig-check=false"]);
    let (_, id, _) = members(&servers[0]).remove(1);
    eventually("the member is removed", || {
        super::etcdctl(&servers[0]).run(["member", "remove", &id]);
        (members(&servers[0]).len() == 1).then_some(())
    });
    for server in &mut servers {
        server.stop();
        server.respawn();
        has_key(server);
    }
    assert!(has_set_aside(&servers[1]));
}
