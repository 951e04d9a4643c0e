//! What a recovery omits or warns about, on objects that the tests write themselves.

use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{Etcdctl, Output, Server, own};

use super::TIMEOUT_FLAG;
use super::terminal::latest_deletion;
use crate::control_plane::{eventually, try_run};

const NAMESPACE: &str = "/registry/namespaces/shop";
const SECRET: &str = "/registry/secrets/shop/db";
const UNKNOWN_OWNERS: &str = "encrypted objects (1): their owners are unknown";
const PUTS: &str = "--namespace shop --emit-puts";
const MANIFESTS: &str = "--namespace shop --emit-manifests";

/// A member with backups, and the namespace `shop`.
struct Store {
    etcd: Server,
    etcdctl: Etcdctl,
    backups: TempDir,
}

impl Store {
    fn start() -> Self {
        let backups = tempfile::tempdir().unwrap();
        let flag = format!("--backup-url=file://{}", backups.path().display());
        let flags = [&flag, "--backup-encryption-recipient=none"];
        let etcd = Server::builder(own::etcd()).args(&flags).start().unwrap();
        let etcdctl = etcd.etcdctl(own::etcdctl());
        eventually("a backup", || try_run(&etcdctl, &["backup", "now"]));
        let store = Self {
            etcd,
            etcdctl,
            backups,
        };
        store.object(NAMESPACE, "Namespace", json!({}));
        store
    }

    /// Returns the revision.
    fn put(&self, key: &str, value: impl AsRef<[u8]>) -> i64 {
        let output = self
            .etcdctl
            .run_with_input(["put", key, "-w=json", TIMEOUT_FLAG], value.as_ref());
        let response: Value = serde_json::from_str(&output.ok()).unwrap();
        response["header"]["revision"].as_i64().unwrap()
    }

    /// Stores an object with the names in its key.
    fn object(&self, key: &str, kind: &str, mut object: Value) -> i64 {
        let mut names = key.rsplit('/');
        object["apiVersion"] = "v1".into();
        object["kind"] = kind.into();
        object["metadata"]["name"] = names.next().into();
        if ![
            "Namespace",
            "PersistentVolume",
            "Tenant",
            "CustomResourceDefinition",
        ]
        .contains(&kind)
        {
            object["metadata"]["namespace"] = names.next().into();
        }
        self.put(key, object.to_string())
    }

    fn delete(&self, prefix: &str) {
        self.etcdctl.ok(&["del", "--prefix", prefix, TIMEOUT_FLAG]);
    }

    fn value(&self, key: &str) -> String {
        self.etcdctl
            .ok(&["get", key, "--print-value-only", TIMEOUT_FLAG])
    }

    fn diff(&self, from: i64, flags: &str) -> Output {
        eventually("a backup", || try_run(&self.etcdctl, &["backup", "now"]));
        let url = self.backups.path().to_str().unwrap();
        let from = from.to_string();
        let args = ["backup", "diff", url, "--from", &from];
        Etcdctl::offline(own::etcdutl()).run(args.into_iter().chain(flags.split(' ')))
    }

    /// Asserts that the command succeeds with these warnings, and returns its output.
    #[track_caller]
    fn warns(&self, from: i64, flags: &str, warnings: &[&str]) -> String {
        let output = self.diff(from, flags);
        for warning in warnings {
            assert!(
                output.err().contains(warning),
                "{warning}: {}",
                output.err()
            );
        }
        assert_eq!(
            output.err().matches("Warning: ").count(),
            warnings.len(),
            "{}",
            output.err()
        );
        output.ok()
    }

