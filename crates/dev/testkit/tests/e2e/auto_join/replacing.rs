//! Members that return with an empty volume, an old one, or that of another member.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;

use testkit::interop::{self, Version};
use testkit::need;
use testkit::raw::http as raw_http;
use testkit::{Server, own};

use super::{
    Site, TIMEOUT, WAITING, assert_alive_and_unready, etcdctl, eventually, form, has_key, log_line,
    members, retry, wipe,
};

#[test]
fn two_voters_lose_nothing_when_their_mounts_fail_in_turn() {
    let mut servers = form(2, &[]);
    let before = members(&servers[0]);
    for server in &mut servers {
        let volume = server.home().join("unmounted");
        server.kill();
        std::fs::rename(server.data_dir(), &volume).unwrap();
        server.respawn();
        log_line(server, &[WAITING, "a lost quorum is never repaired"]);
        server.kill();
        // The member has created its directory only if it has reserved an ID.
        let _ = std::fs::remove_dir_all(server.data_dir());
        std::fs::rename(&volume, server.data_dir()).unwrap();
        server.respawn();
        has_key(server);
    }
    assert_eq!(members(&servers[1]), before);
}

#[test]
fn only_a_member_with_the_flag_accepts_a_join_even_under_an_etcd_leader() {
    let etcd = need!(interop::etcd(Version::V37));
    let mut site = Site::new(3, "http");
    let mut servers: Vec<Server> = (0..3).map(|at| site.spawn_as(&etcd, at, &[])).collect();
    retry(&servers[0], &["put", "k", "v"]);
    let before = members(&servers[0]);
    wipe(&mut servers[2]);
    servers[2].add_arg("--auto-join");
    servers[2].respawn_as(own::etcd());
    log_line(&servers[2], &[WAITING, "no running member has --auto-join"]);
    assert_eq!(members(&servers[0]), before);
    servers[1].stop();
    servers[1].add_arg("--auto-join");
    servers[1].respawn_as(own::etcd());
    eventually("etcd leads", || {
        let output = etcdctl(&servers[1]).run(["move-leader", &before[0].1]);
        let status = testkit::web::try_send(&servers[0].endpoint(), "GET", "/metrics", &[]).ok()?;
        (output.code == 0 || status.text().contains("etcd_server_is_leader 1")).then_some(())
    });
    has_key(&servers[2]);
    let after = members(&servers[0]);
    assert_eq!(after[..2], before[..2]);
    assert_ne!(after[2], before[2]);
}

#[test]
fn a_member_that_an_operator_has_added_keeps_its_id() {
    let mut site = Site::new(2, "http");
    let first = site.spawn_as(&own::etcd(), 0, &[&site.list(1)]);
    retry(&first, &["put", "k", "v"]);
    // The cluster loses its quorum with this, so the response may be an error.
    etcdctl(&first).run(["member", "add", "m1", "--peer-urls", &site.urls[1]]);
    let added = eventually("the member is added", || {
        let list = retry(&first, &["member", "list", "--consistency=s"]);
        let line = list.lines().find(|line| line.contains("unstarted"))?;
        Some(line.split_once(',')?.0.to_owned())
    });
    let second = site.spawn(1, &[]);
    has_key(&second);
    assert_eq!(members(&second)[1], ("m1".to_owned(), added, false));
}

#[test]
fn a_learner_that_an_operator_has_added_does_not_ask_for_promotion_even_after_a_wipe() {
    let mut site = Site::new(2, "http");
    let first = site.spawn(0, &[&site.list(1)]);
    let url = site.urls[1].clone();
    eventually("the learner is added", || {
        etcdctl(&first).run(["member", "add", "m1", "--learner", "--peer-urls", &url]);
        (members(&first).len() == 2).then_some(())
    });
    let mut second = site.spawn(1, &[]);
    assert_standby(&first, &second);
    wipe(&mut second);
    second.respawn();
    assert_standby(&first, &second);
}

