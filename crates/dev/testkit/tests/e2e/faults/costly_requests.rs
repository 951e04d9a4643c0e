//! Requests that are costly to decode leave the threads that other connections share.
//!
//! The tests compare the CPU times of the server's threads, which a busy machine does not distort.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use api::etcdserverpb as pb;
use pb::request_op::Request;
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::raw::call::{RawCall, gzip, message};
use testkit::{Server, own, wait};

const TXN: &str = "/etcdserverpb.KV/Txn";

/// Returns the CPU time, in clock ticks, of each thread whose name has this prefix.
fn ticks(server: &Server, prefix: &str) -> Vec<u64> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid().unwrap())).unwrap();
    let ticks_of = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        let (name, rest) = stat.split_once('(')?.1.split_once(") ")?;
        let user_and_system = rest.split(' ').skip(11).take(2);
        let sum = user_and_system.map(|it| it.parse::<u64>().unwrap()).sum();
        name.starts_with(prefix).then_some(sum)
    };
    threads.flatten().filter_map(ticks_of).collect()
}

fn assert_mostly_offloaded(server: &Server) {
    let total = |prefix| ticks(server, prefix).iter().sum::<u64>();
    let (shared, offloaded) = (total("frontend-"), total("offload-"));
    assert!(offloaded > shared, "{offloaded} and {shared} ticks");
}

fn txn(success: Vec<Request>) -> pb::TxnRequest {
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        success: success.into_iter().map(op).collect(),
        ..Default::default()
    }
}

/// Returns four levels of transactions with `width` operations each.
fn nested(width: usize) -> pb::TxnRequest {
    let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    });
    let nest = |inner, _| txn(vec![Request::RequestTxn(inner); width]);
    (0..3).fold(txn(vec![delete; width]), nest)
}

fn post(server: &Server, path: &str, json: &str) -> String {
    let mut stream = TcpStream::connect(server.endpoint()).unwrap();
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    let length = json.len();
    let head = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {length}");
    let request = format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{json}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_transactions_are_refused_and_applied_off_the_shared_threads() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for _ in 0..3 {
        let refusal = clients.kv.txn(nested(22)).await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: request is too large");
    }
    assert_mostly_offloaded(&server);
    clients.put("k", "v").await.unwrap();
    let response = clients.kv.txn(nested(8)).await.unwrap().into_inner();
    assert_eq!(response.responses.len(), 8);
    assert_eq!(clients.get("k", 0).await.unwrap().0, None);
}

#[test]
fn nested_json_is_transcoded_off_the_shared_threads() {
    let server = Server::fresh(own::etcd());
    let list = |op: &str| format!(r#"{{"success":[{}]}}"#, [op; 17].join(","));
    let nest = |inner: String, _| list(&format!(r#"{{"request_txn":{inner}}}"#));
    let key = "a2V5".repeat(5);
    let innermost = list(&format!(r#"{{"request_range":{{"key":"{key}"}}}}"#));
    let json = (0..3).fold(innermost, nest);
    for _ in 0..3 {
        let response = post(&server, "/v3/kv/txn", &json);
        assert!(response.contains("request is too large"), "{response}");
    }
    assert_mostly_offloaded(&server);
    let put = format!(r#"{{"key":"aw==","value":"{}"}}"#, "dmFs".repeat(100_000));
    let response = post(&server, "/v3/kv/put", &put);
    assert!(response.contains(r#""revision":"2""#), "{response}");
}

/// The `offload` threads start with their first job.
#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_call_offloads_a_costly_request() {
    let padded = |request: &[u8]| message(0, &[request, &b"\x78\x00".repeat(500_000)].concat());
    let key = b"\x0a\x01k";
    let empty_members = [gzip(b"").repeat(700), gzip(key)].concat();
    let compressed = RawCall::new("/etcdserverpb.KV/Range", message(1, &empty_members));
    let calls = [
        RawCall::new("/etcdserverpb.KV/Range", padded(key)),
        RawCall::new("/etcdserverpb.Maintenance/Status", padded(b"")),
        RawCall::new("/etcdserverpb.KV/RangeStream", padded(key)),
        RawCall::new("/etcdserverpb.Lease/LeaseKeepAlive", padded(b"")),
        compressed.header("grpc-encoding", "gzip"),
    ];
    for (number, call) in calls.into_iter().enumerate() {
        let server = Server::fresh(own::etcd());
        let response = call.send_within(&server.endpoint(), wait::TIMEOUT).await;
        assert!(response.contains("status 0"), "{number}: {response}");
        assert!(!ticks(&server, "offload-").is_empty(), "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_stay_on_the_shared_threads() {
    let server = Server::fresh(own::etcd());
    let put = Request::RequestPut(pb::PutRequest {
        key: "k".into(),
        value: vec![0; 1 << 20].into(),
        ..Default::default()
    });
    let call = RawCall::new(TXN, message(0, &txn(vec![put]).encode_to_vec()));
    let response = call.send_within(&server.endpoint(), wait::TIMEOUT).await;
    assert!(response.contains("status 0"), "{response}");
    assert!(ticks(&server, "offload-").is_empty());
}
