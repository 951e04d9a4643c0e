//! Locks and elections shared with the Go client; transactions, namespaces and ordered reads.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{Client, Error, Session, Txn, get, get_prefix, key, put};
use testkit::interop::{self, Version};
use testkit::{Server, need};
use tokio::time::timeout;

use super::{TIMEOUT, client_of, start};

/// Waits until exactly `count` keys have the prefix.
pub async fn wait_for_keys(client: &Client, prefix: &str, count: i64) {
    let waiting = async {
        while client
            .range(get_prefix(prefix.to_owned()))
            .await
            .unwrap()
            .count
            != count
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, waiting)
        .await
        .expect("the key count is reached");
}

fn spawn(server: &Server, binary: &std::path::Path, args: &[&str]) -> Child {
    Command::new(binary)
        .arg(format!("--endpoints={}", server.endpoint()))
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_elections_interoperate_with_go_client() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = start(&[]);
    let client = client_of(&server).await;
    let session = Session::new(&client, 10).await.unwrap();

    let lock = session.lock("l").await.unwrap();
    let mut other = spawn(&server, &etcdctl, &["lock", "l", "sleep", "0.3"]);
    wait_for_keys(&client, "l/", 2).await;
    assert!(other.try_wait().unwrap().is_none());
    lock.unlock().await.unwrap();
    wait_for_keys(&client, "l/", 1).await;
    let again = timeout(TIMEOUT, session.lock("l")).await.unwrap().unwrap();
    // The Go client acquired the lock first and ran its command to completion.
    assert!(
        tokio::task::block_in_place(|| other.wait())
            .unwrap()
            .success()
    );
    assert_eq!(
        client.range(get(again.key().clone())).await.unwrap().count,
        1
    );

    let election = client.election("e");
    let mut observed = election.observe();
    let leadership = election.campaign(&session, "we").await.unwrap();
    let mut other = spawn(&server, &etcdctl, &["elect", "e", "they"]);
    wait_for_keys(&client, "e/", 2).await;
    let mut expect = async |value: &str| {
        let response = timeout(TIMEOUT, observed.next()).await.unwrap().unwrap();
        assert_eq!(response.kvs[0].value(), value.as_bytes());
    };
    expect("we").await;
    leadership.proclaim("still we").await.unwrap();
    expect("still we").await;
    leadership.clone().resign().await.unwrap();
    expect("they").await;
    assert_eq!(
        leadership.proclaim("we").await.unwrap_err(),
        Error::NotElected
    );
    other.kill().unwrap();
    other.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_lock_wait_leaves_the_queue() {
    let server = start(&[]);
    let client = client_of(&server).await;
    let first = Session::new(&client, 10).await.unwrap();
    let second = Session::new(&client, 10).await.unwrap();
    let lock = first.lock("l").await.unwrap();
    assert_eq!(second.try_lock("l").await.unwrap_err(), Error::Locked);
    let waiting = timeout(Duration::from_millis(200), second.lock("l")).await;
    assert!(waiting.is_err());
    wait_for_keys(&client, "l/", 1).await;
    let waiting = tokio::spawn(async move { second.lock("l").await });
    wait_for_keys(&client, "l/", 2).await;
    drop(lock);
    // A lock is released with its session, not when its handle is dropped.
    assert!(!waiting.is_finished());
    first.close().await.unwrap();
    timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn txn_builder_namespaces_and_ordered_reads_work() {
    let server = start(&[]);
    let client = client_of(&server).await;
    let take = || {
        Txn::new()
            .when(key("owner").version().equals(0))
            .and_then(put("owner", "me"))
            .or_else(get("owner"))
    };
    assert!(take().commit(&client).await.unwrap().succeeded);
    assert!(!take().commit(&client).await.unwrap().succeeded);

    let namespace = client.namespace("n/");
    assert!(namespace.txn(take().into()).await.unwrap().succeeded);
    assert_eq!(client.range(get("n/owner")).await.unwrap().count, 1);
    let all = namespace.range(get_prefix("")).await.unwrap();
    assert_eq!(all.kvs.len(), 1);
    assert_eq!(all.kvs[0].key(), "owner");
    let request = pb::WatchCreateRequest {
        key: "owner".into(),
        start_revision: 1,
        ..Default::default()
    };
    let mut watch = namespace.watch(request).await.unwrap();
    let events = watch.next().await.unwrap().unwrap().events;
    assert_eq!(events[0].kv.as_ref().unwrap().key(), "owner");
    assert_eq!(events.len(), 1);
    assert!(namespace.put(put("", "x")).await.is_err());

    let ordered = client.ordered();
    let read = pb::RangeRequest {
        serializable: true,
        ..get("owner")
    };
    ordered.range(read).await.unwrap();
    assert_eq!(ordered.revision(), all.header.unwrap().revision);
}
