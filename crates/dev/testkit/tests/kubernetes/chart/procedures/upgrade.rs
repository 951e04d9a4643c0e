//! The upgrade from the chart of the last Stele release.

use std::fs;

use serde_json::{Value, json};
use testkit::need;

use super::{Load, assert_helm_test_passes, manual, retry, wait_for_voters};
use crate::chart::IMAGE;
use crate::chart::runner::Runner;
use crate::chart::runner::network::isolated;
use crate::control_plane::Tools;

const UPGRADE: &str = "helm upgrade etcd packaging/helm/stele --reuse-values";
const WAIT: &str = "kubectl rollout status statefulset/etcd";
const POD_IDS: &str = "kubectl get pods -o 'jsonpath={.items[*].metadata.uid}'";
const STATEFUL_SET: &str = "/apis/apps/v1/namespaces/default/statefulsets/etcd";
/// Prints what an upgrade must keep, besides the pods' containers and volumes.
const IDENTITY: &str = "kubectl get service/etcd service/etcd-members statefulset/etcd pdb/etcd secret/etcd-peer \
    -o 'jsonpath={range .items[*]}{.metadata.uid}{.spec.clusterIP}{.spec.ports}{.data}{end}'";

fn pod_template(runner: &Runner) -> Value {
    runner.api.get(STATEFUL_SET)["spec"]["template"].take()
}

/// The services change before the pods restart, so they must still select the running ones.
fn assert_services_select(runner: &Runner, pod: &Value) {
    for name in ["etcd", "etcd-members"] {
        let path = format!("/api/v1/namespaces/default/services/{name}");
        let service = runner.api.get(&path);
        for (label, value) in service["spec"]["selector"].as_object().unwrap() {
            assert_eq!(pod["metadata"]["labels"][label], *value, "{name}");
        }
    }
}

fn install_released_chart(runner: &Runner) {
    let class = json!({"metadata": {"name": "growing"}, "provisioner": "none", "allowVolumeExpansion": true});
    runner
        .api
        .create("/apis/storage.k8s.io/v1/storageclasses", &class);
    let archive = include_bytes!("../released-0.1.2.tgz");
    fs::write(runner.api.home().join("old.tgz"), archive).unwrap();
    let values = "persistence.storageClass=growing,serviceAccountName=mine,podLabels.team=storage";
    runner
        .shell(&format!("helm install etcd old.tgz {IMAGE} --set {values}"))
        .ok();
    retry(runner, WAIT);
}

fn grow_volumes(runner: &Runner) {
    let bind = r#"kubectl patch pvc data-etcd-{0,1,2} --subresource status -p '{"status":{"phase":"Bound"}}'"#;
    retry(runner, bind);
    let [grow] = manual("Grow the volumes");
    runner.shell(&grow).ok();
    retry(runner, WAIT);
    let sizes = "kubectl get pvc,statefulset -o 'jsonpath={..requests.storage}'";
    assert_eq!(retry(runner, sizes), ["16Gi"; 4].join(" "));
}

#[test]
fn released_chart_upgrades_in_place_and_grows_its_volumes() {
    let tools = need!(Tools::install());
    isolated(|| {
        let runner = Runner::start(&tools);
        install_released_chart(&runner);
        let members = wait_for_voters(&runner, 3);
        let identity = retry(&runner, IDENTITY);
        // The pods get today's image.
        let mut pod = pod_template(&runner);
        let image = &mut pod["spec"]["containers"][0]["image"];
        let (released, _) = image.as_str().unwrap().rsplit_once("-stele.").unwrap();
        *image = format!("{released}-stele.{}", env!("CARGO_PKG_VERSION")).into();
        let load = Load::start();

        runner.shell(UPGRADE).ok();
        assert_services_select(&runner, &pod);
        retry(&runner, WAIT);
        assert_eq!(retry(&runner, IDENTITY), identity);
        let upgraded = pod_template(&runner);
        for field in ["containers", "volumes", "securityContext"] {
            assert_eq!(upgraded["spec"][field], pod["spec"][field]);
        }

        let pods = retry(&runner, POD_IDS);
        grow_volumes(&runner);
        let values =
            "updateStrategy=OnDelete,networkPolicy.enabled=true,serviceAccount.create=true";
        let notes = runner.shell(&format!("{UPGRADE} --set {values}")).ok();
        for command in notes.lines().filter(|line| line.starts_with("  kubectl ")) {
            retry(&runner, command);
        }
        retry(
            &runner,
            "kubectl get serviceaccount/mine networkpolicy/etcd",
        );
        load.stop().assert_valid();
        assert_eq!(retry(&runner, POD_IDS), pods);
        assert_eq!(wait_for_voters(&runner, 3), members);
        assert_helm_test_passes(&runner);
        assert_eq!(runner.restarts(), 0);
    });
}
