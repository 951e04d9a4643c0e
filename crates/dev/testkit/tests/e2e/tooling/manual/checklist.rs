//! The production checklist, with its commands and its configuration as printed, on three simulated
//! hosts. The first host is also the administrator's machine.

use testkit::ports::Port;
use testkit::{need, own, s3};

use super::hosts::Hosts;
use super::page::scripts;
use super::shell;

const PAGE: &str = "docs/operating/checklist.md";

/// Stand-ins for the commands that need root or another machine.
const STAND_INS: &str = r#"chown() { :; }
mount() { :; }
scp() { local host=${3##*.}; cp -r "$2" ~/"host${host%%:*}/${3#*:}"; }"#;

/// Returns the blocks of a step, with the ports and the backup volume of the simulated hosts.
fn step<const N: usize>(anchor: &str) -> [String; N] {
    scripts(PAGE, anchor).map(|block| {
        block
            .replace(":2380", ":$MANUAL_PEER_PORT")
            .replace(":2381", ":$METRICS_PORT")
            .replace("/mnt/etcd-backups", "$HOME/backups")
            .replace("systemctl enable etcd\n", "")
            .replace(" --no-block", "")
    })
}

fn set_up(hosts: &mut Hosts) {
    let preparation = step::<2>("1-prepare-the-hosts").into_iter();
    for block in preparation.chain(step::<4>("2-create-the-certificates-and-users")) {
        hosts.ok(1, &block);
    }
    let [configure] = step("3-configure-the-members");
    let [start] = step("4-start-the-members");
    for host in hosts.all() {
        let identity = format!("NAME=m{host} IP=10.0.0.{host}");
        hosts.ok(host, &configure.replace("NAME=m1 IP=10.0.0.1", &identity));
        hosts.ok(host, &start);
    }
}

fn check(hosts: &mut Hosts) {
    let [health, permissions, back_up, verify] = step("5-check-the-cluster");
    hosts.eventually(1, &health, "Authentication Status: true");
    // The block ends with a denied write, so its exit code is not 0.
    let permissions = format!("{{ {permissions}}} 2>&1 | grep -E '^(OK|Error)' | paste -s -d ' '");
    hosts.eventually(1, &permissions, "OK Error: etcdserver: permission denied");
    hosts.eventually(1, &back_up, "Restorable");
    hosts.eventually(2, &verify, "intact");
    let decrypt = "etcdutl backup verify ~/backups/prod-1 --identity ~/etcd-pki/backup.key";
    hosts.eventually(1, decrypt, "intact");

    let [ready] = step("6-set-up-monitoring");
    hosts.eventually(1, &ready, "ok\nok\nok\n");
    let metrics = "curl -sS http://10.0.0.1:$METRICS_PORT/metrics";
    let quota = "etcd_server_quota_backend_bytes 8.589934592e+09";
    hosts.eventually(1, metrics, quota);

    // A misspelled variable would only be a warning.
    let (_, warnings) = hosts.run(1, "grep -h 'unrecognized environment variable' ~/*.log");
    assert_eq!(warnings, "");
}

#[test]
fn cluster_starts_and_never_forms_again_without_its_data() {
    need!(shell::require("openssl"));
    need!(shell::require("curl"));
    let keygen = need!(s3::tool("age", "age-keygen"));
    let metrics_port = Port::reserve();
    let mut hosts = Hosts::install(3, &own::etcd(), &[]);
    let variable = format!("METRICS_PORT={}", metrics_port.number());
    let keygen = format!(r#"age-keygen() {{ '{}' "$@"; }}"#, keygen.display());
    hosts.ok(1, &format!("{STAND_INS}\n{keygen}\n{variable}"));
    set_up(&mut hosts);
    check(&mut hosts);

    for host in hosts.all() {
        // A graceful stop of the last members could wait for a successor.
        hosts.ok(host, "kill -KILL $(cat etcd.pid); flock etcd.lock true");
        hosts.ok(host, "rm -r /var/lib/etcd/default");
    }
    hosts.ok(1, "mv ~/backups ~/unmounted; rm ~/*.log");
    for host in hosts.all() {
        hosts.ok(host, "systemctl start etcd");
    }
    for host in hosts.all() {
        let log = format!("cat ~/host{host}-etcd.log");
        hosts.eventually(host, &log, "mount the backup volume");
    }
}
