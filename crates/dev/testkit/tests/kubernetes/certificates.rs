//! An API server on a cluster whose certificates and settings come from `etcdutl init`.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use testkit::ports::Port;
use testkit::{etcdctl, need, own};

use crate::control_plane::{ApiServer, Daemon, Tools, eventually};

/// Returns a shell in `home`, which has Stele's programs as `$ETCD`, `$CTL` and `$UTL`.
fn shell(home: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(home);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.envs([
        ("ETCD", own::etcd()),
        ("CTL", own::etcdctl()),
        ("UTL", own::etcdutl()),
    ]);
    command
}

#[test]
fn api_server_accepts_issued_and_renewed_certificates() {
    let tools = need!(Tools::install());
    let home = TempDir::with_prefix("stele-init-").unwrap();
    let run = |script: &str| etcdctl::finish(shell(home.path(), script), b"");
    let ports = [Port::reserve(), Port::reserve(), Port::reserve()];
    let [client, peer, metrics] = ports.each_ref().map(Port::number);
    run(&format!(
        r#""$UTL" init --local m1=127.0.0.1 --client-port {client} --peer-port {peer} --metrics-port {metrics}
        "$UTL" cert issue api
        "$UTL" cert renew m1
        echo '  - {{name: api, no-password: true, roles: [root]}}' >> etcd-cluster/m1/auth.yaml"#
    ))
    .ok();
    let member = r#"set -a; . etcd-cluster/m1/etcd.env; exec "$ETCD""#;
    let _member = Daemon::spawn(shell(home.path(), member), home.path().join("etcd.log"));
    eventually("the member to become healthy", || {
        let output = run(r#". etcd-cluster/admin/etcdctl.env; "$CTL" endpoint health"#);
        (output.code == 0).then_some(()).ok_or_else(|| output.err())
    });

    let folder = home.path().join("etcd-cluster/users/api");
    let flags = [("ca", "ca.crt"), ("cert", "api.crt"), ("key", "api.key")]
        .map(|(flag, file)| format!("--etcd-{flag}file={}", folder.join(file).display()));
    let urls = [format!("https://127.0.0.1:{client}")];
    let api = ApiServer::start(&tools, &urls, &flags.each_ref().map(String::as_str));
    api.kubectl(&["create", "configmap", "before"]).ok();
    run(r#""$UTL" cert renew"#).ok();
    api.kubectl(&["create", "configmap", "after"]).ok();
}
