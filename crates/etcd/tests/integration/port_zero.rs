//! Port 0 and `--ready-file`, as a test suite in another language uses them.

// The tests use real files.
#![allow(clippy::disallowed_methods)]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use testkit::{guard, wait, web};

const FREE: &str = "http://127.0.0.1:0";
const ERROR: &str = "port 0 in peer URLs works only in a single-member cluster";

/// A server process, which is killed on drop.
struct Etcd(Child);

impl Etcd {
    fn start(dir: &Path, args: &[&str]) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_etcd"))
            .env_clear()
            .current_dir(dir)
            .args(["--data-dir", "data", "--listen-peer-urls", FREE])
            .args([
                "--listen-client-urls",
                FREE,
                "--advertise-client-urls",
                FREE,
            ])
            .args(args)
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(dir.join("log")).unwrap())
            .spawn()
            .unwrap();
        guard::watch(&child);
        Self(child)
    }

    fn terminate(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap();
    }

    /// Reads the report of `--ready-file=-`.
    fn report(&mut self) -> Value {
        let mut lines = BufReader::new(self.0.stdout.take().unwrap()).lines();
        serde_json::from_str(&lines.next().expect("a report").unwrap()).unwrap()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        guard::release(self.0.id());
    }
}

fn log(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("log")).unwrap()
}

/// Returns `host:port` of the first URL of a list in the report.
fn address<'r>(report: &'r Value, key: &str) -> &'r str {
    report[key][0]
        .as_str()
        .unwrap()
        .trim_start_matches("http://")
}

fn post(endpoint: &str, path: &str, body: &Value) -> Value {
    let mut stream = TcpStream::connect(endpoint).unwrap();
    let body = body.to_string();
    let head = format!("POST {path} HTTP/1.0\r\nContent-Length: {}", body.len());
    write!(stream, "{head}\r\n\r\n{body}").unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn assert_record_has_bound_ports(report: &Value, endpoint: &str) {
    let list = post(endpoint, "/v3/cluster/member/list", &json!({}));
    assert_eq!(list["members"][0]["peerURLs"], report["listen-peer-urls"]);
    assert_eq!(list["members"][0]["clientURLs"], report["endpoints"]);
}

fn assert_rejected(dir: &Path, args: &[&str], expected: &str) {
    let status = Etcd::start(dir, args).0.wait().unwrap();
    let log = log(dir);
    assert!(status.code() == Some(1) && log.contains(expected), "{log}");
}

#[test]
fn ready_file_has_the_bound_ports_and_ends_with_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ready.json");
    let args = [
        ["--ready-file", "ready.json"],
        ["--initial-advertise-peer-urls", FREE],
        ["--listen-client-http-urls", FREE],
        ["--listen-metrics-urls", FREE],
    ];
    let mut etcd = Etcd::start(dir.path(), args.as_flattened());
    let text = wait::until(wait::TIMEOUT, || std::fs::read_to_string(&file).ok());
    let text = text.unwrap_or_else(|| panic!("{}", log(dir.path())));
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(report["pid"], etcd.0.id());
    assert_record_has_bound_ports(&report, address(&report, "listen-client-http-urls"));
    let metrics = web::get(address(&report, "listen-metrics-urls"), "/metrics");
    assert!(metrics.text().contains("etcd_server_has_leader 1"));

    etcd.terminate();
    assert!(!file.exists());
    assert!(log(dir.path()).contains("ready on the bound addresses"));
}

#[test]
fn restart_after_sigkill_keeps_the_data_and_updates_the_record() {
    let dir = tempfile::tempdir().unwrap();
    for expected_revision in ["2", "3"] {
        let mut etcd = Etcd::start(dir.path(), &["--ready-file=-"]);
        let report = etcd.report();
        let endpoint = address(&report, "endpoints");
        assert_record_has_bound_ports(&report, endpoint);
        let put = post(endpoint, "/v3/kv/put", &json!({"key": "a2V5"}));
        assert_eq!(put["header"]["revision"], expected_revision);
    }
}

#[test]
fn peer_port_zero_is_rejected_if_no_other_member_can_be_reached() {
    let dir = tempfile::tempdir().unwrap();
    let two = "--initial-cluster=default=http://127.0.0.1:0,other=http://127.0.0.1:0";
    for arg in [two, "--initial-cluster-state=existing"] {
        assert_rejected(dir.path(), &[arg], ERROR);
        assert!(!dir.path().join("data/member").exists());
    }
}

#[test]
fn restart_with_peer_port_zero_keeps_the_record_once_there_are_other_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = Etcd::start(dir.path(), &["--ready-file=-"]);
    let report = etcd.report();
    let endpoint = address(&report, "endpoints");
    let unused = testkit::ports::Port::reserve();
    let url = format!("http://127.0.0.1:{}", unused.number());
    let member = json!({"peerURLs": [url], "isLearner": true});
    let added = post(endpoint, "/v3/cluster/member/add", &member);
    assert!(added["member"].is_object(), "{added}");
    etcd.terminate();

    let mut etcd = Etcd::start(dir.path(), &["--ready-file=-"]);
    let again = etcd.report();
    let endpoint = address(&again, "endpoints");
    let list = post(endpoint, "/v3/cluster/member/list", &json!({}));
    let mut members = list["members"].as_array().unwrap().iter();
    assert!(members.any(|member| member["peerURLs"] == report["listen-peer-urls"]));
    etcd.terminate();
    assert!(log(dir.path()).contains(ERROR));
}

#[test]
fn advertised_port_zero_stays_without_a_listener_of_its_scheme() {
    // The first command line is that of Kubernetes' integration tests.
    for (key, url, listen) in [
        (
            "advertise-client-urls",
            "http://127.0.0.111:0",
            "--listen-client-urls=unix://client.sock:0",
        ),
        (
            "advertise-client-urls",
            "https://127.0.0.1:0",
            "--name=default",
        ),
        (
            "initial-advertise-peer-urls",
            FREE,
            "--listen-peer-urls=unix://peer.sock:0",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let advertise = format!("--{key}={url}");
        let mut etcd = Etcd::start(dir.path(), &["--ready-file=-", listen, &advertise]);
        assert_eq!(etcd.report()[key], json!([url]), "{listen}");
    }
}

#[test]
fn member_with_peer_port_zero_forms_a_cluster_with_a_reachable_one() {
    let dir = tempfile::tempdir().unwrap();
    let other_dir = tempfile::tempdir().unwrap();
    let port = testkit::ports::Port::reserve();
    let fixed = format!("http://127.0.0.1:{}", port.number());
    let cluster = format!("--initial-cluster=zero={FREE},fixed={fixed}");
    let start = |dir: &Path, name: &str, url: &str| {
        let args = [
            ["--name", name],
            ["--listen-peer-urls", url],
            ["--initial-advertise-peer-urls", url],
            ["--ready-file=-", &cluster],
        ];
        Etcd::start(dir, args.as_flattened())
    };
    let _fixed = start(other_dir.path(), "fixed", &fixed);
    let mut zero = start(dir.path(), "zero", FREE);
    assert_eq!(zero.report()["initial-advertise-peer-urls"], json!([FREE]));
}

#[test]
fn unusable_ready_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    assert_rejected(dir.path(), &["--ready-file=."], "not a regular file");
    let missing = ["--ready-file=missing/ready.json"];
    assert_rejected(dir.path(), &missing, "failed to write the ready file");
}
