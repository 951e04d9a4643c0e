//! The procedures of `docs/operating/helm.md`, with their commands as printed, on running pods.

mod recovery;
mod upgrade;

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use testkit::checked::{CheckedLoad, Config, Report};
use testkit::s3::{self, S3Server};
use testkit::{Server, Version, cache, interop, need, own, web};
use tokio::runtime::Runtime;

use super::monitoring;
use super::runner::network::{self, isolated};
use super::runner::{Runner, pod_name};
use crate::control_plane::{Tools, eventually};

/// Overrides the Secret of the manual's installation, for clients that do not log in.
const WITHOUT_AUTH: &str = "--set auth.secretName=";
/// Admits clients without any credentials.
const OPEN: &str = "--set auth.secretName=,tls.client.enabled=false";

/// What the manual's scale-down prints if the member list is not the expected one.
const NOT_SCALED: &str = "Not scaled down";

fn is_long() -> bool {
    std::env::var_os("STELE_LONG").is_some()
}

/// Returns the `sh` blocks in a section of the manual.
fn manual<const N: usize>(heading: &str) -> [String; N] {
    blocks(heading, "sh")
}

fn blocks<const N: usize>(heading: &str, language: &str) -> [String; N] {
    let page = fs::read_to_string(cache::workspace().join("docs/operating/helm.md")).unwrap();
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = rest.split("\n## ").next().unwrap();
    let fence = format!("```{language}\n");
    let blocks = section.split(fence.as_str()).skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap().to_owned());
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Repeats commands until they succeed, and returns their output. On a busy machine, any request
/// can time out.
fn retry(runner: &Runner, script: &str) -> String {
    eventually(script, || {
        let output = runner.shell(script);
        (output.code == 0).then(|| output.out()).ok_or(output.err())
    })
}

fn etcdctl(runner: &Runner, ordinal: usize, args: &str) -> String {
    let pod = pod_name(ordinal);
    retry(runner, &format!("kubectl exec {pod} -- etcdctl {args}"))
}

/// Prepends the manual's definition of `ctl`, which also works while authentication is off.
fn with_ctl(script: &str) -> String {
    let [_, _, login, _] = manual("Install");
    login + script
}

/// Installs the chart as the manual does, and returns Helm's output.
fn install(runner: &Runner, flags: &str) -> String {
    let [secret, install, _, check] = manual("Install");
    runner.shell(&secret).ok();
    let output = runner.shell(&format!("{} {flags}", install.trim())).ok();
    retry(runner, &with_ctl(&check));
    output
}

/// Returns the name of the pod that runs a check of `helm test`.
fn test_pod(runner: &Runner, check: &str) -> String {
    let find = format!("helm get hooks etcd | grep -o 'etcd-test-{check}-.*'");
    retry(runner, &find).trim().to_owned()
}

/// Runs `helm test`, and asserts that both of its pods have checked three members.
fn assert_helm_test_passes(runner: &Runner) {
    let [test] = manual("Check the cluster");
    retry(runner, &test);
    let first = test_pod(runner, "pods");
    let second = test_pod(runner, "members");
    for pod in [&first, &second] {
        let log = runner.shell(&format!("kubectl logs {pod}")).ok();
        assert_eq!(log.matches(" is healthy: ").count(), 3, "{log}");
    }
    // A later run that stops at the first pod must find no log of the second.
    let remaining = retry(runner, "kubectl get pods --output name");
    assert!(!remaining.contains(&second), "{remaining}");
}

/// Runs `helm test`, and asserts that it fails because of the pod with this ordinal.
fn assert_helm_test_fails(runner: &Runner, ordinal: usize) {
    let [test] = manual("Check the cluster");
    let pod = pod_name(ordinal);
    let verdict = format!("{pod}.etcd-members.default.svc.cluster.local:2379 is unhealthy");
    let read_log = format!("kubectl logs {}", test_pod(runner, "pods"));
    eventually(&verdict, || {
        let output = runner.shell(&test);
        assert_ne!(output.code, 0, "{}", output.out());
        let log = runner.shell(&read_log).out();
        log.contains(&verdict).then_some(()).ok_or(output.err())
    });
}

/// Returns the ID of each member by its name, or an error if one is not a started voter.
fn voters(runner: &Runner, ordinal: usize) -> Result<BTreeMap<String, String>, String> {
    let list = etcdctl(runner, ordinal, "member list");
    let voter = |line: &str| match line.split(", ").collect::<Vec<_>>()[..] {
        [id, "started", name, _, _, "false"] => Ok((name.to_owned(), id.to_owned())),
        _ => Err(list.clone()),
    };
    list.lines().map(voter).collect()
}

