//! Limits and malformed calls. Stele and etcd 3.7 must enforce the same limits with the same
//! errors.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::raw::call::{RawCall, gzip, message};
use testkit::raw::{RawConnection, Received, kind};
use testkit::{Server, Skip, need, own};
use tonic::{Response, Status};

fn both_binaries() -> Result<[PathBuf; 2], Skip> {
    Ok([own::etcd(), interop::etcd(Version::V37)?])
}

fn start(binary: &Path, args: &[&str]) -> Server {
    let server = Server::builder(binary).args(args).start();
    server.unwrap_or_else(|error| panic!("{error}"))
}

fn outcome<T>(result: Result<Response<T>, Status>) -> String {
    match result {
        Ok(_) => "done".to_owned(),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

/// Compares the results of both servers line by line.
fn assert_same(results: &[Vec<String>]) {
    let [ours, theirs] = results else {
        panic!("expected results from two servers");
    };
    for (ours, theirs) in ours.iter().zip(theirs) {
        assert_eq!(ours, theirs, "left: Stele, right: etcd");
    }
    assert_eq!(ours.len(), theirs.len());
}

fn put(key: &str, length: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: vec![b'v'; length].into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_size_limit_matches_etcd() {
    let mut results = Vec::new();
    for binary in need!(both_binaries()) {
        let server = start(&binary, &["--max-request-bytes=2000"]);
        let mut clients = Clients::new(&server.url());
        let mut lines = Vec::new();
        for length in 1940..2000 {
            let outcome = outcome(clients.kv.put(put("k", length)).await);
            lines.push(format!("{length} {outcome}"));
        }
        for length in [
            526_200, 526_260, 526_280, 526_281, 526_282, 526_300, 3_000_000,
        ] {
            let outcome = outcome(clients.kv.put(put("k", length)).await);
            lines.push(format!("{length} {outcome}"));
        }
        // The branch that a transaction does not take also counts toward its size.
        for length in [900, 970, 1100] {
            let op = |key: &str| pb::RequestOp {
                request: Some(Op::RequestPut(put(key, length))),
            };
            let request = pb::TxnRequest {
                compare: Vec::new(),
                success: vec![op("a")],
                failure: vec![op("b")],
            };
            lines.push(format!(
                "txn {length} {}",
                outcome(clients.kv.txn(request).await)
            ));
        }
        results.push(lines);
    }
    assert_same(&results);
    assert!(results[0][0].ends_with("done"), "{}", results[0][0]);
    assert!(results[0][59].contains("too large"), "{}", results[0][59]);
}

/// Returns `levels` nested transactions, with `last` in the innermost one.
fn nested(levels: usize, last: Op) -> pb::TxnRequest {
    let mut op = last;
    for _ in 1..levels {
        op = Op::RequestTxn(pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(op) }],
            ..Default::default()
        });
    }
    pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(op) }],
        ..Default::default()
    }
}

/// The nesting limit equals etcd's, and accepted transactions can be replayed from the log after a
/// restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn txn_depth_limit_matches_etcd() {
    let mut results = Vec::new();
    for binary in need!(both_binaries()) {
        let mut server = start(&binary, &["--backend-batch-interval=1h"]);
        let mut lines = Vec::new();
        for levels in [1, 2, 40, 48, 49, 50, 51, 60, 126, 127, 128, 129, 200, 900] {
            let write = nested(levels, Op::RequestPut(put(&format!("k{levels}"), 1)));
            // The generated client cannot decode such deeply nested responses.
            let call = RawCall::new("/etcdserverpb.KV/Txn", message(0, &write.encode_to_vec()));
            let response = call.send(&server.endpoint()).await;
            let (_, outcome) = response.rsplit_once(", ").unwrap();
            lines.push(format!("{levels} levels: {outcome}"));
        }
        server.kill();
        server.restart().unwrap_or_else(|error| panic!("{error}"));
        let mut clients = Clients::new(&server.url());
        for levels in [49, 50, 51, 128, 129] {
            let (kv, revision) = clients.get(&format!("k{levels}"), 0).await.unwrap();
            lines.push(format!("{levels}: {kv:?} at {revision}"));
        }
        results.push(lines);
    }
    assert_same(&results);
    assert!(results[0][10].contains("status 0"), "{}", results[0][10]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn txn_ops_limit_matches_etcd() {
    let mut results = Vec::new();
    for binary in need!(both_binaries()) {
        let server = start(&binary, &["--max-txn-ops=4"]);
        let mut clients = Clients::new(&server.url());
        let mut lines = Vec::new();
        for (compares, success, failure, levels) in [
            (4, 4, 4, 1),
            (5, 1, 1, 1),
            (1, 5, 1, 1),
            (1, 1, 5, 1),
            (1, 1, 1, 4),
            (1, 1, 1, 5),
            (2, 2, 2, 2),
            (3, 3, 3, 2),
        ] {
            let leaf = |number: usize| pb::RequestOp {
                request: Some(Op::RequestPut(put(&number.to_string(), 1))),
            };
            let mut txn = pb::TxnRequest::default();
            for level in 0..levels {
                let mut next = pb::TxnRequest {
                    compare: vec![
                        pb::Compare {
                            key: "c".into(),
                            ..Default::default()
                        };
                        compares
                    ],
                    success: (0..success).map(|n| leaf(level * 10 + n)).collect(),
                    failure: (0..failure).map(|n| leaf(level * 10 + n)).collect(),
                };
                if level > 0 {
                    next.success[0].request = Some(Op::RequestTxn(txn));
                }
                txn = next;
            }
            lines.push(outcome(clients.kv.txn(txn).await));
        }
        results.push(lines);
    }
    assert_same(&results);
}

/// A stream above the limit is refused. The limit applies per connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_limit_matches_etcd() {
    const WATCH: &str = "/etcdserverpb.Watch/Watch";
    let create = [0x0a, 3, 0x0a, 1, b'k'];
    let timeout = Duration::from_secs(10);
    let mut results = Vec::new();
    for binary in need!(both_binaries()) {
        let server = start(&binary, &["--max-concurrent-streams=3"]);
        let mut lines = Vec::new();
        for _ in 0..2 {
            let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
            for stream in [1, 3, 5] {
                raw.call(stream, WATCH, Some(&create), false).await.unwrap();
                let Received::Frame(frame) = raw.next_of(kind::DATA, timeout).await else {
                    panic!("no response on stream {stream}");
                };
                lines.push(format!("{} answers", frame.stream));
            }
            raw.call(7, WATCH, Some(&create), false).await.unwrap();
            match raw.next_of(kind::RST_STREAM, timeout).await {
                Received::Frame(frame) => {
                    lines.push(format!("{} is refused: {:?}", frame.stream, frame.payload));
                }
                other => lines.push(format!("{other:?}")),
            }
        }
        results.push(lines);
    }
    assert_same(&results);
}

