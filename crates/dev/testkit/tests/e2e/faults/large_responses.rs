//! Large responses are read from the store while they are sent: they equal etcd's, cost little
//! memory, and survive a compaction.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use api::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;
use prost::Message;
use testkit::grpc::Clients;
use testkit::raw::call::message;
use testkit::raw::http::{Connection, Until, exchange, request};
use testkit::raw::{END_HEADERS, END_STREAM, RawConnection, Received, call_headers, frame, kind};
use testkit::{Server, Version, interop, need, own};

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TIMEOUT: Duration = Duration::from_mins(1);

fn all() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        ..Default::default()
    }
}

fn sorted(target: SortTarget, order: SortOrder) -> pb::RangeRequest {
    pb::RangeRequest {
        sort_target: target as i32,
        sort_order: order as i32,
        ..all()
    }
}

fn delete_all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        prev_kv: true,
    }
}

/// Returns a put whose value sorts in another order than the keys.
fn put(key: usize, bytes: usize) -> Op {
    let mut value = format!("{:04}", key * 7919 % 10_000).into_bytes();
    value.resize(bytes, b'v');
    Op::RequestPut(pb::PutRequest {
        key: format!("k/{key:05}").into(),
        value: value.into(),
        prev_kv: true,
        ..Default::default()
    })
}

/// Returns a put with a key of 3 KB and no value.
fn long_key(number: usize) -> Op {
    Op::RequestPut(pb::PutRequest {
        key: format!("k/{number:03000}").into(),
        ..Default::default()
    })
}

fn txn(ops: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let op = |op| pb::RequestOp { request: Some(op) };
    pb::TxnRequest {
        success: ops.into_iter().map(op).collect(),
        ..Default::default()
    }
}

async fn fill(clients: &mut Clients, keys: usize, bytes: usize) {
    for first in (0..keys).step_by(50) {
        let puts = (first..first + 50).map(|key| put(key, bytes));
        clients.kv.txn(txn(puts)).await.unwrap();
    }
}

/// Returns the anonymous memory of a server in MiB.
fn heap(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap()));
    let status = status.unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.unwrap().split_whitespace().next().unwrap();
    kib.parse::<usize>().unwrap() >> 10
}

/// A call whose client reads nothing beyond the initial flow-control window.
struct PausedCall(RawConnection);

impl PausedCall {
    async fn start(server: &Server, path: &str, request: &impl Message) -> Self {
        Self::start_as("test", server, path, request).await
    }

    async fn start_as(agent: &str, server: &Server, path: &str, request: &impl Message) -> Self {
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        let head = call_headers(path, &[("user-agent", agent)]);
        let data = message(0, &request.encode_to_vec());
        let call = [
            frame(kind::HEADERS, END_HEADERS, 1, &head),
            frame(kind::DATA, END_STREAM, 1, &data),
        ];
        raw.send(&call.concat()).await.unwrap();
        let headers = raw.next_of(kind::HEADERS, TIMEOUT).await;
        assert!(matches!(headers, Received::Frame(frame) if frame.flags & END_STREAM == 0));
        Self(raw)
    }

    /// Reads the rest of the call. If it ends before its message, returns the last frame's type.
    async fn resume<M: Message + Default>(mut self) -> Result<M, u8> {
        for stream in [0, 1] {
            let more = (1_u32 << 30).to_be_bytes();
            self.0
                .frame(kind::WINDOW_UPDATE, 0, stream, &more)
                .await
                .unwrap();
        }
        let mut data = Vec::new();
        let end = loop {
            match self.0.next(TIMEOUT).await {
                Received::Frame(frame) if frame.kind == kind::DATA => data.extend(frame.payload),
                Received::Frame(frame)
                    if matches!(frame.kind, kind::HEADERS | kind::RST_STREAM) =>
                {
                    break frame.kind;
                }
                Received::Frame(_) => {}
                other => panic!("{other:?}"),
            }
        };
        let length = u32::from_be_bytes(data[1..5].try_into().unwrap()) as usize;
        assert!(data.len() <= 5 + length);
        (data.len() == 5 + length)
            .then(|| M::decode(&data[5..]).unwrap())
            .ok_or(end)
    }
}