/// Waits until exactly the first `count` pods are the members, and returns their IDs.
fn wait_for_voters(runner: &Runner, count: usize) -> Vec<String> {
    eventually("all pods to be voters", || {
        let voters = voters(runner, 0)?;
        if !voters.keys().cloned().eq((0..count).map(pod_name)) {
            return Err(format!("{voters:?}"));
        }
        Ok(voters.into_values().collect())
    })
}

/// Waits until a pod responds to `path` on its probe port with this status.
fn wait_for_status(ordinal: usize, path: &str, status: u16) {
    let endpoint = format!("{}:2381", network::address(ordinal));
    eventually(
        &format!("{status} from {endpoint}{path}"),
        || match web::try_send(&endpoint, "GET", path, &[]) {
            Ok(response) if response.status == status => Ok(()),
            other => Err(format!("{:?}", other.map(|response| response.text()))),
        },
    );
}

/// Waits until a pod is alive but unready.
fn wait_until_idle(ordinal: usize) {
    wait_for_status(ordinal, "/livez", 200);
    wait_for_status(ordinal, "/readyz", 503);
}

/// A checked load on the first three pods.
struct Load {
    load: CheckedLoad,
    runtime: Runtime,
}

impl Load {
    fn start() -> Self {
        let url = |ordinal| format!("http://{}:2379", network::address(ordinal));
        let config = Config {
            pause: Duration::from_millis(200),
            ..Config::default()
        };
        let runtime = Runtime::new().unwrap();
        let load = runtime.block_on(CheckedLoad::start_on((0..3).map(url).collect(), config));
        Self { load, runtime }
    }

    fn advance(&self) {
        self.runtime.block_on(self.load.wait_for_responses(120));
    }

    fn stop(self) -> Report {
        self.advance();
        self.runtime.block_on(self.load.stop())
    }
}

/// Changes the number of replicas, and returns the members' IDs.
fn scale(runner: &Runner, from: usize, to: usize) -> Vec<String> {
    let [up] = manual("Scale up");
    let [remove, down] = manual("Scale down");
    let replicas = format!("replicas={to}");
    let staying: Vec<String> = (0..to).map(pod_name).collect();
    let down = down.replace("etcd-0 etcd-1 etcd-2", &staying.join(" "));
    let down = down.replace("replicas=3", &replicas);
    let remove = with_ctl(&remove);
    let down = with_ctl(&down);
    for ordinal in (to..from).rev() {
        let too_early = retry(runner, &down);
        assert!(too_early.contains(NOT_SCALED), "{too_early}");
        let pod = pod_name(ordinal);
        eventually("the removal of a member", || {
            let output = runner.shell(&remove.replace("etcd-4", &pod));
            let is_member = voters(runner, 0)?.contains_key(&pod);
            (!is_member).then_some(()).ok_or(output.err())
        });
        wait_until_idle(ordinal);
    }
    if to < from {
        assert_helm_test_fails(runner, to);
        let output = retry(runner, &down);
        assert!(!output.contains(NOT_SCALED), "{output}");
    } else {
        retry(runner, &up.replace("replicas=5", &replicas));
    }
    wait_for_voters(runner, to)
}

/// Scales onto the volumes of removed members, down without removing members, and to one member.
fn scale_in_unusual_ways(runner: &Runner, earlier: &[String]) {
    let members = scale(runner, 3, 5);
    assert!(members[3..].iter().all(|id| !earlier.contains(id)));

    let mistake = "helm upgrade etcd packaging/helm/stele --reuse-values --set replicas=2";
    runner.shell(mistake).ok();
    wait_until_idle(0);
    assert_eq!(scale(runner, 2, 5), members);

    assert_eq!(scale(runner, 5, 1), members[..1]);
    scale(runner, 1, 3);
}

