//! Self-test of the checked load, which holds Stele's watch streams to a stricter rule than etcd's.

use testkit::checked::is_served_by_stele;
use testkit::grpc::{Clients, WatchStream, watch_key};
use testkit::{Server, Version, interop, need, own};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stream_is_attributed_to_the_process_that_opened_it() {
    let mut server = Server::fresh(need!(interop::etcd(Version::V37)));
    let open =
        async |clients: &Clients| WatchStream::open(clients, watch_key("k", 0)).await.unwrap();
    let clients = Clients::new(&server.url());
    let mut old = open(&clients).await;
    assert!(!is_served_by_stele(&clients, &mut old).await);

    server.kill();
    server.restart_as(own::etcd()).unwrap();
    let clients = Clients::new(&server.url());
    assert!(!is_served_by_stele(&clients, &mut old).await);
    let mut new = open(&clients).await;
    assert_eq!(
        is_served_by_stele(&clients, &mut new).await,
        !own::is_real()
    );
}
