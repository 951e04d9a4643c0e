//! A stand-in for the scheduler and the kubelet, for the pods with one ordinal.
//!
//! It starts the container, restarts it when it exits or fails a probe, reports its readiness, and
//! stops it when the pod is deleted. One more instance runs the pods of `helm test`.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use testkit::wait;

use super::{Node, OBJECTS, container, dns, network, pod_name};
use crate::chart::{items, text};
use crate::control_plane::{Connection, eventually};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub struct Kubelet {
    pub node: Arc<Node>,
    pub api: Connection,
    pub ordinal: usize,
}

impl Kubelet {
    pub fn run(mut self) {
        while self.pause() {
            let pod = self.get(&self.path());
            if !pod.is_null() && self.has_claims(&pod) && self.bind(&pod) {
                self.run_pod(&pod);
            }
        }
    }

    /// Runs the pods of `helm test`, in the network namespace of this ordinal.
    pub fn run_tests(mut self) {
        let query = "pods?labelSelector=stele/test-of&fieldSelector=status.phase=Pending";
        while self.pause() {
            let pending = self.get(query);
            for pod in items(&pending["items"]) {
                self.run_to_completion(pod);
            }
        }
    }

    fn run_to_completion(&mut self, pod: &Value) {
        assert_eq!(pod["spec"]["restartPolicy"], "Never");
        let node = Arc::clone(&self.node);
        let dir = node.dir.path();
        let name = text(&pod["metadata"]["name"]);
        let command = container::prepare(dir, self.ordinal, pod, &mut |path| self.get(path));
        let log = File::create(dir.join(format!("{name}.log"))).unwrap();
        let exit = spawn(&dir.join(name), &command, log).wait().unwrap();
        let phase = if exit.success() {
            "Succeeded"
        } else {
            "Failed"
        };
        let status = json!({"status": {"phase": phase}});
        self.send("PATCH", &format!("pods/{name}/status"), &status);
    }

