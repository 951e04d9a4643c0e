//! The data of learners is compared too, or the check says why it is not.

use std::path::Path;

use testkit::{Cluster, Server, Version, interop, need, own};

use super::{NOT_SAFE, SAFE, await_report, ctl};

/// Starts a voter with one key and a learner, and waits until the check finds them equal.
async fn with_learner(voter: &Path, learner: &Path) -> Cluster {
    let mut cluster = Cluster::start(&[voter], &[]);
    ctl(&cluster.servers[0], "put key original-value");
    cluster.join(0, learner, true).await;
    let equal = ["hashes", "passed", "at revision 2, including learner m2"];
    let report = await_report(&cluster.servers[0], &[], SAFE, &[equal]);
    // A learner on trial does not replace the snapshot from before the migration.
    assert!(report.0["plan"].to_string().contains("snapshot save"));
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_with_a_different_value_is_not_safe() {
    let old = need!(interop::etcd(Version::V34));
    let current = need!(interop::etcd(Version::V37));
    for (voter, learner) in [(&old, &old), (&current, &own::etcd())] {
        let mut cluster = with_learner(voter, learner).await;
        cluster.servers[1].stop();
        let stopped = [
            "hashes",
            "warning",
            "learner m2 was not compared: it is unreachable",
        ];
        await_report(&cluster.servers[0], &[], NOT_SAFE, &[stopped]);
        let learner = &mut cluster.servers[1];
        let dir = learner.data_dir();
        assert!(testkit::inject::damage::replace(dir, "original-value", "modified-value") > 0);
        learner.respawn();
        let differs = [
            "hashes",
            "failed",
            "learner m2 differs from the voting members in its hashes",
        ];
        await_report(&cluster.servers[0], &[], NOT_SAFE, &[differs]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_whose_hash_cannot_be_had_is_not_called_equal() {
    let cluster = with_learner(&need!(interop::etcd(Version::V37)), &own::etcd()).await;
    let voter = &cluster.servers[0];
    let closed = testkit::ports::Port::reserve();
    // The learner stays in sync over the connections that it opens itself.
    let report = await_report(voter, &[], SAFE, &[]);
    let id = report.0["members"][1]["id"].as_str().unwrap();
    let port = closed.number();
    ctl(
        voter,
        &format!("member update {id} --peer-urls=http://127.0.0.1:{port}"),
    );
    let findings = [
        [
            "hashes",
            "warning",
            "learner m2 was not compared: m2: no hash from its peer URL",
        ],
        [
            "hashes",
            "warning",
            "only its number of keys is known to be equal",
        ],
    ];
    await_report(voter, &[], SAFE, &findings);
}

#[test]
fn a_learner_that_has_not_started_is_not_called_equal() {
    let voter = Server::fresh(own::etcd());
    let unused = testkit::ports::Port::reserve();
    let url = format!("http://127.0.0.1:{}", unused.number());
    ctl(
        &voter,
        &format!("member add m2 --learner --peer-urls={url}"),
    );
    let unstarted = ["hashes", "warning", "was not compared: it has not started"];
    await_report(&voter, &[], SAFE, &[unstarted]);
}
