//! A release of the first published chart, whose archive must never change, under today's chart.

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
/// Prints what an upgrade must keep, besides the pods' specification.
const IDENTITY: &str = "kubectl get service/etcd service/etcd-members statefulset/etcd pdb/etcd secret/etcd-peer \
    -o 'jsonpath={range .items[*]}{.metadata.uid}{.spec.selector}{.spec.ports}{.data}{end}'";

fn pod_spec(runner: &Runner) -> Value {
    runner.api.get(STATEFUL_SET)["spec"]["template"]["spec"].take()
}

fn install_released_chart(runner: &Runner) {
    let class = json!({"metadata": {"name": "growing"}, "provisioner": "none", "allowVolumeExpansion": true});
    runner
        .api
        .create("/apis/storage.k8s.io/v1/storageclasses", &class);
    let archive = include_bytes!("../released-d9a31e99.tgz");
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
        // The pods get today's image, and the shutdown delay although the reused values lack it.
        let mut spec = pod_spec(&runner);
        let image = &mut spec["containers"][0]["image"];
        let (released, _) = image.as_str().unwrap().rsplit_once("-stele.").unwrap();
        *image = format!("{released}-stele.{}", env!("CARGO_PKG_VERSION")).into();
        spec["terminationGracePeriodSeconds"] = 35.into();
        spec["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 5}}});
        let load = Load::start();

        let narrow = format!("{UPGRADE} --set selectByName=true");
        let too_early = runner.shell(&narrow).err();
        assert!(too_early.contains("would lose etcd-0"), "{too_early}");
        runner.shell(UPGRADE).ok();
        retry(&runner, WAIT);
        assert_eq!(retry(&runner, IDENTITY), identity);
        assert_eq!(pod_spec(&runner), spec);

        let pods = retry(&runner, POD_IDS);
        grow_volumes(&runner);
        // The reused values lack the defaults of everything that is set here.
        let values =
            "updateStrategy=OnDelete,networkPolicy.enabled=true,serviceAccount.create=true";
        let notes = runner.shell(&format!("{narrow} --set {values}")).ok();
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