    fn run(&self, script: &str) -> Output {
        let bin = own::etcdctl().parent().unwrap().display().to_string();
        let variables = [
            ("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap())),
            ("ETCDCTL_ENDPOINTS", self.etcd.endpoint()),
            ("ETCDCTL_DIAL_TIMEOUT", "5m".to_owned()),
            ("ETCDCTL_COMMAND_TIMEOUT", "5m".to_owned()),
        ];
        let mut shell = Etcdctl::offline("sh");
        shell.env = variables
            .map(|(name, value)| (name.to_owned(), value))
            .into();
        shell.run_with_input(["-s"], script.as_bytes())
    }
}

fn terminating() -> Value {
    json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
}

/// Returns the last segments of the keys that a script writes.
fn written(script: &str) -> Vec<&str> {
    let puts = script.lines().filter_map(|it| it.strip_prefix("put -- \""));
    puts.filter_map(|put| put.split('"').next()?.rsplit('/').next())
        .collect()
}

#[test]
fn recreated_object_is_named_and_replaced_only_by_force() {
    let store = Store::start();
    let from = store.object(SECRET, "Secret", json!({"metadata": {"uid": "old"}}));
    store.delete(SECRET);
    store.object(SECRET, "Secret", json!({"metadata": {"uid": "new"}}));
    let warning = ["db: it was created again"];
    assert!(!store.warns(from, MANIFESTS, &warning).contains("kind:"));
    let earlier = format!("{MANIFESTS} --to {}", from + 1);
    assert!(store.warns(from, &earlier, &[]).contains("kind: Secret"));
    assert!(written(&store.warns(from, PUTS, &warning)).is_empty());
    // The second round undoes the first.
    for (from, uid) in [(from, "old"), (from + 2, "new")] {
        store
            .run(&store.warns(from, &format!("{PUTS} --force"), &warning))
            .ok();
        assert!(store.value(SECRET).contains(uid));
    }
    assert_eq!(store.diff(from, "--force").code, 128);
}

#[test]
fn each_stage_of_a_deletion_has_its_warning() {
    let store = Store::start();
    store.object("/registry/pods/shop/web", "Pod", json!({}));
    let from = store.object(SECRET, "Secret", json!({}));
    store.warns(
        from,
        "--namespace shpo --emit-manifests",
        &["no namespace \"shpo\""],
    );
    store.warns(from, MANIFESTS, &["nothing has been deleted"]);
    store.delete("/registry/pods/");
    store.warns(from, MANIFESTS, &["has other objects (1)"]);
    store.object(NAMESPACE, "Namespace", terminating());
    store.object(SECRET, "Secret", terminating());
    store.warns(
        from,
        MANIFESTS,
        &[
            "has not finished",
            "shop: it is still being",
            "db: it is still being",
        ],
    );
    let stale = store.warns(
        from,
        PUTS,
        &[
            "has not finished",
            "shop: its deletion is cancelled",
            "db: its deletion is cancelled",
        ],
    );
    store.delete(SECRET);
    let late = store.object(NAMESPACE, "Namespace", terminating());
    store.delete(NAMESPACE);

    let output = store.run(&stale);
    assert_eq!((output.code, output.out()), (1, "FAILURE\n".repeat(3)));
    assert!(output.err().contains(SECRET));
    store.warns(from, MANIFESTS, &[]);
    store.warns(late, "--emit-puts", &["would delete its content again"]);
    let script = store.warns(late, PUTS, &[&format!("revision {} is used", from + 1)]);
    assert_eq!(store.run(&script).ok(), "SUCCESS\n".repeat(2));
    assert!(!store.value(NAMESPACE).contains("deletionTimestamp"));
}

#[test]
fn value_with_a_retired_encryption_key_is_omitted() {
    let store = Store::start();
    let from = store.put(SECRET, "k8s:enc:aesgcm:v1:old:x");
    store.delete(SECRET);
    assert_eq!(
        written(&store.warns(from, PUTS, &["must have that key", UNKNOWN_OWNERS])),
        ["db"]
    );
    store.put("/registry/secrets/default/a", "k8s:enc:aesgcm:v1:old:x");
    assert_eq!(written(&store.warns(from, PUTS, &[UNKNOWN_OWNERS])), ["db"]);
    let narrow = format!("--prefix {SECRET} --to {} --emit-puts", from + 1);
    store.warns(from, &narrow, &[UNKNOWN_OWNERS]);

    store.put("/other/secrets/default/a", "k8s:enc:aesgcm:v1:old:x");
    for value in ["k8s:enc:aesgcm:v1:new:x", "plain"] {
        store.put("/registry/secrets/default/a", value);
        for flags in [PUTS, &narrow] {
            assert!(
                written(&store.warns(from, flags, &["key old, which is no longer"])).is_empty()
            );
        }
    }
}

#[test]
fn reused_addresses_are_not_given_out_twice() {
    let store = Store::start();
    let service = |key: &str, ip: &str, port: u16| {
        store.object(
            key,
            "Service",
            json!({"spec": {"clusterIP": ip, "ports": [{"nodePort": port}]}}),
        )
    };
    let pod = json!({"status": {"podIP": "10.1.0.1"}});
    let endpoint =
        json!({"ip": "10.1.0.1", "targetRef": {"kind": "Pod", "namespace": "shop", "name": "p"}});
    store.object("/registry/pods/shop/p", "Pod", pod.clone());
    store.object(
        "/registry/services/endpoints/shop/e",
        "Endpoints",
        json!({"subsets": [{"addresses": [endpoint]}]}),
    );
    service("/registry/services/specs/shop/a", "10.0.0.1", 30001);
    service("/registry/services/specs/shop/b", "10.0.0.2", 30002);
    let from = service("/registry/services/specs/shop/c", "10.0.0.3", 30003);
    store.delete("/");
    service("/registry/services/specs/blog/x", "10.0.0.1", 30002);
    service("/other/services/specs/blog/x", "10.0.0.3", 30003);
    store.object("/registry/pods/blog/x", "Pod", pod);

    let warnings = [
        "a: cluster IP 10.0.0.1 now belongs to blog/x",
        "b: node port 30002",
        "p: Pod IP",
        "e: Pod IP",
    ];
    assert_eq!(written(&store.warns(from, PUTS, &warnings)), ["shop", "c"]);
    let yaml = store.warns(from, MANIFESTS, &warnings[..2]);
    let has = |field: &str| [1, 2, 3].map(|last| yaml.contains(&format!("{field}{last}")));
    assert_eq!(has("clusterIP: 10.0.0."), [false, true, true]);
    assert_eq!(has("nodePort: 3000"), [true, false, true]);
}

#[test]
fn owners_are_written_first_and_missing_dependencies_are_named() {
    let store = Store::start();
    let owned = |uid, owner| json!({"metadata": {"uid": uid, "ownerReferences": [{"name": owner, "uid": owner}]}});
    store.object("/registry/pods/shop/pod", "Pod", json!({}));
    store.object("/registry/things/shop/a", "Thing", owned("a", "b"));
    store.object("/registry/things/shop/b", "Thing", owned("b", "c'$x"));
    store.object("/registry/things/shop/c'$x", "Thing", owned("c'$x", "gone"));
    let claim = json!({"spec": {"volumeName": "gone"}});
    let from = store.object(
        "/registry/persistentvolumeclaims/shop/data",
        "PersistentVolumeClaim",
        claim,
    );
    store.delete("/");
    let script = store.warns(
        from,
        PUTS,
        &[
            "c'$x: its owner was not found",
            "data: its volume has been deleted",
        ],
    );
    assert_eq!(written(&script), ["shop", "data", "c'$x", "b", "a", "pod"]);
    store.run(&script).ok();
    assert!(store.run(&script).err().contains("/shop/c'$x"));
}

#[test]
fn clusters_that_share_an_etcd_are_not_mixed() {
    let store = Store::start();
    store.object("/b.example/secrets/shop/second", "Secret", json!({}));
    let from = store.object("/registry/c/secrets/shop/third", "Secret", json!({}));
    let get = store
        .etcdctl
        .run(["get", "--prefix", "/", "--emit-manifests", TIMEOUT_FLAG]);
    store.delete("/");
    for output in [get, store.diff(from, PUTS), store.diff(from, MANIFESTS)] {
        let choices =
            r#"--prefix "/b.example/" or --prefix "/registry/" or --prefix "/registry/c/""#;
        assert!(output.err().contains(choices), "{}", output.err());
        assert_eq!((output.code, output.out()), (1, String::new()));
    }
    let script = store.warns(from, &format!("{PUTS} --prefix /b.example/"), &[]);
    assert_eq!(written(&script), ["second"]);
    let script = store.warns(
        from,
        &format!("{PUTS} --prefix /registry/"),
        &["third: it is not part"],
    );
    assert_eq!(written(&script), ["shop"]);
}

#[test]
fn manifest_has_no_retired_empty_field() {
    let field =
        |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let store = Store::start();
    let key = "/registry/configmaps/shop/a";
    for (retired, warnings) in [("", &[][..]), ("set", &["unknown field '#15'"])] {
        let metadata = [
            field(1, b"a"),
            field(3, b"shop"),
            field(15, retired.as_bytes()),
        ];
        let body = [field(1, &metadata.concat()), field(2, &field(1, b"#1"))];
        let kind = [field(1, b"v1"), field(2, b"ConfigMap")];
        let value = [
            b"k8s\0".to_vec(),
            field(1, &kind.concat()),
            field(2, &body.concat()),
        ];
        let from = store.put(key, value.concat());
        store.delete(key);
        let yaml = store.warns(from, MANIFESTS, warnings);
        assert_eq!(yaml.contains("'#15':"), !retired.is_empty());
        assert!(yaml.contains("'#1': \"\""), "the user's key stays: {yaml}");
    }
}

#[test]
fn plaintext_is_omitted_once_its_resource_is_encrypted() {
    let store = Store::start();
    let encrypt = || store.put("/registry/secrets/default/a", "k8s:enc:aesgcm:v1:new:x");
    encrypt();
    let from = store.object(SECRET, "Secret", json!({}));
    store.delete(SECRET);
    store.warns(from, PUTS, &["must have the identity provider"]);
    encrypt();
    let warning = ["db: stored as plaintext, which is no longer in use"];
    assert!(written(&store.warns(from, PUTS, &warning)).is_empty());
    assert_eq!(
        written(&store.warns(from, &format!("{PUTS} --force"), &warning)),
        ["db"]
    );
    assert!(store.warns(from, MANIFESTS, &[]).contains("kind: Secret"));
    store.object("/registry/secrets/default/b", "Secret", json!({}));
    assert_eq!(written(&store.warns(from, PUTS, &[])), ["db"]);
}

#[test]
fn overwritten_sibling_is_named_and_key_excludes_it() {
    let store = Store::start();
    let sibling = |uid: &str, data: &str| {
        let object = json!({"metadata": {"uid": uid}, "data": {"a": data}});
        store.object(&format!("{SECRET}-admin"), "Secret", object)
    };
    sibling("1", "old");
    let from = store.object(SECRET, "Secret", json!({}));
    store.delete(SECRET);
    let [prefix, key] = ["prefix", "key"].map(|it| format!("--emit-puts --force --{it} {SECRET}"));
    for (uid, warning) in [
        ("1", "db-admin: it exists"),
        ("2", "db-admin: it was created again"),
    ] {
        sibling(uid, "new");
        assert_eq!(
            written(&store.warns(from, &prefix, &[warning])),
            ["db", "db-admin"]
        );
    }
    for flags in [&key, &format!("{key} --namespace shop")] {
        assert_eq!(written(&store.warns(from, flags, &[])), ["db"]);
    }
    assert_eq!(store.diff(from, "--key a --prefix a").code, 128);
}

#[test]
fn encrypted_object_may_have_lost_an_owner_outside_its_namespace() {
    let store = Store::start();
    store.object("/registry/tenants/a", "Tenant", json!({}));
    let from = store.put(SECRET, "k8s:enc:aesgcm:v1:key:x");
    store.delete("/");
    store.put("/registry/secrets/default/a", "k8s:enc:aesgcm:v1:key:x");
    assert_eq!(
        written(&store.warns(from, PUTS, &[UNKNOWN_OWNERS])),
        ["shop", "db"]
    );
}

#[test]
fn custom_resource_without_its_definition_is_named() {
    let store = Store::start();
    let key = "/registry/apiextensions.k8s.io/customresourcedefinitions/things.example.com";
    let define = |object| store.object(key, "CustomResourceDefinition", object);
    define(json!({}));
    let metadata = json!({"name": "a", "namespace": "shop"});
    let thing = json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata});
    let from = store.put("/registry/example.com/things/shop/a", thing.to_string());
    store.delete("/");
    let warning = ["a: its CustomResourceDefinition is missing"];
    store.warns(from, PUTS, &warning);
    store.warns(from, MANIFESTS, &warning);
    // This script includes the definition.
    store.warns(from, "--emit-puts", &[]);
    define(terminating());
    store.warns(from, PUTS, &warning);
    define(json!({}));
    store.warns(from, PUTS, &[]);
}

