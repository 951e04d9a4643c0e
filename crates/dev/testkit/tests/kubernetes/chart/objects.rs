//! The chart's objects on a real API server, without running pods.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use testkit::{Output, Server, need, own};

use super::{IMAGE, chart, enforce_restricted_pods, helm, items, text};
use crate::control_plane::{ApiServer, Tools, eventually};

struct Namespace {
    tools: Tools,
    api: ApiServer,
}

impl Namespace {
    /// Installs or upgrades a release.
    fn apply(&self, release: &str, values: &Value) -> Output {
        let args = ["upgrade", "--install", "--reset-values", release, IMAGE];
        helm(&self.tools, self.api.home(), &args, values)
    }

    /// Runs a `helm` command that does not name the chart, and returns its output.
    fn helm(&self, args: &[&str]) -> String {
        let mut command = self.tools.command("helm", self.api.home());
        command.env("KUBECONFIG", self.api.kubeconfig()).args(args);
        testkit::etcdctl::finish(command, &[]).ok()
    }

    fn get(&self, group: &str, path: &str) -> Value {
        self.api.get(&format!("/{group}/namespaces/default/{path}"))
    }

    /// Returns the data of the TLS Secrets of a release, by name.
    fn secrets(&self, release: &str) -> BTreeMap<String, Value> {
        let path = format!("secrets?labelSelector=app.kubernetes.io/instance={release}");
        let entry = |secret: &Value| {
            let name = text(&secret["metadata"]["name"]);
            (name.to_owned(), secret["data"].clone())
        };
        let list = self.get("api/v1", &path);
        items(&list["items"]).iter().map(entry).collect()
    }

    /// Asserts that admission accepts the pod of a StatefulSet, and returns its specification.
    fn admitted_pod(&self, name: &str) -> Value {
        let set = self.get("apis/apps/v1", &format!("statefulsets/{name}"));
        let mut pod = set["spec"]["template"].clone();
        pod["metadata"]["name"] = format!("{name}-0").into();
        let mut volumes = items(&pod["spec"]["volumes"]).to_vec();
        volumes.push(json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}}));
        pod["spec"]["volumes"] = volumes.into();
        let path = "/api/v1/namespaces/default/pods?dryRun=All";
        let response = self.api.send("POST", path, &pod);
        assert_eq!(response.status, 201, "{}", response.text());

        // Show that the level is enforced.
        let mut privileged = pod.clone();
        privileged["spec"]["securityContext"]["runAsNonRoot"] = false.into();
        eventually("the rejection of a root pod", || {
            let response = self.api.send("POST", path, &privileged);
            (response.status == 403)
                .then_some(())
                .ok_or(response.text())
        });
        pod["spec"].take()
    }

    /// Asserts that admission accepts the pods of `helm test`, and returns them.
    fn admitted_test_pods(&self, release: &str) -> Vec<Value> {
        let hooks = self.helm(&["get", "hooks", release]);
        let create = ["create", "--dry-run=server", "--filename=-", "-ojson"];
        let pods = self.api.kubectl_with_input(&create, &hooks).ok();
        let pods = serde_json::Deserializer::from_str(&pods).into_iter::<Value>();
        pods.map(Result::unwrap).collect()
    }

    /// Defines a custom resource that accepts any content.
    fn define(&self, group: &str, kind: &str) {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = json!({
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": [
                    {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}},
                ],
            },
        });
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        self.api.create(definitions, &definition);
        eventually("the discovery of a custom resource", || {
            let found = self.api.kubectl(&["api-resources", "--api-group", group]);
            found.out().contains(kind).then_some(()).ok_or(found.err())
        });
    }
}

fn without_tls() -> Value {
    json!({"peer": {"enabled": false}, "client": {"enabled": false}})
}

fn selects(selector: &Value, labels: &Value) -> bool {
    let mut required = selector.as_object().unwrap().iter();
    required.all(|(key, value)| labels[key] == *value)
}

