//! A stress test of calls that start while their connection ends.
//!
//! One thread starts calls as fast as it can while another one drives the connection, so that now
//! and then a request enters hyper's queue just as that closes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use stele_client::api::etcdserverpb as pb;
use stele_client::api::v3electionpb::LeaderRequest;
use stele_client::{Bytes, Client, Code, Config, Error, Event, Observer, get, put};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::TIMEOUT;
use crate::member::{self, Connection};

/// The number of connections that end.
const ROUNDS: usize = 400;
/// The number of calls that are awaited in each round. Earlier ones are cancelled.
const LAST_CALLS: usize = 8;
/// `Lock` and `Campaign` are made as the gRPC proxy makes them.
const KINDS: [&str; 8] = [
    "read",
    "write",
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    "watch",
    "keep-alive",
    "snapshot",
    "observe",
];

type Call = BoxFuture<'static, Result<(), Error>>;

/// Makes a call, and waits for its first response.
async fn call(client: Client, kind: &'static str) -> Result<(), Error> {
    macro_rules! first_message {
        ($call:expr) => {
            $call.await?.message().await.map(drop)
        };
    }
    match kind {
        "read" => client.range(get("k")).await.map(drop),
        "write" => client.put(put("k", "v")).await.map(drop),
        "watch" => first_message!(client.watch_stream()),
        "keep-alive" => first_message!(client.lease_keep_alive_stream()),
        "snapshot" => first_message!(client.snapshot(pb::SnapshotRequest {})),
        "observe" => first_message!(client.observe(LeaderRequest::default())),
        path => client.relay(path, Bytes::new()).await.map(drop),
    }
}

/// Whether a client has lost a connection.
#[derive(Debug, Default)]
struct Disconnected(AtomicBool);

impl Observer for Disconnected {
    fn observe(&self, event: &Event<'_>) {
        let is_lost = matches!(event, Event::Disconnected { .. });
        self.0.fetch_or(is_lost, Ordering::Relaxed);
    }
}

/// Starts calls until the connection is lost, and returns the last ones that are still pending.
fn flood(client: &Client, kind: &'static str, disconnected: &Disconnected) -> VecDeque<Call> {
    let mut pending = VecDeque::new();
    while !disconnected.0.load(Ordering::Relaxed) {
        let mut call = call(client.clone(), kind).boxed();
        if call.as_mut().now_or_never().is_none() {
            pending.push_back(call);
        }
        if pending.len() > LAST_CALLS {
            pending.pop_front();
        }
    }
    pending
}

/// Ends one connection under a flood of calls, by a GOAWAY or by closing it. Returns a future that
/// completes when the last calls have.
async fn round(
    listener: &TcpListener,
    healthy: &str,
    kind: &'static str,
    is_graceful: bool,
) -> impl Future<Output = ()> + use<> {
    let disconnected = Arc::new(Disconnected::default());
    let mut config = Config::new([listener.local_addr().unwrap().to_string()]);
    config.observer = disconnected.clone();
    let client = Client::new(config).await.unwrap();
    // This call outlasts a GOAWAY, and keeps the connection in use.
    let held = tokio::spawn(call(client.clone(), "write"));
    let mut connection = Connection::accept(listener).await;
    let stream = connection.next_call().await.unwrap();
    let caller = client.clone();
    let flood = tokio::task::spawn_blocking(move || flood(&caller, kind, &disconnected));
    // The timer interrupts the flood at an arbitrary instruction.
    sleep(Duration::from_millis(1)).await;
    let mut connection = is_graceful.then_some(connection);
    if let Some(connection) = &mut connection {
        connection.go_away(stream).await;
    }
    let pending = flood.await.unwrap();
    client.set_endpoints(vec![healthy.to_owned()]);
    async move {
        for error in join_all(pending).await.into_iter().filter_map(Result::err) {
            assert!(!matches!(kind, "read" | "snapshot"), "{kind}: {error}");
            assert_eq!(error.code(), Code::Unavailable, "{kind}: {error}");
        }
        drop(connection);
        assert_eq!(held.await.unwrap().unwrap_err().code(), Code::Unavailable);
    }
}

#[tokio::test]
async fn no_call_hangs_when_its_connection_ends() {
    let healthy = member::healthy().await;
    let mut rounds = Vec::new();
    for (number, kind) in KINDS.into_iter().cycle().take(ROUNDS).enumerate() {
        let is_graceful = number / KINDS.len() % 2 == 1;
        let (listener, _) = member::listen().await;
        let ended = timeout(TIMEOUT, round(&listener, &healthy, kind, is_graceful));
        let calls = timeout(TIMEOUT, ended.await.unwrap());
        rounds.push((kind, is_graceful, tokio::spawn(calls)));
    }
    let mut hung = Vec::new();
    for (kind, is_graceful, calls) in rounds {
        if calls.await.unwrap().is_err() {
            hung.push((kind, is_graceful));
        }
    }
    assert!(hung.is_empty(), "{} of {ROUNDS}: {hung:?}", hung.len());
}