#[test]
fn cluster_installs_restarts_and_scales() {
    let tools = need!(Tools::install());
    isolated(|| {
        let runner = Runner::start(&tools);
        let notes = install(&runner, OPEN);
        let commands = notes.lines().filter(|line| line.starts_with("  kubectl "));
        let outputs: Vec<String> = commands.map(|line| retry(&runner, line)).collect();
        assert!(outputs.concat().contains("IS LEADER"), "{notes}");
        let founders = wait_for_voters(&runner, 3);
        assert_helm_test_passes(&runner);
        let load = Load::start();
        load.advance();
        let endpoint = format!("{}:2381", network::address(0));
        monitoring::assert_metrics_exist(&web::get(&endpoint, "/metrics").text());

        let [restart] = manual("Upgrade and restart");
        runner.shell(&restart).ok();
        let five = scale(&runner, 3, 5);
        assert_eq!(scale(&runner, 5, 3), founders);
        load.stop().assert_valid();
        if is_long() {
            scale_in_unusual_ways(&runner, &five);
        }
        assert_eq!(runner.restarts(), 0);
    });
}

#[test]
fn failed_installation_is_repaired_by_deleting_pods() {
    if !is_long() {
        return;
    }
    let tools = need!(Tools::install());
    isolated(|| {
        let runner = Runner::start(&tools);
        let [secret, install, _, check] = manual("Install");
        runner.shell(&secret).ok();
        let broken = format!("{} --set extraArgs={{--no-such-flag}}", install.trim());
        runner.shell(&broken).ok();
        eventually("a container to exit", || {
            (runner.restarts() > 0).then_some(()).ok_or(String::new())
        });
        runner.shell(&install.replace("install", "upgrade")).ok();
        wait_until_idle(2);
        runner.delete_pods("etcd-0 etcd-1");
        retry(&runner, &with_ctl(&check));
    });
}

/// Calls `lose`, and waits until the pod is a voter with a new ID.
fn assert_replaces_itself(runner: &Runner, ordinal: usize, lose: impl FnOnce()) {
    let pod = pod_name(ordinal);
    let old = wait_for_voters(runner, 3);
    let start = Instant::now();
    lose();
    eventually("a voter with a new ID", || {
        let voters = voters(runner, (ordinal + 1) % 3)?;
        let is_new = voters.get(&pod).is_some_and(|id| !old.contains(id));
        is_new.then_some(()).ok_or(format!("{voters:?}"))
    });
    println!("{pod} was a voter again after {:.1?}", start.elapsed());
    wait_for_status(ordinal, "/readyz", 200);
}

#[test]
fn members_recover_from_lost_and_outdated_volumes() {
    let tools = need!(Tools::install());
    isolated(|| {
        let runner = Runner::start(&tools);
        install(&runner, OPEN);
        let load = Load::start();
        let [replace] = manual("Replace a volume");
        assert_replaces_itself(&runner, 1, || drop(runner.shell(&replace).ok()));
        let wipes = [0, 2].repeat(if is_long() { 5 } else { 1 });
        for &ordinal in &wipes {
            load.advance();
            let wipe = || runner.crash(ordinal, |data| fs::remove_dir_all(data).unwrap());
            assert_replaces_itself(&runner, ordinal, wipe);
        }

        let members = wait_for_voters(&runner, 3);
        let copy = runner.api.home().join("old-copy");
        runner.crash(1, |data| {
            let mut command = Command::new("cp");
            command.args(["-a", "--sparse=always"]).arg(data).arg(&copy);
            assert!(command.status().unwrap().success());
        });
        wait_for_status(1, "/readyz", 200);
        load.advance();
        runner.crash(1, |data| {
            fs::remove_dir_all(data).unwrap();
            fs::rename(&copy, data).unwrap();
            // Until a leader reveals the loss, the member could help to elect one that lacks
            // acknowledged writes. After this write, both others have them all.
            etcdctl(&runner, 0, "put barrier 1");
        });
        wait_for_status(1, "/readyz", 200);
        let mut report = load.stop();
        // Until it has caught up, such a pod holds less than it served before. Only linearizable
        // reads must hide that.
        report.violations.retain(|violation| {
            !(violation.contains("went back") && violation.contains("serializable: true"))
        });
        report.assert_valid();
        assert_eq!(wait_for_voters(&runner, 3), members);
        assert_eq!(runner.restarts(), wipes.len() + 2);
    });
}

/// Starts a bucket for the pods, and writes the files that the manual's commands read.
fn provide_backup_store(runner: &Runner) -> S3Server {
    let server = S3Server::minio().unwrap();
    let mut variables: BTreeMap<_, _> = server.environment().into_iter().collect();
    let url = format!("http://{}:9000", network::HOST);
    let loopback = variables.insert("AWS_ENDPOINT_URL".to_owned(), url);
    network::expose(9000, loopback.unwrap().trim_start_matches("http://"));
    let line = |(name, value)| format!("{name}={value}\n");
    let lines: Vec<String> = variables.iter().map(line).collect();

    let key = include_str!("../../../backup-format-1/test.key");
    let public = key.split_whitespace().find(|word| word.starts_with("age1"));
    let home = runner.api.home();
    fs::write(home.join("s3.env"), lines.concat()).unwrap();
    fs::write(home.join("backup.key"), key).unwrap();
    fs::write(home.join("backup.pub"), public.unwrap()).unwrap();
    server
}

