//! A kubeadm cluster on Stele, with the certificates and flags that `kubeadm` generates:
//! growth to three members, kills, a swap to etcd and back, and the restore of the manual.
//!
//! It is one test, because starting the control plane costs more than any of its steps.
//! `STELE_LONG=1` repeats the disruptions.

mod cluster;
mod load;
mod manifest;
mod node;

use std::path::Path;

use serde_json::{Value, json};
use testkit::isolation_fixture::scaled;
use testkit::{Etcdctl, Version, cache, interop, need, own};

use self::cluster::{Cluster, DEPLOYMENT};
use self::load::{CONFIG_MAPS, Load};
use self::node::Node;
use crate::control_plane::{ApiServer, Tools, eventually, try_run};

const SNAPSHOT: &str = "/var/backups/etcd.db";

#[test]
fn a_control_plane_survives_kills_a_swap_and_a_restore() {
    let tools = need!(Tools::install());
    let real = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::init(&tools);
    manifest::assert_migration_keeps_the_mode(&cluster.nodes[0].path("/etcd.yaml"));
    let load = Load::start(&cluster.api);
    cluster.join(1);
    cluster.join(2);
    for round in 0..scaled(1, 9) {
        kill_members(&mut cluster, &load);
        swap_member(&mut cluster, &load, round % 3, &real);
    }
    let acknowledged = load.stop();
    // This list comes from the watch cache, so it also shows that no watch event was lost.
    acknowledged.assert_present(&cluster.api);
    cluster.assert_same_history();

    restore(&mut cluster);
    acknowledged.assert_present(&cluster.api);
    cluster.assert_controllers_work(3);
    cluster.assert_same_history();
}

/// Kills the leader, a follower, and then all members at once.
fn kill_members(cluster: &mut Cluster, load: &Load) {
    for (distance_from_leader, replicas) in [(0, 3), (1, 2)] {
        let index = (cluster.leader() + distance_from_leader) % 3;
        cluster.nodes[index].member().kill();
        load.wait_for_progress();
        cluster.assert_controllers_work(replicas);
        cluster.nodes[index].member().respawn();
        cluster.nodes[index].wait_ready();
    }
    for node in &mut cluster.nodes {
        node.member().kill();
    }
    for node in &mut cluster.nodes {
        node.member().respawn();
    }
    cluster.nodes.iter().for_each(Node::wait_ready);
    load.wait_for_progress();
    cluster.assert_controllers_work(4);
}

/// Runs etcd on a member's data directory and then Stele again, and lets each of them lead.
fn swap_member(cluster: &mut Cluster, load: &Load, index: usize, real: &Path) {
    for (binary, replicas) in [(real, 3), (&own::etcd(), 2)] {
        cluster.nodes[index].replace_member(binary);
        cluster.nodes[index].wait_ready();
        cluster.move_leader(index);
        load.wait_for_progress();
        cluster.assert_controllers_work(replicas);
        cluster.assert_same_history();
    }
}

/// Saves a snapshot, makes further changes, loses the quorum and restores the snapshot.
fn restore(cluster: &mut Cluster) {
    let saved_spec = cluster.api.get(DEPLOYMENT)["spec"].take();
    let snapshot = cluster.nodes[0].path(SNAPSHOT);
    let etcdctl = cluster.nodes[0].etcdctl();
    eventually("a snapshot", || {
        // A linearizable read ensures that the member has applied all acknowledged writes.
        try_run(&etcdctl, &["get", "any"])?;
        try_run(&etcdctl, &["snapshot", "save", &snapshot])
    });
    cluster.assert_controllers_work(5);
    let late = format!("{CONFIG_MAPS}/late");
    let object = json!({"metadata": {"name": "late"}});
    cluster.api.create(CONFIG_MAPS, &object);
    let lost_version = load::version(&cluster.api.get(&late));

    cluster.kill_control_plane();
    let [survivor, second, third] = &mut cluster.nodes;
    second.member().kill();
    third.member().kill();
    // Without a quorum, the kubelet must not restart the last member.
    survivor.wait_for_probe("readinessProbe", 503);
    survivor.wait_for_probe("livenessProbe", 200);
    survivor.member().kill();

    for node in &cluster.nodes {
        let old = node.path("/var/backups/member.before-restore");
        std::fs::rename(node.path("/var/lib/etcd/member"), old).unwrap();
        let args = restore_args(node, &cluster.nodes, &snapshot);
        Etcdctl::offline(own::etcdutl()).run(args).ok();
    }
    for node in &mut cluster.nodes {
        node.member().respawn();
    }
    cluster.nodes.iter().for_each(Node::wait_ready);
    cluster.api.restart();
    cluster.supervise();

    assert_eq!(cluster.api.get(DEPLOYMENT)["spec"], saved_spec);
    let list = cluster
        .api
        .get(&format!("{CONFIG_MAPS}?fieldSelector=metadata.name=late"));
    assert_eq!(list["items"], json!([]));
    // The watch cache rejects the first because of the bump. Events have no cache, so the second
    // reaches a member and fails because the revision is marked as compacted.
    for collection in [CONFIG_MAPS, "/api/v1/events"] {
        assert_watch_expired(&cluster.api, collection, lost_version);
    }
}

/// Returns the arguments of the manual's `etcdutl` command, adapted to `node`.
fn restore_args(node: &Node, nodes: &[Node], snapshot: &str) -> Vec<String> {
    let page = cache::workspace().join("docs/operating/kubernetes.md");
    let page = std::fs::read_to_string(page).unwrap();
    let start = page.find("snapshot restore /").unwrap();
    let (command, _) = page[start..].split_once("```").unwrap();
    let words = command.split_whitespace().filter(|word| *word != "\\");
    let adapt = |word: &str| match word {
        SNAPSHOT => snapshot.to_owned(),
        "cp1" => node.name.clone(),
        "https://10.0.0.1:2380" => node.peer_url(),
        _ if word.starts_with('/') => node.path(word),
        _ => (1..)
            .zip(nodes)
            .fold(word.to_owned(), |word, (number, peer)| {
                word.replace(&format!("https://10.0.0.{number}:2380"), &peer.peer_url())
            }),
    };
    let args: Vec<String> = words.map(adapt).collect();
    // The members would dial any address that is left.
    let urls = args.iter().flat_map(|arg| arg.split("://").skip(1));
    urls.for_each(|url| assert!(url.starts_with("127.0.0.1:"), "{url}"));
    args
}

/// Asserts that a watch from `version` ends with "410 Gone", which makes a client list again.
fn assert_watch_expired(api: &ApiServer, collection: &str, version: u64) {
    let path = format!("{collection}?watch=true&resourceVersion={version}&timeoutSeconds=30");
    let first: Value = eventually("a watch event", || {
        let events = api.try_get(&path)?;
        let first = events.lines().next().ok_or("the watch was silent")?;
        Ok(serde_json::from_str(first).unwrap())
    });
    assert_eq!(first["object"]["code"], 410, "{collection}: {first}");
}
