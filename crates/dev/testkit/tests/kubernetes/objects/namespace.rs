//! The manual's procedure for a deleted namespace, run as printed.
//!
//! Each output line of the manual must appear in the actual output, in order. A word with a digit
//! matches any such word, and `...` stands for omitted lines.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::etcdctl::{self, Etcdctl};
use testkit::{Server, need, own};

use super::{TIMEOUT_FLAG, apply, assert_same_text, stored};
use crate::control_plane::{ApiServer, Tools, eventually};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../docs/operating/kubernetes-objects.md"
);
/// The revisions at which the deletion starts and ends in the manual.
const PRINTED_REVISIONS: [&str; 2] = ["4107", "4161"];
const CONTROLLERS: [&str; 9] = [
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
    "/api/v1/namespaces/shop/secrets/tls",
    "/api/v1/namespaces/shop/services/peers",
    "/apis/apps/v1/namespaces/shop/deployments/web",
    "/apis/example.com/v1/namespaces/shop/things/catalog",
    "/apis/resource.k8s.io/v1/namespaces/shop/resourceclaimtemplates/gpu",
    "/api/v1/namespaces/shop/serviceaccounts/web",
];

/// The shell of the operator.
struct Terminal {
    variables: Vec<(&'static str, String)>,
    api: ApiServer,
    /// The actual values of [`PRINTED_REVISIONS`].
    revisions: [String; 2],
}

impl Terminal {
    /// Runs the commands under a heading, and returns the output of the last one.
    fn run_section(&self, heading: &str) -> String {
        let page = fs::read_to_string(PAGE).unwrap();
        let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
        let section = rest.split("\n##").next().unwrap();
        let mut last = None;
        for block in section.split("```console").skip(1) {
            for step in block.split("\n```").next().unwrap().split("\n$ ").skip(1) {
                let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
                last = Some(self.run(command, expected));
            }
        }
        last.expect("the section has a command")
    }

    fn run(&self, printed: &str, expected: &str) -> String {
        let revisions = PRINTED_REVISIONS.iter().zip(&self.revisions);
        let script = revisions.fold(printed.to_owned(), |script, (from, to)| {
            script.replace(&format!(" {from} "), &format!(" {to} "))
        });
        let mut is_retry = false;
        eventually(printed, || {
            let mut bash = Command::new("bash");
            bash.args(["-o", "pipefail", "-c", &format!("exec 2>&1; {script}")]);
            bash.env_clear()
                .envs(self.variables.clone())
                .current_dir(self.api.home());
            bash.stdout(std::process::Stdio::piped());
            let output = etcdctl::finish(bash, b"");
            let text = output.out();
            // A busy machine can cause timeouts, and let the API server's caches lag.
            let is_transient = ["imeout", "deadline", "being terminated"]
                .iter()
                .any(|word| text.contains(word));
            if output.code != 0 && is_transient {
                is_retry = true;
                return Err(text);
            }
            assert_eq!(output.code, 0, "{script}\n{text}");
            let mut actual = text.lines().map(masked);
            for line in expected.lines().filter(|line| *line != "..." && !is_retry) {
                assert!(
                    actual.any(|found| found == masked(line)),
                    "{script}\nlacks {line}\n{text}"
                );
            }
            Ok(text)
        })
    }

    /// Reads the revisions as the manual tells the operator to.
    fn find_revisions(&mut self) {
        let history = self.run_section("Find out when");
        let last_revision = |text: &str| {
            let (_, line) = text.rsplit_once("# ").unwrap();
            line.split(',').next().unwrap().to_owned()
        };
        let (until_deletion, _) = history.split_once("deletionTimestamp").unwrap();
        self.revisions = [last_revision(until_deletion), last_revision(&history)];
    }

