//! Members that an operator removes.

use testkit::proxy::{Kind, Proxy};
use testkit::{Etcdctl, Server, own};

use super::{
    Site, WAITING, assert_alive_and_unready, etcdctl, eventually, form, has_key, log_line, members,
    retry, wipe,
};

/// Removes the member at position `at` through the first one, and returns its ID.
fn remove(servers: &[Server], at: usize) -> String {
    let id = members(&servers[0])[at].1.clone();
    eventually("the member is removed", || {
        let output = etcdctl(&servers[0]).run(["member", "remove", &id]);
        (output.code == 0 || output.err().contains("member not found")).then_some(())
    });
    id
}

#[test]
fn a_removed_member_idles_and_its_next_start_sets_its_data_aside_and_joins() {
    let mut servers = form(3, &["--wal-dir=log"]);
    let id = remove(&servers, 2);
    log_line(&servers[2], &["stays idle"]);
    assert_alive_and_unready(&servers[2]);
    assert_eq!(members(&servers[0]).len(), 2);
    let data = servers[2].data_dir().to_owned();
    let home = servers[2].home().to_owned();
    assert!(data.join("member/snap/db").exists());

    // It knows of its removal without a peer, and keeps its data until it can join.
    servers[2].stop();
    servers[0].stop();
    servers[1].stop();
    servers[2].respawn();
    log_line(&servers[2], &[WAITING, "keeps its data"]);
    assert_alive_and_unready(&servers[2]);
    assert!(data.join("member/snap/db").exists());

    servers[..2].iter_mut().for_each(Server::respawn);
    has_key(&servers[2]);
    assert!(data.join(format!("member.removed-{id}/snap/db")).exists());
    assert!(home.join(format!("log.removed-{id}")).exists());
    assert_ne!(members(&servers[2])[2].1, id);
}

#[test]
fn a_member_that_was_removed_while_it_was_down_joins_again() {
    let mut servers = form(3, &[]);
    servers[2].stop();
    let id = remove(&servers, 2);
    servers[2].respawn();
    has_key(&servers[2]);
    assert!(
        servers[2]
            .data_dir()
            .join(format!("member.removed-{id}"))
            .exists()
    );
}

#[test]
fn a_removed_member_that_has_lost_its_wal_joins_again() {
    let mut servers = form(3, &["--wal-dir=log"]);
    servers[2].stop();
    let id = remove(&servers, 2);
    // The start asks once, so every peer that may respond must know of the removal.
    servers[..2].iter().for_each(has_key);
    std::fs::remove_dir_all(servers[2].home().join("log")).unwrap();
    let kept = servers[2].data_dir().join(format!("member.removed-{id}"));
    // On a busy machine, the peers may respond too late for a start.
    eventually("the member sets its data aside", || {
        servers[2].kill();
        servers[2].respawn();
        eventually("the start has decided", || {
            (kept.exists() || servers[2].log().contains("no write-ahead log")).then_some(())
        });
        kept.exists().then_some(())
    });
    has_key(&servers[2]);
}

#[test]
fn linked_directories_stay_in_place_and_a_restore_accepts_what_was_set_aside() {
    let disks = tempfile::tempdir().unwrap();
    let path = |name: &str| disks.path().join(name).display().to_string();
    for dir in ["data", "log-disk", "member-disk"] {
        std::fs::create_dir(path(dir)).unwrap();
    }
    std::os::unix::fs::symlink(path("log-disk"), path("log")).unwrap();
    std::os::unix::fs::symlink(path("member-disk"), path("data/member")).unwrap();
    let dirs = [
        format!("--data-dir={}", path("data")),
        format!("--wal-dir={}", path("log")),
    ];
    let mut site = Site::new(3, "http");
    let mut servers = vec![
        site.spawn(0, &[]),
        site.spawn(1, &[]),
        site.spawn(2, &[&dirs[0], &dirs[1]]),
    ];
    retry(&servers[2], &["put", "k", "v"]);
    retry(&servers[2], &["snapshot", "save", &path("snapshot")]);
    let id = remove(&servers, 2);
    log_line(&servers[2], &["stays idle"]);
    // With the only learner slot taken, the member sets its data aside and cannot join.
    let learner = [
        "member",
        "add",
        "other",
        "--learner",
        "--peer-urls=http://127.0.0.1:1",
    ];
    eventually("the slot is taken", || {
        etcdctl(&servers[0]).run(learner);
        (members(&servers[0]).len() == 3).then_some(())
    });
    servers[2].respawn();
    log_line(&servers[2], &["no learner slot is free"]);
    servers[..2].iter_mut().for_each(wipe);
    servers[..2].iter_mut().for_each(Server::respawn);
    log_line(
        &servers[0],
        &[WAITING, "m2 does not form", "has set data aside"],
    );
    assert!(
        disks
            .path()
            .join(format!("member-disk/removed-{id}/snap/db"))
            .exists()
    );
    assert!(disks.path().join(format!("log-disk/removed-{id}")).exists());

    let url = &site.urls[2];
    let snapshot = path("snapshot");
    let identity = [
        format!("--initial-cluster=m2={url}"),
        format!("--initial-advertise-peer-urls={url}"),
    ];
    let restore = [
        "snapshot",
        "restore",
        &snapshot,
        "--name=m2",
        &dirs[0],
        &dirs[1],
        &identity[0],
        &identity[1],
    ];
    Etcdctl::offline(own::etcdutl()).ok(&restore);
    servers.iter().for_each(has_key);
    assert!(disks.path().join("member-disk/snap/db").exists());
}

#[test]
fn a_gateway_moves_on_from_a_removed_member() {
    let servers = form(3, &[]);
    remove(&servers, 2);
    log_line(&servers[2], &["stays idle"]);
    assert_alive_and_unready(&servers[2]);
    let endpoints = [servers[2].endpoint(), servers[0].endpoint()];
    let gateway = Proxy::start(&own::etcd(), Kind::Gateway, &endpoints, &[]);
    for _ in 0..4 {
        let response = testkit::web::get(&gateway.endpoint(), "/version");
        assert_eq!(response.status, 200);
    }
    gateway.wait_for_log("deactivated endpoint");
}
