//! Tests of streams other than Watch, and of server shutdown.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::{Error, RawKv};
use aws_lc_rs::digest::{self, SHA256};
use bytes::Bytes;
use member_api::State as _;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Streaming};

use crate::fake::{CORRUPT_CHUNK, MAX_REQUEST_BYTES, Recorded, SLOW_CHUNK, TestServer};
use crate::raw::{self, framed};

async fn all<T>(mut stream: Streaming<T>) -> Vec<T> {
    let mut messages = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        messages.push(message);
    }
    messages
}

#[tokio::test]
async fn responds_to_each_keep_alive_until_client_closes() {
    let server = TestServer::start();
    let mut lease = LeaseClient::new(server.channel().await);
    let requests = [4, -1, 4].map(|id| pb::LeaseKeepAliveRequest { id });
    let responses = all(lease
        .lease_keep_alive(tokio_stream::iter(requests))
        .await
        .unwrap()
        .into_inner())
    .await;
    let seen: Vec<_> = responses
        .iter()
        .map(|response| (response.id, response.ttl))
        .collect();
    assert_eq!(seen, [(4, 5), (-1, 0), (4, 5)]);
    assert!(
        responses
            .iter()
            .all(|response| response.header.unwrap().revision == 7)
    );

    let requests = [4, 0, 4].map(|id| pb::LeaseKeepAliveRequest { id });
    let mut stream = lease
        .lease_keep_alive(tokio_stream::iter(requests))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 5);
    let status = stream.message().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
}

/// Message boundaries are independent of HTTP/2 frame boundaries.
#[tokio::test]
async fn keep_alive_order_is_independent_of_framing() {
    let server = TestServer::start();
    // Negative IDs miss the inline fast path and yield TTL 0.
    let ids = [4, 5, -1, 6, -2, -3, 7, 300, 8];
    let messages = ids.map(|id| framed(false, &pb::LeaseKeepAliveRequest { id }.encode_to_vec()));
    let sent = messages.concat();
    for length in 1..=sent.len() {
        let (sender, receiver) = mpsc::channel(1);
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        let response = tokio::spawn(raw::http2_body(
            server.client,
            raw::call(server.client, path, Bytes::new(), &[]),
            ReceiverStream::new(receiver),
        ));
        for chunk in sent.chunks(length) {
            sender.send(Bytes::copy_from_slice(chunk)).await.unwrap();
            if length % 2 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        drop(sender);
        let body = response.await.unwrap();
        let mut rest = &body[..];
        let mut responses = Vec::new();
        while let Some((head, tail)) = rest.split_first_chunk::<5>() {
            let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
            let (message, tail) = tail.split_at(length);
            let response = pb::LeaseKeepAliveResponse::decode(message).unwrap();
            assert_eq!(response.header, Some(server.fake.header()));
            responses.push((response.id, response.ttl));
            rest = tail;
        }
        let expected = ids.map(|id| (id, (id + 1).max(0)));
        assert_eq!(responses, expected, "chunks of {length}");
    }
}

#[tokio::test]
async fn require_leader_stream_fails_after_leader_loss() {
    let server = TestServer::start();
    let mut lease = LeaseClient::new(server.channel().await);
    let (sender, receiver) = mpsc::channel(1);
    let mut request = Request::new(ReceiverStream::new(receiver));
    request
        .metadata_mut()
        .insert("hasleader", "true".parse().unwrap());
    sender
        .send(pb::LeaseKeepAliveRequest { id: 4 })
        .await
        .unwrap();
    let mut stream = lease.lease_keep_alive(request).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 5);
    server.fake.leader.store(false, Ordering::SeqCst);
    let status = stream.message().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
}

