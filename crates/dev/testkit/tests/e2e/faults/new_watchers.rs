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
    let (mut writer, watchers) = (Clients::new(&server.url()), Clients::new(&server.url()));
    writer.put("key", "first").await.unwrap();
    let is_done = Cell::new(false);
    let write = async {
        while !is_done.get() {
            writer.put("key", "next").await.unwrap();
        }
    };
    let watch = async {
        for _ in 0..30 {
            let checks = (0..100).map(|_| check_first_event(watchers.clone()));
            checks.collect::<JoinSet<()>>().join_all().await;
        }
        is_done.set(true);
    };
    tokio::join!(write, watch);
}

async fn check_first_event(clients: Clients) {
    let create = pb::WatchCreateRequest {
        prev_kv: true,
        ..watch_key("key", 0)
    };
    let mut stream = WatchStream::open(&clients, create).await.unwrap();
    assert!(stream.next(wait::TIMEOUT).await.unwrap().unwrap().created);
    let response = stream.next(wait::TIMEOUT).await.unwrap().unwrap();
    let event = &response.events[0];
    let revision = |kv: &Option<api::RawKv>| kv.as_ref().map(api::RawKv::mod_revision);
    assert_eq!(
        revision(&event.prev_kv),
        revision(&event.kv).map(|it| it - 1)
    );
}
