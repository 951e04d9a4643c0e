//! The procedures that replace real etcd and roll back to it, run as printed and twice.

use testkit::interop::{self, Version};
use testkit::need;

use super::hosts::Hosts;
use super::page::{self, scripts};

pub const FROM_ETCD: &str = "docs/migrating/from-etcd.md";
const KUBEADM: &str = "docs/migrating/kubeadm.md";

/// The setting that the kubeadm procedure adds exactly once.
const FLAG: &str = "--act-as-release=";

/// Runs a block that restarts a member on each host in turn, twice on the first.
fn roll(hosts: &mut Hosts, block: &str) {
    let [wait, _, _] = scripts(FROM_ETCD, "replace-the-members");
    for host in [1, 1, 2, 3] {
        hosts.ok(host, block);
        hosts.ok(host, &wait);
    }
}

fn start(version: Version, etcd: &std::path::Path) -> Hosts {
    let mut hosts = Hosts::start(3, etcd, version.minor(), &[]);
    hosts.eventually(1, "stele/etcdctl put written-by etcd", "OK");
    hosts
}

fn replace(hosts: &mut Hosts, version: Version) {
    let [_, replace, check] = scripts(FROM_ETCD, "replace-the-members");
    roll(hosts, &replace);
    hosts.eventually(1, &check, "All members already run Stele.");
    hosts.wait_for_cluster_version(version.minor());
    hosts.eventually(1, "stele/etcdctl put written-by-2 stele", "OK");
}

fn roll_back(hosts: &mut Hosts, version: Version) {
    let [roll_back] = scripts(FROM_ETCD, "roll-back");
    roll(hosts, &roll_back);
    for host in hosts.all() {
        let server = format!("\"etcdserver\":\"{}\"", version.release());
        hosts.wait_for_http(host, "/version", &server);
        let endpoint = hosts.endpoint(host);
        let get = format!("ETCDCTL_ENDPOINTS={endpoint} stele/etcdctl get --prefix written-by");
        hosts.eventually(host, &get, "written-by\netcd\nwritten-by-2\nstele\n");
    }
}

fn replace_and_roll_back(version: Version) {
    let mut hosts = start(version, &need!(interop::etcd(version)));
    // Without saved binaries, the rollback must not stop the member.
    let [premature] = scripts(FROM_ETCD, "roll-back");
    assert!(!hosts.run(1, &premature).0);
    hosts.ok(1, "is_running etcd");
    // Neither must the replacement, in a directory without Stele's binaries.
    let [_, misplaced, _] = scripts(FROM_ETCD, "replace-the-members");
    assert!(!hosts.run(1, &misplaced.replace("stele/", "missing/")).0);
    hosts.ok(1, "is_running etcd");

    replace(&mut hosts, version);
    if version == Version::V34 {
        let page = testkit::cache::workspace().join(FROM_ETCD);
        let shown = &page::steps(&page, Some("roll-back"))[0];
        hosts.wait_for_http(1, "/version", &shown.expected[0]);
    }
    roll_back(&mut hosts, version);
}

#[test]
fn members_are_replaced_and_rolled_back() {
    use Version::{V32, V33, V34, V35, V36, V37};
    let is_long = std::env::var_os("STELE_LONG").is_some();
    for version in [V32, V33, V34, V35, V36, V37] {
        if version == V34 || is_long {
            replace_and_roll_back(version);
        }
    }
}

#[test]
fn a_finished_migration_is_downgraded_twice_and_rolled_back() {
    let version = Version::V35;
    let mut hosts = start(version, &need!(interop::etcd(version)));
    let [wait, replace_block, check] = scripts(FROM_ETCD, "replace-the-members");
    let [finish] = scripts(FROM_ETCD, "finish-the-migration");
    let [restore_binaries] = scripts(FROM_ETCD, "roll-back");
    let [
        return_to_stele,
        first_downgrade,
        act_as_3_6,
        second_downgrade,
    ] = scripts(FROM_ETCD, "after-the-cluster-version-has-risen");
    replace(&mut hosts, version);
    let report = hosts.ok(1, &check);
    let printed = report.lines().last().unwrap().trim();
    assert_eq!(printed, finish.trim());
    roll(&mut hosts, printed);
    hosts.wait_for_cluster_version("3.7");

    // A late repetition must leave the member running.
    hosts.ok(1, &replace_block);
    hosts.ok(1, &wait);
    hosts.ok(1, &restore_binaries);
    hosts.eventually(
        1,
        "! is_running etcd && cat $ROOT-etcd.log",
        "invalid downgrade",
    );
    hosts.ok(1, &return_to_stele);
    hosts.ok(1, &wait);

    hosts.ok(1, &first_downgrade.repeat(2));
    roll(&mut hosts, &act_as_3_6);
    hosts.ok(1, &second_downgrade.repeat(2));
    roll_back(&mut hosts, version);
}

/// A manifest as kubeadm writes it, without the probes, volumes and certificates.
fn manifest(hosts: &Hosts, version: Version) -> String {
    let flags = hosts
        .flags(1)
        .map(|(flag, value)| format!("    - --{flag}={value}\n"));
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: etcd\nspec:\n  containers:\n  - command:\n    \
         - etcd\n{}    - --experimental-initial-corrupt-check=true\n    \
         image: registry.k8s.io/etcd:{}-0\n    imagePullPolicy: IfNotPresent\n    name: etcd\n",
        flags.concat(),
        version.release(),
    )
}

#[test]
fn a_kubeadm_manifest_is_replaced_and_rolled_back() {
    const MANIFEST: &str = "etc/kubernetes/manifests/etcd.yaml";
    let version = Version::V35;
    let mut hosts = Hosts::install(1, &need!(interop::etcd(version)), &[]);
    let [_build, replace, _check] = scripts(KUBEADM, "replace-etcd-in-a-kubeadm-cluster");
    let [roll_back] = scripts(KUBEADM, "roll-back-a-kubeadm-cluster");
    let original = manifest(&hosts, version);
    hosts.write(1, MANIFEST, &original);
    hosts.ok(1, "kubelet");
    hosts.wait_for_cluster_version("3.5");

    for (block, server, flags) in [(&replace, "Stele as 3.5", 1), (&roll_back, "etcd 3.5", 0)] {
        for _ in 0..2 {
            hosts.ok(1, block);
            hosts.ok(1, "kubelet");
            hosts.eventually(1, "stele/etcdctl check migration", server);
            assert_eq!(hosts.read(1, MANIFEST).matches(FLAG).count(), flags);
            assert_eq!(
                hosts.ok(1, "ls -A /etc/kubernetes/manifests"),
                "etcd.yaml\n"
            );
        }
    }
    assert_eq!(hosts.read(1, MANIFEST), original);
}