#[test]
fn cluster_with_client_tls_is_restored_from_its_backup() {
    let tools = need!(Tools::install());
    need!(s3::tool("minio", "minio"));
    isolated(|| {
        let runner = Runner::start(&tools);
        let _store = provide_backup_store(&runner);
        // Without users, the chart demands client certificates.
        install(&runner, WITHOUT_AUTH);
        let [back_up] = manual("Back up");
        runner.shell(&back_up).ok();
        assert_helm_test_passes(&runner);
        etcdctl(&runner, 1, "put color blue");
        etcdctl(&runner, 1, "backup now");

        let [reinstall, restore] = manual("Restore from a backup");
        runner.shell(&reinstall).ok();
        (0..3).for_each(wait_until_idle);
        eventually("the advice to restore", || {
            let log = runner.log(0);
            let has_advice = log.contains("etcdutl backup restore");
            has_advice.then_some(()).ok_or(String::new())
        });
        runner.shell(&restore).ok();
        wait_for_voters(&runner, 3);
        assert_eq!(etcdctl(&runner, 2, "get color"), "color\nblue\n");
        etcdctl(&runner, 2, "backup now");
        assert_eq!(runner.restarts(), 0);

        // Applications connect with the generated Secret.
        let application = format!(
            r#"for file in ca.crt tls.crt tls.key; do
                 kubectl get secret etcd-client -o "jsonpath={{.data.${{file/./\\.}}}}" | base64 -d > app-$file
               done
               nsenter --net=/run/netns/{} '{}' --cacert app-ca.crt --cert app-tls.crt --key app-tls.key get color"#,
            network::namespace(0),
            own::etcdctl().display(),
        );
        assert_eq!(retry(&runner, &application), "color\nblue\n");
    });
}

#[test]
fn data_and_users_move_from_an_etcd_with_a_root_password() {
    let tools = need!(Tools::install());
    let etcd = need!(interop::etcd(Version::V35));
    isolated(|| {
        let runner = Runner::start(&tools);
        let old = Server::builder(etcd)
            .arg("--bcrypt-cost=4")
            .start()
            .unwrap();
        let ctl = old.etcdctl(own::etcdctl());
        for args in [
            "put color blue",
            "user add root:sesame",
            "user grant-role root root",
            "auth enable",
        ] {
            ctl.run(
                args.split(' ')
                    .chain(["--dial-timeout=60s", "--command-timeout=60s"]),
            )
            .ok();
        }
        network::expose(2379, &old.endpoint());
        runner.name_host("old-etcd");
        let secret =
            "kubectl create secret generic old-etcd --from-literal etcd-root-password=sesame";
        runner.shell(secret).ok();

        let [install, save, restore] = manual("Move from Bitnami's chart");
        // Also run the values that no other test runs.
        let resources = json!({"requests": {"storage": "1Gi"}});
        let spec = json!({"accessModes": ["ReadWriteMany"], "resources": resources});
        let claim = json!({"metadata": {"name": "backups"}, "spec": spec});
        let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
        runner.api.create(claims, &claim);
        let values = "tls.client.enabled=true,tls.client.clientCertAuth=false,console.enabled=true,\
            backup.url=file:///backups,backup.claimName=backups,backup.encryptionRecipients={none},\
            test.passwordSecret=old-etcd,test.passwordKey=etcd-root-password";
        let install = format!("{} --set {values}", install.trim());
        runner.shell(&install).ok();
        (0..3).for_each(wait_until_idle);
        retry(&runner, &save);
        runner.shell(&restore).ok();
        let color = etcdctl(&runner, 2, "--user root:sesame get color");
        assert_eq!(color, "color\nblue\n");
        let status = etcdctl(&runner, 2, "--user root:sesame auth status");
        assert!(status.contains("Authentication Status: true"), "{status}");
        etcdctl(&runner, 2, "--user root:sesame backup now");
        assert_helm_test_passes(&runner);
        assert_eq!(runner.restarts(), 0);
    });
}