/// Checks that `standby` starts as a learner that does not ask for its promotion.
fn assert_standby(voter: &Server, standby: &Server) {
    log_line(standby, &["ready to serve client requests"]);
    let status = testkit::web::get(&standby.peer_endpoint(), "/members/auto-join");
    let status: serde_json::Value = serde_json::from_slice(&status.body).unwrap();
    assert_eq!(status["is_joining"], false, "{status}");
    let learners = members(voter).into_iter().filter(|member| member.2);
    assert_eq!(learners.count(), 1);
}

#[test]
fn the_old_id_stays_if_the_cluster_could_not_add_a_learner() {
    let mut site = Site::new(3, "http");
    let mut servers: Vec<Server> = (0..3)
        .map(|at| site.spawn(at, &["--act-as-release=3.3"]))
        .collect();
    for server in &servers {
        retry(server, &["put", "k", "v"]);
        log_line(server, &["cannot add or replace members", "member add"]);
    }
    let before = members(&servers[0]);
    wipe(&mut servers[2]);
    servers[2].respawn();
    log_line(&servers[2], &[WAITING, "cannot add a learner"]);
    assert_eq!(members(&servers[0]), before);
}

#[test]
fn a_voter_starts_although_it_cannot_write_the_marker() {
    let mut servers = form(1, &[]);
    servers[0].stop();
    let marker = servers[0].data_dir().join("member/auto-join");
    std::fs::remove_file(&marker).unwrap();
    std::fs::create_dir(marker.with_extension("tmp")).unwrap();
    servers[0].respawn();
    log_line(&servers[0], &["failed to write the auto-join marker"]);
    has_key(&servers[0]);
}

/// Requests the admission of member 5, and returns the response.
fn request_join(admitter: &Server, name: &str, urls: &str) -> String {
    let urls: Vec<&str> = urls.split(',').collect();
    let endpoint = admitter.peer_endpoint();
    let status = testkit::web::get(&endpoint, "/members/auto-join");
    let status: serde_json::Value = serde_json::from_slice(&status.body).unwrap();
    let body = serde_json::json!({
        "cluster_id": status["cluster_id"], "id": 5, "name": name, "peer_urls": urls, "has_caught_up": false,
    });
    let path = "/members/auto-join/request";
    let request = raw_http::request("POST", path, "", body.to_string().as_bytes());
    raw_http::exchange(&endpoint, &request, raw_http::Until::End).text()
}

/// Serves the status of an empty member 5 until the tests end, and returns its peer URL.
fn joiner_that_never_starts() -> String {
    const RESPONSE: &str = concat!(
        "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
        r#"{"state":"empty","name":"m1","id":5,"initial_cluster":"","token":""}"#,
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut peer in listener.incoming().flatten() {
            let lines = BufReader::new(&peer).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if head.starts_with("GET /members/auto-join ") {
                let _ = peer.write_all(RESPONSE.as_bytes());
            }
        }
    });
    url
}

