//! Patroni keeps its PostgreSQL primary beside stale members.
//!
//! It reads its keys without a quorum, and leaves a member whose responses have a lower term than it
//! has seen before. So a member must report the term of its data: neither the leader's, nor its own
//! as a candidate.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, getuid, kill_process};
use serde_json::json;
use testkit::inject::links::{Cut, Links};
use testkit::ports::Port;
use testkit::{Builder, Cluster, Server, Skip, guard, need, own, scrape, third_party, wait};

use crate::faults::corruption::{clients, eventually, put, status};

const PACKAGES: [&str; 2] = ["patroni[etcd3]==4.1.6", "psycopg==3.3.11"];
const LEADER_KEY: &str = "/service/db/leader";
/// The index of the member that becomes stale.
const STALE: usize = 2;
/// What Patroni logs after it has renewed the leader key.
const RENEWED: &str = "the leader with the lock";

/// Returns the directory of PostgreSQL's programs, where Debian installs them.
fn postgres_programs() -> Result<PathBuf, Skip> {
    let releases = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten();
    let mut dirs = releases.flatten().map(|release| release.path().join("bin"));
    dirs.find(|dir| dir.join("initdb").exists())
        .ok_or_else(|| Skip::new("PostgreSQL is not installed"))
}

/// A running Patroni, which reaches each member through a proxy.
struct Patroni {
    process: Child,
    home: tempfile::TempDir,
    links: Links,
    _ports: [Port; 2],
}

