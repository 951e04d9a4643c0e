//! Differential test that sends random gRPC requests to Stele and etcd 3.7.
//!
//! `STELE_SEED=n` runs one seed instead of the fixed ones, `STELE_REQUESTS=n` sets the number of
//! requests, and `STELE_LONG=1` runs many new seeds.

use testkit::interop::{self, Version};
use testkit::{grpc, need, own};

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run_seeds(seeds: impl IntoIterator<Item = u64>) {
    let theirs = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let count = env_number("STELE_REQUESTS").unwrap_or(400) as usize;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for seed in seeds {
        let found = runtime.block_on(grpc::run(&ours, &theirs, seed, count));
        if let Some(mismatch) = found {
            panic!("seed {seed} (left: Stele, right: etcd): {mismatch}");
        }
    }
}

#[test]
fn responses_to_random_requests_match_1() {
    match env_number("STELE_SEED") {
        Some(seed) => run_seeds([seed]),
        None => run_seeds([1]),
    }
}

#[test]
fn responses_to_random_requests_match_2() {
    if env_number("STELE_SEED").is_none() {
        run_seeds([2]);
    }
}

#[test]
fn new_seeds_in_long_mode() {
    if env_number("STELE_LONG").is_some() {
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap();
        run_seeds((0..30).map(|step| now.as_secs() + step));
    }
}

/// The comparison detects a difference and shrinks the request list to a short reproduction.
#[test]
fn detects_difference_between_etcd_releases() {
    let new = need!(interop::etcd(Version::V37));
    let old = need!(interop::etcd(Version::V36));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let found = runtime.block_on(grpc::run(&new, &old, 3, 60));
    let mismatch = found.expect("3.6 differs from 3.7");
    println!("{mismatch}");
    assert!(mismatch.requests.len() < 20, "{mismatch}");
}
