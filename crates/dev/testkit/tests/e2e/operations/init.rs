//! `etcdutl init` and `etcdutl cert`, with members that run from their folders. The manual's
//! `checklist` test covers members on hosts of their own.

use std::path::Path;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{need, own};

use crate::tooling::manual::printed::printed_commands;
use crate::tooling::manual::shell::{self, Shell};

/// Prints the names, modes and content of all files.
const FINGERPRINT: &str = "find . -printf '%p %m\\n' -type f -exec cksum {} \\; | sort";
/// Sends a request on a new connection. Unlike `etcdctl`, it does not retry a failed handshake.
const CURL: &str =
    r#"curl -sSf --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY""#;

/// Runs a command of `etcdutl`, and the steps that it prints. Returns the output of the steps.
#[track_caller]
fn follow(shell: &mut Shell, arguments: &str) -> String {
    let commands = printed_commands(&shell.ok(&format!("etcdutl {arguments}")));
    // A busy machine has findings, such as a slow disk.
    shell.ok(&commands.replace("etcdctl status", "etcdctl status || true"))
}

/// Starts a cluster of `etcd` by the steps that `init --local` prints.
#[track_caller]
fn start(etcd: &Path, metrics_port: &Port, arguments: &str) -> Shell {
    let mut shell = Shell::start();
    shell.ok(&format!("MANUAL_ETCD='{}'", etcd.display()));
    let ports = format!(
        "--client-port $MANUAL_CLIENT_PORT --peer-port $MANUAL_PEER_PORT --metrics-port {}",
        metrics_port.number()
    );
    follow(&mut shell, &format!("init --local {ports} {arguments}"));
    shell
}

/// Expects a command to fail with `message`, and to change no file.
#[track_caller]
fn assert_refused(shell: &mut Shell, command: &str, message: &str) {
    let before = shell.ok(FINGERPRINT);
    let output = shell.run(&format!("{command} || echo REFUSED"));
    assert!(output.ends_with("REFUSED\n"), "{command}: {output}");
    assert!(output.contains(message), "{command}: {output}");
    assert_eq!(shell.ok(FINGERPRINT), before, "{command}");
}

#[test]
fn bad_input_is_refused_before_anything_is_written() {
    let mut shell = Shell::start();
    for (arguments, message) in [
        ("", "needs the members"),
        ("10.0.0.1", "write NAME=HOST"),
        ("a=https://10.0.0.1:2380", "write NAME=HOST"),
        ("a=10.0.0.1 A=10.0.0.2", "two members have the name"),
        ("a=10.0.0.1 b=::ffff:10.0.0.1", "the same host"),
        ("a=fd00::1 'b=[fd00:0::1]:3379'", "the same host"),
        ("a=db.example b=DB.example.", "the same host"),
        ("a=127.0.0.1 b=10.0.0.2", "cannot reach each other"),
        ("--local a=localhost b=127.0.0.1:2381", "on port 2381"),
        ("--local a=db.example b=127.0.0.2", "on port 2379"),
        ("../a=10.0.0.1", "invalid name"),
        ("=10.0.0.1", "invalid name"),
        ("'a;id=10.0.0.1'", "invalid name"),
        ("$'a\\nETCD_X=10.0.0.1'", "invalid name"),
        ("admin=10.0.0.1", "another folder"),
        ("a=", "neither"),
        ("'a=$(id)'", "neither"),
        ("a=-oProxyCommand", "neither"),
        ("a=10.0.0.256", "neither"),
        ("'a=[fd00::1'", "neither"),
        ("a=fe80::1%eth0", "neither"),
        ("'a=*.example'", "neither"),
        ("a=0.0.0.0", "others can dial"),
        ("a=db:65534", "needs a port"),
        ("a=db --peer-port 2379", "must differ"),
        ("a=db --client-port 0", "from 1 to 65535"),
        ("a=db --san 'x y'", "neither"),
        ("a=db --valid-for 0s", "--valid-for"),
        ("a=db --config-dir etc", "absolute path"),
        ("a=db --data-dir $'/a\\nb'", "control character"),
        ("a=db --data-dir \"/a'b\"", "apostrophe"),
        ("a=db --backup-url ''", "invalid backup URL"),
        ("a=db --backup-url backups", "absolute path"),
        ("a=db --backup-url s3://me:secret@b", "credentials"),
        ("a=db --backup-url file:///", "of their own"),
        ("a=db --dir .", "current directory"),
    ] {
        assert_refused(&mut shell, &format!("etcdutl init {arguments}"), message);
    }
    assert_refused(&mut shell, "etcdutl cert renew", "--dir");

    shell.ok("etcdutl init a=10.0.0.1 b=10.0.0.2; etcdutl cert issue app");
    for (arguments, message) in [
        ("init c=10.0.0.3", "never overwritten"),
        ("cert issue app", "never overwritten"),
        ("cert issue ../app", "invalid name"),
        ("cert issue a", "write NAME=HOST"),
        ("cert issue 10.0.0.5", "write NAME=HOST"),
        ("cert issue ca", "cannot be called ca"),
        ("cert issue a=10.0.0.3", "two members have the name"),
        ("cert issue c=10.0.0.2", "the same host"),
        ("cert renew a c", "no member or user \"c\""),
    ] {
        assert_refused(&mut shell, &format!("etcdutl {arguments}"), message);
    }

    // Renewing this certificate would make another cluster's root the root of this one.
    shell.ok("etcdutl init a=db --dir other; cp other/admin/root.crt etcd-cluster/b/server.crt");
    assert_refused(&mut shell, "etcdutl cert renew", "not issued by ca.crt");

    shell.ok("rm etcd-cluster/admin/ca.key");
    assert_refused(&mut shell, "etcdutl cert issue c=10.0.0.3", "your own CA");
}

