//! Starts etcd on the data directory that a simulated member leaves after several restarts and a
//! power failure.

use std::collections::BTreeMap;

use api::etcdserverpb::RangeRequest;
use sim::crash_image::{CrashImage, crash_cluster, crash_single_member};
use sim::{generate, scratch_dir};
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, need};

/// Number of seeds to run.
const SEED_COUNT: u64 = 8;

/// Returns all keys at `revision` (0 for the latest), and the current revision.
async fn list(url: &str, revision: i64) -> (BTreeMap<String, String>, i64) {
    let mut clients = Clients::new(url);
    let all = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        revision,
        ..RangeRequest::default()
    };
    let response = clients.kv.range(all).await.unwrap().into_inner();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = response.kvs.iter().map(|pair| {
        let pair = pair.to_kv();
        (text(&pair.key), text(&pair.value))
    });
    (pairs.collect(), response.header.unwrap().revision)
}

fn start(real: &std::path::Path, image: &CrashImage, seed: u64, args: &[&str]) -> Server {
    let violations = &image.violations;
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
    let server = Server::builder(real).data_dir(&image.data_dir).args(args);
    let server = server.start();
    server.unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

#[test]
fn etcd_recovers_acknowledged_writes_after_power_failures() {
    let real = need!(interop::etcd(Version::V37));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for seed in 0..SEED_COUNT {
        let dir = scratch_dir();
        let image = crash_single_member(generate::script(seed), dir.path());
        let server = start(&real, &image, seed, &[]);
        let (found, _) = runtime.block_on(list(&server.url(), image.acknowledged));
        assert_eq!(found, image.pairs(image.acknowledged), "seed {seed}");
    }
}

/// One member may lack writes that its cluster has acknowledged, but its data must equal the
/// cluster's at some revision.
#[test]
fn etcd_forces_new_cluster_from_one_surviving_member() {
    let real = need!(interop::etcd(Version::V37));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut revisions = 0;
    for seed in 0..SEED_COUNT {
        let dir = scratch_dir();
        let image = crash_cluster(generate::script(seed), dir.path());
        // Seeds raise the learner limit, and etcd checks it before it removes the other members.
        let flags = ["--force-new-cluster", "--max-learners=9"];
        let server = start(&real, &image, seed, &flags);
        let (found, revision) = runtime.block_on(list(&server.url(), 0));
        // The log may contain entries that no member had applied yet.
        let known = revision.min(image.last_applied);
        let found = if known < revision {
            runtime.block_on(list(&server.url(), known)).0
        } else {
            found
        };
        assert_eq!(found, image.pairs(known), "seed {seed}: {revision}");
        revisions += known - 1;
    }
    assert!(revisions > 0);
}
