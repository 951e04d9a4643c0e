//! A member starts within its memory budget, however much etcd has logged since its last snapshot.

use testkit::grpc::Clients;
use testkit::{Cluster, Server, Version, interop, need, own};

const VALUES: usize = 200;
const VALUE_BYTES: usize = 1 << 20;

/// Returns the anonymous memory of a server in bytes.
fn heap(server: &Server) -> usize {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .unwrap();
    line.trim()
        .trim_end_matches(" kB")
        .parse::<usize>()
        .unwrap()
        << 10
}

#[tokio::test(flavor = "multi_thread")]
async fn long_log_of_etcd_is_not_held_in_memory_or_sent_to_a_new_member() {
    let etcd = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[&etcd], &[]);
    let mut clients = Clients::new(&cluster.servers[0].url());
    for number in 0..VALUES {
        let value = char::from(b'a' + number as u8 % 26)
            .to_string()
            .repeat(VALUE_BYTES);
        let revision = clients
            .put(&format!("key-{}", number % 4), &value)
            .await
            .unwrap();
        if number % 20 == 19 {
            clients.compact(revision, true).await.unwrap();
        }
    }
    let before = clients.hash_kv(0).await.unwrap();

    let server = &mut cluster.servers[0];
    server.kill();
    server.add_arg("--memory-budget-bytes=67108864");
    server.restart_as(own::etcd()).unwrap();
    assert!(heap(server) < VALUES * VALUE_BYTES / 2, "{}", heap(server));
    assert_eq!(
        Clients::new(&server.url()).hash_kv(0).await.unwrap(),
        before
    );
    // The next start does not read those entries again.
    server.wait_for_log("saved snapshot to disk");

    // A new member needs a snapshot, because the entries have lost their data.
    cluster.join(0, &own::etcd(), false).await;
    cluster.servers[1].wait_for_log("applied snapshot");
    cluster.assert_same_keys().await;
}