#[test]
fn run_that_fails_halfway_leaves_nothing_half_done() {
    let mut shell = Shell::start();
    // The certificates fit into 1 KiB, but the settings do not. The output goes through a pipe.
    let limited = |signal: &str, command: &str| {
        format!(
            "(set -o pipefail; (ulimit -c 0 -f 1; trap {signal} XFSZ; etcdutl {command}) 2>&1 | cat)"
        )
    };
    let init = "init a=10.0.0.1";
    assert_refused(&mut shell, &limited("''", init), "file too large");
    shell.run(&limited("-", init));
    assert_eq!(shell.ok("ls"), "");

    shell.ok(&format!("etcdutl {init}"));
    let issue = "cert issue b=10.0.0.2";
    assert_refused(&mut shell, &limited("''", issue), "file too large");
    shell.run(&limited("-", issue));
    assert_eq!(shell.ok("ls etcd-cluster"), "a\nadmin\n");
    shell.ok(&format!("etcdutl {issue}"));
}

#[test]
fn files_are_private_and_openssl_accepts_the_certificates() {
    need!(shell::require("openssl"));
    let mut shell = Shell::start();
    shell.ok("umask 0
        etcdutl init a=db.example 'b=[fd00::2]' --san 'lb.example,*.etcd.example' --backup-url s3://b/p
        cd etcd-cluster
        sed -i s/RETENTION=1h/RETENTION=2h/ a/etcd.env
        etcdutl cert issue c=fd00::3
        etcdutl cert issue app");
    assert_eq!(shell.ok("find . -name '*.key' ! -perm 600"), "");
    assert_eq!(
        shell.ok("grep -rl AGE-SECRET-KEY ."),
        "./admin/backup.key\n"
    );
    assert_eq!(
        shell.ok("echo */*ca.key"),
        "admin/ca.key admin/peer-ca.key\n"
    );
    let inherited =
        ". c/etcd.env; echo $ETCD_AUTO_COMPACTION_RETENTION $ETCD_INITIAL_CLUSTER_STATE";
    assert_eq!(shell.ok(&format!("({inherited})")), "2h existing\n");

    let verify = r#"verify() { openssl verify -x509_strict -check_ss_sig -CAfile admin/$1.crt -purpose "${@:2}"; }
        verify ca sslclient admin/root.crt users/app/app.crt ?/server.crt
        verify ca sslserver -verify_hostname lb.example ?/server.crt
        verify ca sslserver -verify_hostname x.etcd.example ?/server.crt
        verify ca sslserver -verify_hostname db.example a/server.crt
        verify ca sslserver -verify_ip fd00::2 b/server.crt
        verify peer-ca sslserver -verify_ip fd00::3 c/peer.crt
        verify peer-ca sslclient ?/peer.crt"#;
    let serials = "for file in ?/[sp]e*r.crt; do openssl x509 -noout -serial -in $file; done";
    shell.ok(verify);
    let before = shell.ok(serials);
    shell.ok("etcdutl cert renew");
    shell.ok(verify);
    assert!(shell.ok(serials).lines().all(|it| !before.contains(it)));
    for wrong in [
        "ca sslserver users/app/app.crt",
        "ca sslclient a/peer.crt",
        "peer-ca sslclient a/server.crt",
        "ca sslserver -verify_hostname db.example c/server.crt",
    ] {
        assert_refused(
            &mut shell,
            &format!("verify {wrong}"),
            "verification failed",
        );
    }
    let output = shell.ok("etcdutl cert renew app --valid-for 9000d");
    assert!(output.contains("when the CA expires"), "{output}");
}

#[test]
fn local_cluster_in_a_folder_with_odd_characters_starts_and_grows() {
    let port = Port::reserve();
    let dir = "--dir 'my $cluster'";
    let arguments = format!("m1=127.0.0.1 m2=127.0.0.2 {dir} --backup-url \"$PWD/back ups\"");
    let mut shell = start(&own::etcd(), &port, &arguments);
    follow(&mut shell, &format!("cert issue m3=127.0.0.3 {dir}"));
    assert_eq!(
        shell.ok("echo $ETCDCTL_ENDPOINTS | grep -o https | wc -l"),
        "3\n"
    );
    shell.ok("for file in my*/*/etcd.env; do (set -a; . \"$file\"; etcd --check-config); done");
}

/// The member is called root, and its certificate must still be no user's.
fn users_get_only_their_rights(shell: &mut Shell) {
    let output = follow(shell, "cert issue app");
    assert!(output.contains("\"Count\" : 0"), "{output}");
    shell.ok("etcdutl cert issue login --no-common-name");
    let put = |shell: &mut Shell, files: &str, key: &str| {
        let identity = format!("ETCDCTL_CERT={files}.crt ETCDCTL_KEY={files}.key");
        shell.run(&format!(
            "(cd etcd-cluster; {identity} etcdctl put {key} value)"
        ))
    };
    assert_eq!(put(shell, "users/app/app", "/app/key"), "OK\n");
    for files in ["users/app/app", "users/login/login", "root/server"] {
        let output = put(shell, files, "/other");
        assert!(output.contains("permission denied"), "{files}: {output}");
    }
}

fn renewal_fails_no_request(shell: &mut Shell) {
    let output = shell.ok(&format!(
        "load() {{ until [ -e stop ]; do \"$@\" > /dev/null || echo FAILED; echo >> count; done; }}
        : > count
        load {CURL} $ETCDCTL_ENDPOINTS/version & first=$!
        load etcdctl put key value & second=$!
        until [ $(wc -l < count) -ge 30 ]; do etcdutl cert renew --valid-for 1000d > /dev/null; done
        touch stop; wait $first $second"
    ));
    assert_eq!(output, "");
    shell.ok(
        "until openssl s_client -connect ${ETCDCTL_ENDPOINTS#*//} 2>&1 |
        openssl x509 -checkend $((999 * 86400)); do sleep 0.1; done",
    );
}

#[test]
fn stele_accepts_issued_and_renewed_certificates() {
    need!(shell::require("openssl"));
    need!(shell::require("curl"));
    let port = Port::reserve();
    let mut shell = start(&own::etcd(), &port, "root=localhost");
    users_get_only_their_rights(&mut shell);
    renewal_fails_no_request(&mut shell);
}

#[test]
fn etcd_accepts_issued_and_renewed_certificates() {
    need!(shell::require("openssl"));
    need!(shell::require("curl"));
    let etcd = need!(interop::etcd(Version::V37));
    let port = Port::reserve();
    let mut shell = start(&etcd, &port, "root=localhost");
    // etcd ignores the auth file.
    shell.ok("etcdctl auth apply etcd-cluster/admin/auth.yaml; etcdctl auth enable");
    users_get_only_their_rights(&mut shell);
    renewal_fails_no_request(&mut shell);

    // The gateway connects with the member's own certificate.
    let gateway = format!(
        "(. etcd-cluster/users/login/etcdctl.env; {CURL} $ETCDCTL_ENDPOINTS/v3/kv/range --no-fail -d '{{\"key\":\"AA==\"}}')"
    );
    let output = shell.ok(&gateway);
    assert!(output.contains("user name is empty"), "{output}");
}

#[test]
fn etcd_accepts_the_peer_certificates() {
    let etcd = need!(interop::etcd(Version::V37));
    // The steps wait until the cluster is healthy.
    let port = Port::reserve();
    start(&etcd, &port, "m1=127.0.0.1 m2=127.0.0.2");
}