/// The steps share an API server, because its start takes most of the time.
#[test]
fn api_server_accepts_installations_and_upgrades() {
    let tools = need!(Tools::install());
    let storage = Server::fresh(own::etcd());
    let api = ApiServer::start(&tools, &[storage.url()], &[]);
    enforce_restricted_pods(&api);
    let namespace = Namespace { tools, api };
    generated_certificates_survive(&namespace);
    peer_urls_cannot_change(&namespace);
    upgrade_switches_the_client_port_only_on_request(&namespace);
    only_a_new_release_needs_backup_recipients(&namespace);
    smallest_release_has_no_certificates(&namespace);
    every_value_takes_effect(&namespace);
    test_pods_run_like_members_but_are_not_selected(&namespace);
    aliases_select_only_their_own_pods(&namespace);
    network_policy_admits_the_given_sources(&namespace);
    rendered_objects_can_be_applied_after_a_change_of_values(&namespace);
    running_release_keeps_its_user_on_openshift(&namespace);
}

fn generated_certificates_survive(namespace: &Namespace) {
    let mut values = json!({"tls": {"client": {"enabled": true}}});
    namespace.apply("etcd", &values).ok();
    namespace.admitted_pod("etcd");
    let first = namespace.secrets("etcd");
    assert_eq!(first.len(), 5, "{:?}", first.keys());
    assert_ne!(first["etcd-peer"]["ca.crt"], first["etcd-server"]["ca.crt"]);

    values["replicas"] = 5.into();
    namespace.apply("etcd", &values).ok();
    assert_eq!(namespace.secrets("etcd"), first);

    namespace.helm(&["uninstall", "etcd"]);
    namespace.apply("etcd", &values).ok();
    assert_eq!(namespace.secrets("etcd"), first);

    // A new name or a deletion reissues only that certificate, from the same CA.
    values["tls"]["client"]["extraDnsNames"] = json!(["etcd.example.com"]);
    namespace
        .api
        .kubectl(&["delete", "secret", "etcd-peer"])
        .ok();
    namespace.apply("etcd", &values).ok();
    let last = namespace.secrets("etcd");
    for (name, data) in &first {
        let is_reissued = name == "etcd-peer" || name == "etcd-server";
        assert_eq!(last[name] != *data, is_reissued, "{name}");
        assert_eq!(last[name]["ca.crt"], data["ca.crt"], "{name}");
    }
}

fn peer_urls_cannot_change(namespace: &Namespace) {
    for values in [
        json!({"tls": without_tls()}),
        json!({"clusterDomain": "other.test"}),
    ] {
        let error = namespace.apply("etcd", &values).err();
        assert!(error.contains("cannot change"), "{error}");
    }
}

fn upgrade_switches_the_client_port_only_on_request(namespace: &Namespace) {
    let is_closed_after = |values: Value| {
        let notes = namespace.apply("port", &values).ok();
        let set = namespace.get("apis/apps/v1", "statefulsets/port-stele");
        let is_closed = set["spec"].to_string().contains("\"--client-cert-auth\"");
        assert_eq!(notes.contains("has full access"), !is_closed, "{notes}");
        is_closed
    };
    let client = |tls: Value| json!({"tls": {"client": tls}});
    assert!(is_closed_after(json!({})));
    assert!(is_closed_after(json!({"auth": {"secretName": "users"}})));
    assert!(!is_closed_after(client(json!({"enabled": false}))));
    assert!(!is_closed_after(json!({})));

    let anonymous = json!({"enabled": true, "clientCertAuth": false});
    assert!(!is_closed_after(client(anonymous)));
    let error = namespace.apply("port", &json!({})).err();
    assert!(error.contains("without a certificate"), "{error}");

    let own_secret = client(json!({"enabled": true, "secretName": "own"}));
    let users = json!({"auth": {"secretName": "users"}, "tls": {"client": {"enabled": false}}});
    for (values, lost) in [
        (own_secret, "keep tls.client.secretName"),
        (users, "keep auth.secretName"),
    ] {
        namespace.apply("port", &values).ok();
        let error = namespace.apply("port", &json!({})).err();
        assert!(error.contains(lost), "{error}");
    }
}

fn only_a_new_release_needs_backup_recipients(namespace: &Namespace) {
    let values = json!({"tls": without_tls(), "backup": {"url": "s3://b"}});
    let error = namespace.apply("keys", &values).err();
    assert!(
        error.contains("needs backup.encryptionRecipients"),
        "{error}"
    );
    namespace.apply("keys", &json!({"tls": without_tls()})).ok();
    namespace.apply("keys", &values).ok();
}

