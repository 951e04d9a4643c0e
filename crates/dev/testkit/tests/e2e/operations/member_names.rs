//! Names in place of member IDs.

use std::path::Path;

use testkit::ports::Port;
use testkit::{Cluster, Etcdctl, Server, Version, interop, need, own, wait};

use super::{json, retry};

/// Restarts a member under another name, and waits until `etcdctl` lists that.
fn rename(server: &mut Server, name: &str, etcdctl: &Etcdctl, id: u64) {
    server.stop();
    server.add_arg(&format!("--name={name}"));
    server.restart().unwrap();
    wait_for_name(etcdctl, id, name);
}

fn wait_for_name(etcdctl: &Etcdctl, id: u64, name: &str) {
    let row = format!("{id:x}, started, {name}, ");
    let is_listed = || {
        etcdctl
            .run(["member", "list"])
            .out()
            .contains(&row)
            .then_some(())
    };
    wait::until(wait::TIMEOUT, is_listed).unwrap();
}

/// Repeats a change until the member list shows it. An attempt that fails may still take effect.
fn change(etcdctl: &Etcdctl, args: &[&str], is_done: fn(&str) -> bool) {
    let attempt = || {
        etcdctl.run(args.iter().copied());
        let list = etcdctl.run(["member", "list"]);
        (list.code == 0 && is_done(&list.out())).then_some(())
    };
    wait::until(wait::TIMEOUT, attempt).unwrap_or_else(|| panic!("{args:?} has no effect"));
}

/// Returns the ID of a member's leader.
fn leader(etcdctl: &Etcdctl) -> u64 {
    let status = json(etcdctl, &["endpoint", "status"]);
    status[0]["Status"]["leader"].as_u64().unwrap_or_default()
}

async fn every_command_takes_a_name(binary: &Path) {
    let mut cluster = Cluster::start(&[binary], &["--strict-reconfig-check=false"]);
    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    let second = cluster.join(0, binary, true).await;
    wait_for_name(&etcdctl, second, "m2");
    let urls = format!("--peer-urls=http://{}", cluster.servers[1].peer_endpoint());
    let updated = etcdctl.ok(&["member", "update", "m2", &urls]);
    assert!(
        updated.contains(&format!("{second:x} updated")),
        "{updated}"
    );
    change(&etcdctl, &["member", "promote", "m2"], |list| {
        !list.contains("true")
    });

    let both = cluster.servers.iter().map(Server::endpoint);
    let both = Etcdctl::new(own::etcdctl(), both.collect::<Vec<_>>().join(","));
    let first = cluster.member_id(0).await;
    for (name, id) in [("m2", second), ("m1", first)] {
        retry(&both, &["move-leader", name]);
        wait::until(wait::TIMEOUT, || (leader(&etcdctl) == id).then_some(())).unwrap();
    }
    change(&etcdctl, &["member", "remove", "m2"], |list| {
        !list.contains("m2")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_takes_a_name_on_stele() {
    every_command_takes_a_name(&own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_takes_a_name_on_etcd() {
    every_command_takes_a_name(&need!(interop::etcd(Version::V37))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_precedes_a_name_and_a_name_must_be_unique() {
    let mut cluster = Cluster::start(&[own::etcd()], &[]);
    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    let first = cluster.member_id(0).await;
    let second = cluster.join(0, &own::etcd(), true).await;
    let update = |member: &str, server: &Server| {
        let urls = format!("--peer-urls=http://{}", server.peer_endpoint());
        etcdctl.ok(&["member", "update", member, &urls])
    };

    rename(&mut cluster.servers[1], "db1", &etcdctl, second);
    assert!(update("db1", &cluster.servers[1]).contains(&format!("{second:x} updated")));

    let first_id = format!("{first:x}");
    rename(&mut cluster.servers[1], &first_id, &etcdctl, second);
    assert!(update(&first_id, &cluster.servers[0]).contains(&format!("{first_id} updated")));

    rename(&mut cluster.servers[1], "m1", &etcdctl, second);
    let output = etcdctl.run(["member", "remove", "m1"]);
    let words = ["ambiguous", &first_id, &format!("{second:x}")];
    let names_both = words.iter().all(|word| output.err().contains(word));
    assert!(output.code == 128 && names_both, "{output:?}");
    assert_eq!(etcdctl.ok(&["member", "list"]).lines().count(), 2);
}

#[test]
fn without_a_match_the_error_is_that_of_etcd() {
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    // This member has the empty name, because it never starts.
    let unused = Port::reserve();
    let dead = format!("127.0.0.1:{}", unused.number());
    let urls = format!("--peer-urls=http://{dead}");
    let add = ["member", "add", "new", "--learner", &urls];
    change(&server.etcdctl(own::etcdctl()), &add, |list| {
        list.contains("unstarted")
    });

    let assert_same = |endpoint: &str, args: &[&str]| {
        let [ours, theirs] = [own::etcdctl(), real.clone()].map(|binary| {
            let output = Etcdctl::new(binary, endpoint).run(args.iter().copied());
            (output.code, output.err().lines().last().map(str::to_owned))
        });
        assert_eq!(ours, theirs, "{args:?}");
        assert_ne!(ours.0, 0, "{args:?}");
    };
    for member in ["nobody", "db1", "new", ""] {
        for command in [
            &["member", "remove"][..],
            &["member", "promote"],
            &["member", "update"],
            &["member", "update", "--peer-urls=http://127.0.0.1:1"],
            &["move-leader"],
        ] {
            assert_same(&server.endpoint(), &[command, &[member]].concat());
        }
    }
    for member in ["nobody", "db1"] {
        let remove = ["member", "remove", member, "--command-timeout=200ms"];
        assert_same(&dead, &remove);
    }
}