#[tokio::test]
async fn a_snapshot_is_the_image_in_chunks_and_its_digest() {
    let server = TestServer::start();
    // Arbitrary read sizes; the total is a multiple of the message chunk size.
    let sizes = [10, 100_000, 0, 31_062];
    let parts: Vec<Bytes> = sizes.iter().map(|size| vec![7; *size].into()).collect();
    let image = parts.concat();
    assert_eq!(image.len() % 32768, 0);
    *server.fake.image.lock().unwrap() = parts;
    let mut maintenance = MaintenanceClient::new(server.channel().await);
    let chunks = all(maintenance
        .snapshot(pb::SnapshotRequest {})
        .await
        .unwrap()
        .into_inner())
    .await;
    let (digest, data) = chunks.split_last().unwrap();
    assert_eq!(digest.blob, digest::digest(&SHA256, &image).as_ref());
    assert_eq!(
        data.iter()
            .map(|chunk| chunk.blob.clone())
            .collect::<Vec<_>>()
            .concat(),
        image
    );
    let remaining: Vec<_> = chunks.iter().map(|chunk| chunk.remaining_bytes).collect();
    assert_eq!(remaining, [98304, 65536, 32768, 0, 0]);
    assert!(
        chunks
            .iter()
            .all(|chunk| chunk.version == "3.7.0" && chunk.header.is_none())
    );
}

#[tokio::test]
async fn snapshot_stream_does_not_stall_while_the_image_is_verified() {
    let server = TestServer::start();
    *server.fake.image.lock().unwrap() = vec![vec![7; 32_768].into(), SLOW_CHUNK.into()];
    let mut maintenance = MaintenanceClient::new(server.channel().await);
    let stream = maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut stream = stream.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().blob.len(), 32_768);
    for (sent, byte) in (1..=2).zip(SLOW_CHUNK) {
        let chunk = stream.message().await.unwrap().unwrap();
        assert_eq!(chunk.blob[..], [*byte]);
        assert_eq!(chunk.remaining_bytes, SLOW_CHUNK.len() as u64 - sent);
    }
}

#[tokio::test]
async fn truncated_snapshot_is_an_error() {
    let server = TestServer::start();
    *server.fake.image.lock().unwrap() = vec![vec![7; 32_868].into()];
    *server.fake.declared_length.lock().unwrap() = Some(32_968);
    let mut maintenance = MaintenanceClient::new(server.channel().await);
    let mut stream = maintenance
        .snapshot(pb::SnapshotRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        stream.message().await.unwrap().unwrap().remaining_bytes,
        200
    );
    assert_eq!(stream.message().await.unwrap_err().code(), Code::Internal);
}

#[tokio::test]
async fn corrupt_snapshot_fails_without_a_digest() {
    let server = TestServer::start();
    *server.fake.image.lock().unwrap() = vec![CORRUPT_CHUNK.into()];
    let mut maintenance = MaintenanceClient::new(server.channel().await);
    let response = maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut stream = response.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().blob, CORRUPT_CHUNK);
    let error = stream.message().await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: corrupt cluster");
}

/// Merges chunks as protobuf does.
fn merged(chunks: &[pb::RangeStreamResponse]) -> pb::RangeResponse {
    let bytes: Vec<u8> = chunks
        .iter()
        .flat_map(|chunk| chunk.range_response.as_ref().unwrap().encode_to_vec())
        .collect();
    pb::RangeResponse::decode(&bytes[..]).unwrap()
}

#[tokio::test]
async fn the_chunks_of_a_range_stream_merge_to_the_range() {
    let server = TestServer::start();
    let kvs = (0..100)
        .map(|n| RawKv::encode(format!("k{n:02}").as_bytes(), 1, 2, 3, b"v", 0))
        .collect();
    *server.fake.kvs.write().unwrap() = kvs;
    let mut kv = KvClient::new(server.channel().await);
    for limit in [0, 1, 10, 25, 99, 100, 1000, -1] {
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            limit,
            ..Default::default()
        };
        let whole = kv.range(request.clone()).await.unwrap().into_inner();
        server.fake.take_recorded();
        let chunks = all(kv.range_stream(request).await.unwrap().into_inner()).await;
        assert_eq!(merged(&chunks), whole, "limit {limit}");

        let (last, others) = chunks.split_last().unwrap();
        assert!(last.range_response.as_ref().unwrap().header.is_some());
        let bare = |chunk: &pb::RangeStreamResponse| {
            let response = chunk.range_response.as_ref().unwrap();
            response.header.is_none() && !response.more && response.count == 0
        };
        assert!(others.iter().all(bare));
        // The first chunk is a linearizable read, and the others read at its revision.
        for (number, recorded) in server.fake.take_recorded().into_iter().enumerate() {
            let Recorded::Range(range) = recorded else {
                panic!("{recorded:?}")
            };
            let expected = if number == 0 { (0, false) } else { (7, true) };
            assert_eq!((range.revision, range.serializable), expected);
        }
    }
}

