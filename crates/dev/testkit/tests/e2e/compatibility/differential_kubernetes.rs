//! Differential test with the request pattern of Kubernetes. Stele and etcd 3.7 must return the
//! same responses and events.
//!
//! `STELE_SEED=n` and `STELE_REQUESTS=n` select another request list, and `STELE_LONG=1` runs many.

use testkit::interop::{self, Version};
use testkit::{grpc, need, own};

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn an_api_server_sees_no_difference() {
    let theirs = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let first = env_number("STELE_SEED").unwrap_or(1);
    let seeds = if env_number("STELE_LONG").is_some() {
        20
    } else {
        1
    };
    let count = env_number("STELE_REQUESTS").unwrap_or(500) as usize;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for seed in first..first + seeds {
        let requests = grpc::kubernetes(seed, count);
        let found = runtime.block_on(grpc::run_list(&ours, &theirs, &requests));
        if let Some(mismatch) = found {
            panic!("seed {seed} (left: Stele, right: etcd): {mismatch}");
        }
    }
}
