//! Differential test of users, roles and permissions. Several users send requests to Stele and etcd
//! 3.7 while their permissions change, and must get the same responses.
//!
//! `STELE_SEED=n` runs one seed instead of the fixed ones, `STELE_REQUESTS=n` sets the number of
//! requests, and `STELE_LONG=1` runs many new seeds.

use testkit::interop::{self, Version};
use testkit::{grpc, need, own};

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Returns the flag that enables JWTs, with a key file in `dir`.
fn jwt_flag(dir: &tempfile::TempDir) -> String {
    let key = dir.path().join("key");
    std::fs::write(&key, b"the key of both").expect("the temporary directory is writable");
    format!(
        "--auth-token=jwt,sign-method=HS512,priv-key={}",
        key.display()
    )
}

fn run_seeds(args: &[String], seeds: impl IntoIterator<Item = u64>) {
    let theirs = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let count = env_number("STELE_REQUESTS").unwrap_or(600) as usize;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for seed in seeds {
        let found = runtime.block_on(grpc::run_accounts(&ours, &theirs, args, seed, count));
        if let Some(mismatch) = found {
            panic!("seed {seed}, {args:?} (left: Stele, right: etcd): {mismatch}");
        }
    }
}

#[test]
fn responses_match_with_simple_tokens() {
    run_seeds(&[], [env_number("STELE_SEED").unwrap_or(1)]);
}

#[test]
fn responses_match_with_jwts() {
    let dir = tempfile::tempdir().unwrap();
    run_seeds(&[jwt_flag(&dir)], [env_number("STELE_SEED").unwrap_or(2)]);
}

#[test]
fn new_seeds_in_long_mode() {
    if env_number("STELE_LONG").is_some() {
        let dir = tempfile::tempdir().unwrap();
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap();
        for step in 0..10 {
            run_seeds(&[], [now.as_secs() + step]);
            run_seeds(&[jwt_flag(&dir)], [now.as_secs() + step]);
        }
    }
}
