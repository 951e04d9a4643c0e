//! Calls in flight on a connection that takes no new ones: after a GOAWAY, or after the removal of
//! its endpoint.

use futures_util::FutureExt as _;
use stele_client::api::etcdserverpb as pb;
use stele_client::api::v3electionpb::LeaderRequest;
use stele_client::{Client, Code, Config, Error, get, put};
use tokio::net::TcpListener;
use tokio::spawn;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::TIMEOUT;
use crate::member::{self, Connection};

type Call = JoinHandle<Result<(), Error>>;

/// Returns a client, its only connection and the listener of that. The second endpoint never
/// completes a handshake.
async fn connect() -> (Client, Connection, TcpListener) {
    let (listener, address) = member::listen().await;
    let (silent, silent_address) = member::listen().await;
    spawn(async move {
        let _open = silent;
        std::future::pending::<()>().await;
    });
    let config = Config::new([address, silent_address]);
    let client = Client::new(config).await.unwrap();
    let first = read(&client);
    let mut connection = Connection::accept(&listener).await;
    let stream = connection.next_call().await.unwrap();
    connection.respond(stream).await.unwrap();
    first.await.unwrap().unwrap();
    (client, connection, listener)
}

async fn add_healthy_member(client: &Client) {
    client.set_endpoints([client.endpoints(), vec![member::healthy().await]].concat());
}

fn read(client: &Client) -> Call {
    let client = client.clone();
    spawn(async move { client.range(get("k")).await.map(drop) })
}

fn write(client: &Client) -> Call {
    let client = client.clone();
    spawn(async move { client.put(put("k", "v")).await.map(drop) })
}

/// Starts a write, a snapshot, a watch, a keep-alive stream, an `Observe` and a read, in this order.
/// Returns the outcome of each call's first response, and its stream ID.
async fn start_calls(client: &Client, connection: &mut Connection) -> [(Call, u32); 6] {
    macro_rules! first_message {
        ($call:expr) => {{
            let mut stream = $call.await.unwrap();
            async move { stream.message().await.map(|first| assert!(first.is_some())) }.boxed()
        }};
    }
    let outcome = |call: Call| call.map(Result::unwrap).boxed();
    let mut arrived = async |call| (call, connection.next_call().await.unwrap());
    // No stream is read until all calls have arrived, so that no probe comes between them.
    let calls = [
        arrived(outcome(write(client))).await,
        arrived(first_message!(client.snapshot(pb::SnapshotRequest {}))).await,
        arrived(first_message!(client.watch_stream())).await,
        arrived(first_message!(client.lease_keep_alive_stream())).await,
        arrived(first_message!(client.observe(LeaderRequest::default()))).await,
        arrived(outcome(read(client))).await,
    ];
    calls.map(|(call, stream)| (spawn(call), stream))
}

/// The highest stream ID. A GOAWAY with it refuses none of the calls in flight.
const ALL_STREAMS: u32 = u32::MAX >> 1;

#[tokio::test]
async fn calls_in_flight_finish_after_a_goaway() {
    let test = async {
        let (client, mut connection, listener) = connect().await;
        let calls = start_calls(&client, &mut connection).await;
        connection.go_away(ALL_STREAMS).await;
        // The client dials again once it has given the connection up.
        listener.accept().await.unwrap();
        for (call, stream) in calls {
            connection.respond(stream).await.unwrap();
            call.await.unwrap().unwrap();
        }
    };
    timeout(TIMEOUT, test).await.unwrap();
}

/// Asserts that the read and the resumable streams leave a silent member, and that the write and
/// the snapshot wait for it.
async fn assert_failover(calls: [(Call, u32); 6], connection: &mut Connection) {
    let [write, snapshot, streams @ .., (read, _)] = calls;
    read.await.unwrap().unwrap();
    for (stream, _) in streams {
        assert_eq!(stream.await.unwrap().unwrap_err().code(), Code::Unavailable);
    }
    for (call, stream) in [write, snapshot] {
        assert!(!call.is_finished());
        connection.respond(stream).await.unwrap();
        call.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn reads_leave_a_member_that_hangs_after_its_goaway() {
    let test = async {
        let (client, mut connection, _) = connect().await;
        let calls = start_calls(&client, &mut connection).await;
        connection.go_away(ALL_STREAMS).await;
        add_healthy_member(&client).await;
        assert_failover(calls, &mut connection).await;
    };
    timeout(TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn a_read_leaves_a_member_that_sends_other_bytes_after_a_probe_and_then_hangs() {
    let test = async {
        let (client, mut connection, _) = connect().await;
        let read = read(&client);
        let _read = connection.next_call().await.unwrap();
        let _probe = connection.next_call().await.unwrap();
        connection.go_away(ALL_STREAMS).await;
        add_healthy_member(&client).await;
        read.await.unwrap().unwrap();
    };
    timeout(TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn reads_leave_a_member_that_hangs_after_the_removal_of_its_endpoint() {
    let test = async {
        let (client, mut connection, _) = connect().await;
        let calls = start_calls(&client, &mut connection).await;
        client.set_endpoints(vec![member::healthy().await, member::healthy().await]);
        assert_failover(calls, &mut connection).await;
    };
    timeout(TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn a_removed_endpoint_is_probed_until_its_last_call_ends() {
    let test = async {
        let (client, mut connection, _) = connect().await;
        let mut watch = client.watch_stream().await.unwrap();
        let stream = connection.next_call().await.unwrap();
        let watch = spawn(async move { watch.message().await });
        let probe = connection.next_call().await.unwrap();
        connection.respond(probe).await.unwrap();
        client.set_endpoints(vec![member::healthy().await]);
        let probe = connection.next_call().await.unwrap();
        connection.respond(probe).await.unwrap();
        connection.respond(stream).await.unwrap();
        watch.await.unwrap().unwrap().unwrap();
        // This ends when the client closes the connection.
        while connection.next_call().await.is_ok() {}
    };
    timeout(TIMEOUT, test).await.unwrap();
}

#[tokio::test]
async fn sending_on_a_refused_stream_fails_although_nobody_reads_its_responses() {
    let test = async {
        let (client, mut connection, _) = connect().await;
        let _in_flight = write(&client);
        let stream = connection.next_call().await.unwrap();
        connection.go_away(stream).await;
        let refused = client.lease_keep_alive_stream().await.unwrap();
        let renewal = pb::LeaseKeepAliveRequest { id: 1 };
        while refused.send(&renewal).await.is_ok() {}
    };
    timeout(TIMEOUT, test).await.unwrap();
}
