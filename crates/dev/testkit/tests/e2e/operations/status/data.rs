//! What fills the quota, and diverged members.

use std::path::PathBuf;

use serde_json::Value;
use testkit::grpc::Clients;
use testkit::inject::damage;
use testkit::{Version, interop, need, own, wait};

use super::{Operator, contains, start, three};
use crate::operations::retry;

#[tokio::test(flavor = "multi_thread")]
async fn live_keys_of_a_few_kilobytes_and_then_their_history_fill_the_quota() {
    let cluster = start(&[own::etcd()], &["--quota-backend-bytes=2000000"]);
    let mut clients = Clients::new(&cluster.servers[0].url());
    let value = "x".repeat(2100);
    for number in 0.. {
        if clients
            .put(&format!("/app/it's big/{number}"), &value)
            .await
            .is_err()
        {
            break;
        }
    }
    let operator = Operator::at(&cluster.servers[0]);
    let full = operator.finds("no_space", &["m1"], "big/");
    assert!(contains(&full["title"], "full of live keys,"), "{full}");
    operator.reads(&full, "/app/it's big/");

    retry(&operator.etcdctl, &["del", "--prefix", "/app/"]);
    operator.finds("no_space", &["m1"], "full of history,");
    operator.repairs("no_space");
    operator.sees_health();
    retry(&operator.etcdctl, &["put", "key", "value"]);
}

/// Changes a value in the database of `m3` while it is stopped, and then writes the key again.
fn diverge_and_repair(binaries: &[PathBuf]) {
    let mut cluster = start(binaries, &[]);
    let operator = Operator::at(&cluster.servers[2]);
    retry(&operator.etcdctl, &["put", "config", "intact value"]);
    let server = &mut cluster.servers[2];
    server.stop();
    assert!(damage::replace(server.data_dir(), "intact value", "broken value") > 0);
    server.respawn();

    let operator = Operator::at(&cluster.servers[0]);
    let diverged = operator.finds("diverged", &["m3"], "endpoint diff --cluster");
    assert!(!contains(&diverged, "corrupt data"), "{diverged}");
    operator.reads(&diverged, "config");
    retry(&operator.etcdctl, &["put", "config", "new value"]);
    // A request that has timed out may have taken effect, so the revision is not known in advance.
    let compacts = || {
        let put = operator.run(&["put", "other", "value", "-w", "json"]);
        let put: Value = serde_json::from_str(&put.out()).ok()?;
        let revision = put["header"]["revision"].to_string();
        (operator.run(&["compact", "--physical", &revision]).code == 0).then_some(())
    };
    wait::until(wait::TIMEOUT, compacts).unwrap();
    retry(&operator.etcdctl, &["put", "config", "newer value"]);
    operator.sees_health();
}

#[test]
fn a_member_that_has_withdrawn() {
    diverge_and_repair(&three());
}

#[test]
fn a_member_of_etcd_that_has_diverged() {
    let etcd = need!(interop::etcd(Version::V37));
    diverge_and_repair(&[etcd.clone(), etcd.clone(), etcd]);
}
