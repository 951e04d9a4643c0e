//! The production checklist, with its commands as printed, on simulated hosts. The shell's home is
//! the administrator's machine.

use std::fs;

use testkit::ports::Port;
use testkit::{need, own};

use super::hosts::Hosts;
use super::page::scripts;
use super::printed::printed_commands;
use super::shell;

const PAGE: &str = "docs/operating/checklist.md";
const UNIT: &str = include_str!("../../../../../../../packaging/etcd.service");

/// Runs commands on the administrator's machine.
#[track_caller]
fn administer(hosts: &mut Hosts, commands: &str) -> String {
    let commands = format!("cd\n{}", hosts.localize(commands));
    hosts.shell.ok(&commands)
}

/// Runs the steps in the output of `etcdutl`, and then waits until `etcdctl status` lists `member`.
#[track_caller]
fn follow(hosts: &mut Hosts, output: &str, member: &str) {
    let commands = printed_commands(output);
    // A busy machine has findings, such as a slow disk.
    administer(hosts, commands.strip_suffix("etcdctl status\n").unwrap());
    hosts.eventually(1, "etcdctl status || true", member);
}

fn set_up(hosts: &mut Hosts) {
    let [init] = scripts(PAGE, "2-write-the-files");
    let [install, wait] = scripts(PAGE, "3-start-the-members");
    let [record] = scripts(PAGE, "4-record-that-the-cluster-exists");
    let [check] = scripts(PAGE, "5-check-the-cluster");
    let steps = hosts.localize(&[install, wait, record, check].concat());

    let mount_and_install = "mkdir backups; for n in 1 2 3; do start_single_member $n; done";
    administer(hosts, mount_and_install);
    let output = administer(hosts, &init.replace("/mnt/etcd-backups", "$HOME/backups"));
    assert_eq!(printed_commands(&output), steps);

    // Only the run that creates the backup directory changes its owner. Both runs stop at m1.
    hosts.ok(1, "touch dies");
    administer(hosts, &installation(&output).repeat(2));
    assert_eq!(hosts.read(1, "chowned").lines().count(), 1);
    hosts.ok(1, "rm dies");
    hosts.ok(2, "test ! -e /etc/etcd");
    follow(hosts, &output, "m3");
}

fn check(hosts: &mut Hosts) {
    hosts.eventually(1, "etcdctl auth status", "Authentication Status: true");
    hosts.eventually(1, "etcdctl put color blue", "OK");
    hosts.eventually(1, "etcdctl backup now", "Restorable");
    let verify = "etcdutl backup verify ~/backups/prod-1";
    hosts.eventually(1, verify, "encrypted pieces");
    let decrypt = format!("{verify} --identity ~/etcd-cluster/admin/backup.key");
    hosts.eventually(1, &decrypt, "intact");

    let metrics = "curl -sS http://10.0.0.1:$METRICS_PORT/metrics";
    let quota = "etcd_server_quota_backend_bytes 8.589934592e+09";
    hosts.eventually(1, metrics, quota);
    // A misspelled variable would only be a warning.
    let (_, warnings) = hosts.run(1, "grep -h 'unrecognized environment variable' ~/*.log");
    assert_eq!(warnings, "");

    for host in 1..=3 {
        hosts.ok(host, "test ! -e /etc/stele-migration/act-as-release");
        let kept = "grep -qa kept /var/lib/etcd/default.before-*/member/wal/*.wal";
        hosts.ok(host, kept);
        let modes = hosts.ok(host, "stat -c %a /etc/etcd/*.key");
        assert_eq!(modes, "600\n600\n");
    }
}

/// Returns the loop that installs members, among the steps in the output of `etcdutl`.
fn installation(output: &str) -> String {
    let commands = printed_commands(output);
    commands
        .split_inclusive("done\n")
        .next()
        .unwrap()
        .to_owned()
}

/// Expects an installation to fail with `message`, and to leave the host's files and service alone.
#[track_caller]
fn assert_refused(hosts: &mut Hosts, host: usize, install: &str, message: &str) {
    let state = "find etc -type f -exec cksum {} + | sort; systemctl show";
    let before = hosts.ok(host, state);
    let output = administer(hosts, install);
    assert!(output.contains(message), "{output}");
    assert_eq!(hosts.ok(host, state), before);
}

/// The fourth host begins with the settings of another cluster, and gets each other sign of a member.
fn refuse_other_members(hosts: &mut Hosts, install: &str) {
    assert_refused(hosts, 4, install, "etcd has other settings");
    hosts.ok(4, "rm /etc/default/etcd");
    for (file, text, message) in [
        (
            "drop-in.conf",
            "ExecStart=/usr/bin/etcd --config-file x",
            "shows other settings",
        ),
        (
            "drop-in.conf",
            "Environment=ETCD_NAME=other",
            "shows other settings",
        ),
        ("etc/etcd/server.key", "other", "has another server.key"),
        ("var/lib/etcd/default/member", "", "has data"),
    ] {
        hosts.write(4, file, text);
        assert_refused(hosts, 4, install, message);
        fs::remove_file(hosts.root(4).join(file)).unwrap();
    }
    let single = r#"(unset "${!ETCDCTL_@}"; ETCDCTL_ENDPOINTS=10.0.0.4:2379 etcdctl"#;
    administer(
        hosts,
        &format!("start_single_member 4; {single} put used yes)"),
    );
    assert_refused(hosts, 4, install, "not a single member without keys");
    administer(hosts, &format!("{single} del used)"));
    assert_refused(
        hosts,
        3,
        &install.replace("m4=127.0.0.4", "m4=127.0.0.3"),
        "has other settings",
    );
}