    /// Waits for the next poll. Returns false once the test has ended.
    fn pause(&self) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        let hosts = self.node.dir.path().join("root/etc/hosts");
        self.node.dns.lock().publish(&hosts);
        !self.node.is_stopping.load(Ordering::Relaxed)
    }

    fn path(&self) -> String {
        format!("pods/{}", pod_name(self.ordinal))
    }

    /// Retries a request until its outcome is known. Returns null if the object is missing or is
    /// not the expected one.
    fn send(&mut self, method: &str, path: &str, body: &Value) -> Value {
        eventually(path, || {
            let response = self.api.send(method, &format!("{OBJECTS}/{path}"), body);
            match response.status {
                200..300 => Ok(serde_json::from_slice(&response.body).unwrap()),
                404 | 409 => Ok(Value::Null),
                _ => Err(response.text()),
            }
        })
    }

    fn get(&mut self, path: &str) -> Value {
        self.send("GET", path, &Value::Null)
    }

    fn has_claims(&mut self, pod: &Value) -> bool {
        let volumes = items(&pod["spec"]["volumes"]).iter();
        let mut names = volumes.filter_map(|v| v["persistentVolumeClaim"]["claimName"].as_str());
        names.all(|name| is_live(&self.get(&format!("persistentvolumeclaims/{name}"))))
    }

    /// Assigns the pod to a node. From then on, its deletion waits for this kubelet.
    fn bind(&mut self, pod: &Value) -> bool {
        let metadata = json!({"name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]});
        let binding = json!({"metadata": metadata, "target": {"name": "node"}});
        let path = format!("{}/binding", self.path());
        pod["spec"]["nodeName"].is_string() || !self.send("POST", &path, &binding).is_null()
    }

    fn run_pod(&mut self, pod: &Value) {
        let node = Arc::clone(&self.node);
        let dir = node.dir.path();
        let command = container::prepare(dir, self.ordinal, pod, &mut |path| self.get(path));
        let address = network::attach(self.ordinal);
        let name = self.publish_name(pod, &address);
        let mut probes = Probes::new(pod, self.ordinal);
        *node.containers[self.ordinal].lock() = Some(self.start(&command));
        let mut reported = None;
        while self.pause() && is_live(&self.get(&self.path())) {
            let is_alive = probes.run();
            let mut slot = node.containers[self.ordinal].lock();
            let process = slot.as_mut().unwrap();
            if !is_alive || process.try_wait().unwrap().is_some() {
                terminate(process, pod);
                node.restarts.fetch_add(1, Ordering::Relaxed);
                *process = self.start(&command);
                probes = Probes::new(pod, self.ordinal);
            }
            drop(slot);
            let is_ready = probes.readiness.has_passed;
            if reported.replace(is_ready) != Some(is_ready) {
                self.report(is_ready);
            }
        }
        if !node.is_stopping.load(Ordering::Relaxed) {
            std::thread::sleep(pre_stop_sleep(pod) / dns::SPEEDUP);
        }
        let process = node.containers[self.ordinal].lock().take();
        terminate(&mut process.unwrap(), pod);
        network::detach(self.ordinal, &address);
        node.dns.lock().set(&name, None);
        fs::remove_file(dir.join(pod_name(self.ordinal))).unwrap();
        if !node.is_stopping.load(Ordering::Relaxed) {
            let only_this = json!({"uid": pod["metadata"]["uid"]});
            let options = json!({"gracePeriodSeconds": 0, "preconditions": only_this});
            self.send("DELETE", &self.path(), &options);
        }
    }

    /// Returns the pod's DNS name, which resolves if a headless service publishes it while unready.
    fn publish_name(&mut self, pod: &Value, address: &str) -> String {
        let host = &pod["spec"]["hostname"];
        let domain = &pod["spec"]["subdomain"];
        let service = &self.get(&format!("services/{}", text(domain)))["spec"];
        let mut selector = service["selector"].as_object().into_iter().flatten();
        let is_published = service["clusterIP"] == "None"
            && service["publishNotReadyAddresses"] == true
            && selector.all(|(key, value)| pod["metadata"]["labels"][key] == *value);
        let name = format!("{}.{}.default.svc.cluster.local", text(host), text(domain));
        self.node
            .dns
            .lock()
            .set(&name, is_published.then_some(address));
        name
    }

    fn start(&self, command: &[String]) -> Child {
        let mut options = File::options();
        let log = options.create(true).append(true);
        let log = log.open(self.node.log(self.ordinal)).unwrap();
        let script = self.node.dir.path().join(pod_name(self.ordinal));
        spawn(&script, command, log)
    }

    fn report(&mut self, is_ready: bool) {
        let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
        let status = json!({"status": {"phase": "Running", "conditions": [ready]}});
        self.send("PATCH", &format!("{}/status", self.path()), &status);
    }
}

/// Starts `command` through a pod's script.
fn spawn(script: &Path, command: &[String], log: File) -> Child {
    Command::new("unshare")
        .args(["--mount", "sh"])
        .arg(script)
        .args(command)
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap()
}

fn is_live(object: &Value) -> bool {
    !object.is_null() && object["metadata"]["deletionTimestamp"].is_null()
}

fn seconds(value: &Value) -> Duration {
    Duration::from_secs(value.as_u64().unwrap())
}

/// Returns how long a deleted pod runs before its SIGTERM.
fn pre_stop_sleep(pod: &Value) -> Duration {
    let sleep = &pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"];
    Duration::from_secs(sleep["seconds"].as_u64().unwrap_or(0))
}

/// Sends SIGTERM, and SIGKILL after the pod's grace period.
fn terminate(process: &mut Child, pod: &Value) {
    if process.try_wait().unwrap().is_none() {
        kill_process(Pid::from_child(process), Signal::TERM).unwrap();
    }
    let grace = seconds(&pod["spec"]["terminationGracePeriodSeconds"]);
    if wait::until(grace, || process.try_wait().unwrap()).is_none() {
        process.kill().unwrap();
        process.wait().unwrap();
    }
}

/// The probes of one run of a container.
struct Probes {
    startup: Probe,
    liveness: Probe,
    readiness: Probe,
}

impl Probes {
    fn new(pod: &Value, ordinal: usize) -> Self {
        let container = &pod["spec"]["containers"][0];
        let probe = |kind: &str| {
            let spec = container[kind].clone();
            let mut ports = items(&container["ports"]).iter();
            let port = ports.find(|port| port["name"] == spec["httpGet"]["port"]);
            let port = &port.unwrap()["containerPort"];
            let delay = Duration::from_secs(spec["initialDelaySeconds"].as_u64().unwrap_or(0));
            Probe {
                spec,
                endpoint: format!("{}:{port}", network::address(ordinal)),
                due: Instant::now() + delay / dns::SPEEDUP,
                failures: 0,
                has_passed: false,
            }
        };
        Self {
            startup: probe("startupProbe"),
            liveness: probe("livenessProbe"),
            readiness: probe("readinessProbe"),
        }
    }

    /// Runs the probes that are due. Returns false if the container must be restarted.
    fn run(&mut self) -> bool {
        if !self.startup.has_passed {
            return self.startup.run();
        }
        self.readiness.run();
        self.liveness.run()
    }
}

struct Probe {
    spec: Value,
    endpoint: String,
    due: Instant,
    /// The number of consecutive failures.
    failures: u64,
    /// Whether the probe has succeeded since it last reached its failure threshold.
    has_passed: bool,
}

impl Probe {
    /// Runs the probe if it is due. Returns false if it has reached its failure threshold.
    fn run(&mut self) -> bool {
        if Instant::now() >= self.due {
            self.due = Instant::now() + seconds(&self.spec["periodSeconds"]);
            match self.status() {
                Ok(status) if &status == b"200" => {
                    self.failures = 0;
                    self.has_passed = true;
                }
                _ => self.failures += 1,
            }
        }
        let is_tolerated = self.failures < self.spec["failureThreshold"].as_u64().unwrap();
        self.has_passed &= is_tolerated;
        is_tolerated
    }

    fn status(&self) -> io::Result<[u8; 3]> {
        let host = &self.endpoint;
        let path = text(&self.spec["httpGet"]["path"]);
        let mut stream = TcpStream::connect(host)?;
        stream.set_read_timeout(Some(seconds(&self.spec["timeoutSeconds"])))?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut start = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut start)?;
        let [.., a, b, c] = start;
        Ok([a, b, c])
    }
}
