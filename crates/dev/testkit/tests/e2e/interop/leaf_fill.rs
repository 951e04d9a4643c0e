//! The same records take about as many pages as in etcd's file, so that a quota holds as many of them.

use std::path::Path;
use std::sync::Arc;

use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, need, own};

use self::Value::{Deleted, Kept};

/// How often a pattern of values is written.
const ROUNDS: usize = 300;

/// A value of this many bytes, and what the compaction does with it.
#[derive(Clone, Copy, Debug)]
enum Value {
    Kept(usize),
    Deleted(usize),
}

/// Writes the pattern repeatedly, compacts, and returns the bytes of the leaves that hold the records.
async fn leaf_bytes(binary: &Path, pattern: &[Value]) -> u64 {
    let builder = Server::builder(binary).arg("--unsafe-no-fsync");
    let mut server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    let values = pattern.iter().cycle().take(ROUNDS * pattern.len());
    for (number, value) in values.enumerate() {
        let (key, len) = match *value {
            Kept(len) => (format!("kept/{number:05}"), len),
            Deleted(len) => ("overwritten".to_owned(), len),
        };
        clients.put(&key, &"v".repeat(len)).await.unwrap();
    }
    let revision = clients.put("overwritten", "").await.unwrap();
    clients.compact(revision, true).await.unwrap();
    clients.flush_to_disk().await.unwrap();
    server.kill();

    let path = server.data_dir().join("member/snap/db");
    let db = bbolt::Db::open(Arc::new(disk::RealFs), &path, bbolt::Options::default()).unwrap();
    let tx = db.read().unwrap();
    let records = tx.bucket(b"key").unwrap().unwrap();
    records.stats().unwrap().leaf_allocated
}

async fn assert_within_a_tenth_of_etcd(pattern: &[Value]) {
    let real = need!(interop::etcd(Version::V37));
    let ours = leaf_bytes(&own::etcd(), pattern).await;
    let real = leaf_bytes(&real, pattern).await;
    assert!(9 * ours <= 10 * real, "{ours} bytes against etcd's {real}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_values_fill_the_last_page_of_a_large_one() {
    assert_within_a_tenth_of_etcd(&[Kept(7_600), Kept(400), Kept(300)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_just_above_half_a_page_share_pages_after_a_compaction() {
    assert_within_a_tenth_of_etcd(&[Deleted(300), Kept(2_100)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn small_values_between_deleted_large_ones_are_merged() {
    assert_within_a_tenth_of_etcd(&[Deleted(15_000), Kept(100), Kept(100)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_almost_a_page_are_merged_with_their_small_neighbors() {
    assert_within_a_tenth_of_etcd(&[Deleted(12_100), Kept(50), Kept(3_900)]).await;
}
