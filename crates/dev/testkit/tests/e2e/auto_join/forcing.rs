//! `--force-new-cluster` that is left on, or given to all members, and `etcdutl recover`.

use std::process::Command;
use std::time::Duration;

use testkit::{Builder, Cluster, Server, own, web};

use super::{Site, WAITING, eventually, form, has_key, log_line, members, retry, wipe};

pub const FLAG: &str = "--force-new-cluster";
const IGNORING: &str = "ignoring --force-new-cluster";

/// Kills and restarts a member, and returns whether it has forced a new cluster.
pub fn restart_forces(server: &mut Server) -> bool {
    server.kill();
    server.respawn();
    log_line(server, &["serving peer traffic"]);
    server.log().contains("forcing restart member")
}

/// Checks that no member forces a cluster, although no peer is there to object.
fn assert_spent(servers: &mut [Server]) {
    let before = members(&servers[0]);
    servers.iter_mut().for_each(Server::kill);
    for server in servers.iter_mut() {
        assert!(!restart_forces(server));
        log_line(server, &[IGNORING, "the previous start had it too"]);
        server.kill();
    }
    servers.iter_mut().for_each(Server::respawn);
    servers.iter().for_each(has_key);
    assert_eq!(members(&servers[0]), before);
}

#[test]
fn the_flag_forces_once_until_a_start_without_it() {
    let mut servers = form(3, &[]);
    servers[0].stop();
    servers[1..].iter_mut().for_each(wipe);
    for server in &mut servers {
        server.add_arg(FLAG);
        server.respawn();
    }
    servers.iter().for_each(has_key);
    assert_spent(&mut servers);

    servers.iter_mut().for_each(Server::kill);
    servers[0].remove_arg(FLAG);
    assert!(!restart_forces(&mut servers[0]));
    servers[0].add_arg(FLAG);
    assert!(restart_forces(&mut servers[0]));
    has_key(&servers[0]);
    assert_eq!(members(&servers[0]).len(), 1);
}

#[test]
fn the_flag_is_spent_without_effect_when_it_is_rolled_out_to_a_healthy_cluster() {
    let mut servers = form(3, &[]);
    for server in &mut servers {
        server.add_arg(FLAG);
        assert!(!restart_forces(server));
        log_line(server, &[IGNORING]);
        has_key(server);
    }
    assert_spent(&mut servers);
}

#[test]
fn a_member_that_lists_only_itself_asks_its_stored_peers_before_it_forces() {
    let mut site = Site::new(2, "http");
    let alone = site.list(1);
    let mut servers = [site.spawn(0, &[&alone]), site.spawn(1, &[])];
    retry(&servers[0], &["put", "k", "v"]);
    has_key(&servers[1]);
    servers[0].add_arg(FLAG);
    // An outdated flag does not make it a copy.
    let outdated = Site::new(1, "http");
    servers[0].add_arg(&format!(
        "--initial-advertise-peer-urls={}",
        outdated.urls[0]
    ));
    assert!(!restart_forces(&mut servers[0]));
    assert_eq!(members(&servers[0]).len(), 2);
}

/// Stops a member, and forces a copy of its volume at a new address.
fn force_copy(original: &mut Server, name: &str) -> Server {
    original.stop();
    let dir = original.home().join(name);
    testkit::files::copy_dir(original.data_dir(), &dir);
    Site::new(1, "http").spawn(0, &[FLAG, &format!("--data-dir={}", dir.display())])
}

#[test]
fn a_forced_copy_at_a_new_address_never_joins_the_cluster_of_the_original() {
    let mut servers = form(2, &[]);
    let mut copy = force_copy(&mut servers[0], "first");
    assert_eq!(members(&copy).len(), 1);
    assert!(!restart_forces(&mut copy));
    retry(&copy, &["del", "k"]);

    servers[0].add_arg(FLAG);
    assert!(!restart_forces(&mut servers[0]));
    servers.iter().for_each(has_key);
    let spent = force_copy(&mut servers[0], "second");
    has_key(&spent);
    assert_eq!(members(&spent).len(), 1);
}

#[test]
fn a_member_that_moves_with_the_flag_left_on_stays_in_its_cluster() {
    let mut servers = form(3, &[]);
    servers[0].add_arg(FLAG);
    assert!(!restart_forces(&mut servers[0]));
    servers.iter().for_each(has_key);
    let (_, id, _) = &members(&servers[0])[0];
    servers[0].stop();

    let mut site = Site::new(1, "http");
    let url = format!("--peer-urls={}", site.urls[0]);
    retry(&servers[1], &["member", "update", id, &url]);
    let dir = format!("--data-dir={}", servers[0].data_dir().display());
    let moved = site.spawn(0, &[FLAG, &dir]);
    has_key(&moved);
    assert_eq!(members(&moved).len(), 3);
}

#[test]
fn a_forced_survivor_keeps_serving_when_it_restarts_beside_a_stale_peer() {
    let mut servers = form(2, &[]);
    // After a kill, the put may not be known to be committed, and forcing would discard it.
    servers[1].stop();
    servers[0].stop();
    servers[0].add_arg(FLAG);
    assert!(restart_forces(&mut servers[0]));
    has_key(&servers[0]);
    servers[0].kill();
    servers[1].respawn();
    log_line(&servers[1], &["serving peer traffic"]);
    assert!(!restart_forces(&mut servers[0]));
    has_key(&servers[0]);
    assert!(!servers[0].log().contains("is an old copy"));
}

#[test]
fn members_that_all_restart_with_the_flag_at_once_stay_one_cluster() {
    let mut servers = form(3, &[]);
    let before = members(&servers[0]);
    servers.iter_mut().for_each(Server::kill);
    for server in &mut servers {
        server.add_arg(FLAG);
        // The members wait three election timeouts for each other, which must suffice on a busy machine.
        server.add_arg("--election-timeout=3000");
        server.respawn();
    }
    for server in &servers {
        assert_eq!(members(server), before);
    }
}

/// Between its two forced removals, the survivor has two of the old members. A removed member that saw
/// this would take it for proof that no forcing has happened.
#[test]
fn a_waiting_member_never_sees_the_membership_of_a_half_replayed_recovery() {
    let mut cluster = Cluster::start_with(&vec![own::etcd(); 3], &["--auto-join"], Builder::syncs);
    let servers = &mut cluster.servers;
    retry(&servers[0], &["put", "k", "v"]);
    servers[0].stop();
    servers[1..].iter_mut().for_each(wipe);
    let mut recover = Command::new(own::etcdutl());
    recover.args(["recover", "--apply"]);
    let output = recover.arg(servers[0].data_dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    servers[1].respawn();
    log_line(&servers[1], &[WAITING]);

    // Each removal waits for a commit, so every intermediate membership outlasts several polls.
    let survivor = &mut servers[0];
    survivor.syncs().delay("/db", Duration::from_millis(250));
    survivor.respawn();
    log_line(survivor, &["serving peer traffic"]);
    let first_view = eventually("the survivor announces its view", || {
        let response = web::get(&survivor.peer_endpoint(), "/members/auto-join");
        let status: serde_json::Value = serde_json::from_str(&response.text()).ok()?;
        (status["state"] == "running").then_some(status)
    });
    let removed = first_view["removed"].as_array().unwrap();
    assert_eq!(removed.len(), 2, "{first_view}");
    survivor.syncs().clear();
    has_key(&servers[1]);
}