impl Patroni {
    /// Starts Patroni without a route to the stale member.
    async fn start(python: &Path, programs: &Path, cluster: &Cluster) -> Self {
        let port = |server: &Server| {
            server
                .endpoint()
                .rsplit_once(':')
                .unwrap()
                .1
                .parse()
                .unwrap()
        };
        let links = Links::start(&cluster.servers.iter().map(port).collect::<Vec<u16>>()).await;
        links.cut(None, STALE, Cut::Reset);
        let home = tempfile::tempdir().unwrap();
        guard::watch_dir(&home);
        std::fs::set_permissions(&home, std::fs::Permissions::from_mode(0o777)).unwrap();
        let ports = [Port::reserve(), Port::reserve()];
        let config = Self::config(programs, home.path(), &links, &ports);
        std::fs::write(home.path().join("patroni.yml"), config.to_string()).unwrap();
        let log = File::create(home.path().join("log")).unwrap();
        let process = Self::unprivileged(python)
            .args(["-B", "-m", "patroni", "patroni.yml"])
            .current_dir(&home)
            .env("HOME", home.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        guard::watch(&process);
        Self {
            process,
            home,
            links,
            _ports: ports,
        }
    }

    /// PostgreSQL refuses to run as root, whose Python another user may be unable to read.
    fn unprivileged(python: &Path) -> Command {
        if !getuid().is_root() {
            return Command::new(python);
        }
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
        command.args(["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
        command.arg(python);
        command
    }

    fn config(programs: &Path, home: &Path, links: &Links, ports: &[Port; 2]) -> serde_json::Value {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let [rest, sql] = ports.each_ref().map(|port| address(port.number()));
        let hosts = [0, 1, 2].map(|index| address(links.port(index)));
        json!({
            "scope": "db",
            "name": "primary",
            "restapi": { "listen": rest, "connect_address": rest },
            "etcd3": { "hosts": hosts, "use_proxies": true },
            "retry_timeout": 250,
            "bootstrap": {
                // Longer than the test, so that only what Patroni reads can demote the primary.
                "dcs": { "ttl": 600, "loop_wait": 1, "retry_timeout": 250 },
                "initdb": ["no-sync", { "auth": "trust" }, { "locale": "C" }],
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "bin_dir": programs,
                "data_dir": home.join("data"),
                "pgpass": home.join("pgpass"),
                "authentication": {
                    "superuser": { "username": "postgres" },
                    "replication": { "username": "replicator" },
                },
                "parameters": { "unix_socket_directories": "", "shared_buffers": "16MB", "fsync": "off" },
            },
        })
    }

    fn log(&self) -> String {
        let log = std::fs::read(self.home.path().join("log")).unwrap();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Returns the ID of PostgreSQL's main process.
    fn postmaster(&self) -> Option<Pid> {
        let file = std::fs::read_to_string(self.home.path().join("data/postmaster.pid")).ok()?;
        // During `initdb`, the number is negative.
        let number = file.lines().next()?.parse().ok();
        Pid::from_raw(number.filter(|number| *number > 0)?)
    }

    /// Waits for a condition, and fails as soon as the primary is demoted.
    async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        eventually(async || {
            assert!(!self.log().to_lowercase().contains("demot"));
            condition().then_some(()).ok_or(what)
        })
        .await;
    }

    async fn wait_for_line(&self, text: &str) {
        let count = || self.log().matches(text).count();
        let before = count();
        self.until(text, || count() > before).await;
    }

    /// Waits for a whole cycle: the first renewal may rest on what Patroni had read before.
    async fn wait_for_renewals(&self) {
        self.wait_for_line(RENEWED).await;
        self.wait_for_line(RENEWED).await;
    }

    /// Cuts the connections to all other members.
    fn reach_only(&self, members: &[usize]) {
        let others = (0..3).filter(|index| !members.contains(index));
        self.links
            .set_cuts(others.map(|index| (None, index, Cut::Reset)));
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        guard::release(self.process.id());
        // PostgreSQL has a session of its own, and outlives Patroni.
        if let Some(pid) = self.postmaster()
            && kill_process(pid, Signal::QUIT).is_ok()
        {
            wait::until(wait::TIMEOUT, || self.postmaster().is_none().then_some(()));
        }
        println!("{}", self.log());
    }
}

/// Leaves a member with the leader key of a former primary, and with the new term in Raft.
async fn fall_behind(cluster: &Cluster) {
    let [healthy, stale] = [0, STALE].map(|at| &cluster.servers[at]);
    cluster.move_leader(0).await;
    put(&mut clients(stale), LEADER_KEY, "former").await;
    stale.syncs().hang(".wal");
    eventually(async || clients(healthy).delete(LEADER_KEY).await).await;
    let old_term = status(healthy).await.raft_term;
    eventually(async || {
        let current = status(healthy).await;
        if current.raft_term == old_term {
            cluster
                .move_leader(usize::from(cluster.leader().await == 0))
                .await;
        }
        let is_known = current.leader != 0 && status(stale).await.leader == current.leader;
        (current.raft_term > old_term && is_known)
            .then_some(())
            .ok_or(current)
    })
    .await;
}

/// Returns the number of reads that a member has served.
fn reads(server: &Server) -> f64 {
    let metrics = scrape::scrape(&server.endpoint());
    let calls = metrics["grpc_server_handled_total"].samples.iter();
    let reads =
        calls.filter(|((_, it), _)| it["grpc_method"] == "Range" && it["grpc_code"] == "OK");
    reads.map(|(_, count)| count).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn patroni_keeps_its_primary_beside_a_lagging_and_an_isolated_member() {
    let programs = need!(postgres_programs());
    let python = need!(third_party::python("patroni", &PACKAGES));
    // Without a pre-vote, an isolated member begins a new term with each campaign.
    let flags = ["--pre-vote=false"];
    let cluster = Cluster::start_linked_with(&vec![own::etcd(); 3], &flags, Builder::syncs).await;
    let stale = &cluster.servers[STALE];
    fall_behind(&cluster).await;
    let patroni = Patroni::start(&python, &programs, &cluster).await;
    let has_started = || patroni.postmaster().is_some();
    patroni.until("PostgreSQL has started", has_started).await;
    patroni.wait_for_renewals().await;
    let postmaster = patroni.postmaster();

    patroni.reach_only(&[STALE]);
    patroni.wait_for_line("Old known term").await;
    patroni.reach_only(&[0, 1]);
    patroni.wait_for_renewals().await;

    stale.syncs().clear();
    put(&mut clients(stale), "caught-up", "v").await;
    let campaigns = || stale.log().matches("became candidate").count();
    let id = cluster.member_id(STALE).await;
    let before = campaigns();
    cluster.links().isolate(STALE, id, Cut::Stall);
    patroni.until("a campaign", || campaigns() > before).await;
    let before = reads(stale);
    patroni.reach_only(&[STALE]);
    patroni.until("a read", || reads(stale) > before).await;
    patroni.reach_only(&[0, 1]);
    patroni.wait_for_renewals().await;

    assert_eq!(patroni.postmaster(), postmaster);
}