    /// Returns the manifests without the comments before them.
    fn manifests(&self) -> String {
        let text = fs::read_to_string(self.api.home().join("shop.yaml")).unwrap();
        text.split_once("---\n").unwrap().1.to_owned()
    }
}

fn masked(line: &str) -> Vec<&str> {
    // The backup qualifies a time that it does not know exactly.
    let words = line
        .split_whitespace()
        .filter(|word| !["about", "before"].contains(word));
    words
        .map(|word| {
            if word.contains(|c: char| c.is_ascii_digit()) {
                "N"
            } else {
                word
            }
        })
        .collect()
}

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

/// Starts an API server with the namespace, a plain Secret and an encrypted one.
fn start_with_secrets(tools: &Tools, etcd: &Server) -> ApiServer {
    let mut api = ApiServer::start(tools, &[etcd.url()], &[]);
    apply(&api, "custom.yaml");
    api.create(
        "/api/v1/namespaces",
        &json!({"metadata": {"name": "shop", "labels": {"team": "a"}}}),
    );
    api.create("/api/v1/namespaces/shop/secrets", &secret("db"));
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
    api.create("/api/v1/namespaces/shop/secrets", &secret("tls"));
    api
}

fn search_path(tools: &Tools) -> String {
    let programs = [own::etcdctl(), own::etcdutl(), tools.path("kubectl")];
    let directories = programs
        .iter()
        .filter_map(|program| program.parent().map(Path::display));
    let ours: Vec<_> = directories.map(|directory| directory.to_string()).collect();
    format!("{}:{}", ours.join(":"), std::env::var("PATH").unwrap())
}

#[test]
fn deleted_namespace_is_brought_back_as_the_manual_says() {
    let tools = need!(Tools::install());
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    let etcd = Server::builder(own::etcd())
        .arg(format!("--backup-url={url}"))
        .start()
        .unwrap();
    let etcdctl = etcd.etcdctl(own::etcdctl());
    let back_up = || {
        eventually("a backup", || {
            let output = etcdctl.run(["backup", "now", TIMEOUT_FLAG]);
            (output.code == 0).then_some(()).ok_or(output.err())
        });
    };
    back_up();
    let api = start_with_secrets(&tools, &etcd);
    let _controllers = api.controller_manager(&CONTROLLERS);
    apply(&api, "shop.yaml");
    for key in [
        "pods/shop/web-",
        "configmaps/shop/kube-root-ca.crt",
        "endpointslices/shop/web-",
    ] {
        wait_for_key(&etcdctl, &format!("/registry/{key}"));
    }
    let thing = "/registry/example.com/things/shop/catalog";
    assert!(
        etcdctl
            .ok(&["get", thing, "--print-value-only", TIMEOUT_FLAG])
            .starts_with('{')
    );
    assert_same_text(
        &etcdctl,
        thing,
        &api,
        &["thing", "catalog", "--namespace=shop"],
    );
    let before = contents(&api);

    let path = |path: &Path| path.display().to_string();
    let mut terminal = Terminal {
        variables: vec![
            ("PATH", search_path(&tools)),
            ("HOME", path(api.home())),
            ("KUBECONFIG", path(&api.kubeconfig())),
            ("ETCDCTL_ENDPOINTS", etcd.endpoint()),
            ("BACKUPS", url),
        ],
        api,
        revisions: Default::default(),
    };
    terminal.run_section("Read objects");

    // What was deleted elsewhere must stay deleted.
    let bystander = "/api/v1/namespaces/default/configmaps";
    terminal
        .api
        .create(bystander, &json!({"metadata": {"name": "shop"}}));
    eventually("the deletion of the namespace", || {
        terminal.api.send("DELETE", OBJECTS[0], &Value::Null);
        let left = stored(&etcdctl, "/registry/namespaces/shop");
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
    etcdctl.ok(&["del", "/registry/configmaps/default/shop", TIMEOUT_FLAG]);
    back_up();
    terminal.find_revisions();
    terminal.run_section("Without backups");
    let from_cluster = terminal.manifests();

    etcdctl.ok(&["compact", &terminal.revisions[1], TIMEOUT_FLAG]);
    let compacted = etcdctl.run(["get", "a", "--rev", &terminal.revisions[0], TIMEOUT_FLAG]);
    assert!(compacted.err().contains("compacted"), "{compacted:?}");
    terminal.find_revisions();
    terminal.run_section("See what was in it");
    terminal.run_section("Create the objects again");
    terminal.run_section("Encrypted Secrets");

    assert_eq!(terminal.manifests(), from_cluster);
    assert_eq!(contents(&terminal.api), before);
    wait_for_key(&etcdctl, "/registry/pods/shop/web-");
    assert!(stored(&etcdctl, "/registry/configmaps/default/shop").is_empty());
}
