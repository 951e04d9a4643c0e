//! The age of the backups falls only with a new backup.

use std::fs;

use testkit::{Cluster, Server, own, scrape};

use super::{Backup, IDENTITY, back_up, ctl, wait_for_metric};

const AGE: &str = "stele_backup_age_seconds";
/// The age in seconds that a test waits for. A start usually takes less.
const OLD: f64 = 3.0;
/// Allows for the two clocks of a member, which are not read at the same instant.
const SLACK: f64 = 0.5;

fn age(server: &Server) -> f64 {
    let metrics = scrape::scrape(&server.endpoint());
    metrics[AGE].samples.values().sum()
}

fn wait_until_old(server: &Server) -> f64 {
    wait_for_metric(server, AGE, |age| age.is_finite() && age >= OLD);
    age(server)
}

fn assert_at_least(server: &Server, before: f64) {
    let now = age(server);
    assert!(now >= before - SLACK, "{now} after {before}");
}

#[test]
fn a_restart_of_all_members_keeps_the_age_while_the_store_is_down() {
    let backup = Backup::directory();
    let flags = backup.flags();
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &flags.each_ref().map(String::as_str));
    back_up(&cluster.servers[0], &[]);
    fs::rename(backup.path("backups"), backup.path("away")).unwrap();
    let ages = cluster.servers.iter().map(wait_until_old);
    let before = ages.fold(f64::MAX, f64::min);
    cluster.servers.iter_mut().for_each(Server::kill);
    cluster.servers.iter_mut().for_each(Server::respawn);
    for server in &mut cluster.servers {
        server.wait_ready().unwrap();
        assert_at_least(server, before);
    }

    fs::rename(backup.path("away"), backup.path("backups")).unwrap();
    back_up(&cluster.servers[0], &[]);
    wait_for_metric(&cluster.servers[1], AGE, |age| age < OLD);
}

#[test]
fn the_age_is_infinite_while_no_backup_is_known() {
    let backup = Backup::directory();
    fs::remove_dir(backup.path("backups")).unwrap();
    let mut server = backup.member().start().unwrap();
    assert_at_least(&server, f64::INFINITY);
    fs::create_dir(backup.path("backups")).unwrap();
    back_up(&server, &[]);
    wait_for_metric(&server, AGE, f64::is_finite);

    // A snapshot file says nothing about the backups.
    let snapshot = backup.path("snapshot.db");
    ctl(&server).ok(&["snapshot", "save", snapshot.to_str().unwrap()]);
    server.kill();
    fs::rename(backup.path("backups"), backup.path("away")).unwrap();
    let restore = ["snapshot", "restore", "snapshot.db", "--data-dir=restored"];
    backup.etcdutl().ok(&[&restore[..], &IDENTITY].concat());
    let restored = backup.member().data_dir(backup.path("restored"));
    assert_at_least(&restored.start().unwrap(), f64::INFINITY);
}

#[test]
fn a_restore_keeps_the_age_while_the_store_is_down() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    back_up(&server, &[]);
    let flags = [&IDENTITY[..], &["--data-dir=restored"]].concat();
    backup.run("restore", &flags).ok();
    fs::rename(backup.path("backups"), backup.path("away")).unwrap();
    let before = wait_until_old(&server);
    server.kill();
    let restored = backup.member().data_dir(backup.path("restored"));
    assert_at_least(&restored.start().unwrap(), before);
}
