//! What the users of an API server see while one of its three members fails.

use std::path::Path;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::inject::links::Cut;
use testkit::{Builder, Cluster, Server, Version, interop, need, own, scrape};
use tokio::runtime::Runtime;

use crate::control_plane::{ApiServer, TIMEOUT, Tools, eventually};

const WRITE_PATH: &str = "/api/v1/namespaces/default/configmaps?timeout=5s";
/// A single object without a resource version is read from etcd, not from the watch cache.
const READ_PATH: &str = "/api/v1/namespaces/default?timeout=5s";
/// From this long after a fault, no request may fail.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Number of writes, and of reads, that must succeed. Round robin sends a third to each member.
const CHECKED_REQUESTS: usize = 12;
const REQUEST_INTERVAL: Duration = Duration::from_millis(40);
/// Shorter than any failover that waits for the election timeout.
const EARLY_ELECTION_GAP: Duration = Duration::from_millis(700);
/// A busy machine can miss a time limit. A member that keeps its clients misses it every time.
const ATTEMPTS: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Isolated,
    HungDisk,
}

struct ControlPlane {
    api: ApiServer,
    cluster: Cluster,
    runtime: Runtime,
}

#[test]
fn one_failing_member_is_invisible_to_users() {
    let tools = need!(Tools::install());
    let mut plane = ControlPlane::start(&tools, &own::etcd());
    let mut cases = vec![(Fault::Isolated, true), (Fault::HungDisk, false)];
    if std::env::var_os("STELE_LONG").is_some() {
        cases.extend([(Fault::Isolated, false), (Fault::HungDisk, true)]);
    }
    for (fault, is_on_leader) in cases {
        assert!((0..ATTEMPTS).any(|_| plane.late_failures(fault, is_on_leader) == 0));
    }
    assert!((0..ATTEMPTS).any(|_| plane.gap_after_crash() < EARLY_ELECTION_GAP));
}

#[test]
#[ignore = "a measurement that needs an idle machine; run it with --nocapture"]
fn gap_after_a_crash_is_at_most_a_fifth_of_etcds() {
    let tools = need!(Tools::install());
    let [ours, etcd] = [own::etcd(), need!(interop::etcd(Version::V37))].map(|binary| {
        let mut plane = ControlPlane::start(&tools, &binary);
        let mut gaps = [(); 7].map(|()| plane.gap_after_crash());
        gaps.sort();
        gaps[gaps.len() / 2]
    });
    println!("median gaps: Stele {ours:?}, etcd {etcd:?}");
    assert!(5 * ours <= etcd);
}

impl ControlPlane {
    fn start(tools: &Tools, binary: &Path) -> Self {
        let runtime = Runtime::new().unwrap();
        let cluster = runtime.block_on(Cluster::start_linked_with(
            &[binary; 3],
            &[],
            Builder::syncs,
        ));
        let urls: Vec<String> = cluster.servers.iter().map(Server::url).collect();
        let api = ApiServer::start(tools, &urls, &[]);
        Self {
            api,
            cluster,
            runtime,
        }
    }

    fn write(&self) -> bool {
        let object = json!({"metadata": {"generateName": "failover-"}});
        self.api.send("POST", WRITE_PATH, &object).status == 201
    }

    fn read(&self) -> bool {
        self.api.send("GET", READ_PATH, &Value::Null).status == 200
    }

    /// Waits until the API server writes through every member, and returns the leader's index.
    fn recover(&self) -> usize {
        for server in &self.cluster.servers {
            let before = transactions(server);
            eventually("a write through each member", || {
                let is_used = self.write() && transactions(server) > before;
                is_used.then_some(()).ok_or(server.url())
            });
        }
        self.runtime.block_on(self.cluster.leader())
    }

    /// Returns how many requests fail from [`SETTLE_TIME`] after a fault, and heals it.
    fn late_failures(&self, fault: Fault, is_on_leader: bool) -> usize {
        let victim = (self.recover() + usize::from(!is_on_leader)) % self.cluster.servers.len();
        let id = self.runtime.block_on(self.cluster.member_id(victim));
        let links = self.cluster.links();
        let syncs = self.cluster.servers[victim].syncs();
        match fault {
            Fault::Isolated => links.isolate(victim, id, Cut::Stall),
            Fault::HungDisk => syncs.hang("member"),
        }
        let failures = thread::scope(|scope| {
            // A disk begins to hang at its next write.
            scope.spawn(|| self.write());
            thread::sleep(SETTLE_TIME);
            let mut requests = Vec::new();
            for _ in 0..CHECKED_REQUESTS {
                requests.extend([scope.spawn(|| self.write()), scope.spawn(|| self.read())]);
                thread::sleep(REQUEST_INTERVAL);
            }
            requests
                .into_iter()
                .map(|it| usize::from(!it.join().unwrap()))
                .sum()
        });
        println!("{fault:?}, on the leader: {is_on_leader}: {failures} requests failed");
        links.heal();
        syncs.clear();
        failures
    }

    /// Kills the leader, returns the time until a write succeeds, and restarts it.
    fn gap_after_crash(&mut self) -> Duration {
        let leader = self.recover();
        self.runtime
            .block_on(self.cluster.links().close_port(leader));
        let killed = Instant::now();
        let gap = OnceLock::new();
        self.cluster.servers[leader].kill();
        thread::scope(|scope| {
            while gap.get().is_none() && killed.elapsed() < TIMEOUT {
                scope.spawn(|| self.write() && gap.set(killed.elapsed()).is_ok());
                thread::sleep(REQUEST_INTERVAL.max(killed.elapsed() / 20));
            }
        });
        let gap = gap.into_inner().expect("a write succeeds");
        println!("a write succeeded {gap:?} after the crash");
        self.runtime
            .block_on(self.cluster.links().open_port(leader));
        self.cluster.servers[leader].restart().unwrap();
        gap
    }
}

/// Returns how many transactions a member has received.
fn transactions(server: &Server) -> f64 {
    let families = scrape::scrape(&server.endpoint());
    let samples = families["grpc_server_started_total"].samples.iter();
    let of_txn = samples.filter(|((_, labels), _)| labels.values().any(|value| value == "Txn"));
    of_txn.map(|(_, count)| count).sum()
}