/// Returns the encoded responses to large requests of all kinds, without their outermost headers.
async fn responses(server: &Server) -> Vec<Vec<u8>> {
    let mut clients = Clients::new(&server.url());
    fill(&mut clients, 1500, 1000).await;
    clients
        .kv
        .txn(txn([put(7, 300_000), put(900, 70_000)]))
        .await
        .unwrap();
    let mut responses = Vec::new();
    macro_rules! record {
        ($response:expr) => {
            let mut response = $response;
            response.header = None;
            responses.push(response.encode_to_vec());
        };
    }
    let by_value = sorted(SortTarget::Value, SortOrder::Descend);
    let ranges = [
        all(),
        pb::RangeRequest {
            limit: 1200,
            revision: 28,
            ..all()
        },
        pb::RangeRequest {
            min_mod_revision: 20,
            limit: 400,
            ..all()
        },
        pb::RangeRequest {
            keys_only: true,
            ..all()
        },
        pb::RangeRequest {
            keys_only: true,
            ..by_value.clone()
        },
        pb::RangeRequest {
            limit: 900,
            ..by_value
        },
        sorted(SortTarget::Key, SortOrder::Descend),
    ];
    for range in ranges.clone() {
        record!(clients.kv.range(range).await.unwrap().into_inner());
    }
    for limit in [0, -1, 1100] {
        let stream = clients.kv.range_stream(pb::RangeRequest { limit, ..all() });
        let mut stream = stream.await.unwrap().into_inner();
        while let Some(chunk) = stream.message().await.unwrap() {
            record!(chunk.range_response.unwrap());
        }
    }
    let body = br#"{"success":[{"request_txn":{"success":[{"request_range":{"key":"AA==","range_end":"AA=="}}]}}]}"#;
    let json = exchange(
        &server.endpoint(),
        &request("POST", "/v3/kv/txn", "", body),
        Until::End,
    );
    let json: serde_json::Value = serde_json::from_slice(&json.body).unwrap();
    responses.push(json["responses"].to_string().into());

    let reads = || ranges.clone().map(Op::RequestRange);
    let delete_some = pb::DeleteRangeRequest {
        key: "k/01000".into(),
        ..delete_all()
    };
    let nested = txn([put(900, 10), Op::RequestDeleteRange(delete_some)]);
    let writes = [put(7, 10)]
        .into_iter()
        .chain(reads())
        .chain([Op::RequestTxn(nested)]);
    let mut compared = txn(reads());
    compared.compare.push(pb::Compare {
        result: pb::compare::CompareResult::NotEqual as i32,
        target: pb::compare::CompareTarget::Value as i32,
        key: "k/".into(),
        range_end: "k0".into(),
        // Only the last key has this value.
        target_union: Some(pb::compare::TargetUnion::Value(
            format!("0581{}", "v".repeat(996)).into(),
        )),
    });
    for request in [
        txn(reads()),
        compared,
        txn(reads().into_iter().chain(writes).chain(reads())),
    ] {
        record!(clients.kv.txn(request).await.unwrap().into_inner());
    }
    record!(
        clients
            .kv
            .delete_range(delete_all())
            .await
            .unwrap()
            .into_inner()
    );
    responses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_equal_etcds() {
    let etcd = Server::fresh(need!(interop::etcd(Version::V37)));
    let expected = responses(&etcd).await;
    let actual = responses(&Server::fresh(own::etcd())).await;
    assert_eq!(actual.len(), expected.len());
    let differing = actual.iter().zip(&expected).position(|(a, b)| a != b);
    assert_eq!(differing, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_responses_cost_little_and_survive_compaction_and_defragmentation() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    fill(&mut clients, 1500, 10_000).await;
    let expected = clients.kv.range(all()).await.unwrap().into_inner().kvs;
    let before = heap(&server);
    let descending = sorted(SortTarget::Key, SortOrder::Descend);
    let mut lists = Vec::new();
    for request in [all(), descending].iter().cycle().take(20) {
        lists.push(PausedCall::start(&server, RANGE, request).await);
    }
    let reads = vec![Op::RequestRange(all()); 100];
    let _read_only = PausedCall::start(&server, TXN, &txn(reads.clone())).await;
    let writing = txn([put(1499, 10_000)].into_iter().chain(reads));
    let _writing = PausedCall::start(&server, TXN, &writing).await;
    let deletion = PausedCall::start(&server, DELETE, &delete_all()).await;
    let after = heap(&server);
    assert!(
        after < before + 100,
        "3 GB of responses took the heap from {before} to {after} MiB"
    );

    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    clients
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await
        .unwrap();
    let ascending: pb::RangeResponse = lists.remove(0).resume().await.unwrap();
    let descending: pb::RangeResponse = lists.remove(0).resume().await.unwrap();
    let deleted: pb::DeleteRangeResponse = deletion.resume().await.unwrap();
    assert!(ascending.kvs.iter().eq(&expected));
    assert!(descending.kvs.iter().rev().eq(&expected));
    assert!(deleted.prev_kvs[..1499].iter().eq(&expected[..1499]));
    assert_eq!(deleted.prev_kvs[1499].version(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_response_ends_before_its_view_fills_the_quota() {
    let builder = Server::builder(own::etcd()).arg("--quota-backend-bytes=48000000");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    fill(&mut clients, 1000, 10_000).await;
    let list = PausedCall::start(&server, RANGE, &all()).await;
    let go = "client grpc-go/1.0";
    let go_list = PausedCall::start_as(go, &server, RANGE, &all()).await;
    let go_delete = PausedCall::start_as(go, &server, DELETE, &delete_all()).await;
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    fill(&mut clients, 2200, 10_000).await;
    server.wait_for_log("the database is approaching its quota");
    assert_eq!(list.resume::<()>().await, Err(kind::HEADERS));
    // Go understands only a reset inside a message, but would repeat a write after it.
    assert_eq!(go_list.resume::<()>().await, Err(kind::RST_STREAM));
    assert_eq!(go_delete.resume::<()>().await, Err(kind::HEADERS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_list_that_is_cut_off_does_not_end_like_a_complete_one() {
    let builder = Server::builder(own::etcd()).arg("--quota-backend-bytes=66000000");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    fill(&mut clients, 2500, 10_000).await;
    let mut list = Connection::open(&server.endpoint());
    let body = br#"{"key":"ay8=","range_end":"azA="}"#;
    list.send(&request("POST", "/v3/kv/range", "", body));
    assert!(list.receive(TIMEOUT));
    let mut old = std::net::TcpStream::connect(server.endpoint()).unwrap();
    let head = format!(
        "POST /v3/kv/range HTTP/1.0\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    old.write_all(&[head.as_bytes(), body].concat()).unwrap();
    old.read_exact(&mut [0]).unwrap();
    let revision = clients.put("other", "").await.unwrap();
    clients.compact(revision, true).await.unwrap();
    fill(&mut clients, 2500, 10_000).await;
    server.wait_for_log("the database is approaching its quota");
    while list.receive(TIMEOUT) {}
    assert!(list.is_closed() && list.received().starts_with(b"HTTP/1.1 200"));
    assert!(
        !list.received().ends_with(b"\r\n0\r\n\r\n"),
        "it has a last chunk"
    );
    // HTTP/1.0 has no chunks, so only a reset shows the failure.
    assert!(old.read_to_end(&mut Vec::new()).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sorted_list_does_not_wait_for_a_paused_one_that_leaves_room() {
    let builder = Server::builder(own::etcd()).arg("--memory-budget-bytes=67108864");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    for first in (0..3000).step_by(100) {
        let puts = txn((first..first + 100).map(long_key));
        clients.kv.txn(puts).await.unwrap();
    }
    let descending = sorted(SortTarget::Key, SortOrder::Descend);
    let keys = pb::RangeRequest {
        keys_only: true,
        ..descending.clone()
    };
    let mut paused = PausedCall::start(&server, RANGE, &keys).await;
    // With this much window, it reads beyond its first batch, and so holds its list of 9 MB.
    for stream in [0, 1] {
        let more = 200_000_u32.to_be_bytes();
        let sent = paused.0.frame(kind::WINDOW_UPDATE, 0, stream, &more);
        sent.await.unwrap();
    }
    let pairs = clients.kv.range(descending.clone()).await.unwrap();
    assert_eq!(pairs.into_inner().kvs.len(), 3000);
    let pairs = tokio::time::timeout(TIMEOUT, clients.kv.range(descending)).await;
    assert_eq!(pairs.unwrap().unwrap().into_inner().kvs.len(), 3000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn range_stream_finishes_during_a_graceful_stop() {
    // The grace period grows with the election timeout.
    let builder = Server::builder(own::etcd()).arg("--election-timeout=10000");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    fill(&mut clients, 1000, 10_000).await;
    let mut stream = clients.kv.range_stream(all()).await.unwrap().into_inner();
    let mut keys = 0;
    while let Some(chunk) = stream.message().await.unwrap() {
        if keys == 0 {
            server.signal(rustix::process::Signal::TERM);
            server.wait_for_log("closing etcd server");
        }
        keys += chunk.range_response.unwrap().kvs.len();
    }
    assert_eq!(keys, 1000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_ends_no_response_whose_keys_exceed_the_memory_budget() {
    let builder = Server::builder(own::etcd()).arg("--memory-budget-bytes=67108864");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    for first in (0..3000).step_by(100) {
        let puts = txn((first..first + 100).map(long_key));
        clients.kv.txn(puts).await.unwrap();
    }
    let keys = pb::RangeRequest {
        keys_only: true,
        ..all()
    };
    let expected = clients.kv.range(keys.clone()).await.unwrap().into_inner();
    let mut lists = Vec::new();
    for _ in 0..5 {
        lists.push(PausedCall::start(&server, RANGE, &keys).await);
    }
    let deletion = PausedCall::start(&server, DELETE, &delete_all()).await;
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    let deleted: pb::DeleteRangeResponse = deletion.resume().await.unwrap();
    assert!(deleted.prev_kvs.iter().eq(&expected.kvs));
    for list in lists {
        let listed: pb::RangeResponse = list.resume().await.unwrap();
        assert!(listed.kvs.iter().eq(&expected.kvs));
    }
}
