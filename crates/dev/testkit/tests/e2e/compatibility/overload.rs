//! Overload: when more than 5,000 committed entries await apply, a member delays new proposals,
//! then rejects them with etcd's error, and later recovers automatically.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;
use testkit::grpc::Clients;
use testkit::{Server, own, wait};
use tokio::task::{JoinHandle, JoinSet};
use tonic::{Code, Status};

/// Number of keys that the slow transaction sorts.
const KEY_COUNT: usize = 20_000;
/// How long the slow transaction blocks the apply thread.
const APPLY_BLOCK_DURATION: Duration = Duration::from_secs(6);
/// How long a member delays a proposal before it rejects it.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// Number of concurrent puts, somewhat above the limit of unapplied entries.
const FLOOD_PUTS: usize = 5500;

fn operation(op: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(op) }
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: b"v".to_vec().into(),
        ..Default::default()
    }
}

/// Returns a small but slow transaction that sorts all keys `times` times. It includes a put, so
/// that it goes through the log.
fn slow_txn(times: usize) -> pb::TxnRequest {
    let sorted = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        limit: 1,
        sort_target: SortTarget::Value as i32,
        sort_order: SortOrder::Descend as i32,
        ..Default::default()
    };
    let mut success = vec![operation(Op::RequestRange(sorted)); times];
    success.push(operation(Op::RequestPut(put("slow"))));
    pb::TxnRequest {
        success,
        ..Default::default()
    }
}

async fn fill(clients: &mut Clients) {
    let keys: Vec<usize> = (0..KEY_COUNT).collect();
    for part in keys.chunks(1000) {
        let put = |number: &usize| {
            let mut put = put(&format!("{number:06}"));
            put.value = format!("{:06}", number * 7919 % KEY_COUNT)
                .into_bytes()
                .into();
            operation(Op::RequestPut(put))
        };
        let request = pb::TxnRequest {
            success: part.iter().map(put).collect(),
            ..Default::default()
        };
        clients.kv.txn(request).await.unwrap();
    }
}

/// Measures how many sorts keep this server busy for `APPLY_BLOCK_DURATION`.
async fn calibrate_sorts(clients: &mut Clients) -> usize {
    let mut times = 4;
    loop {
        let start = Instant::now();
        clients.kv.txn(slow_txn(times)).await.unwrap();
        let took = start.elapsed();
        if took > APPLY_BLOCK_DURATION / 40 {
            return (times as f64 * APPLY_BLOCK_DURATION.as_secs_f64() / took.as_secs_f64())
                as usize;
        }
        times *= 2;
    }
}

/// Returns the number of committed entries that are not yet applied.
async fn apply_backlog(clients: &mut Clients) -> u64 {
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    let status = status.unwrap().into_inner();
    status.raft_index - status.raft_applied_index
}

type CallResult = Result<(), Status>;

/// Blocks apply with `times` sorts, and sends puts until the backlog exceeds the limit. Returns
/// `None` if the sorts finished first, which can happen because machine speed varies.
async fn block(
    server: &Server,
    clients: &mut Clients,
    times: usize,
) -> Option<(JoinHandle<CallResult>, JoinSet<CallResult>)> {
    let mut busy = clients.clone();
    let busy = tokio::spawn(async move { busy.kv.txn(slow_txn(times)).await.map(drop) });
    while apply_backlog(clients).await == 0 {
        if busy.is_finished() {
            return None;
        }
    }
    let mut flood = JoinSet::new();
    for part in 0..10 {
        let clients = Clients::new(&server.url());
        for number in 0..FLOOD_PUTS / 10 {
            let mut clients = clients.clone();
            let key = format!("flood/{part}/{number}");
            flood.spawn(async move { clients.kv.put(put(&key)).await.map(drop) });
        }
    }
    while apply_backlog(clients).await <= 5001 {
        if busy.is_finished() {
            flood.join_all().await;
            return None;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Some((busy, flood))
}

/// Runs a call and returns whether it succeeded. It may fail only after the delay.
async fn accepted<T>(call: impl Future<Output = Result<T, Status>>) -> bool {
    let start = Instant::now();
    let Err(status) = call.await else { return true };
    assert_eq!(status.code(), Code::Unknown, "{status}");
    assert_eq!(status.message(), "etcdserver: too many requests");
    assert!(start.elapsed() >= MAX_DELAY, "{:?}", start.elapsed());
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_member_delays_proposals_before_it_rejects_them() {
    // The election timeout raises the request timeout to 25 seconds.
    let args = ["--max-txn-ops=1000000", "--election-timeout=10000"];
    let builder = Server::builder(own::etcd()).args(&args);
    let server = tokio::task::block_in_place(|| builder.start()).unwrap();
    let mut clients = Clients::new(&server.url());
    fill(&mut clients).await;
    clients.grant(6, 600).await.unwrap();
    clients.grant(7, 600).await.unwrap();
    let mut blocked = None;
    for _ in 0..5 {
        let times = calibrate_sorts(&mut clients).await;
        blocked = block(&server, &mut clients, times).await;
        if blocked.is_some() {
            break;
        }
    }
    let (busy, flood) = blocked.expect("the flood is too slow every time");

    // Requests that free resources are not held back, so they succeed once apply continues.
    let mut other = clients.clone();
    let freeing = tokio::spawn(async move {
        let revoke = other.lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 });
        let compact = other.kv.compact(pb::CompactionRequest {
            revision: 2,
            physical: false,
        });
        tokio::try_join!(revoke, compact).map(drop)
    });
    let read = pb::RangeRequest {
        key: b"000001".to_vec().into(),
        serializable: true,
        ..Default::default()
    };
    clients.kv.range(read).await.unwrap();
    let lease = pb::LeaseGrantRequest { ttl: 600, id: 8 };
    let mut other = clients.clone();
    let late = tokio::spawn(async move {
        let put = accepted(other.kv.put(put("late")));
        tokio::join!(put, accepted(other.lease.lease_grant(lease)))
    });
    // A renewal does not wait for apply.
    let renewer = client::Client::new(client::Config::new([server.endpoint()]))
        .await
        .unwrap();
    let mut stream = renewer.lease_keep_alive_stream().await.unwrap();
    stream
        .send(&pb::LeaseKeepAliveRequest { id: 6 })
        .await
        .unwrap();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 600);
    late.await.unwrap();

    let recovered = async { while !accepted(clients.kv.put(put("late"))).await {} };
    tokio::time::timeout(wait::TIMEOUT, recovered)
        .await
        .expect("the member accepts requests again");
    busy.await.unwrap().unwrap();
    freeing.await.unwrap().unwrap();
    let mut rejected = 0;
    for status in flood.join_all().await.into_iter().filter_map(Result::err) {
        assert_eq!(status.message(), "etcdserver: too many requests");
        rejected += 1;
    }
    assert!(rejected <= FLOOD_PUTS - 5000, "{rejected} were rejected");
}
