//! Watchers that do not read, on a member with the smallest memory budget.

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, WatchStream, watch_prefix};
use testkit::isolation_fixture::IsolationFixture;
use testkit::pressure::heap;
use testkit::{Server, own, wait};

const KEYS: usize = 400;
const VALUE_BYTES: usize = 50_000;

/// Starts a member with 20 MB under `fill/`.
async fn start() -> IsolationFixture {
    let builder = Server::builder(own::etcd()).arg("--memory-budget-bytes=67108864");
    let scene = IsolationFixture::start_with(builder).await;
    scene.fill(KEYS, VALUE_BYTES).await;
    scene
}

/// Opens a stream on a connection of its own, which buffers little.
async fn open(scene: &IsolationFixture, create: pb::WatchCreateRequest) -> WatchStream {
    let clients = Clients::with_window(&scene.server().url(), 64 << 10);
    WatchStream::open(&clients, create).await.unwrap()
}

/// Reads an event for each key, and returns the bytes of all values and previous values.
async fn read_all(stream: &mut WatchStream) -> usize {
    let mut events = 0;
    let mut bytes = 0;
    while events < KEYS {
        let response = stream.next(wait::TIMEOUT).await.unwrap().unwrap();
        events += response.events.len();
        let pairs = response.events.iter().flat_map(|it| [&it.kv, &it.prev_kv]);
        bytes += pairs.flatten().map(|kv| kv.value().len()).sum::<usize>();
    }
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_prefix_is_not_copied_for_each_watcher() {
    let scene = start().await;
    let mut streams = Vec::new();
    for number in 0..30 {
        let create = pb::WatchCreateRequest {
            prev_kv: true,
            fragment: number % 2 == 0,
            ..watch_prefix("fill/", 0)
        };
        let mut stream = open(&scene, create).await;
        assert!(stream.expect().await.created);
        streams.push(stream);
    }
    let delete = pb::DeleteRangeRequest {
        key: "fill/".into(),
        range_end: "fill0".into(),
        prev_kv: false,
    };
    let mut clients = Clients::new(&scene.server().url());
    clients.kv.delete_range(delete).await.unwrap();
    // Both at once, because a member that is short of memory ends streams that stall.
    let [fragmented, whole, ..] = &mut streams[..] else {
        unreachable!()
    };
    let bytes = tokio::join!(read_all(fragmented), read_all(whole));
    assert_eq!(bytes, (KEYS * VALUE_BYTES, KEYS * VALUE_BYTES));
    scene.finish("20 MB deleted under 30 watchers", 200.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_watchers_of_old_revisions_do_not_keep_another_from_catching_up() {
    let scene = start().await;
    let mut frozen = Vec::new();
    for start in 1..=200 {
        frozen.push(open(&scene, watch_prefix("fill/", 2 * start)).await);
    }
    let mut reader = open(&scene, watch_prefix("fill/", 1)).await;
    assert_eq!(read_all(&mut reader).await, KEYS * VALUE_BYTES);
    scene.finish("200 frozen watchers", 200.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_watchers_keep_no_copy_of_their_large_previous_values() {
    let builder = Server::builder(own::etcd()).arg("--memory-budget-bytes=67108864");
    let mut server = builder.start().unwrap();
    let value = |number: usize| format!("{number:07}").repeat(200_000);
    let mut clients = Clients::new(&server.url());
    for number in 0..100 {
        let key = format!("large/{number:03}");
        clients.put(&key, &value(number)).await.unwrap();
    }
    let deleted = clients
        .kv
        .delete_range(client::delete_prefix("large/"))
        .await;
    let revision = deleted.unwrap().into_inner().header.unwrap().revision;
    // After a restart, only the file has the previous values.
    clients.flush_to_disk().await.unwrap();
    server.kill();
    server.restart().unwrap();

    let mut streams = Vec::new();
    for number in 0..100 {
        let create = pb::WatchCreateRequest {
            prev_kv: true,
            ..watch_prefix(&format!("large/{number:03}"), revision)
        };
        let clients = Clients::with_window(&server.url(), 64 << 10);
        streams.push(WatchStream::open(&clients, create).await.unwrap());
    }
    let last = streams.last_mut().unwrap();
    assert!(last.expect().await.created);
    let previous = last.expect().await.events.remove(0).prev_kv.unwrap();
    assert!(previous.value() == value(99).as_bytes());
    let heap_mib = heap::current(server.pid().unwrap()) >> 20;
    assert!(heap_mib < 128, "{heap_mib} MiB");
}
