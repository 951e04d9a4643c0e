//! Control plane node: the files that `kubeadm` generates for it, and its etcd member.
//!
//! `kubeadm` replaces a loopback address with the host's own, so each node is configured with an
//! address from a range for documentation. [`Node::flags`] maps it back before anything runs.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::ports::Port;
use testkit::{Etcdctl, Server, etcdctl, own, web};

use crate::control_plane::{Tools, eventually};

/// Node `n` has the address `198.51.100.n`, which is never bound or dialed.
const NETWORK: &str = "198.51.100.";

pub struct Node {
    pub name: String,
    address: String,
    /// The etcd member, once it has been started.
    member: Option<Server>,
    /// The container in the member's manifest.
    etcd: Value,
    /// The ports that stand in for 2379, 2380 and 2381.
    ports: [Port; 3],
    tools: Tools,
    root: TempDir,
}

impl Node {
    pub fn new(tools: &Tools, number: usize) -> Self {
        let node = Self {
            name: format!("cp{number}"),
            address: format!("{NETWORK}{number}"),
            member: None,
            etcd: Value::Null,
            ports: std::array::from_fn(|_| Port::reserve()),
            tools: tools.clone(),
            root: TempDir::with_prefix("stele-kubeadm-").unwrap(),
        };
        for dir in ["/etc/kubernetes/pki/etcd", "/var/lib/etcd", "/var/backups"] {
            std::fs::create_dir_all(node.path(dir)).unwrap();
        }
        node
    }

    /// Returns where the test keeps the file that has this absolute path on a real node.
    pub fn path(&self, absolute: &str) -> String {
        format!("{}{absolute}", self.root.path().display())
    }