fn smallest_release_has_no_certificates(namespace: &Namespace) {
    let values = json!({
        "replicas": 1,
        "tls": without_tls(),
        "podSecurityContext": {"runAsUser": null, "runAsGroup": null, "fsGroup": null},
    });
    // The longest release name that Helm allows.
    let release = "a".repeat(53);
    namespace.apply(&release, &values).ok();
    let pod = namespace.admitted_pod(&release[..52]);
    assert_eq!(pod["securityContext"]["runAsUser"], Value::Null);
    assert!(namespace.secrets(&release).is_empty());
}

fn every_value_takes_effect(namespace: &Namespace) {
    namespace.define("cert-manager.io", "Certificate");
    namespace.define("monitoring.coreos.com", "PodMonitor");
    namespace.define("monitoring.coreos.com", "PrometheusRule");
    let zone = json!({"key": "topology.kubernetes.io/zone", "operator": "Exists"});
    let values = json!({
        "imagePullSecrets": [{"name": "pull-secret"}],
        "persistence": {"size": "20Gi", "storageClass": "fast"},
        "tls": {
            "peer": {"issuerRef": {"name": "peers", "kind": "ClusterIssuer"}},
            "client": {"enabled": true, "secretName": "own-tls", "clientCertAuth": false},
        },
        "backup": {
            "url": "file:///backups", "claimName": "shared-claim", "retention": 0, "encryptionRecipients": ["none"],
        },
        "compaction": {"mode": "revision", "retention": 1000000},
        "autoDefrag": false,
        "auditLog": {"enabled": true, "reads": true, "excludeUsers": ["a", "b"]},
        "prefixLimits": {"mode": "report", "limits": [{"prefix": "", "max-keys": 20000000}]},
        "console": {"enabled": true, "edit": true},
        "monitoring": {
            "podMonitor": true, "prometheusRule": true, "dashboard": true, "labels": {"release": "prometheus"},
        },
        "extraArgs": ["--log-level=warn"],
        "extraEnv": [{"name": "EXTRA_VARIABLE", "value": "1"}],
        "extraVolumes": [{"name": "extra", "configMap": {"name": "extra-files"}}],
        "extraVolumeMounts": [{"name": "extra", "mountPath": "/extra"}],
        "nodeSpread": "required",
        "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]},
        },
        "nodeSelector": {"disk": "local-ssd"},
        "tolerations": [{"key": "dedicated-node", "operator": "Exists"}],
        "priorityClassName": "system-cluster-critical",
        "podAnnotations": {"note": "text", "sidecar": "yes"},
        "test": {"user": "app", "podAnnotations": {"sidecar": "no"}, "podLabels": {"job": "check"}},
        "podLabels": {"team": "storage"},
        "serviceAccountName": "backup-writer",
        "serviceAccount": {"create": true, "annotations": {"role": "backups"}},
        "auth": {"secretName": "users", "passwordSecrets": ["app.login"]},
    });
    namespace.apply("full", &values).ok();
    assert!(namespace.secrets("full").is_empty());
    let pod = namespace.admitted_pod("full-stele").to_string();
    let expected = "pull-secret own-tls full-stele-peer shared-claim --backup-url=file:///backups \
        --backup-retention=0 --auto-compaction-retention=1000000 --enable-console-edit --log-level=warn \
        EXTRA_VARIABLE extra-files /extra nodeAffinity local-ssd dedicated-node system-cluster-critical backup-writer \
        users app.login /etc/etcd/passwords/app.login --audit-log=stdout --audit-log-reads \
        --audit-log-exclude-users=a,b full-stele-prefix-limits";
    for word in expected.split(' ') {
        assert!(pod.contains(&format!("\"{word}\"")), "{word} in {pod}");
    }
    for word in ["--auto-defrag", "--client-cert-auth", "preferredDuring"] {
        assert!(!pod.contains(word), "{word} in {pod}");
    }

    let limits = namespace.get("api/v1", "configmaps/full-stele-prefix-limits");
    let file = "limits:\n- max-keys: 20000000\n  prefix: \"\"\nmode: report";
    assert_eq!(text(&limits["data"]["limits.yaml"]).trim_end(), file);
    let account = namespace.get("api/v1", "serviceaccounts/backup-writer");
    assert_eq!(account["metadata"]["annotations"]["role"], "backups");
    let certificate = namespace.get("apis/cert-manager.io/v1", "certificates/full-stele-peer");
    let names = json!(["*.full-stele-members.default.svc.cluster.local"]);
    assert_eq!(certificate["spec"]["dnsNames"], names);
    let rules = namespace.get(
        "apis/monitoring.coreos.com/v1",
        "prometheusrules/full-stele",
    );
    assert_eq!(rules["metadata"]["labels"]["release"], "prometheus");
    let rules = items(&rules["spec"]["groups"][0]["rules"]);
    assert!(!rules.is_empty());
    for rule in rules {
        let query = text(&rule["expr"]);
        assert!(query.contains("{job=\"default/full-stele\"}"), "{query}");
    }
    let dashboard = namespace.get("api/v1", "configmaps/full-stele-dashboard");
    serde_json::from_str::<Value>(text(&dashboard["data"]["stele.json"])).unwrap();
}

