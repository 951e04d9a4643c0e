//! Restarts with a database whose pages are validated while the index is built.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use api::etcdserverpb::StatusRequest;
use testkit::grpc::Clients;
use testkit::{Server, StartError, own};
use tokio::task::block_in_place;

const MIB: i64 = 1 << 20;
const PAGE_BYTES: u64 = 4096;

/// Zeroes the header of every leaf page in the second 8 MiB of the file.
fn zero_leaf_headers(file: &File) {
    const LEAF_FLAGS: [u8; 2] = [2, 0];
    for id in 2048..4096_u64 {
        let mut header = [0; 10];
        file.read_exact_at(&mut header, id * PAGE_BYTES).unwrap();
        if header[..8] == id.to_le_bytes() && header[8..] == LEAF_FLAGS {
            file.write_all_at(&[0; 16], id * PAGE_BYTES).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_database_restarts_with_its_free_pages_and_is_rejected_if_corrupt() {
    let mut server = block_in_place(|| Server::fresh(own::etcd()));
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(MIB as usize);
    let mut revision = 0;
    for i in 0..300 {
        revision = clients.put(&i.min(199).to_string(), &value).await.unwrap();
    }
    clients.compact(revision, true).await.unwrap();
    let hash = clients.hash_kv(0).await.unwrap();

    block_in_place(|| server.kill());
    block_in_place(|| server.restart()).unwrap();
    let mut clients = Clients::new(&server.url());
    let status = clients.maintenance.status(StatusRequest {}).await;
    let status = status.unwrap().into_inner();
    assert!(status.db_size > 300 * MIB, "{status:?}");
    assert!(status.db_size_in_use < 220 * MIB, "{status:?}");
    assert_eq!(clients.hash_kv(0).await.unwrap().hash, hash.hash);

    // Without free pages, every leaf of the file is reachable.
    let defragment = api::etcdserverpb::DefragmentRequest {};
    clients.maintenance.defragment(defragment).await.unwrap();
    for i in 200..300 {
        clients.put(&i.to_string(), &value).await.unwrap();
    }
    block_in_place(|| server.stop());
    let path = server.data_dir().join("member/snap/db");
    let file = File::options().read(true).write(true).open(path).unwrap();
    zero_leaf_headers(&file);
    let Err(StartError::Exited { log, .. }) = block_in_place(|| server.restart()) else {
        panic!("the server has started with a corrupt database");
    };
    assert!(log.contains("failed to open database"), "{log}");
    assert!(!log.contains("panicked at"), "{log}");
}