    /// Writes the configuration of `kubeadm`, with additional flags for etcd.
    pub fn configure(&self, etcd_flags: &[(&str, &str)]) {
        let extra_args: Vec<Value> = etcd_flags
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect();
        let init = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": self.address},
            // Without a socket, kubeadm would look for the host's container runtime.
            "nodeRegistration": {
                "name": self.name,
                "criSocket": format!("unix://{}", self.path("/unused.sock")),
            },
        });
        let version = self.run("kubeadm", &["version", "--output=short"]);
        let cluster = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "ClusterConfiguration",
            // Without a version, kubeadm would look up the latest release on the internet.
            "kubernetesVersion": version.trim(),
            "certificatesDir": self.path("/etc/kubernetes/pki"),
            "apiServer": {"certSANs": ["127.0.0.1"]},
            "etcd": {"local": {"dataDir": self.path("/var/lib/etcd"), "extraArgs": extra_args}},
        });
        let documents = format!("---\n{init}\n---\n{cluster}\n");
        std::fs::write(self.path("/kubeadm.yaml"), documents).unwrap();
    }

    /// Runs `kubeadm init phase`. With `--dry-run`, it writes manifests to the node's root instead
    /// of the host's `/etc/kubernetes`.
    pub fn init_phase(&self, args: &[&str]) {
        let args = [&["init", "phase"], args, &["--config=kubeadm.yaml"]].concat();
        self.run("kubeadm", &args);
    }

    fn run(&self, program: &str, args: &[&str]) -> String {
        let mut command = self.tools.command(program, self.root.path());
        command.env("KUBEADM_INIT_DRYRUN_DIR", self.root.path());
        command.args(args);
        etcdctl::finish(command, &[]).ok()
    }

    /// Reads a YAML file of the node.
    pub fn read_yaml(&self, absolute: &str) -> Value {
        let file = self.path(absolute);
        let args = ["patch", "--local", "--type=merge", "--patch={}", "-ojson"];
        let json = self.run("kubectl", &[&args[..], &["--filename", &file]].concat());
        serde_json::from_str(&json).unwrap()
    }

    /// Returns the container in the static pod manifest of a component.
    pub fn container(&self, component: &str) -> Value {
        self.read_yaml(&format!("/{component}.yaml"))["spec"]["containers"][0].take()
    }

    /// Maps the node's own addresses in `text` to loopback, and etcd's ports to their stand-ins.
    fn localize(&self, text: &str) -> String {
        let mut text = text.replace(&self.address, "127.0.0.1");
        // Reserved ports have five digits and may begin with the same four, so match whole URLs.
        for (real, port) in (2379..).zip(&self.ports) {
            let parts =
                text.split(',').map(
                    |part| match part.strip_suffix(&format!("127.0.0.1:{real}")) {
                        Some(start) => format!("{start}127.0.0.1:{}", port.number()),
                        None => part.to_owned(),
                    },
                );
            text = parts.collect::<Vec<_>>().join(",");
        }
        text
    }

    /// Returns the flags of a container with this node's addresses, ports and paths.
    pub fn flags(&self, container: &Value) -> Vec<String> {
        let command = container["command"].as_array().unwrap();
        let directory = format!("={}", self.path("/etc/kubernetes/"));
        let flags = command[1..].iter().map(|flag| {
            let flag = self.localize(flag.as_str().unwrap());
            assert!(!flag.contains(NETWORK), "{flag}");
            flag.replace("=/etc/kubernetes/", &directory)
        });
        flags.collect()
    }

    pub fn client_url(&self) -> String {
        format!("https://127.0.0.1:{}", self.ports[0].number())
    }

    pub fn peer_url(&self) -> String {
        format!("https://127.0.0.1:{}", self.ports[1].number())
    }

    /// Generates the manifest of etcd and starts Stele with its flags, without waiting.
    pub fn spawn_member(&mut self) {
        self.init_phase(&["etcd", "local", "--dry-run"]);
        self.etcd = self.container("etcd");
        let flags = self.flags(&self.etcd);
        // The manifest overrides every flag that the builder sets.
        let builder = Server::builder(own::etcd()).secure_clients();
        let builder = flags.iter().fold(builder, testkit::Builder::arg);
        self.member = Some(builder.spawn());
    }

    pub fn member(&mut self) -> &mut Server {
        self.member.as_mut().unwrap()
    }

    /// Replaces the member with another binary, as a kubelet does after a change of the image.
    pub fn replace_member(&mut self, binary: impl Into<PathBuf>) {
        self.member().stop();
        self.member().respawn_as(binary);
    }

    /// Returns `etcdctl` for this member, with the certificates that the manual names.
    pub fn etcdctl(&self) -> Etcdctl {
        let mut etcdctl = Etcdctl::new(own::etcdctl(), self.client_url());
        let pki = self.path("/etc/kubernetes/pki/etcd");
        let files = [
            ("ETCDCTL_CACERT", "ca.crt"),
            ("ETCDCTL_CERT", "healthcheck-client.crt"),
            ("ETCDCTL_KEY", "healthcheck-client.key"),
        ];
        for (name, file) in files {
            etcdctl.env.push((name.to_owned(), format!("{pki}/{file}")));
        }
        etcdctl
    }

    /// Waits until a probe of the etcd container, such as `livenessProbe`, returns `status`.
    pub fn wait_for_probe(&self, kind: &str, status: u16) {
        let get = &self.etcd[kind]["httpGet"];
        let port = &self.etcd["ports"][0];
        assert_eq!(get["port"], port["name"]);
        assert_eq!(get["host"], "127.0.0.1");
        let endpoint = self.localize(&format!("127.0.0.1:{}", port["containerPort"]));
        let path = get["path"].as_str().unwrap();
        eventually(
            &format!("{kind} of {} to return {status}", self.name),
            || match web::try_send(&endpoint, "GET", path, &[]) {
                Ok(response) if response.status == status => Ok(()),
                Ok(response) => Err(response.text()),
                Err(error) => Err(error.to_string()),
            },
        );
    }

    /// Waits until all probes of the etcd container succeed.
    pub fn wait_ready(&self) {
        for kind in ["startupProbe", "livenessProbe", "readinessProbe"] {
            self.wait_for_probe(kind, 200);
        }
    }
}