/// Uses the release of [`every_value_takes_effect`].
fn test_pods_run_like_members_but_are_not_selected(namespace: &Namespace) {
    let pods = namespace.admitted_test_pods("full");
    assert_eq!(pods.len(), 2);
    let set = namespace.get("apis/apps/v1", "statefulsets/full-stele")["spec"].take();
    let spread = &set["template"]["spec"]["affinity"]["podAntiAffinity"];
    let spread = &spread["requiredDuringSchedulingIgnoredDuringExecution"][0];
    let budget = namespace.get("apis/policy/v1", "poddisruptionbudgets/full-stele");
    let selectors = [
        &set["selector"]["matchLabels"],
        &spread["labelSelector"]["matchLabels"],
        &budget["spec"]["selector"]["matchLabels"],
    ];
    let services = ["services/full-stele", "services/full-stele-members"]
        .map(|path| namespace.get("api/v1", path)["spec"]["selector"].take());
    for pod in &pods {
        let metadata = &pod["metadata"];
        for selector in selectors.into_iter().chain(&services) {
            assert!(!selects(selector, &metadata["labels"]), "{selector}");
        }
        let labels = &metadata["labels"];
        let annotations = &metadata["annotations"];
        assert_eq!([&labels["team"], &labels["job"]], ["storage", "check"]);
        assert_eq!(
            [&annotations["note"], &annotations["sidecar"]],
            ["text", "no"]
        );
        let spec = pod["spec"].to_string();
        let expected = "pull-secret own-tls nodeAffinity local-ssd dedicated-node backup-writer \
            --user=app users app-password";
        for word in expected.split(' ') {
            assert!(spec.contains(&format!("\"{word}\"")), "{word} in {spec}");
        }
    }
}

fn install_two_aliases(namespace: &Namespace) {
    let parent = namespace.api.home().join("parent");
    fs::create_dir_all(parent.join("charts")).unwrap();
    std::os::unix::fs::symlink(chart(), parent.join("charts/stele")).unwrap();
    let aliases = ["a", "b"].map(|alias| json!({"name": "stele", "version": "*", "alias": alias}));
    let metadata =
        json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": aliases});
    fs::write(parent.join("Chart.yaml"), metadata.to_string()).unwrap();
    let values = |name| {
        json!({
            "image": {"repository": "etcd"},
            "fullnameOverride": name,
            "tls": without_tls(),
            "networkPolicy": {"enabled": true},
            "monitoring": {"podMonitor": true},
        })
    };
    let values = json!({"a": values("a"), "b": values("b")});
    fs::write(parent.join("values.yaml"), values.to_string()).unwrap();
    namespace.helm(&["install", "parent", parent.to_str().unwrap()]);
}