fn add_member(hosts: &mut Hosts) {
    let output = administer(hosts, "etcdutl cert issue m4=10.0.0.4");
    let install = &installation(&output);
    refuse_other_members(hosts, install);
    hosts.ok(4, "touch dies");
    let failure = administer(hosts, install);
    assert!(
        failure.contains("does not run") && !failure.contains("started"),
        "{failure}"
    );
    hosts.ok(4, "rm -r dies /var/lib/etcd/default.before-*");

    follow(hosts, &output, "m4");
    for host in hosts.all() {
        hosts.ok(host, "grep '^ETCD_INITIAL_CLUSTER=.*m4=' /etc/default/etcd");
    }
    hosts.eventually(1, "etcdctl endpoint health", &hosts.endpoint(4));

    // Files that fail the check do not replace those of the running member.
    administer(
        hosts,
        "cp etcd-cluster/m4/server.key . && cp etcd-cluster/m4/{peer,server}.key",
    );
    assert_refused(hosts, 4, install, "does not match");
    administer(hosts, "mv server.key etcd-cluster/m4");

    // A repeated installation keeps the member's data in place.
    administer(hosts, install);
    hosts.ok(4, "test ! -e /var/lib/etcd/default.before-*");
    hosts.eventually(1, "etcdctl endpoint health", &hosts.endpoint(4));
}

fn renew(hosts: &mut Hosts) {
    let output = administer(hosts, "etcdutl cert renew --valid-for 1000d");
    administer(hosts, &printed_commands(&output));
    for host in hosts.all() {
        for port in ["$MANUAL_CLIENT_PORT", "$MANUAL_PEER_PORT"] {
            let served = format!("openssl s_client -connect 10.0.0.{host}:{port} 2>&1");
            let lasts_999_days = format!("{served} | openssl x509 -checkend $((999 * 86400))");
            hosts.eventually(host, &lasts_999_days, "will not expire");
        }
    }
    hosts.eventually(1, "etcdctl put color green", "OK");
}

/// Replaces the clients' CA by the three steps of `security.md`.
fn replace_ca(hosts: &mut Hosts) {
    administer(hosts, "etcdutl init a=db --dir new; etcdutl cert issue app");
    for change in [
        "cat new/admin/ca.crt >> etcd-cluster/admin/ca.crt",
        "cp new/admin/ca.key etcd-cluster/admin",
        "cp new/admin/ca.crt etcd-cluster/admin",
    ] {
        let output = administer(hosts, &format!("{change}; etcdutl cert renew"));
        administer(hosts, &printed_commands(&output));
        hosts.eventually(1, "etcdctl put color red", "OK");
    }
    let copies = "etcd-cluster/{*,users/app}/ca.crt host?/etc/etcd/ca.crt";
    administer(
        hosts,
        &format!("for copy in {copies}; do cmp $copy new/admin/ca.crt; done"),
    );
}

/// Without their data and their backups, the members wait only because of the checklist's step 4.
fn lose_everything(hosts: &mut Hosts) {
    for host in hosts.all() {
        // A graceful stop of the last members could wait for a successor.
        hosts.ok(host, "kill -KILL $(cat etcd.pid); flock etcd.lock true");
        hosts.ok(host, "rm -r /var/lib/etcd/default");
    }
    hosts.ok(1, "rm -r ~/backups/prod-1/* ~/*.log");
    for host in hosts.all() {
        hosts.ok(host, "systemctl start etcd");
    }
    for host in hosts.all() {
        let log = format!("cat ~/host{host}-etcd.log");
        hosts.eventually(host, &log, "--initial-cluster-state is existing");
    }
}

#[test]
fn cluster_starts_grows_and_never_forms_again_without_its_data() {
    need!(shell::require("openssl"));
    need!(shell::require("curl"));
    let metrics_port = Port::reserve();
    let mut hosts = Hosts::install(4, &own::etcd(), &[]);
    let variable = format!("METRICS_PORT={}", metrics_port.number());
    hosts.shell.ok(&variable);
    fs::write(hosts.shell.home().join("etcd.service"), UNIT).unwrap();
    hosts.shell.ok(include_str!("checklist.sh"));
    set_up(&mut hosts);
    check(&mut hosts);
    add_member(&mut hosts);
    renew(&mut hosts);
    replace_ca(&mut hosts);
    lose_everything(&mut hosts);
}
