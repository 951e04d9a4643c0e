//! The manual's first example, with authentication, through a lost quorum.

use std::fs;

use testkit::need;

use super::{
    assert_helm_test_passes, blocks, install, manual, retry, wait_for_status, wait_until_idle,
    with_ctl,
};
use crate::chart::runner::Runner;
use crate::chart::runner::network::{self, isolated};
use crate::control_plane::{Tools, eventually};

fn as_app(ordinal: usize, args: &str) -> String {
    format!(
        "kubectl get secret etcd-auth -o 'jsonpath={{.data.app-password}}' | base64 -d |
           kubectl exec -i etcd-{ordinal} -- etcdctl --user app {args}"
    )
}

/// Repeats a command while it times out, and asserts that it never succeeds.
fn assert_denied(runner: &Runner, script: &str, reason: &str) {
    eventually(reason, || {
        let output = runner.shell(script);
        assert_ne!(output.code, 0, "{script}");
        output
            .err()
            .contains(reason)
            .then_some(())
            .ok_or(output.err())
    });
}

fn assert_only_users_read_the_data(runner: &Runner) {
    for ordinal in 0..3 {
        let anonymous = format!("kubectl exec etcd-{ordinal} -- etcdctl get /app/color");
        assert_denied(runner, &anonymous, "user name is empty");
        let color = retry(runner, &as_app(ordinal, "get /app/color"));
        assert!(color.ends_with("\nblue\n"), "{color}");
    }
}

/// Installs the chart with the manual's audit log and limits, lowered to one key.
fn install_with_limits(runner: &Runner) {
    let [values] = blocks("Audit log and prefix limits", "yaml");
    let values = values.replace("max-keys: 100000", "max-keys: 1");
    fs::write(runner.api.home().join("limits.yaml"), values).unwrap();
    install(
        runner,
        "--values limits.yaml --set extraArgs={--bcrypt-cost=4}",
    );
}

fn assert_writes_are_limited_and_audited(runner: &Runner) {
    let second_key = as_app(0, "put /app/size 1");
    assert_denied(runner, &second_key, "prefix limit exceeded");
    eventually("an audit record", || {
        let has_record = runner.log(0).contains(r#""key":"/app/color""#);
        has_record.then_some(()).ok_or(String::new())
    });
}

fn assert_snapshot_reaches_the_operator(runner: &Runner) {
    let [save] = manual("Save a snapshot");
    assert!(save.contains("port-forward etcd-0 19379:2379 "), "{save}");
    network::forward_port(19379, 0, 2379);
    retry(runner, &with_ctl(&save));
    let snapshot = fs::read(runner.api.home().join("etcd.db")).unwrap();
    assert!(String::from_utf8_lossy(&snapshot).contains("/app/color"));
}

fn recover(runner: &Runner) {
    let [enter, examine, apply, leave] = manual("Recover from a lost quorum");
    runner.shell(&enter).ok();
    eventually("all pods to be in maintenance", || {
        let has_entered = |ordinal| runner.log(ordinal).contains("in maintenance mode");
        (0..3).all(has_entered).then_some(()).ok_or(String::new())
    });
    (0..3).for_each(wait_until_idle);
    let report = runner.shell(&examine).ok();
    assert!(report.contains("committed up to"), "{report}");
    let wrong_pod = runner.shell(&apply.replace("etcd-0", "etcd-1"));
    assert_ne!(wrong_pod.code, 0, "{}", wrong_pod.out());
    runner.shell(&apply).ok();
    retry(runner, &with_ctl(&leave));
}

#[test]
fn cluster_starts_with_its_users_and_recovers_from_two_lost_volumes() {
    let tools = need!(Tools::install());
    isolated(|| {
        let runner = Runner::start(&tools);
        let ctl = |script: &str| retry(&runner, &with_ctl(script));
        install_with_limits(&runner);
        retry(&runner, &as_app(0, "put /app/color blue"));
        assert_denied(&runner, &as_app(0, "put /other 1"), "permission denied");
        assert_writes_are_limited_and_audited(&runner);
        assert_only_users_read_the_data(&runner);
        assert_helm_test_passes(&runner);
        assert_snapshot_reaches_the_operator(&runner);
        let auth_status = ctl("ctl auth status");

        let lose = "kubectl delete pvc data-etcd-1 data-etcd-2 --wait=false";
        runner.shell(lose).ok();
        runner.delete_pods("etcd-1 etcd-2");
        (0..3).for_each(wait_until_idle);
        recover(&runner);
        let members = ctl("ctl member list");
        assert_eq!(members.matches(", false\n").count(), 3, "{members}");

        // The recovery does not repeat.
        runner.delete_pods("etcd-0");
        wait_for_status(0, "/readyz", 200);
        assert_eq!(ctl("ctl member list"), members);
        assert_only_users_read_the_data(&runner);
        let [apply_unchanged] = manual("Change users");
        ctl(&apply_unchanged);
        assert_eq!(ctl("ctl auth status"), auth_status);
        assert_eq!(runner.restarts(), 0);
    });
}
