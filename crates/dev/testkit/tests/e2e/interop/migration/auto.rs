//! `--act-as-release=auto`, and the release file that selects it.

use std::fs;
use std::path::{Path, PathBuf};

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Cluster, Etcdctl, Server, need, old, own, wait, web};

use super::{wait_for_cluster_version, writable};

const AUTO: &str = "--act-as-release=auto";
const CHOICE: &str = "chose the release to act as";
const REFUSAL: &str = "cannot choose a release for --act-as-release=auto";

/// Returns the path at which a test server looks for its release file.
fn release_file(server: &Server) -> PathBuf {
    server.home().join("act-as-release")
}

/// Restarts a member as Stele with the package's file. It may never become ready.
fn take_over(server: &mut Server) {
    fs::write(release_file(server), "auto\n").unwrap();
    server.respawn_as(own::etcd());
}

#[track_caller]
fn assert_choice(server: &Server, minor: &str, reason: &str) {
    let log = server.wait_for_log("serving peer traffic");
    let line = log.lines().find(|line| line.contains(CHOICE)).expect(&log);
    let release = format!(r#""act-as-release":"{minor}""#);
    assert!(line.contains(&release) && line.contains(reason), "{line}");
}

#[track_caller]
fn assert_stops(server: &mut Server, error: &str) {
    let status = server.wait_exit(wait::TIMEOUT).unwrap();
    let log = server.log();
    assert!(status.code() == Some(1) && log.contains(error), "{log}");
}

fn wait_for_version(server: &Server, minor: &str) {
    let wanted = format!(r#""etcdcluster":"{minor}.0""#);
    let has_it = || {
        let response = web::try_send(&server.peer_endpoint(), "GET", "/version", &[]).ok()?;
        response.text().contains(&wanted).then_some(())
    };
    let reached = wait::until(wait::TIMEOUT, has_it);
    assert!(reached.is_some(), "{}", server.log());
}

fn etcdutl(args: &[&str]) {
    Etcdctl::offline(own::etcdutl()).ok(args);
}

/// Starts two of three initial members, whose cluster version therefore stays at the placeholder.
/// The port is that of the third.
fn without_agreed_version(binary: &Path, args: &[&str]) -> ([Server; 2], Port) {
    let [first, second, third] = [(); 3].map(|()| Port::reserve());
    let url = |port: &Port| format!("http://127.0.0.1:{}", port.number());
    let [a, b, c] = [&first, &second, &third].map(url);
    let servers = [("m1", first), ("m2", second)].map(|(name, peer)| {
        Server::builder(binary)
            .arg(format!("--name={name}"))
            .arg(format!("--initial-advertise-peer-urls={}", url(&peer)))
            .arg(format!("--initial-cluster=m1={a},m2={b},m3={c}"))
            .args(args)
            .spawn_at(Port::reserve(), peer)
    });
    for server in &servers {
        wait_for_version(server, "3.0");
    }
    (servers, third)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_a_killed_member_decides_until_the_file_is_removed() {
    for version in [Version::V32, Version::V34, Version::V36] {
        let old = need!(interop::etcd(version));
        let mut server = Server::fresh(&old);
        // After a write, the version is in the WAL, but not necessarily in the database.
        wait_for_version(&server, version.minor());
        writable(&server).await;
        take_over(&mut server);
        assert_choice(&server, version.minor(), "in the data");
        writable(&server).await;
        server.restart_as(&old).unwrap();
        writable(&server).await;

        fs::remove_file(release_file(&server)).unwrap();
        server.restart_as(own::etcd()).unwrap();
        wait_for_version(&server, "3.7");
    }
}

#[test]
fn a_version_that_only_the_wal_has_decides() {
    let mut server = Server::fresh(need!(interop::etcd(Version::V35)));
    wait_for_version(&server, "3.5");
    server.stop();
    fs::remove_file(server.data_dir().join("member/snap/db")).unwrap();
    take_over(&mut server);
    assert_choice(&server, "3.5", "in the data");
}

#[test]
fn every_setting_overrides_the_file_which_applies_beside_a_configuration_file() {
    let mut server = Server::builder(own::etcd()).arg(AUTO).start().unwrap();
    assert_choice(&server, "3.7", "the cluster is new");
    server.kill();
    server.remove_arg(AUTO);
    let start = |server: &mut Server| {
        server.kill();
        fs::remove_dir_all(server.data_dir()).unwrap();
        server.respawn();
    };
    let config = server.home().join("config.yaml");
    let text = format!(
        "data-dir: {}\nlisten-client-urls: {}\nlisten-peer-urls: http://{}\n",
        server.data_dir().display(),
        server.url(),
        server.peer_endpoint()
    );
    fs::write(&config, &text).unwrap();
    fs::write(release_file(&server), "3.4").unwrap();
    server.add_arg(&format!("--config-file={}", config.display()));
    start(&mut server);
    assert_choice(&server, "3.4", "release file");

    fs::remove_file(release_file(&server)).unwrap();
    fs::create_dir(release_file(&server)).unwrap();
    fs::write(&config, format!("{text}act-as-release: 3.5\n")).unwrap();
    start(&mut server);
    assert_choice(&server, "3.5", "configuration file");
    fs::write(&config, &text).unwrap();
    server.set_env("ETCD_ACT_AS_RELEASE", "3.6");
    start(&mut server);
    assert_choice(&server, "3.6", "ETCD_ACT_AS_RELEASE");

    // An empty value is none.
    fs::write(&config, format!("{text}act-as-release: ''\n")).unwrap();
    server.set_env("ETCD_ACT_AS_RELEASE", "");
    server.respawn();
    assert_stops(&mut server, "act-as-release: is a directory");
    fs::remove_dir(release_file(&server)).unwrap();
    fs::write(release_file(&server), "").unwrap();
    server.respawn();
    assert_stops(&mut server, "act-as-release has no valid value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_member_and_a_restored_snapshot_keep_the_clusters_release() {
    let old = need!(interop::etcd(Version::V35));
    let mut cluster = Cluster::start_with(&[&old], &[], |it| it.env("ETCD_ACT_AS_RELEASE", "auto"));
    wait_for_cluster_version(&cluster, "3.5");
    cluster.join(0, &own::etcd(), true).await;
    assert_choice(&cluster.servers[1], "3.5", "cluster version of the peers");

    let source = &mut cluster.servers[0];
    source.stop();
    let database = source.data_dir().join("member/snap/db");
    let restored = source.home().join("restored");
    let [from, to] = [&database, &restored].map(|path| path.to_str().unwrap());
    etcdutl(&[
        "snapshot",
        "restore",
        "--skip-hash-check",
        from,
        "--data-dir",
        to,
    ]);
    let copy = Server::builder(own::etcd()).data_dir(restored).arg(AUTO);
    assert_choice(&copy.spawn(), "3.5", "in the data");
}

#[test]
fn without_an_agreed_version_a_member_follows_its_peer_and_remembers_that() {
    let ([mut first, mut second], _third) =
        without_agreed_version(&need!(interop::etcd(Version::V34)), &[]);
    take_over(&mut first);
    assert_choice(&first, "3.4", "oldest peer");

    // Alone, the data of 3.4 cannot be told from that of 3.0.
    first.stop();
    take_over(&mut second);
    assert_stops(&mut second, REFUSAL);
    first.respawn();
    assert_choice(&first, "3.4", "last start");
    second.respawn();
    assert_choice(&second, "3.4", "oldest peer");
}

#[test]
fn a_new_cluster_stays_current_across_restarts_without_an_agreed_version() {
    let ([mut first, mut second], _third) = without_agreed_version(&own::etcd(), &[AUTO]);
    second.kill();
    first.respawn();
    assert_choice(&first, "3.7", "last start");
}

#[test]
fn data_before_3_2_stops_the_member_and_stays_unchanged() {
    let old = need!(interop::etcd(Version::V31));
    let mut server = Server::fresh(&old);
    wait_for_version(&server, "3.1");
    server.stop();
    let path = server.data_dir().join("member/snap/db");
    let before = fs::read(&path).unwrap();
    take_over(&mut server);
    assert_stops(&mut server, "is 3.1, and no member can return");
    assert!(fs::read(&path).unwrap() == before);
    server.restart_as(&old).unwrap();

    server.add_arg("--act-as-release=3.7");
    server.restart_as(own::etcd()).unwrap();
    wait_for_version(&server, "3.7");
}

#[test]
fn migrated_v2_keys_do_not_make_a_cluster_look_new() {
    for (archive, release) in [("2.3.8-v2only", None), ("3.2.32-mixed", Some("3.2"))] {
        let unpacked = old::unpack(archive);
        let dir = unpacked.member("m1");
        etcdutl(&["migrate-v2", dir.to_str().unwrap()]);
        let builder = Server::builder(own::etcd()).data_dir(dir);
        let mut server = builder.arg(AUTO).spawn();
        match release {
            Some(minor) => assert_choice(&server, minor, "in the data"),
            None => assert_stops(&mut server, REFUSAL),
        }
    }
}

#[test]
fn a_restart_after_a_downgrade_acts_as_its_target() {
    let mut server = Server::builder(own::etcd()).arg(AUTO).start().unwrap();
    server.wait_storage_version();
    let etcdctl = server.etcdctl(own::etcdctl());
    let is_lowered = || {
        etcdctl.run(["downgrade", "enable", "3.6"]);
        let versions = web::get(&server.endpoint(), "/version").text();
        versions.contains(r#""storage":"3.6.0""#).then_some(())
    };
    assert!(wait::until(wait::TIMEOUT, is_lowered).is_some());
    server.stop();
    server.restart().unwrap();
    assert_choice(&server, "3.6", "in the data");
}
