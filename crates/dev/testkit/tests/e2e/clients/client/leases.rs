//! Leases that are kept alive while the application holds them.

use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{KeptLease, Session};
use tokio::time::timeout;

use super::{TIMEOUT, client_of, start};

#[tokio::test(flavor = "multi_thread")]
async fn one_stream_keeps_thousands_of_leases_alive() {
    const LEASES: i64 = 3000;
    let mut server = start(&[]);
    let client = client_of(&server).await;
    let keeper = client.lease_keeper();
    let mut granting = tokio::task::JoinSet::new();
    for id in 1..=LEASES {
        let client = client.clone();
        let keeper = keeper.clone();
        granting.spawn(async move {
            client
                .lease_grant(pb::LeaseGrantRequest { id, ttl: 5 })
                .await
                .unwrap();
            keeper.keep(id).await.unwrap()
        });
    }
    let mut kept: Vec<KeptLease> = granting.join_all().await;
    let count = async || {
        let leases = client.lease_leases(pb::LeaseLeasesRequest {}).await;
        leases.unwrap().leases.len() as i64
    };
    // Restart the server, then wait for longer than the TTL.
    tokio::task::block_in_place(|| server.kill());
    tokio::task::block_in_place(|| server.restart()).unwrap();
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(count().await, LEASES);

    let revoked = kept.pop().unwrap();
    let id = revoked.id();
    client
        .lease_revoke(pb::LeaseRevokeRequest { id })
        .await
        .unwrap();
    timeout(TIMEOUT, revoked.lost())
        .await
        .expect("the revocation is detected");
    kept.truncate(10);
    timeout(TIMEOUT, async {
        while count().await != 10 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
    .expect("dropped leases expire");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_lease_is_rejected_and_session_expires_without_server() {
    let mut server = start(&[]);
    let client = client_of(&server).await;
    let error = client.lease_keeper().keep(77).await.unwrap_err();
    assert_eq!(error.to_string(), "etcdserver: requested lease not found");
    let session = Session::new(&client, 2).await.unwrap();
    let pause = tokio::time::sleep(Duration::from_secs(3));
    tokio::select! {
        () = session.expired() => panic!("the session expired despite keep-alives"),
        () = pause => {}
    }
    tokio::task::block_in_place(|| server.kill());
    // No server can report the expiry, so the client detects it from the TTL.
    timeout(TIMEOUT, session.expired())
        .await
        .expect("the session expires locally");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_gone_once_their_lease_is_no_longer_listed() {
    let server = start(&[]);
    let client = client_of(&server).await;
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 3600 };
    client.lease_grant(grant).await.unwrap();
    for batch in 0..200 {
        let put = |i| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                lease: 1,
                ..client::put(format!("key/{batch}/{i}"), "")
            })),
        };
        let txn = pb::TxnRequest {
            success: (0..100).map(put).collect(),
            ..pb::TxnRequest::default()
        };
        client.txn(txn).await.unwrap();
    }
    let observe = async {
        let list = async || client.lease_leases(pb::LeaseLeasesRequest {}).await;
        while !list().await.unwrap().leases.is_empty() {}
        let count = pb::RangeRequest {
            key: "key/".into(),
            range_end: "key0".into(),
            serializable: true,
            count_only: true,
            ..pb::RangeRequest::default()
        };
        client.range(count).await.unwrap().count
    };
    let revoke = client.lease_revoke(pb::LeaseRevokeRequest { id: 1 });
    let (count, revoked) = tokio::join!(timeout(TIMEOUT, observe), revoke);
    revoked.unwrap();
    assert_eq!(count.unwrap(), 0);
}
