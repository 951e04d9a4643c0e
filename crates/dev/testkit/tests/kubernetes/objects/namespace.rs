//! The manual's procedure for a deleted namespace, run as printed.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::etcdctl::Etcdctl;
use testkit::{Server, need, own};

use super::terminal::Terminal;
use super::{TIMEOUT_FLAG, apply, assert_same_text, stored};
use crate::control_plane::{ApiServer, Tools, eventually, try_run};

/// How long the controllers run before the namespace counts as whole.
const OBSERVATION_TIME: Duration = Duration::from_mins(1);
const OWNER: &str = "/apis/example.com/v1/namespaces/shop/things/catalog";
const ENCRYPTED_SECRET: &str = "/api/v1/namespaces/shop/secrets/tls";
const VOLUME: &str = "/api/v1/persistentvolumes/disk";
const CONTROLLERS: [&str; 10] = [
    "persistentvolume-binder",
    "namespace",
    "garbagecollector",
    "deployment",
    "replicaset",
    "serviceaccount",
    "root-ca-cert-publisher",
    "endpoint",
    "endpointslice",
    "pvc-protection",
];
/// The objects that must return unchanged.
const OBJECTS: [&str; 11] = [
    "/api/v1/namespaces/shop",
    "/api/v1/namespaces/shop/configmaps/settings",
    "/api/v1/namespaces/shop/persistentvolumeclaims/data",
    "/api/v1/namespaces/shop/pods/debug",
    "/api/v1/namespaces/shop/secrets/db",
    "/api/v1/namespaces/shop/services/web",
    "/api/v1/namespaces/shop/services/peers",
    "/apis/apps/v1/namespaces/shop/deployments/web",
    OWNER,
    "/apis/resource.k8s.io/v1/namespaces/shop/resourceclaimtemplates/gpu",
    "/api/v1/namespaces/shop/serviceaccounts/web",
];

/// Returns what the owner of the objects has specified.
fn contents(api: &ApiServer) -> Vec<Value> {
    let content =
        |object: Value| json!([object["metadata"]["labels"], object["spec"], object["data"]]);
    OBJECTS.iter().map(|path| content(api.get(path))).collect()
}

fn wait_for_key(etcdctl: &Etcdctl, prefix: &str) {
    eventually(prefix, || {
        stored(etcdctl, prefix).pop().ok_or_else(String::new)
    });
}

fn secret(name: &str) -> Value {
    json!({"metadata": {"name": name}, "stringData": {"password": "hunter2"}})
}

/// Starts an API server that encrypts new Secrets. The namespace has a plain one.
fn start_with_secrets(tools: &Tools, etcd: &Server) -> ApiServer {
    let mut api = ApiServer::start(tools, &[etcd.url()], &["--etcd-compaction-interval=0"]);
    apply(&api, "custom.yaml");
    api.create(
        "/api/v1/namespaces",
        &json!({"metadata": {"name": "shop", "labels": {"team": "a"}}}),
    );
    api.create("/api/v1/namespaces/shop/secrets", &secret("db"));
    // This one shows the recovery that plaintext is still readable.
    api.create("/api/v1/namespaces/default/secrets", &secret("plain"));
    let key = json!({"name": "key1", "secret": "MDEyMzQ1Njc4OWFiY2RlZg=="});
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key]}}, {"identity": {}}]}],
    });
    fs::write(api.home().join("encryption.json"), config.to_string()).unwrap();
    // With the admission of service accounts, the order of the manifests matters.
    api.flags
        .retain(|flag| !flag.starts_with("--disable-admission-plugins"));
    api.flags
        .push("--encryption-provider-config=encryption.json".to_owned());
    api.restart();
    api.create("/api/v1/namespaces/default/secrets", &secret("other"));
    api
}

fn wait_for_field(api: &ApiServer, path: &str, pointer: &str, expected: &str) {
    eventually(path, || {
        let object = api.get(path);
        let is_there = object.pointer(pointer).is_some_and(|it| it == expected);
        is_there.then_some(()).ok_or(object.to_string())
    });
}

fn create_node_port(api: &ApiServer, namespace: &str, name: &str) {
    let path = format!("/api/v1/namespaces/{namespace}/services");
    let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]});
    eventually(name, || {
        api.send(
            "POST",
            &path,
            &json!({"metadata": {"name": name}, "spec": spec}),
        );
        api.try_get(&format!("{path}/{name}"))
    });
}

/// Deploys the team's file, and does what an operator, an autoscaler and a provisioner would.
fn deploy(api: &ApiServer, etcdctl: &Etcdctl) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": {"driver": "example.com", "volumeHandle": "1"}});
    api.create(
        "/api/v1/persistentvolumes",
        &json!({"metadata": {"name": "disk"}, "spec": spec}),
    );
    apply(api, "shop.yaml");
    create_node_port(api, "shop", "admin");
    let mut tls = secret("tls");
    let owner = api.get(OWNER);
    tls["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": "Thing", "name": "catalog", "uid": owner["metadata"]["uid"]}]);
    api.create("/api/v1/namespaces/shop/secrets", &tls);
    eventually("seven replicas", || {
        let scale = "/apis/apps/v1/namespaces/shop/deployments/web/scale";
        api.send("PATCH", scale, &json!({"spec": {"replicas": 7}}));
        let pods = stored(etcdctl, "/registry/pods/shop/web-").len();
        (pods == 7).then_some(()).ok_or(pods.to_string())
    });
    for key in [
        "configmaps/shop/kube-root-ca.crt",
        "serviceaccounts/shop/default",
        "endpointslices/shop/web-",
        "services/endpoints/shop/web",
    ] {
        wait_for_key(etcdctl, &format!("/registry/{key}"));
    }
    wait_for_field(
        api,
        "/api/v1/namespaces/shop/persistentvolumeclaims/data",
        "/status/phase",
        "Bound",
    );
}