/// Returns malformed calls, each with a label.
fn malformed() -> Vec<(&'static str, RawCall)> {
    let range = |body: Vec<u8>| RawCall::new("/etcdserverpb.KV/Range", body);
    let good = message(0, &[0x0a, 1, b'k']);
    let with = |name, value: &str| range(good.clone()).header(name, value);
    let path = |path: &str| RawCall::new(path, good.clone());
    let mut get = range(Vec::new());
    get.method = http::Method::GET;
    vec![
        ("a valid call", range(good.clone())),
        ("two messages", range([&good[..], &good].concat())),
        (
            "a flag that does not exist",
            range(message(2, &[0x0a, 1, b'k'])),
        ),
        (
            "compressed without an encoding",
            range(message(1, &gzip(&[0x0a, 1, b'k']))),
        ),
        ("half a header", range(vec![0, 0, 0])),
        ("half a message", range(good[..good.len() - 1].to_vec())),
        ("a length of 4 GiB", range(vec![0, 255, 255, 255, 255, 1])),
        ("one byte too long", range(message(0, &vec![0; 2_097_153]))),
        (
            "gzip",
            range(message(1, &gzip(&[0x0a, 1, b'k']))).header("grpc-encoding", "gzip"),
        ),
        (
            "gzip of nothing",
            range(message(1, &gzip(&[]))).header("grpc-encoding", "gzip"),
        ),
        ("not compressed after all", with("grpc-encoding", "gzip")),
        (
            "a bomb",
            range(message(1, &gzip(&vec![0; 50_000_000]))).header("grpc-encoding", "gzip"),
        ),
        ("identity", with("grpc-encoding", "identity")),
        ("an unknown compression", with("grpc-encoding", "lzw")),
        ("a non-numeric timeout", with("grpc-timeout", "soon")),
        ("a timeout without a unit", with("grpc-timeout", "100")),
        ("a unit alone", with("grpc-timeout", "S")),
        ("an empty timeout", with("grpc-timeout", "")),
        ("nine digits", with("grpc-timeout", "123456789S")),
        ("a negative timeout", with("grpc-timeout", "-1S")),
        ("an expired timeout", with("grpc-timeout", "0n")),
        ("a long timeout", with("grpc-timeout", "99999999H")),
        ("json", with("content-type", "application/grpc+json")),
        ("no grpc", with("content-type", "application/json")),
        ("web", with("content-type", "application/grpc-web")),
        ("a parameter", with("content-type", "application/grpc;x=y")),
        ("no content type", with("content-type", "")),
        ("GET", get),
        ("an unknown method", path("/etcdserverpb.KV/Rage")),
        ("an unknown service", path("/etcdserverpb.KW/Range")),
        ("a path of one part", path("/Range")),
        ("a path of three parts", path("/a/etcdserverpb.KV/Range")),
        ("no path", path("/")),
        ("a long header", with("x-long", &"x".repeat(100_000))),
        (
            "reserved metadata",
            with("grpc-previous-rpc-attempts", "-1"),
        ),
        ("a client API version", with("client-api-version", "3.7")),
        ("a required leader", with("hasleader", "true")),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_call_errors_match_etcd() {
    let binaries = need!(both_binaries());
    let servers = binaries.map(|binary| start(&binary, &[]));
    let mut different = Vec::new();
    for (name, call) in malformed() {
        let mut responses = Vec::new();
        for server in &servers {
            let response = call.send(&server.endpoint()).await;
            // etcd compresses its responses to compressed requests, which is optional.
            let compressed = call.headers.iter().any(|(_, value)| value == "gzip");
            let from = response.find("status").filter(|_| compressed);
            responses.push(response[from.unwrap_or(0)..].to_owned());
        }
        let ours = &responses[0];
        let theirs = &responses[1];
        if ours != theirs {
            different.push(format!("{name}\n  ours:   {ours}\n  theirs: {theirs}"));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}
