//! End-to-end tests of the client library, under member failures, token expiry and compaction.

mod blocked_output;
mod builder;
mod cancelling;
mod commands;
mod concurrency;
mod connecting;
mod errors;
mod exclusion;
mod leases;
mod lost_responses;
mod mirror;
mod pings;
mod resilience;
mod running;
#[path = "../../../../../../client/examples/tour.rs"]
mod tour;
mod watching;

use std::time::Duration;

use client::{Client, Config};
use testkit::{Cluster, Server, own};

/// Returns a client connected to one server.
async fn client_of(server: &Server) -> Client {
    Client::new(Config::new([server.endpoint()])).await.unwrap()
}

/// Starts a server without blocking the runtime.
fn start(args: &[&str]) -> Server {
    let builder = Server::builder(own::etcd()).args(args);
    tokio::task::block_in_place(|| builder.start()).unwrap_or_else(|error| panic!("{error}"))
}

/// Starts three members and a client that has all their endpoints.
async fn cluster() -> (Cluster, Client) {
    let binary = own::etcd();
    let cluster = tokio::task::block_in_place(|| Cluster::start(&[&binary, &binary, &binary], &[]));
    let endpoints = cluster.servers.iter().map(Server::endpoint);
    let client = Client::new(Config::new(endpoints)).await.unwrap();
    (cluster, client)
}

/// Kills and restarts each member in turn, and awaits `between` while it is down.
async fn kill_each(cluster: &mut Cluster, between: impl AsyncFn()) {
    for server in &mut cluster.servers {
        tokio::task::block_in_place(|| server.kill());
        between().await;
        tokio::task::block_in_place(|| server.restart()).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// Creates the user `root` with the password `pw` and enables authentication.
fn enable_auth(server: &Server) {
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["user", "add", "root:pw"]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    etcdctl.ok(&["auth", "enable"]);
}

/// The sum of a metric's samples whose labels contain `label`.
fn metric(server: &Server, name: &str, label: &str) -> f64 {
    let metrics = testkit::scrape::scrape(&server.endpoint());
    let samples = metrics[name].samples.iter();
    let matching = samples.filter(|((_, labels), _)| format!("{labels:?}").contains(label));
    matching.map(|(_, value)| value).sum()
}

/// Upper bound for any wait in these tests.
const TIMEOUT: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread")]
async fn the_example_runs() {
    let server = start(&[]);
    let seen = tour::run(&server.endpoint()).await.unwrap();
    assert_eq!(seen, ["begins", "goes on"]);
}