/// Returns the UIDs of the readable objects that must return, by kind and name.
fn identities(etcdctl: &Etcdctl) -> BTreeMap<String, Value> {
    let pairs = stored(etcdctl, "/registry/");
    let identities = pairs.iter().filter_map(|pair| {
        let kind = pair["object"]["kind"].as_str()?;
        let metadata = &pair["object"]["metadata"];
        // The controller of slices sometimes creates a second one, and then deletes either.
        let is_lasting = !["Event", "EndpointSlice"].contains(&kind) && metadata["name"] != "admin";
        (metadata["namespace"] == "shop" && is_lasting).then(|| {
            (
                format!("{kind} {}", metadata["name"]),
                metadata["uid"].clone(),
            )
        })
    });
    identities.collect()
}

/// Deletes the namespace, and something elsewhere that must stay deleted.
fn delete(api: &ApiServer, etcdctl: &Etcdctl) {
    api.create(
        "/api/v1/namespaces/default/configmaps",
        &json!({"metadata": {"name": "shop"}}),
    );
    eventually("the deletion of the namespace", || {
        api.send("DELETE", OBJECTS[0], &Value::Null);
        let left = stored(etcdctl, "/registry/namespaces/shop");
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
    etcdctl.ok(&["del", "/registry/configmaps/default/shop", TIMEOUT_FLAG]);
    wait_for_field(api, VOLUME, "/status/phase", "Released");
}

/// Returns when the garbage collector has proved that it works, and the observation time is over.
fn let_controllers_work(api: &ApiServer, etcdctl: &Etcdctl) {
    let start = Instant::now();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"});
    api.create(
        "/api/v1/namespaces/shop/configmaps",
        &json!({"metadata": {"name": "orphan", "ownerReferences": [owner]}}),
    );
    eventually("the garbage collector", || {
        let left = stored(etcdctl, "/registry/configmaps/shop/orphan");
        left.is_empty().then_some(()).ok_or_else(String::new)
    });
    wait_for_field(api, VOLUME, "/status/phase", "Bound");
    wait_for_key(etcdctl, "/registry/ipaddresses/10.96.0.80");
    std::thread::sleep(OBSERVATION_TIME.saturating_sub(start.elapsed()));
}

/// Writes a Secret whose key the API server lacks, and waits until that breaks listing.
fn break_secrets(api: &ApiServer, etcdctl: &Etcdctl) {
    etcdctl.ok(&[
        "put",
        "/registry/secrets/shop/old",
        "k8s:enc:aesgcm:v1:key0:x",
        TIMEOUT_FLAG,
    ]);
    eventually("an error that names the key", || {
        match api.try_get("/api/v1/secrets?limit=500") {
            Err(error) if error.contains("/secrets/shop/old") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn deleted_namespace_is_brought_back_as_the_manual_says() {
    let tools = need!(Tools::install());
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    let etcd = Server::builder(own::etcd())
        .arg(format!("--backup-url={url}"))
        .arg("--backup-encryption-recipient=none")
        .start()
        .unwrap();
    let etcdctl = etcd.etcdctl(own::etcdctl());
    eventually("a backup", || try_run(&etcdctl, &["backup", "now"]));
    let api = start_with_secrets(&tools, &etcd);
    let controllers = api.controller_manager(&CONTROLLERS);
    deploy(&api, &etcdctl);
    let thing = "/registry/example.com/things/shop/catalog";
    let raw = etcdctl.ok(&["get", thing, "--print-value-only", TIMEOUT_FLAG]);
    assert!(raw.starts_with('{'));
    assert_same_text(
        &etcdctl,
        thing,
        &api,
        &["thing", "catalog", "--namespace=shop"],
    );
    let before = contents(&api);
    let uids = identities(&etcdctl);
    let tls = api.get(ENCRYPTED_SECRET);
    let mut terminal = Terminal::new(&tools, api, &etcd, url);
    terminal.run_section("Read objects");

    delete(&terminal.api, &etcdctl);
    create_node_port(&terminal.api, "default", "blog");
    terminal.find_revisions();
    terminal.run_section("Without backups");
    let from_cluster = terminal.manifests();
    etcdctl.ok(&["compact", &terminal.revisions[1], TIMEOUT_FLAG]);
    let compacted = etcdctl.run(["get", "a", "--rev", &terminal.revisions[0], TIMEOUT_FLAG]);
    assert!(compacted.err().contains("compacted"), "{compacted:?}");
    terminal.find_revisions();
    terminal.run_section("See what was in it");

    let api = &terminal.api;
    drop(controllers);
    terminal.run_section("Write the stored values back");
    let _controllers = api.controller_manager(&CONTROLLERS);
    let_controllers_work(api, &etcdctl);
    assert_eq!(identities(&etcdctl), uids);
    assert_eq!(api.get(ENCRYPTED_SECRET)["data"], tls["data"]);
    let applied = apply(api, "shop.yaml");
    assert!(
        applied.lines().all(|it| it.ends_with(" unchanged")),
        "{applied}"
    );
    assert_eq!(contents(api), before);

    terminal.run_section("Undo");
    terminal.run_section("Create the objects from manifests");
    assert_eq!(
        terminal.manifests(),
        from_cluster.replace("- nodePort: 30080\n    ", "- ")
    );
    apply(api, "shop.yaml");
    assert_eq!(contents(api), before);
    wait_for_key(&etcdctl, "/registry/pods/shop/web-");
    assert!(stored(&etcdctl, "/registry/configmaps/default/shop").is_empty());

    break_secrets(api, &etcdctl);
    terminal.run_section("Remove an unreadable Secret");
}
