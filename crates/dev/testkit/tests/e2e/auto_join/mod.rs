//! `--auto-join` with real processes. The simulator covers the races, and the chart's tests cover
//! scaling and load.

mod credentials;
mod forcing;
mod forks;
mod forming;
mod maintenance;
mod removal;
mod replacing;

use std::path::Path;
use std::time::Duration;

use testkit::ports::Port;
use testkit::{Etcdctl, Server, own, wait};

/// A replacement takes seconds, but much longer on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(3);
const WAITING: &str = "waiting to form or join a cluster";

/// The addresses of members that need not have started yet.
pub struct Site {
    ports: Vec<Option<(Port, Port)>>,
    urls: Vec<String>,
}

impl Site {
    pub fn new(count: usize, scheme: &str) -> Self {
        let ports: Vec<_> = (0..count)
            .map(|_| (Port::reserve(), Port::reserve()))
            .collect();
        let url = |(_, peer): &(Port, Port)| format!("{scheme}://127.0.0.1:{}", peer.number());
        Self {
            urls: ports.iter().map(url).collect(),
            ports: ports.into_iter().map(Some).collect(),
        }
    }

    /// Returns `--initial-cluster` with the first `count` members.
    pub fn list(&self, count: usize) -> String {
        let listed = self.urls[..count].iter().enumerate();
        let listed: Vec<String> = listed.map(|(at, url)| format!("m{at}={url}")).collect();
        format!("--initial-cluster={}", listed.join(","))
    }

    pub fn spawn_as(&mut self, binary: &Path, at: usize, args: &[&str]) -> Server {
        let (client, peer) = self.ports[at].take().unwrap();
        let mut builder = Server::builder(binary).metrics_port();
        if self.urls[at].starts_with("https") {
            builder = builder.secure_peers();
        }
        builder
            .arg(format!("--name=m{at}"))
            .arg(self.list(self.urls.len()))
            .arg(format!("--initial-advertise-peer-urls={}", self.urls[at]))
            .arg(format!(
                "--advertise-client-urls=http://127.0.0.1:{}",
                client.number()
            ))
            .args(args)
            .spawn_at(client, peer)
    }

    fn spawn(&mut self, at: usize, args: &[&str]) -> Server {
        self.spawn_as(&own::etcd(), at, &[&["--auto-join"], args].concat())
    }
}

/// Forms a cluster that has the key `k`.
fn form(count: usize, args: &[&str]) -> Vec<Server> {
    let mut site = Site::new(count, "http");
    let servers: Vec<Server> = (0..count).map(|at| site.spawn(at, args)).collect();
    retry(&servers[0], &["put", "k", "v"]);
    servers.iter().for_each(has_key);
    servers
}

fn etcdctl(server: &Server) -> Etcdctl {
    server.etcdctl(own::etcdctl())
}

fn eventually<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let slowly = || {
        probe().or_else(|| {
            std::thread::sleep(Duration::from_millis(100));
            None
        })
    };
    wait::until(TIMEOUT, slowly).unwrap_or_else(|| panic!("timed out waiting until {what}"))
}

/// Repeats a command until it succeeds, and returns its output.
fn retry(server: &Server, args: &[&str]) -> String {
    eventually(&format!("{args:?} succeeds"), || {
        let output = etcdctl(server).run(args.iter().copied());
        (output.code == 0).then(|| output.out())
    })
}

/// Waits until a member is a voter with a quorum, and checks that it has the key of [`form`].
fn has_key(server: &Server) {
    assert_eq!(retry(server, &["get", "k"]), "k\nv\n");
}

/// Returns the name, the ID and whether it is a learner of each member, sorted by name.
fn members(server: &Server) -> Vec<(String, String, bool)> {
    let list = retry(server, &["member", "list"]);
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split(", ").collect();
        (
            fields[2].to_owned(),
            fields[0].to_owned(),
            fields[5] == "true",
        )
    };
    let mut members: Vec<_> = list.lines().map(parse).collect();
    members.sort();
    members
}

/// Kills a member and deletes its data.
pub fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_dir()).unwrap();
}

/// Waits for a log line that contains all `parts`, and returns it.
fn log_line(server: &Server, parts: &[&str]) -> serde_json::Value {
    eventually(&format!("the log has {parts:?}"), || {
        let log = server.log();
        let line = log
            .lines()
            .find(|line| parts.iter().all(|part| line.contains(part)))?;
        serde_json::from_str(line).ok()
    })
}

/// Checks that a process passes only liveness probes, and refuses the connections of clients.
fn assert_alive_and_unready(server: &Server) {
    testkit::unserved::assert_refuses(server);
}
