//! Tests of the Watch service. The `watch` crate tests how events are matched to watchers.

use std::sync::atomic::Ordering;

use api::etcdserverpb as pb;
use api::mvccpb;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use member_api::State as _;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status};
use watch::{Event, EventKind, History};

use crate::fake::{MEMBER_ID, TestServer};

struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: BoxStream<'static, Result<pb::WatchResponse, Status>>,
}

impl Stream {
    async fn open(server: &TestServer, hasleader: bool) -> Self {
        let (requests, receiver) = mpsc::channel(8);
        let mut request = Request::new(ReceiverStream::new(receiver));
        if hasleader {
            let metadata = request.metadata_mut();
            metadata.insert("hasleader", "true".parse().unwrap());
            metadata.insert("client-api-version", "3.7".parse().unwrap());
        }
        let mut client =
            WatchClient::new(server.channel().await).max_decoding_message_size(usize::MAX);
        // The call returns only with the first response.
        let call = tokio::spawn(async move { client.watch(request).await });
        let responses =
            stream::once(async { call.await.unwrap().map(tonic::Response::into_inner) });
        let responses = responses.try_flatten().boxed();
        Self {
            requests,
            responses,
        }
    }

    async fn send(&self, request: RequestUnion) {
        self.requests
            .send(pb::WatchRequest {
                request_union: Some(request),
            })
            .await
            .unwrap();
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.send(RequestUnion::CreateRequest(request)).await;
        let response = self.next().await;
        assert!(response.created);
        response
    }

    async fn next(&mut self) -> pb::WatchResponse {
        self.responses.try_next().await.unwrap().unwrap()
    }
}

fn on(key: &'static str, end: &'static str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: key.into(),
        range_end: end.into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn require_leader_stream_outlasts_a_brief_stall() {
    let server = TestServer::start();
    let checks = [true, true, false, true, true, true];
    *server.fake.stuck_checks.lock().unwrap() = checks.into_iter().rev().collect();
    let mut stream = Stream::open(&server, true).await;
    let status = stream.responses.try_next().await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: request timed out");
    assert!(server.fake.stuck_checks.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_watcher_is_created_served_and_canceled() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    let created = stream.create(on("k", "")).await;
    assert_eq!((created.watch_id, created.header.unwrap().revision), (0, 1));
    assert_eq!(created.header.unwrap().member_id, MEMBER_ID);

    let revision = server.fake.publish("k", "v");
    let event = stream.next().await;
    assert_eq!(event.header.unwrap().revision, revision);
    assert_eq!(event.events[0].kv.as_ref().unwrap().to_kv().value, "v");

    stream
        .send(RequestUnion::CancelRequest(pb::WatchCancelRequest {
            watch_id: 7,
        }))
        .await;
    stream
        .send(RequestUnion::CancelRequest(pb::WatchCancelRequest {
            watch_id: 0,
        }))
        .await;
    let canceled = stream.next().await;
    assert!(canceled.canceled && canceled.cancel_reason.is_empty());
    assert_eq!((canceled.watch_id, canceled.compact_revision), (0, 0));
    assert_eq!(canceled.header.unwrap().revision, revision);
}

#[tokio::test]
async fn invalid_create_requests_keep_the_stream_open() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    let cases = [
        (on("b", "a"), "mvcc: watcher range is empty"),
        (
            pb::WatchCreateRequest {
                start_revision: -1,
                ..on("a", "")
            },
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ];
    for (request, reason) in cases {
        let response = stream.create(request).await;
        assert!(response.canceled);
        assert_eq!((response.watch_id, &*response.cancel_reason), (-1, reason));
    }
    assert_eq!(
        stream
            .create(pb::WatchCreateRequest {
                watch_id: 5,
                ..on("a", "")
            })
            .await
            .watch_id,
        5
    );
    let again = stream
        .create(pb::WatchCreateRequest {
            watch_id: 5,
            ..on("a", "")
        })
        .await;
    assert_eq!(
        again.cancel_reason,
        "mvcc: duplicate watch ID provided on the WatchStream"
    );
    // An empty request is ignored.
    stream
        .requests
        .send(pb::WatchRequest {
            request_union: None,
        })
        .await
        .unwrap();
    assert_eq!(stream.create(on("", "\0")).await.watch_id, 0);
}

/// Clients match responses to their create requests by order alone.
#[tokio::test]
async fn responds_to_denied_and_allowed_creates_in_order() {
    const WATCHERS: i64 = 20;
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    for _ in 0..WATCHERS {
        for key in ["open", "secret"] {
            stream.send(RequestUnion::CreateRequest(on(key, ""))).await;
        }
    }
    for id in 0..WATCHERS {
        let created = stream.next().await;
        assert_eq!((created.watch_id, created.canceled), (id, false));
        let rejected = stream.next().await;
        assert!(rejected.created && rejected.canceled);
        assert_eq!(
            (rejected.watch_id, &*rejected.cancel_reason),
            (
                -1,
                "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
            )
        );
    }
}

#[tokio::test]
async fn rejects_negative_revision_before_checking_permissions() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    let request = pb::WatchCreateRequest {
        start_revision: -1,
        ..on("secret", "")
    };
    let rejected = stream.create(request).await;
    assert_eq!(
        rejected.cancel_reason,
        "etcdserver: mvcc: required revision has been compacted"
    );
}

#[tokio::test]
async fn replays_history_and_cancels_compacted_watcher() {
    let server = TestServer::start();
    let first = server.fake.publish("k", "1");
    server.fake.publish("k", "2");
    let mut stream = Stream::open(&server, false).await;
    stream
        .create(pb::WatchCreateRequest {
            start_revision: first,
            prev_kv: true,
            ..on("k", "")
        })
        .await;
    let mut values = Vec::new();
    while values.len() < 2 {
        let response = stream.next().await;
        values.extend(
            response
                .events
                .into_iter()
                .map(|event| event.kv.unwrap().to_kv().value),
        );
    }
    assert_eq!(values, ["1", "2"]);

    server.fake.log.compacted.store(first + 1, Ordering::SeqCst);
    server.fake.watch_hub().compacted(first + 1);
    let created = stream
        .create(pb::WatchCreateRequest {
            start_revision: first,
            ..on("k", "")
        })
        .await;
    assert_eq!(created.watch_id, 1);
    let compacted = stream.next().await;
    assert!(compacted.canceled && compacted.cancel_reason.is_empty());
    assert_eq!(
        (
            compacted.compact_revision,
            compacted.header.unwrap().revision
        ),
        (first + 1, 0)
    );
}

#[tokio::test]
async fn fragments_large_responses() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    stream
        .create(pb::WatchCreateRequest {
            fragment: true,
            ..on("k", "l")
        })
        .await;
    let revision = server.fake.log.current_revision() + 1;
    let event = |n: i64| {
        let value = vec![b'v'; 300_000];
        let kv = api::RawKv::encode(format!("k{n}").as_bytes(), revision, revision, 1, &value, 0);
        Event {
            kind: EventKind::Put,
            key: kv.key(),
            kv,
            create: true,
            prev: None,
            sub: n,
        }
    };
    server
        .fake
        .publish_all(revision, (0..4).map(event).collect());
    let mut keys = Vec::new();
    loop {
        let response = stream.next().await;
        assert_eq!(response.header.unwrap().revision, revision);
        let more = response.fragment;
        keys.extend(
            response
                .events
                .into_iter()
                .map(|event: mvccpb::Event| event.kv.unwrap().key()),
        );
        assert_eq!(more, keys.len() < 4);
        if !more {
            break;
        }
    }
    assert_eq!(keys, ["k0", "k1", "k2", "k3"]);
}