fn aliases_select_only_their_own_pods(namespace: &Namespace) {
    install_two_aliases(namespace);
    let pods = ["a", "b"].map(|name| {
        let set = namespace.get("apis/apps/v1", &format!("statefulsets/{name}"));
        set["spec"]["template"]["metadata"]["labels"].clone()
    });
    for (group, path, field) in [
        ("api/v1", "services/a", "/selector"),
        ("api/v1", "services/a-members", "/selector"),
        (
            "apis/policy/v1",
            "poddisruptionbudgets/a",
            "/selector/matchLabels",
        ),
        (
            "apis/monitoring.coreos.com/v1",
            "podmonitors/a",
            "/selector/matchLabels",
        ),
        (
            "apis/networking.k8s.io/v1",
            "networkpolicies/a",
            "/podSelector/matchLabels",
        ),
    ] {
        let object = namespace.get(group, path);
        let selector = object["spec"].pointer(field).unwrap();
        let selected = pods.each_ref().map(|labels| selects(selector, labels));
        assert_eq!(selected, [true, false], "{path}");
    }
}

fn network_policy_admits_the_given_sources(namespace: &Namespace) {
    let source = |team| json!([{"namespaceSelector": {"matchLabels": {"team": team}}}]);
    let policy = json!({"enabled": true, "clients": source("shop"), "metrics": source("ops")});
    let values = json!({"networkPolicy": policy, "tls": without_tls()});
    namespace.apply("closed", &values).ok();
    for (release, name, clients, metrics) in [
        ("parent", "a", json!([{"podSelector": {}}]), Value::Null),
        ("closed", "closed-stele", source("shop"), source("ops")),
    ] {
        let pods = namespace.admitted_test_pods(release);
        let test_name = format!("{name}-test-pods");
        let mut pods = pods.iter().map(|pod| &pod["metadata"]);
        let pod = pods.find(|pod| text(&pod["name"]).starts_with(&test_name));
        let labels = &pod.unwrap()["labels"];
        let tests = json!([{"podSelector": {"matchLabels": labels}}]);
        let policy = namespace.get(
            "apis/networking.k8s.io/v1",
            &format!("networkpolicies/{name}"),
        );
        let members = json!([{"podSelector": policy["spec"]["podSelector"]}]);
        let sources = |port: u16| -> Vec<&Value> {
            let has_port =
                |rule: &&Value| items(&rule["ports"]).iter().any(|it| it["port"] == port);
            let rules = items(&policy["spec"]["ingress"]).iter().filter(has_port);
            rules.map(|rule| &rule["from"]).collect()
        };
        assert_eq!(sources(2379), [&members, &clients, &tests]);
        assert_eq!(sources(2380), [&members]);
        assert_eq!(sources(2381), [&metrics]);
    }
}

/// `kubectl apply` also creates the pods of `helm test`, and cannot change a pod.
fn rendered_objects_can_be_applied_after_a_change_of_values(namespace: &Namespace) {
    let mut values = json!({"tls": without_tls()});
    for (key, value) in [
        ("replicas", json!(3)),
        ("replicas", json!(5)),
        ("auth", json!({"secretName": "users"})),
        (
            "tolerations",
            json!([{"key": "dedicated", "operator": "Exists"}]),
        ),
        // This one leaves those pods as they are.
        ("maintenance", json!(true)),
    ] {
        values[key] = value;
        let args = ["template", "applied", IMAGE];
        let manifest = helm(&namespace.tools, namespace.api.home(), &args, &values).ok();
        let apply = ["apply", "--filename=-"];
        let applied = namespace.api.kubectl_with_input(&apply, &manifest).ok();
        // An earlier chart has left pods whose names lack the suffix.
        for pod in [
            "pod/applied-stele-test-pods-",
            "pod/applied-stele-test-members-",
        ] {
            assert!(applied.contains(pod), "{applied}");
        }
    }
}

fn running_release_keeps_its_user_on_openshift(namespace: &Namespace) {
    namespace.define("security.openshift.io", "SecurityContextConstraint");
    // A release without pods is one whose IDs OpenShift has rejected.
    for (pods, user) in [(3, json!(65534)), (0, Value::Null)] {
        let status = json!({"status": {"replicas": pods}}).to_string();
        let patch = [
            "patch",
            "statefulset/etcd",
            "--subresource=status",
            "-p",
            &status,
        ];
        namespace.api.kubectl(&patch).ok();
        namespace.apply("etcd", &json!({})).ok();
        assert_eq!(
            namespace.admitted_pod("etcd")["securityContext"]["runAsUser"],
            user
        );
    }
}
