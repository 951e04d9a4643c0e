//! Three real members under a load that checks linearizability, transactions, watches and leases.

use testkit::checked::{CheckedLoad, Config};
use testkit::{Cluster, own};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_survive_a_kill_of_their_leader() {
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(200).await;
    let leader = cluster.leader().await;
    cluster.servers[leader].kill();
    load.wait_for_responses(200).await;
    cluster.servers[leader].restart().unwrap();
    load.wait_for_responses(200).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}