#[tokio::test]
async fn reports_progress_on_request_and_periodically() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    // Without watchers, a progress request gets no response. The next response is the watcher's
    // creation.
    stream
        .send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
        .await;
    stream.create(on("k", "")).await;
    stream
        .send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
        .await;
    let progress = stream.next().await;
    assert_eq!(
        (progress.watch_id, progress.events.len(), progress.created),
        (-1, 0, false)
    );
    assert_eq!(progress.header.unwrap().revision, 1);

    stream
        .create(pb::WatchCreateRequest {
            progress_notify: true,
            ..on("x", "")
        })
        .await;
    let tick = stream.next().await;
    assert_eq!((tick.watch_id, tick.events.len()), (1, 0));
}

#[tokio::test]
async fn half_closed_stream_keeps_receiving_events() {
    let server = TestServer::start();
    let mut stream = Stream::open(&server, false).await;
    stream.create(on("k", "")).await;
    let Stream {
        requests,
        mut responses,
    } = stream;
    drop(requests);
    for _ in 0..3 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        server.fake.publish("k", "v");
        assert_eq!(responses.try_next().await.unwrap().unwrap().events.len(), 1);
    }
}

#[tokio::test]
async fn streams_close_on_leader_loss_or_shutdown() {
    let mut server = TestServer::start();
    let mut requiring_leader = Stream::open(&server, true).await;
    let mut plain = Stream::open(&server, false).await;
    requiring_leader.create(on("k", "")).await;
    plain.create(on("k", "")).await;
    server.fake.leader.store(false, Ordering::SeqCst);
    let status = requiring_leader.responses.try_next().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
    server.fake.publish("k", "v");
    assert_eq!(plain.next().await.events.len(), 1);
    let stopped = tokio::task::spawn_blocking(move || server.stop());
    let status = plain.responses.try_next().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
    stopped.await.unwrap();
}