#[test]
fn a_joiner_that_never_starts_does_not_block_the_recovery_from_nospace() {
    let server = &form(1, &["--auto-defrag", "--auto-defrag-interval=100ms"])[0];
    let id = u64::from_str_radix(&members(server)[0].1, 16).unwrap();
    let url = joiner_that_never_starts();
    eventually("the joiner is added", || {
        request_join(server, "m1", &url);
        (members(server).len() == 2).then_some(())
    });
    let alarm = format!(r#"{{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"{id}"}}"#);
    let alarm = raw_http::request("POST", "/v3/maintenance/alarm", "", alarm.as_bytes());
    eventually("the alarm is raised", || {
        let response = raw_http::exchange(&server.endpoint(), &alarm, raw_http::Until::End);
        response.text().contains(r#""alarms""#).then_some(())
    });
    retry(server, &["put", "after", "recovery"]);
    assert_eq!(retry(server, &["alarm", "list"]), "");
}

#[test]
fn a_request_evicts_no_member_that_responds_or_is_merely_down() {
    let mut servers = form(3, &[]);
    let before = members(&servers[0]);
    let mut victim = servers.remove(2);
    let url = format!("http://{}", victim.peer_endpoint());
    let is_rejected = |name: &str, url: &str, reason: &str| {
        eventually(reason, || {
            let response = request_join(&servers[0], name, url);
            response.contains(reason).then_some(())
        });
    };
    is_rejected("m2", &url, "another process responds");
    is_rejected("other", &url, "has this peer URL");
    is_rejected(
        "m2",
        &url.replace("http", "https"),
        "has this name, but another peer URL",
    );
    is_rejected("", &url, "lacks a valid ID or a name");
    victim.stop();
    is_rejected("m2", &url, "cannot be reached");
    assert_eq!(members(&servers[0]), before);
}

#[test]
fn the_volume_of_another_member_is_rejected_with_or_without_the_marker() {
    let mut servers = form(2, &[]);
    let own = servers[0].data_dir().to_owned();
    let other = servers[1].data_dir().to_owned();
    servers[1].stop();
    wipe(&mut servers[0]);
    testkit::files::copy_dir(&other, &own);
    for _ in 0..2 {
        servers[0].respawn();
        assert_eq!(servers[0].wait_exit(TIMEOUT).unwrap().code(), Some(1));
        log_line(
            &servers[0],
            &["the data directory belongs to another member", "m1"],
        );
        let _ = std::fs::remove_file(own.join("member/auto-join"));
    }
}

#[test]
fn force_new_cluster_does_not_change_the_volume_of_another_member() {
    let mut servers = form(2, &[]);
    servers[1].stop();
    wipe(&mut servers[0]);
    let own = servers[0].data_dir().to_owned();
    testkit::files::copy_dir(servers[1].data_dir(), &own);
    std::fs::remove_file(own.join("member/auto-join")).unwrap();
    let wal = || std::fs::read(testkit::files::last_wal(&own)).unwrap();
    let before = wal();
    servers[0].add_arg("--force-new-cluster");
    servers[0].respawn();
    assert_eq!(servers[0].wait_exit(TIMEOUT).unwrap().code(), Some(1));
    log_line(
        &servers[0],
        &["the data directory belongs to another member"],
    );
    assert!(wal() == before, "the WAL has changed");
}

#[test]
fn a_member_on_an_old_copy_of_its_volume_catches_up_without_voting() {
    let mut servers = form(3, &[]);
    let before = members(&servers[0]);
    // Only a leader that outlasts the restarts remembers what the member had acknowledged.
    eventually("a leader reveals the old copy", || {
        let copy = tempfile::tempdir().unwrap();
        let dir = servers[2].data_dir().to_owned();
        servers[2].stop();
        testkit::files::copy_dir(&dir, &copy.path().join("data"));
        servers[2].respawn();
        retry(&servers[2], &["put", "later", "write"]);
        wipe(&mut servers[2]);
        testkit::files::copy_dir(&copy.path().join("data"), &dir);
        servers[2].respawn();
        log_line(&servers[2], &["ready to serve client requests"]);
        servers[2].log().contains("is an old copy").then_some(())
    });
    log_line(&servers[2], &["voting again"]);
    assert_eq!(retry(&servers[2], &["get", "later"]), "later\nwrite\n");
    assert_eq!(members(&servers[2]), before);
}

#[test]
fn an_old_copy_from_when_the_member_was_alone_does_not_become_a_second_leader() {
    roll_back_to_sole_voter(3);
}

#[test]
fn an_old_copy_from_when_the_member_was_alone_yields_to_a_peer_without_a_leader() {
    roll_back_to_sole_voter(2);
}

/// Grows a cluster from one member to `count`, and gives the first one its earlier volume back.
fn roll_back_to_sole_voter(count: usize) {
    let mut site = Site::new(count, "http");
    let alone = site.list(1);
    let mut servers = vec![site.spawn(0, &[&alone])];
    retry(&servers[0], &["put", "k", "v"]);
    servers[0].stop();
    let copy = tempfile::tempdir().unwrap();
    let dir = servers[0].data_dir().to_owned();
    testkit::files::copy_dir(&dir, &copy.path().join("data"));
    servers[0].remove_arg(&alone);
    servers[0].respawn();
    servers.extend((1..count).map(|at| site.spawn(at, &[])));
    servers.iter().for_each(has_key);
    retry(&servers[1], &["put", "later", "write"]);
    // On a busy machine, the peers may respond too late for a start.
    eventually("the member notices", || {
        wipe(&mut servers[0]);
        if count > 2 {
            retry(&servers[1], &["put", "later", "write"]);
        }
        testkit::files::copy_dir(&copy.path().join("data"), &dir);
        servers[0].respawn();
        log_line(&servers[0], &["serving peer traffic"]);
        servers[0]
            .log()
            .contains("when this member was the only voter")
            .then_some(())
    });
    assert_eq!(retry(&servers[0], &["get", "later"]), "later\nwrite\n");
}

#[test]
fn a_volume_that_returns_after_a_failed_mount_joins_again_although_it_starts_first() {
    let mut servers = form(3, &[]);
    let old_id = members(&servers[0])[2].1.clone();
    let dir = servers[2].data_dir().to_owned();
    let unmounted = dir.with_extension("unmounted");
    servers[2].stop();
    std::fs::rename(&dir, &unmounted).unwrap();
    servers[2].respawn();
    has_key(&servers[2]);
    servers.iter_mut().for_each(Server::kill);
    wipe(&mut servers[2]);
    std::fs::rename(&unmounted, &dir).unwrap();
    servers[2].respawn();
    log_line(&servers[2], &["serving peer traffic"]);
    servers[..2].iter_mut().for_each(Server::respawn);
    eventually("the member starts over", || {
        let log = servers[2].log();
        assert!(!log.contains("stays idle"));
        log.contains("set aside the data").then_some(())
    });
    has_key(&servers[2]);
    assert!(dir.join(format!("member.removed-{old_id}")).exists());
    assert_eq!(members(&servers[2]).len(), 3);
    assert_eq!(servers[2].stop().signal(), Some(15));
}

#[test]
fn a_joiner_serves_no_clients_until_it_is_promoted_even_after_a_wipe() {
    let mut site = Site::new(2, "http");
    let mut first = site.spawn(0, &[&site.list(1)]);
    retry(&first, &["put", "k", "v"]);
    // The joiner exits after its admission, and then finds no member that would promote it.
    let incompatible = "--act-as-release=3.4";
    log_line(&first, &["cluster version is updated"]);
    let mut second = site.spawn(1, &[incompatible]);
    second.wait_exit(TIMEOUT).unwrap();
    first.remove_arg("--auto-join");
    first.respawn();
    second.remove_arg(incompatible);
    second.respawn();
    log_line(&second, &["published local member"]);
    log_line(&second, &["serving peer traffic"]);
    assert_alive_and_unready(&second);
    // Only its ID distinguishes it from a standby now.
    wipe(&mut second);
    second.respawn();
    first.add_arg("--auto-join");
    first.respawn();
    has_key(&second);
}

#[test]
fn a_member_that_was_renamed_without_the_flag_starts_under_its_new_name() {
    let mut server = form(1, &[]).remove(0);
    server.remove_arg("--auto-join");
    for arg in ["--name=renamed", "--auto-join"] {
        server.stop();
        server.add_arg(arg);
        server.respawn();
        log_line(&server, &["published local member"]);
        has_key(&server);
    }
}

#[test]
fn an_admission_does_not_wait_for_a_silent_first_peer_url() {
    // A request to a peer times out after no less than the election timeout.
    let servers = form(1, &["--election-timeout=20000"]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!(
        "http://{},{}",
        silent.local_addr().unwrap(),
        joiner_that_never_starts()
    );
    let started = std::time::Instant::now();
    let response = request_join(&servers[0], "m1", &urls);
    assert_eq!(members(&servers[0]).len(), 2, "{response}");
    assert!(started.elapsed().as_secs() < 20);
}
