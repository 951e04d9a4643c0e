//! Divergence in a cluster that writes nothing.

use testkit::inject::damage;
use testkit::{Cluster, own};

use super::{
    CORRUPTED, HEALTHY, clients, error_with, errors_until, eventually, metric, put, value,
};

#[tokio::test(flavor = "multi_thread")]
async fn divergence_is_reported_without_writes_until_it_is_gone() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let mut writer = clients(&cluster.servers[1]);
    // One member hashes these changes as they happen, and the other at its restart.
    for (key, value) in [("k", "old"), ("gone", "v"), ("k", HEALTHY)] {
        put(&mut writer, key, value).await;
    }
    eventually(async || writer.delete("gone").await).await;

    let replace = |cluster: &mut Cluster, from, to| {
        let server = &mut cluster.servers[1];
        server.stop();
        assert!(damage::replace(server.data_dir(), from, to) > 0);
        server.restart().unwrap();
    };
    replace(&mut cluster, HEALTHY, CORRUPTED);
    for server in &cluster.servers {
        error_with(server, "members have diverged").await;
        let alerts = async || {
            (metric(server, "stele_digest_mismatch_index") > 0)
                .then_some(())
                .ok_or("no alert")
        };
        eventually(alerts).await;
        assert!(
            value(server, "k").await.is_some(),
            "the member keeps serving"
        );
    }
    replace(&mut cluster, CORRUPTED, HEALTHY);
    errors_until(&cluster.servers[0], <[String]>::is_empty).await;
}
