//! Harness for a Kubernetes control plane that listens and connects only on 127.0.0.1, and writes
//! only to its temporary directory.
//!
//! ```ignore
//! let tools = need!(Tools::install());
//! let etcd = Server::fresh(own::etcd());
//! let api = ApiServer::start(&tools, &[etcd.url()], &[]);
//! api.kubectl_with_input(&["apply", "--filename=-"], manifest).ok();
//! let pods = api.get("/api/v1/pods");
//! ```

mod rest;
mod tools;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rcgen::DnType;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::certs::Ca;
use testkit::ports::Port;
use testkit::raw::http::Response;
use testkit::{Etcdctl, Output, etcdctl};
use tls::TlsFiles;

pub use rest::Connection;
pub use tools::{Daemon, Tools};

/// Timeout of every wait. An API server needs seconds of CPU time to start, and test machines are
/// often busy.
pub const TIMEOUT: Duration = Duration::from_mins(5);

/// Polls until `probe` succeeds, and panics with its last error after [`TIMEOUT`].
pub fn eventually<T>(what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "waiting for {what}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Runs `etcdctl` for [`eventually`], and returns its output or its error message.
pub fn try_run(etcdctl: &Etcdctl, args: &[&str]) -> Result<String, String> {
    let output = etcdctl.run(args);
    match output.code {
        0 => Ok(output.out()),
        _ => Err(output.err()),
    }
}

/// A `kube-apiserver` process and an administrator's access to it.
#[derive(Debug)]
pub struct ApiServer {
    process: Option<Daemon>,
    /// The flags of the next start.
    pub flags: Vec<String>,
    tools: Tools,
    admin: TlsFiles,
    port: Port,
    home: TempDir,
}

impl ApiServer {
    /// Starts an API server with its own certificates on the etcd cluster with these client URLs,
    /// and waits until it is ready. It authorizes every request of the administrator.
    pub fn start(tools: &Tools, etcd_urls: &[String], extra_flags: &[&str]) -> Self {
        let home = TempDir::with_prefix("stele-kubernetes-").unwrap();
        let ca = Ca::new("kubernetes");
        let serving = ca.issue(home.path(), "apiserver", "kube-apiserver");
        let admin = ca.issue_with(home.path(), "admin", "admin", |params| {
            let subject = &mut params.distinguished_name;
            subject.push(DnType::OrganizationName, "system:masters");
        });
        let admin = TlsFiles {
            cert: admin.cert,
            key: admin.key,
            trusted_ca: ca.write(home.path(), "ca.crt"),
            ..TlsFiles::default()
        };
        let mut flags = vec![
            format!("--etcd-servers={}", etcd_urls.join(",")),
            format!("--client-ca-file={}", admin.trusted_ca),
            format!("--tls-cert-file={}", serving.cert),
            format!("--tls-private-key-file={}", serving.key),
            format!("--service-account-key-file={}", serving.cert),
            format!("--service-account-signing-key-file={}", serving.key),
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
            // Without a controller manager, no service account exists and pods would be rejected.
            "--disable-admission-plugins=ServiceAccount".to_owned(),
        ];
        flags.extend(extra_flags.iter().map(ToString::to_string));
        Self::start_with(tools, home, flags, admin)
    }

    /// Like [`ApiServer::start`], but the caller provides the certificates and all flags. Only the
    /// address and the port are overridden.
    pub fn start_with(tools: &Tools, home: TempDir, flags: Vec<String>, admin: TlsFiles) -> Self {
        let mut server = Self {
            process: None,
            flags,
            tools: tools.clone(),
            admin,
            port: Port::reserve(),
            home,
        };
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{"name": "test", "cluster": {
                "server": server.url(),
                "certificate-authority": server.admin.trusted_ca,
            }}],
            "users": [{"name": "admin", "user": {
                "client-certificate": server.admin.cert,
                "client-key": server.admin.key,
            }}],
        });
        std::fs::write(server.kubeconfig(), config.to_string()).unwrap();
        server.restart();
        server
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server if it is running, starts it with [`ApiServer::flags`] on the same port, and
    /// waits until it is ready.
    pub fn restart(&mut self) {
        self.kill();
        let mut process = self.spawn();
        let mut exits = 0;
        eventually("the API server to become ready", || {
            // It exits if a step of its start times out. A kubelet would restart it too.
            if !process.is_running() {
                exits += 1;
                assert!(exits < 3, "the API server keeps exiting");
                process = self.spawn();
            }
            // The default namespace is created in the background.
            self.try_get("/readyz")?;
            self.try_get("/api/v1/namespaces/default")
        });
        self.process = Some(process);
    }

    fn spawn(&self) -> Daemon {
        let mut command = self.tools.command("kube-apiserver", self.home());
        command.args(&self.flags).args([
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            // The endpoints of the service `kubernetes` cannot be loopback addresses.
            "--endpoint-reconciler-type=none",
            &format!("--secure-port={}", self.port.number()),
        ]);
        Daemon::spawn(command, self.home().join("kube-apiserver.log"))
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port.number())
    }

    /// Returns a scratch directory, which is deleted with the server.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the path of the administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.home().join("kubeconfig")
    }

    /// Starts a controller manager that runs as the administrator, with only these controllers,
    /// such as `deployment` and `replicaset`.
    pub fn controller_manager(&self, controllers: &[&str]) -> Daemon {
        self.controller_manager_with(&[
            format!("--kubeconfig={}", self.kubeconfig().display()),
            format!("--controllers={}", controllers.join(",")),
            "--leader-elect=false".to_owned(),
        ])
    }

    /// Starts a controller manager with these flags. It opens no port.
    pub fn controller_manager_with(&self, flags: &[String]) -> Daemon {
        let mut command = self.tools.command("kube-controller-manager", self.home());
        command.args(flags).args([
            "--secure-port=0",
            // The default directory, under /usr, would be created.
            "--flex-volume-plugin-dir=volume-plugins",
        ]);
        Daemon::spawn(command, self.home().join("kube-controller-manager.log"))
    }

    /// Runs `kubectl` as the administrator.
    pub fn kubectl(&self, args: &[&str]) -> Output {
        self.kubectl_with_input(args, "")
    }

    /// Runs `kubectl` as the administrator, with the given standard input.
    pub fn kubectl_with_input(&self, args: &[&str], input: &str) -> Output {
        let mut command = self.tools.command("kubectl", self.home());
        command.env("KUBECONFIG", self.kubeconfig());
        command.args(args).stdin(Stdio::piped());
        etcdctl::finish(command, input.as_bytes())
    }

    /// Returns a connection of the administrator, for many requests.
    pub fn connect(&self) -> Connection {
        Connection::new(self.port.number(), &self.admin)
    }

    /// Sends one request, as [`Connection::send`] does.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        // Use a separate thread, because the caller may be inside a runtime.
        std::thread::scope(|scope| {
            let request = scope.spawn(|| self.connect().send(method, path, body));
            request.join().unwrap()
        })
    }

    /// Sends one GET request, and returns the body if the status is 200.
    pub fn try_get(&self, path: &str) -> Result<String, String> {
        let response = self.send("GET", path, &Value::Null);
        match response.status {
            200 => Ok(response.text()),
            status => Err(format!("status {status}: {}", response.text())),
        }
    }

    /// Reads an object or a list, and retries until that succeeds.
    pub fn get(&self, path: &str) -> Value {
        serde_json::from_str(&eventually(path, || self.try_get(path))).unwrap()
    }

    /// Creates an object in the collection `path`, and retries until it exists.
    pub fn create(&self, path: &str, object: &Value) {
        eventually(path, || {
            let response = self.send("POST", path, object);
            match response.status {
                // After a timeout, a retry can conflict with the first attempt.
                201 | 409 => Ok(()),
                400 | 422 => panic!("invalid object: {}", response.text()),
                status => Err(format!("status {status}: {}", response.text())),
            }
        });
    }
}