#[test]
fn claim_whose_volume_is_being_deleted_is_named() {
    let store = Store::start();
    let claim = json!({"spec": {"volumeName": "disk"}});
    let from = store.object(
        "/registry/persistentvolumeclaims/shop/data",
        "PersistentVolumeClaim",
        claim,
    );
    store.delete("/");
    let volume = |phase, policy| json!({"spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": phase}});
    let warning = &["data: its volume is being deleted"][..];
    for (object, warnings) in [
        (terminating(), warning),
        (volume("Released", "Delete"), warning),
        (volume("Released", "Retain"), &[]),
        (volume("Bound", "Delete"), &[]),
    ] {
        store.object(
            "/registry/persistentvolumes/disk",
            "PersistentVolume",
            object,
        );
        store.warns(from, PUTS, warnings);
        store.warns(from, MANIFESTS, warnings);
    }
}

#[test]
fn owned_namespace_and_manual_endpoints_have_manifests() {
    let store = Store::start();
    for (name, spec) in [
        ("manual", json!({})),
        ("managed", json!({"selector": {"a": "b"}})),
    ] {
        let labels = json!({"endpoints.kubernetes.io/managed-by": name});
        let key = |resource| format!("/registry/services/{resource}/shop/{name}");
        store.object(&key("specs"), "Service", json!({"spec": spec}));
        store.object(
            &key("endpoints"),
            "Endpoints",
            json!({"metadata": {"labels": labels}}),
        );
    }
    let owned = json!({"metadata": {"ownerReferences": [{"uid": "1", "controller": true}]}});
    let from = store.object(NAMESPACE, "Namespace", owned);
    let get = store
        .etcdctl
        .run(["get", "--prefix", "/", "--emit-manifests", TIMEOUT_FLAG]);
    store.delete("/");
    for yaml in [
        get.out(),
        store.warns(from, MANIFESTS, &["shop: it returns without its owner"]),
    ] {
        let found = ["kind: Namespace", "by: manual", "by: managed"].map(|it| yaml.contains(it));
        assert_eq!(found, [true, true, false], "{yaml}");
    }
}

#[test]
fn manual_finds_the_latest_of_two_deletions() {
    let store = Store::start();
    let [_, from] = ["first", "second"].map(|name| {
        store.object(NAMESPACE, "Namespace", json!({}));
        let from = store.object(
            &format!("/registry/secrets/shop/{name}"),
            "Secret",
            json!({}),
        );
        store.object(NAMESPACE, "Namespace", terminating());
        store.delete("/");
        from
    });
    assert_eq!(written(&store.warns(from, PUTS, &[])), ["shop", "second"]);
    let url = store.backups.path().to_str().unwrap();
    let history =
        Etcdctl::offline(own::etcdutl()).ok(&["backup", "history", url, NAMESPACE, "--decode"]);
    assert_eq!(latest_deletion(&history), [from, from + 2]);
}
