//! Real etcd goes on from what a power failure leaves of a member of ours, after several lives of that member.

use std::collections::BTreeMap;

use api::etcdserverpb::RangeRequest;
use sim::remains::{Remains, leave, leave_one_of_many};
use sim::{generate, place};
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, need};

/// Every so many seeds are played.
const SEEDS: u64 = 8;

/// All keys at a revision (0: the present one), and the present revision.
async fn list(url: &str, revision: i64) -> (BTreeMap<String, String>, i64) {
    let mut clients = Clients::new(url);
    let all = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        revision,
        ..RangeRequest::default()
    };
    let answer = clients.kv.range(all).await.unwrap().into_inner();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = answer.kvs.iter().map(|pair| {
        let pair = pair.to_kv();
        (text(&pair.key), text(&pair.value))
    });
    (pairs.collect(), answer.header.unwrap().revision)
}

fn start(real: &std::path::Path, remains: &Remains, seed: u64, args: &[&str]) -> Server {
    let broken = &remains.broken;
    assert!(broken.is_empty(), "seed {seed}: {broken:#?}");
    let server = Server::builder(real).data_dir(&remains.data_dir).args(args);
    let server = server.start();
    server.unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

#[test]
fn real_etcd_finds_all_that_was_acknowledged_after_power_failures() {
    let real = need!(interop::etcd(Version::V37));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for seed in 0..SEEDS {
        let dir = place();
        let remains = leave(generate::script(seed), dir.path());
        let server = start(&real, &remains, seed, &[]);
        let (found, _) = runtime.block_on(list(&server.url(), remains.told));
        assert_eq!(found, remains.pairs(remains.told), "seed {seed}");
    }
}

/// A member alone does not know all that its cluster has acknowledged. What it has is what the cluster had at some revision.
#[test]
fn real_etcd_founds_a_new_cluster_from_a_member_of_a_lost_one() {
    let real = need!(interop::etcd(Version::V37));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut revisions = 0;
    for seed in 0..SEEDS {
        let dir = place();
        let remains = leave_one_of_many(generate::script(seed), dir.path());
        // Seeds raise the learner limit, and etcd checks it before it removes the other members.
        let flags = ["--force-new-cluster", "--max-learners=9"];
        let server = start(&real, &remains, seed, &flags);
        let (found, revision) = runtime.block_on(list(&server.url(), 0));
        // Nobody may have applied the last entries yet.
        let known = revision.min(remains.last);
        let found = if known < revision {
            runtime.block_on(list(&server.url(), known)).0
        } else {
            found
        };
        assert_eq!(found, remains.pairs(known), "seed {seed}: {revision}");
        revisions += known - 1;
    }
    assert!(revisions > 0);
}
