//! No false positives on data that etcd wrote. A generator drives etcd into the edge cases of its
//! compaction, which leave unusual record sequences. Stele then reads them through every path that
//! verifies checksums.
//!
//! `STELE_OLD_ETCD` can name further etcd binaries, separated by colons.

use std::path::{Path, PathBuf};

use api::etcdserverpb as pb;
use pb::request_op::Request;
use primitives::Rng;
use testkit::grpc::{Clients, WatchStream};
use testkit::interop::{self, Version};
use testkit::{Server, need, own};

use super::{clients, eventually, metric, status};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];
/// Number of data directories per release.
const SEEDS: u64 = 3;
/// Number of requests between two restarts.
const REQUESTS: usize = 40;

fn put(key: &'static str, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.into(),
        value: "v".into(),
        lease,
        ..Default::default()
    })
}

/// Returns a deletion. etcd's check for overlapping operations misses one with an open-ended range.
fn delete(key: &'static str, to_the_end: bool) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.into(),
        range_end: if to_the_end { "\0" } else { "" }.into(),
        prev_kv: false,
    })
}

/// Sends one random change, and sometimes compacts at exactly its revision. etcd may reject either,
/// or crash on its own leftovers.
async fn change(clients: &mut Clients, rng: &mut Rng, lease: i64) {
    let key = rng.pick(&KEYS);
    let other = rng.pick(&KEYS);
    let operations = match rng.below(9) {
        0 => vec![put(key, 0)],
        1 => vec![put(key, lease)],
        2 | 3 => vec![delete(key, false)],
        4 | 5 => vec![delete(key, true), put(other, 0)],
        6 => vec![put(other, 0), delete(key, true)],
        7 => vec![delete(key, true), put(other, 0), delete(key, true)],
        _ => {
            let _ = clients
                .lease
                .lease_revoke(pb::LeaseRevokeRequest { id: lease })
                .await;
            let _ = clients.grant(lease, 3600).await;
            return;
        }
    };
    let success = operations.into_iter().map(|request| pb::RequestOp {
        request: Some(request),
    });
    let request = pb::TxnRequest {
        success: success.collect(),
        ..Default::default()
    };
    if let Ok(response) = clients.kv.txn(request).await
        && rng.below(4) == 0
    {
        let revision = response.into_inner().header.unwrap().revision - rng.pick(&[0, 0, 0, 1]);
        let _ = clients.compact(revision, rng.below(4) > 0).await;
    }
}

/// Watches the whole history that is left, with previous values, up to `last`.
async fn watch_history(clients: &Clients, last: i64) {
    let mut start_revision = 1;
    'watch: loop {
        let request = pb::WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let mut watch = WatchStream::open(clients, request).await.unwrap();
        loop {
            let response = watch.expect().await;
            if response.compact_revision > 0 {
                start_revision = response.compact_revision;
                continue 'watch;
            }
            assert!(!response.canceled, "{}", response.cancel_reason);
            if response
                .events
                .last()
                .is_some_and(|event| event.kv.as_ref().unwrap().mod_revision() == last)
            {
                return;
            }
        }
    }
}

/// Reads everything through the paths that verify checksums.
async fn assert_intact(server: &Server, context: &str) {
    let mut clients = clients(server);
    let last = eventually(async || clients.put("last", "v").await).await;
    watch_history(&clients, last).await;
    for (revision, key) in (1..=last).flat_map(|revision| KEYS.map(|key| (revision, key))) {
        if let Err(error) = clients.get(key, revision).await {
            assert_eq!(error.code(), tonic::Code::OutOfRange, "{context}: {error}");
        }
    }
    clients
        .flush_to_disk()
        .await
        .unwrap_or_else(|error| panic!("{context}: {error}"));
    assert_eq!(status(server).await.errors, [""; 0], "{context}");
    assert_eq!(metric(server, "stele_corrupt_records"), 0, "{context}");
    assert!(!server.log().contains("found damaged data"), "{context}");
}

async fn leftovers_are_not_corruption(real: &Path) {
    let seeds = if std::env::var_os("STELE_LONG").is_some() {
        20 * SEEDS
    } else {
        SEEDS
    };
    for seed in 0..seeds {
        let mut rng = Rng::new(seed);
        let context = format!("{} with seed {seed}", real.display());
        let mut server = Server::builder(real)
            .args(&["--heartbeat-interval=10", "--election-timeout=100"])
            .start()
            .unwrap();
        for run in 0..2 {
            let mut clients = clients(&server);
            let _ = clients.grant(7, 3600).await;
            for _ in 0..REQUESTS {
                change(&mut clients, &mut rng, 7).await;
            }
            if run == 1 && seed == 0 {
                leave_two_tombstones(&mut clients).await;
            }
            // A kill can interrupt a compaction. Either way etcd rebuilds its index from the leftovers.
            if seed > 0 && rng.below(2) == 0 {
                server.kill();
            } else {
                server.stop();
            }
            if run == 0 && server.restart().is_err() {
                break;
            }
        }
        server
            .restart_as(own::etcd())
            .unwrap_or_else(|error| panic!("{context}: {error}"));
        assert_intact(&server, &context).await;
        let mut clients = clients(&server);
        for _ in 0..REQUESTS {
            change(&mut clients, &mut rng, 7).await;
        }
        assert_intact(&server, &context).await;
    }
}

/// Compacts at a transaction that deletes and puts a key, which loses the put. The next deletion
/// then directly follows a tombstone.
async fn leave_two_tombstones(clients: &mut Clients) {
    let _ = clients.put("d", "v").await;
    let operations = [delete("d", true), put("d", 0)].map(|request| pb::RequestOp {
        request: Some(request),
    });
    let request = pb::TxnRequest {
        success: operations.into(),
        ..Default::default()
    };
    if let Ok(response) = clients.kv.txn(request).await {
        let _ = clients
            .compact(response.into_inner().header.unwrap().revision, true)
            .await;
        let _ = clients.delete("d").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_compaction_leftovers_are_not_corruption() {
    let further = std::env::var_os("STELE_OLD_ETCD");
    let mut binaries: Vec<PathBuf> = further.iter().flat_map(std::env::split_paths).collect();
    for version in [Version::V35, Version::V36, Version::V37] {
        binaries.push(need!(interop::etcd(version)));
    }
    for binary in binaries {
        leftovers_are_not_corruption(&binary).await;
    }
}
