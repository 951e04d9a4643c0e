//! A kubeadm cluster: one etcd member per node, and the first node's API server and controller
//! manager.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use tls::TlsFiles;

use super::node::Node;
use crate::control_plane::{ApiServer, Daemon, Tools, eventually, try_run};

pub const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";
const PODS: &str = "/api/v1/namespaces/default/pods";

pub struct Cluster {
    controller_manager: Option<Daemon>,
    controller_manager_flags: Vec<String>,
    pub api: ApiServer,
    pub nodes: [Node; 3],
}

impl Cluster {
    /// Does the work of `kubeadm init` on the first node, and creates the Deployment.
    pub fn init(tools: &Tools) -> Self {
        let mut nodes = [1, 2, 3].map(|number| Node::new(tools, number));
        let directory = format!("--kubeconfig-dir={}", nodes[0].path("/etc/kubernetes"));
        nodes[0].configure(&[]);
        nodes[0].init_phase(&["certs", "all"]);
        nodes[0].init_phase(&["kubeconfig", "super-admin", &directory]);
        nodes[0].init_phase(&["kubeconfig", "controller-manager", &directory]);
        nodes[0].init_phase(&["control-plane", "all", "--dry-run"]);
        nodes[0].spawn_member();

        let first = &nodes[0];
        first.wait_ready();
        let mut flags = first.flags(&first.container("kube-apiserver"));
        // kubeadm runs an API server next to each member. This one stands in for all three.
        let urls = nodes.each_ref().map(Node::client_url);
        flags.retain(|flag| !flag.starts_with("--etcd-servers="));
        flags.push(format!("--etcd-servers={}", urls.join(",")));
        let home = TempDir::with_prefix("stele-kubernetes-").unwrap();
        let api = ApiServer::start_with(tools, home, flags, super_admin(first));

        let file = "/etc/kubernetes/controller-manager.conf";
        let mut kubeconfig = first.read_yaml(file);
        kubeconfig["clusters"][0]["cluster"]["server"] = api.url().into();
        std::fs::write(first.path(file), kubeconfig.to_string()).unwrap();
        let mut cluster = Self {
            controller_manager: None,
            controller_manager_flags: first.flags(&first.container("kube-controller-manager")),
            api,
            nodes,
        };
        cluster.supervise();
        let labels = json!({"app": "web"});
        let deployment = json!({
            "metadata": {"name": "web"},
            "spec": {"selector": {"matchLabels": labels}, "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web", "image": "web"}]},
            }},
        });
        let deployments = DEPLOYMENT.strip_suffix("/web").unwrap();
        cluster.api.create(deployments, &deployment);
        cluster
    }

    /// Adds the member of the next node as `kubeadm join` does, which itself needs a kubelet: the
    /// node issues its certificates from the shared CA, and joins as a learner.
    pub fn join(&mut self, index: usize) {
        let peers = self.nodes[..=index].iter();
        let peers: Vec<String> = peers
            .map(|node| format!("{}={}", node.name, node.peer_url()))
            .collect();
        let first = &self.nodes[0];
        let node = &self.nodes[index];
        for file in ["ca.crt", "ca.key"] {
            let file = format!("/etc/kubernetes/pki/etcd/{file}");
            std::fs::copy(first.path(&file), node.path(&file)).unwrap();
        }
        node.configure(&[
            ("initial-cluster", &peers.join(",")),
            ("initial-cluster-state", "existing"),
        ]);
        for certificate in ["etcd-server", "etcd-peer", "etcd-healthcheck-client"] {
            node.init_phase(&["certs", certificate]);
        }

        // A change that timed out may have been applied, so the member list decides.
        let etcdctl = first.etcdctl();
        let url = node.peer_url();
        let listed = || {
            let list = try_run(&etcdctl, &["member", "list"])?;
            let line = list.lines().find(|line| line.contains(&url));
            line.map(str::to_owned).ok_or(list.clone())
        };
        let line = eventually("the learner to be added", || {
            let add = [
                "member",
                "add",
                &node.name,
                "--learner",
                "--peer-urls",
                &url,
            ];
            let added = try_run(&etcdctl, &add);
            listed().map_err(|list| format!("{added:?} {list}"))
        });
        let (id, _) = line.split_once(',').unwrap();
        self.nodes[index].spawn_member();
        eventually("the learner to be promoted", || {
            // A new member exits if the peer that it asks has not applied the addition yet.
            let member = self.nodes[index].member();
            if member.exited().is_some() {
                println!("restarting the new member:\n{}", member.log());
                member.respawn();
            }
            let promoted = try_run(&etcdctl, &["member", "promote", id]);
            let is_voter = listed()?.ends_with("false");
            is_voter.then_some(()).ok_or(format!("{promoted:?}"))
        });
        self.nodes[index].wait_ready();
    }

    /// Starts the controller manager unless it is running, as a kubelet would. It exits whenever it
    /// cannot renew its lease for ten seconds.
    pub fn supervise(&mut self) {
        if !self
            .controller_manager
            .as_mut()
            .is_some_and(Daemon::is_running)
        {
            let flags = &self.controller_manager_flags;
            self.controller_manager = Some(self.api.controller_manager_with(flags));
        }
    }

    pub fn kill_control_plane(&mut self) {
        self.controller_manager = None;
        self.api.kill();
    }

    /// Returns the index of the node whose member is the leader. All members must be running.
    pub fn leader(&self) -> usize {
        eventually("a leader", || {
            for (index, node) in self.nodes.iter().enumerate() {
                let status = status(node)?;
                if status["leader"] == status["header"]["member_id"] {
                    return Ok(index);
                }
            }
            Err("no member leads".to_owned())
        })
    }

    pub fn move_leader(&self, to: usize) {
        eventually("the transfer of leadership", || {
            let leader = self.leader();
            if leader == to {
                return Ok(());
            }
            let id = status(&self.nodes[to])?["header"]["member_id"].as_u64();
            let id = format!("{:x}", id.unwrap());
            try_run(&self.nodes[leader].etcdctl(), &["move-leader", &id]).map(drop)
        });
    }

    /// Deletes a pod and scales the Deployment, and waits until the controllers have handled both.
    pub fn assert_controllers_work(&mut self, replicas: usize) {
        let victim = self.wait_for_pods(None).swap_remove(0);
        let scale = json!({"spec": {"replicas": replicas}});
        let requests = [
            ("DELETE", format!("{PODS}/{victim}"), Value::Null),
            ("PATCH", DEPLOYMENT.to_owned(), scale),
        ];
        for (method, path, body) in requests {
            eventually(&path, || {
                let response = self.api.send(method, &path, &body);
                let is_done =
                    response.status == 200 || (method, response.status) == ("DELETE", 404);
                is_done.then_some(()).ok_or(response.text())
            });
        }
        assert_eq!(self.wait_for_pods(Some(&victim)).len(), replicas);
    }

    /// Waits until the Deployment's status and pods match its specification, and returns the pods.
    fn wait_for_pods(&mut self, deleted: Option<&String>) -> Vec<String> {
        eventually("the pods of the Deployment", || {
            self.supervise();
            let deployment = self.api.get(DEPLOYMENT);
            let pods = self.api.get(PODS);
            let pods = pods["items"].as_array().unwrap().iter();
            let names: Vec<String> = pods
                .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
                .collect();
            let replicas = &deployment["spec"]["replicas"];
            let status = &deployment["status"];
            let is_settled = *replicas == names.len()
                && *replicas == status["replicas"]
                && !deleted.is_some_and(|name| names.contains(name));
            let state = format!("{replicas} replicas, {status}, {names:?}");
            is_settled.then_some(names).ok_or(state)
        })
    }

    /// Asserts that all members have the same history up to the first one's current revision.
    pub fn assert_same_history(&self) {
        let hashes = eventually("comparable hashes", || {
            let revision = format!("--rev={}", status(&self.nodes[0])?["header"]["revision"]);
            let mut hashes = Vec::new();
            for node in &self.nodes {
                let response = endpoint(node, &["hashkv", &revision])?["HashKV"].take();
                hashes.push((
                    response["compact_revision"].as_i64(),
                    response["hash"].as_u64(),
                ));
            }
            // The API server may have compacted between two of the requests.
            let is_comparable = hashes.iter().all(|hash| hash.0 == hashes[0].0);
            let state = format!("{hashes:?}");
            is_comparable.then_some(hashes).ok_or(state)
        });
        assert!(hashes[0].1.is_some());
        assert_eq!(hashes, [hashes[0]; 3]);
    }
}

/// Extracts the credentials from the node's `super-admin.conf`.
fn super_admin(node: &Node) -> TlsFiles {
    let kubeconfig = node.read_yaml("/etc/kubernetes/super-admin.conf");
    let extract = |field: &str| {
        let encoded = kubeconfig["users"][0]["user"][field].as_str().unwrap();
        let path = node.path(&format!("/{field}.pem"));
        std::fs::write(&path, STANDARD.decode(encoded).unwrap()).unwrap();
        path
    };
    TlsFiles {
        cert: extract("client-certificate-data"),
        key: extract("client-key-data"),
        trusted_ca: node.path("/etc/kubernetes/pki/ca.crt"),
        ..TlsFiles::default()
    }
}

fn status(node: &Node) -> Result<Value, String> {
    Ok(endpoint(node, &["status"])?["Status"].take())
}

/// Runs a subcommand of `etcdctl endpoint` on a node's member.
fn endpoint(node: &Node, args: &[&str]) -> Result<Value, String> {
    let args = [&["endpoint", "--write-out=json"], args].concat();
    let output = try_run(&node.etcdctl(), &args)?;
    Ok(serde_json::from_str::<Value>(&output).unwrap()[0].take())
}
