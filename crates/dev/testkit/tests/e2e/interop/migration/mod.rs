//! Migration from old etcd releases and back, with live members of those releases.
//!
//! `STELE_ETCD_3_2` and so on select another build of a release, such as a different patch.

mod auth;
mod auto;
mod clients;
mod permissions;
mod requests;
mod rolling;
mod v2;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, Server, Skip, own, wait, web};

/// A flag for tests whose requests cannot be repeated: a busy machine then causes no election.
const STABLE_LEADER: &str = "--election-timeout=5000";
/// Timeout of one attempt. Old members wait forever for some proposals that were dropped.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The binaries between which a test moves its members.
#[derive(Clone)]
struct Migration {
    old: PathBuf,
    /// The old minor release, such as `3.2`.
    minor: &'static str,
}

impl Migration {
    fn from(version: Version) -> Result<Self, Skip> {
        let minor = version.minor();
        println!("release {minor}");
        let old = match other_build(minor) {
            Some(path) => path,
            None => interop::etcd(version)?,
        };
        Ok(Self { old, minor })
    }

    fn flag(&self) -> String {
        format!("--act-as-release={}", self.minor)
    }

    /// Starts three old members, and waits until they have agreed on the cluster version.
    fn start(&self, args: &[&str]) -> Cluster {
        let cluster = Cluster::start(&[&self.old; 3], args);
        wait_for_cluster_version(&cluster, self.minor);
        cluster
    }

    /// Starts a cluster whose first member has been replaced by Stele, without the flag.
    fn start_mixed(&self, args: &[&str]) -> Cluster {
        let mut cluster = self.start(args);
        cluster.servers[0].stop();
        cluster.servers[0].restart_as(own::etcd()).unwrap();
        cluster
    }

    /// Restarts a member as Stele acting as the old release. A running member is killed.
    fn to_stele(&self, server: &mut Server) {
        server.remove_arg(&self.flag());
        server.add_arg(&self.flag());
        server.restart_as(own::etcd()).unwrap();
    }

    /// Restarts a member as the old release. A running member is killed.
    fn to_old(&self, server: &mut Server) {
        server.remove_arg(&self.flag());
        server.restart_as(&self.old).unwrap();
    }
}

fn other_build(minor: &str) -> Option<PathBuf> {
    std::env::var_os(format!("STELE_ETCD_{}", minor.replace('.', "_"))).map(PathBuf::from)
}

fn is_long() -> bool {
    std::env::var_os("STELE_LONG").is_some()
}

/// Returns the releases to test: `usual`, or with `STELE_LONG` all from `oldest` to 3.6.
fn releases(usual: &[Version], oldest: Version) -> Vec<Version> {
    use Version::{V31, V32, V33, V34, V35, V36};
    let all = [V31, V32, V33, V34, V35, V36].into_iter();
    all.filter(|version| usual.contains(version) || is_long() && *version >= oldest)
        .collect()
}

/// Waits until every running member reports the cluster version `minor`.
fn wait_for_cluster_version(cluster: &Cluster, minor: &str) {
    let wanted = format!("\"etcdcluster\":\"{minor}.0\"");
    for server in cluster.servers.iter().filter(|s| s.pid().is_some()) {
        let versions = || web::get(&server.endpoint(), "/version").text();
        let reached = wait::until(wait::TIMEOUT, || versions().contains(&wanted).then_some(()));
        assert!(reached.is_some(), "{}", versions());
    }
}

/// Repeats a call while it fails, because an election or a reconnection may be in progress.
async fn retry<T>(mut call: impl AsyncFnMut() -> Result<T, tonic::Status>) -> T {
    let start = Instant::now();
    loop {
        let timed_out = |_| Err(tonic::Status::deadline_exceeded("no response"));
        let attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, call()).await;
        match attempt.unwrap_or_else(timed_out) {
            Ok(response) => return response,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns clients for a member once it accepts writes.
async fn writable(server: &Server) -> Clients {
    let mut clients = Clients::new(&server.url());
    retry(async || clients.put("writable", "").await).await;
    clients
}