#[tokio::test]
async fn chunks_grow_and_shrink_with_the_size_of_pairs() {
    let server = TestServer::start();
    let pair =
        |n: usize, size| RawKv::encode(format!("k{n:04}").as_bytes(), 1, 2, 3, &vec![0; size], 0);
    let kvs = (0..470)
        .map(|n| pair(n, if n < 150 { 1 } else { MAX_REQUEST_BYTES }))
        .collect();
    *server.fake.kvs.write().unwrap() = kvs;
    let mut kv = KvClient::new(server.channel().await).max_decoding_message_size(usize::MAX);
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    let chunks = all(kv.range_stream(request).await.unwrap().into_inner()).await;
    let sizes: Vec<_> = chunks
        .iter()
        .map(|chunk| chunk.range_response.as_ref().unwrap().kvs.len())
        .collect();
    assert_eq!(sizes, [10, 20, 40, 80, 160, 80, 40, 20, 10, 5, 2, 1, 1, 1]);
}

#[tokio::test]
async fn a_range_stream_that_only_counts_is_one_message() {
    let server = TestServer::start();
    *server.fake.kvs.write().unwrap() = vec![RawKv::encode(b"k", 1, 2, 3, b"v", 0)];
    let mut kv = KvClient::new(server.channel().await);
    let count = pb::RangeRequest {
        key: "k".into(),
        count_only: true,
        ..Default::default()
    };
    let chunks = all(kv.range_stream(count).await.unwrap().into_inner()).await;
    assert_eq!(chunks.len(), 1);
    assert_eq!(merged(&chunks).count, 1);

    let absent = pb::RangeRequest {
        key: "x".into(),
        ..Default::default()
    };
    let chunks = all(kv.range_stream(absent).await.unwrap().into_inner()).await;
    assert_eq!(chunks.len(), 1);
    let header = chunks[0].range_response.as_ref().unwrap().header;
    assert_eq!(
        merged(&chunks),
        pb::RangeResponse {
            header,
            ..Default::default()
        }
    );
}

#[tokio::test]
async fn range_stream_outlasts_leader_changes_but_not_a_timeout() {
    let server = TestServer::start();
    *server.fake.kvs.write().unwrap() = vec![RawKv::encode(b"k", 1, 2, 3, b"v", 0)];
    let mut kv = KvClient::new(server.channel().await);
    let by_key = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let count = pb::RangeRequest {
        count_only: true,
        ..by_key.clone()
    };
    let by_value = pb::RangeRequest {
        sort_target: pb::range_request::SortTarget::Value.into(),
        ..by_key.clone()
    };
    for request in [by_key, count, by_value] {
        *server.fake.read_errors.lock().unwrap() = vec![Error::LeaderChanged; 2];
        let stream = kv.range_stream(request.clone()).await.unwrap();
        assert_eq!(merged(&all(stream.into_inner()).await).count, 1);

        *server.fake.read_errors.lock().unwrap() = vec![Error::Timeout];
        let status = kv.range_stream(request).await.unwrap_err();
        assert_eq!(status.message(), Error::Timeout.text());
    }
}

#[tokio::test]
async fn shutdown_closes_streams_and_lets_calls_finish() {
    let mut server = TestServer::start();
    let mut lease = LeaseClient::new(server.channel().await);
    let (sender, receiver) = mpsc::channel(1);
    sender
        .send(pb::LeaseKeepAliveRequest { id: 4 })
        .await
        .unwrap();
    let mut stream = lease
        .lease_keep_alive(ReceiverStream::new(receiver))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 5);
    let stopped = tokio::task::spawn_blocking(move || {
        server.stop();
        server
    });
    let status = stream.message().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
    let server = stopped.await.unwrap();
    assert!(std::net::TcpStream::connect(server.client).is_err());
}
