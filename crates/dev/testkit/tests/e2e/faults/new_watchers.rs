//! Watchers that are created while their key is being written.

use std::cell::Cell;

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, WatchStream, watch_key};
use testkit::{Server, own, wait};
use tokio::task::JoinSet;

/// etcd omits `prev_kv` for about one such watcher in 1,500. The workloads that also run against
/// etcd therefore retry a watch in this case, and would not notice the same race in Stele.
#[tokio::test]
async fn the_first_event_of_a_watcher_has_its_previous_value() {
    let server = Server::fresh(own::etcd());
    let mut writer = Clients::new(&server.url());
    let watchers = Clients::new(&server.url());
    writer.put("key", "value").await.unwrap();
    let is_done = Cell::new(false);
    let write = async {
        while !is_done.get() {
            writer.put("key", "value").await.unwrap();
        }
    };
    let watch = async {
        let checks = (0..50).map(|_| check_first_events(watchers.clone()));
        checks.collect::<JoinSet<()>>().join_all().await;
        is_done.set(true);
    };
    tokio::join!(write, watch);
}

/// Creates and cancels watchers, one after the other. All responses are read, because the test's
/// HTTP/2 library closes a connection that has many unread frames.
async fn check_first_events(clients: Clients) {
    let create = pb::WatchCreateRequest {
        prev_kv: true,
        ..watch_key("key", 0)
    };
    let mut stream = WatchStream::open(&clients, watch_key("idle", 0))
        .await
        .unwrap();
    assert!(next(&mut stream).await.created);
    for _ in 0..100 {
        stream.create(create.clone()).await;
        assert!(next(&mut stream).await.created);
        let response = next(&mut stream).await;
        let event = &response.events[0];
        let revision = |kv: &Option<api::RawKv>| kv.as_ref().map(api::RawKv::mod_revision);
        assert_eq!(
            revision(&event.prev_kv),
            revision(&event.kv).map(|it| it - 1)
        );
        stream.cancel(response.watch_id).await;
        while !next(&mut stream).await.canceled {}
    }
}

async fn next(stream: &mut WatchStream) -> pb::WatchResponse {
    stream.next(wait::TIMEOUT).await.unwrap().unwrap()
}
