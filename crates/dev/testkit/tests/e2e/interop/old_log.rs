//! A log full of v2 requests, as in busy clusters of 3.5 and earlier, does not delay startup.

use std::sync::Arc;

use api::etcdserverpb::Request;
use api::raftpb::Entry;
use disk::RealFs;
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::{Server, own};
use wal::{Options, Wal, WalSnapshot};

const REQUESTS: u64 = 100_000;

/// Appends v2 `SYNC` requests to the WAL. Old leaders proposed two of them per second.
fn append(server: &Server) {
    let dir = server.data_dir().join("member/wal");
    let start = WalSnapshot::default();
    let (mut log, recovered) =
        Wal::open(Arc::new(RealFs), &dir, &start, Options::for_tools()).unwrap();
    let mut state = recovered.hard_state;
    let entries: Vec<Entry> = (1..=REQUESTS)
        .map(|number| Entry {
            term: state.term,
            index: recovered.entries.last().unwrap().index + number,
            data: Request {
                id: number,
                method: "SYNC".to_owned(),
                time: i64::try_from(number).unwrap(),
                ..Request::default()
            }
            .encode_to_vec()
            .into(),
            ..Entry::default()
        })
        .collect();
    state.commit = entries.last().unwrap().index;
    log.save(Some(&state), &entries).unwrap();
}

#[tokio::test]
async fn v2_requests_are_skipped_with_one_log_line() {
    let mut server = Server::fresh(own::etcd());
    Clients::new(&server.url()).put("a", "1").await.unwrap();
    server.stop();
    append(&server);
    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    assert!(clients.get("a", 0).await.unwrap().0.is_some());
    clients.put("b", "2").await.unwrap();
    let log = server.wait_for_log("v2 store");
    let mentions = log.lines().filter(|line| line.contains("v2 store")).count();
    assert_eq!(mentions, 1, "{log}");
    assert!(log.contains(&REQUESTS.to_string()));
    assert!(log.lines().count() < 200);
}
