//! Responses that must stay true across elections, pauses and crashes.

mod leases;
mod restarts;
mod writes;

use testkit::{Cluster, Server, own};

use super::corruption::{clients, eventually, metric, put, status, value};

fn cluster(members: usize, args: &[&str]) -> Cluster {
    Cluster::start(&vec![own::etcd(); members], args)
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(async || condition().await.then_some(()).ok_or(what)).await;
}

async fn until_leaderless(server: &Server) {
    until("no leader", async || status(server).await.leader == 0).await;
}
