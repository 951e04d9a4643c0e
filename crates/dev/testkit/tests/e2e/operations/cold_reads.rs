//! Reads of database pages that are not in the page cache.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use api::etcdserverpb as pb;
use pb::request_op::Request::{RequestPut, RequestRange};
use tempfile::TempDir;
use testkit::grpc::{Clients, WatchStream, watch_prefix};
use testkit::{Server, Skip, own};

const KEYS: usize = 4000;
const VALUE: [u8; 1500] = [7; 1500];

fn key(number: usize) -> String {
    format!("k{number:04}")
}

fn txn(requests: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        success: requests.into_iter().map(op).collect(),
        ..Default::default()
    }
}

/// Writes the keys in a scattered order, and deletes them so that the value cache cannot serve them.
/// Returns the last revision that has them.
async fn fill(clients: &mut Clients) -> i64 {
    let put = |number| {
        RequestPut(pb::PutRequest {
            key: key(number * 1237 % KEYS).into(),
            value: VALUE.to_vec().into(),
            ..Default::default()
        })
    };
    for first in (0..KEYS).step_by(100) {
        clients
            .kv
            .txn(txn((first..first + 100).map(put)))
            .await
            .unwrap();
    }
    let revision = clients.revision().await.unwrap();
    let all = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    clients.kv.delete_range(all).await.unwrap();
    revision
}

fn read_bytes(task: &Path) -> u64 {
    let io = fs::read_to_string(task.join("io")).unwrap_or_default();
    let bytes = io
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes: "));
    bytes.map_or(0, |bytes| bytes.parse().unwrap())
}

/// Returns the bytes that the frontend threads, and all threads, have read from the disk.
fn disk_reads(server: &Server) -> (u64, u64) {
    let process = PathBuf::from(format!("/proc/{}", server.pid().unwrap()));
    let is_frontend = |task: &PathBuf| {
        fs::read_to_string(task.join("comm")).is_ok_and(|name| name.starts_with("frontend-"))
    };
    let tasks = fs::read_dir(process.join("task")).unwrap().flatten();
    let frontends = tasks.map(|task| task.path()).filter(is_frontend);
    (
        frontends.map(|task| read_bytes(&task)).sum(),
        read_bytes(&process),
    )
}

/// Asserts that `read` takes at most `max_bytes` from a cold database, and none on a frontend thread.
async fn check(server: &Server, name: &str, max_bytes: u64, read: impl AsyncFn(Clients)) {
    let mut seen = Vec::new();
    // An attempt can also count the binary's code, or the scrubber.
    for _ in 0..3 {
        let mut clients = Clients::new(&server.url());
        // Only unmapped pages can be evicted, and those of a new file are not mapped yet.
        clients
            .maintenance
            .defragment(pb::DefragmentRequest {})
            .await
            .unwrap();
        let file = File::open(server.data_dir().join("member/snap/db")).unwrap();
        file.sync_all().unwrap();
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let before = disk_reads(server);
        read(clients).await;
        let after = disk_reads(server);
        match (after.0 - before.0, after.1 - before.1) {
            (_, 0) => return testkit::skip::report(&Skip::new(format!("{name} read no disk"))),
            (0, all) if all <= max_bytes => return,
            bytes => seen.push(bytes),
        }
    }
    panic!("{name}: bytes read by the frontends and in total: {seen:?}");
}

#[tokio::test]
async fn frontend_threads_do_not_wait_for_the_disk() {
    // The fallback under a filter does not work on a container's overlay file system.
    let status = fs::read_to_string("/proc/self/status").unwrap();
    if status.contains("Seccomp:\t2") {
        return testkit::skip::report(&Skip::new("needs a host without a seccomp filter"));
    }
    let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut server = Server::builder(own::etcd())
        .data_dir(dir.path().join("data"))
        .start()
        .unwrap();
    let revision = fill(&mut Clients::new(&server.url())).await;
    // Empties the event log, which may have the previous pairs.
    server.stop();
    server.restart().unwrap();
    let list = |keys| pb::RangeRequest {
        key: key(0).into(),
        range_end: key(keys).into(),
        revision,
        ..Default::default()
    };
    let get = pb::RangeRequest {
        key: key(KEYS / 2).into(),
        revision,
        ..Default::default()
    };
    let sort = pb::RangeRequest {
        sort_target: pb::range_request::SortTarget::Value.into(),
        ..list(200)
    };
    for (name, request, keys, max_bytes) in [
        ("get", get, 1, 1 << 20),
        ("scattered list", list(250), 250, 5 << 20),
        ("long list", list(2000), 2000, u64::MAX),
        ("sort", sort, 200, u64::MAX),
    ] {
        let range = async |mut clients: Clients| {
            let response = clients.kv.range(request.clone()).await.unwrap();
            assert_eq!(response.into_inner().kvs.len(), keys);
        };
        check(&server, name, max_bytes, range).await;
    }
    let read_only = async |mut clients: Clients| {
        clients.kv.txn(txn([RequestRange(list(20))])).await.unwrap();
    };
    check(&server, "txn", u64::MAX, read_only).await;
    let watch = async |clients: Clients| {
        let request = pb::WatchCreateRequest {
            prev_kv: true,
            ..watch_prefix("k00", revision + 1)
        };
        let mut stream = WatchStream::open(&clients, request).await.unwrap();
        assert!(stream.expect().await.created);
        let events = stream.expect().await.events;
        assert_eq!(events.iter().filter(|it| it.prev_kv.is_some()).count(), 100);
    };
    check(&server, "watch", u64::MAX, watch).await;
}
