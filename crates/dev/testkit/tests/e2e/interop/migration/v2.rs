//! v2 keys in a cluster whose old members still serve the v2 API.

use testkit::interop::{self, Version};
use testkit::{Server, need, own, wait, web};

use super::{Migration, wait_for_cluster_version, writable};

fn v2_request(server: &Server, method: &str, path: &str) {
    let is_done = || (web::send(&server.endpoint(), method, path, &[]).status < 300).then_some(());
    assert!(wait::until(wait::TIMEOUT, is_done).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_v2_keys_that_a_member_has_served_block_its_start() {
    let migration = need!(Migration::from(Version::V33));
    let mut cluster = migration.start_mixed(&[]);
    v2_request(&cluster.servers[1], "PUT", "/v2/keys/late?value=v");
    let stele = &mut cluster.servers[0];
    let message = "skipped a write to the v2 store";
    let log = stele.wait_for_log(message);
    let line = log.lines().find(|line| line.contains(message)).unwrap();
    assert!(line.contains("\"level\":\"error\""), "{line}");
    let metrics = web::get(&stele.endpoint(), "/metrics").text();
    assert!(!metrics.contains("\nstele_v2_writes_skipped_total 0\n"));
    assert!(metrics.contains("\nstele_v2_writes_skipped_total "));
    for _ in 0..2 {
        stele.restart().unwrap();
        stele.wait_for_log("old members have written keys to the v2 store");
    }

    // After a rollback the member serves the key, so Stele must not drop it.
    migration.to_old(stele);
    v2_request(stele, "GET", "/v2/keys/late?quorum=true");
    writable(stele).await;
    stele.stop();
    let error = stele.restart_as(own::etcd()).unwrap_err().to_string();
    assert!(error.contains("the v2 store holds 1 keys"), "{error}");
    migration.to_old(stele);
    v2_request(stele, "GET", "/v2/keys/late");
}

/// Old members log a v2 request for each health check. etcd 3.7 panics when it replays one.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_7_starts_after_an_upgrade_with_v2_requests_in_the_log() {
    let migration = need!(Migration::from(Version::V33));
    let newest = need!(interop::etcd(Version::V37));
    let mut cluster = testkit::Cluster::start(&[&migration.old], &[]);
    wait_for_cluster_version(&cluster, "3.3");
    let server = &mut cluster.servers[0];
    v2_request(server, "GET", "/v2/keys/?quorum=true");
    server.stop();
    server.restart_as(own::etcd()).unwrap();
    server.wait_for_log("saved snapshot to disk");
    server.wait_storage_version();
    server.stop();
    server.restart_as(newest).unwrap();
    writable(server).await;
}
