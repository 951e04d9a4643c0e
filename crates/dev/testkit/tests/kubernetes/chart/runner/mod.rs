//! Runs the pods of the release `etcd` as processes.
//!
//! The API server, the StatefulSet controller, `helm` and `kubectl` are real. This module supplies
//! what a node would: `kubelet` follows the pod objects, `container` builds their environment, and
//! `network` connects them. Each new pod gets a new address, and `dns` lags behind.

mod container;
mod dns;
mod kubelet;
pub mod network;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use primitives::Mutex;
use rustix::fs::Mode;
use tempfile::TempDir;
use testkit::{Output, Server, cache, etcdctl, own};

use super::enforce_restricted_pods;
use crate::control_plane::{ApiServer, Daemon, TIMEOUT, Tools, eventually};
use kubelet::Kubelet;
use network::MAX_PODS;

const OBJECTS: &str = "/api/v1/namespaces/default";

pub fn pod_name(ordinal: usize) -> String {
    format!("etcd-{ordinal}")
}

/// The state that the kubelets share with the test.
struct Node {
    dir: TempDir,
    /// The process of each running pod. Its kubelet does not restart it while the lock is held.
    containers: [Mutex<Option<Child>>; MAX_PODS],
    dns: Mutex<dns::Dns>,
    restarts: AtomicUsize,
    is_stopping: AtomicBool,
}

impl Node {
    fn log(&self, ordinal: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", pod_name(ordinal)))
    }
}

/// A Kubernetes cluster that runs pods. Start it only within [`network::isolated`].
pub struct Runner {
    node: Arc<Node>,
    kubelets: Vec<JoinHandle<()>>,
    _controllers: Daemon,
    pub api: ApiServer,
    _storage: Server,
    tools: Tools,
}

impl Runner {
    pub fn start(tools: &Tools) -> Self {
        // The pods' user must be able to read what the test creates.
        rustix::process::umask(Mode::from_raw_mode(0o022));
        let storage = Server::fresh(own::etcd());
        let api = ApiServer::start(tools, &[storage.url()], &[]);
        let controllers = ["statefulset", "garbagecollector", "pvc-protection"];
        let controllers = api.controller_manager(&controllers);
        enforce_restricted_pods(&api);
        let packaging = cache::workspace().join("packaging");
        std::os::unix::fs::symlink(packaging, api.home().join("packaging")).unwrap();

        let node = Arc::new(Node {
            dir: TempDir::with_prefix("stele-node-").unwrap(),
            containers: Default::default(),
            dns: Mutex::default(),
            restarts: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
        });
        container::create_root(node.dir.path());
        // Nothing routes services, so the name of the clients' service leads to the first pod.
        let service = "etcd.default.svc.cluster.local";
        node.dns.lock().set(service, Some(&network::address(0)));
        let spawn = |ordinal, run: fn(Kubelet)| {
            let node = Arc::clone(&node);
            let api = api.connect();
            std::thread::spawn(move || run(Kubelet { node, api, ordinal }))
        };
        let mut kubelets = vec![spawn(0, Kubelet::run_tests)];
        kubelets.extend((0..MAX_PODS).map(|ordinal| spawn(ordinal, Kubelet::run)));
        Self {
            kubelets,
            node,
            _controllers: controllers,
            api,
            _storage: storage,
            tools: tools.clone(),
        }
    }

    /// Runs an operator's commands in the API server's home directory, up to the first failure.
    pub fn shell(&self, script: &str) -> Output {
        let mut command = Command::new("timeout");
        command.arg(TIMEOUT.as_secs().to_string());
        command.args(["bash", "-euo", "pipefail", "-c"]);
        command.arg(format!("{}\n{script}", include_str!("kubectl.sh")));
        command.env_clear().current_dir(self.api.home());
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command.env("HOME", self.api.home());
        command.env("KUBECONFIG", self.api.kubeconfig());
        command.env("tools", self.tools.path(""));
        command.env("own_etcdctl", own::etcdctl());
        command.env("own_etcdutl", own::etcdutl());
        command.env("node", self.node.dir.path());
        command.stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        etcdctl::finish(command, &[])
    }

    /// Deletes pods together, and waits until they have stopped. `kubectl delete` can mistake a pod's
    /// successor for it, and wait forever.
    pub fn delete_pods(&self, names: &str) {
        let get = "kubectl get pods -o 'jsonpath={..metadata.uid}'";
        let old = self.shell(&format!("{get} {names}")).ok();
        self.shell(&format!("kubectl delete pod {names} --wait=false"))
            .ok();
        eventually("the deletion of pods", || {
            let now = self.shell(get);
            let are_gone = now.code == 0 && !old.split(' ').any(|id| now.out().contains(id));
            are_gone.then_some(()).ok_or(now.err())
        });
    }

    /// Lets pods resolve `name` to [`network::HOST`].
    pub fn name_host(&self, name: &str) {
        self.node.dns.lock().set(name, Some(network::HOST));
    }

    /// Kills a pod's container, and passes its data directory to `change` before it restarts.
    pub fn crash(&self, ordinal: usize, change: impl FnOnce(&Path)) {
        let name = pod_name(ordinal);
        let claim = format!("{OBJECTS}/persistentvolumeclaims/data-{name}");
        let volume = container::volume(self.node.dir.path(), &self.api.get(&claim));
        let mut slot = self.node.containers[ordinal].lock();
        let process = slot.as_mut().expect("the pod is running");
        process.kill().unwrap();
        process.wait().unwrap();
        change(&volume.join("data"));
    }

    /// Returns how often a container has exited or failed a probe, in all pods together.
    pub fn restarts(&self) -> usize {
        self.node.restarts.load(Ordering::Relaxed)
    }

    /// Returns the output of all containers that have run under this ordinal.
    pub fn log(&self, ordinal: usize) -> String {
        let bytes = fs::read(self.node.log(ordinal)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for ordinal in 0..MAX_PODS {
                let log = self.log(ordinal);
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("--- last lines of {} ---", pod_name(ordinal));
                for line in &lines[lines.len().saturating_sub(60)..] {
                    eprintln!("{line:.500}");
                }
            }
        }
        self.node.is_stopping.store(true, Ordering::Relaxed);
        // A graceful shutdown of all members at once would wait for a leadership transfer.
        for slot in &self.node.containers {
            let _ = slot.lock().as_mut().map(Child::kill);
        }
        for kubelet in self.kubelets.drain(..) {
            assert!(kubelet.join().is_ok() || std::thread::panicking());
        }
    }
}
