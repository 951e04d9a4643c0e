//! Locks and elections, beside those of Go's client; transactions, namespaces, reads in order.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{Client, Error, Session, Txn, get, get_prefix, key, put};
use testkit::interop::{self, Version};
use testkit::{Server, need};
use tokio::time::timeout;

use crate::{LIMIT, client_of, start};

/// Waits until as many keys are below a prefix.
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
    timeout(LIMIT, waiting).await.expect("keys come and go");
}

fn spawn(server: &Server, program: &std::path::Path, args: &[&str]) -> Child {
    Command::new(program)
        .arg(format!("--endpoints={}", server.endpoint()))
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_offices_are_shared_with_gos_client() {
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
    let again = timeout(LIMIT, session.lock("l")).await.unwrap().unwrap();
    // The other one had it first, to its end.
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
    let office = election.campaign(&session, "we").await.unwrap();
    let mut other = spawn(&server, &etcdctl, &["elect", "e", "they"]);
    wait_for_keys(&client, "e/", 2).await;
    let mut expect = async |value: &str| {
        let answer = timeout(LIMIT, observed.next()).await.unwrap().unwrap();
        assert_eq!(answer.kvs[0].value(), value.as_bytes());
    };
    expect("we").await;
    office.proclaim("still we").await.unwrap();
    expect("still we").await;
    office.clone().resign().await.unwrap();
    expect("they").await;
    assert_eq!(office.proclaim("we").await.unwrap_err(), Error::NotElected);
    other.kill().unwrap();
    other.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_in_a_queue_is_given_up_with_the_wait() {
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
    // A lock ends with its session, not with what holds it here.
    assert!(!waiting.is_finished());
    first.close().await.unwrap();
    timeout(LIMIT, waiting).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_namespaces_are_made_word_by_word() {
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

    let space = client.namespace("n/");
    assert!(space.txn(take().into()).await.unwrap().succeeded);
    assert_eq!(client.range(get("n/owner")).await.unwrap().count, 1);
    let all = space.range(get_prefix("")).await.unwrap();
    assert_eq!(all.kvs.len(), 1);
    assert_eq!(all.kvs[0].key(), "owner");
    let request = pb::WatchCreateRequest {
        key: "owner".into(),
        start_revision: 1,
        ..Default::default()
    };
    let mut watch = space.watch(request).await.unwrap();
    let events = watch.next().await.unwrap().unwrap().events;
    assert_eq!(events[0].kv.as_ref().unwrap().key(), "owner");
    assert_eq!(events.len(), 1);
    assert!(space.put(put("", "x")).await.is_err());

    let ordered = client.ordered();
    let read = pb::RangeRequest {
        serializable: true,
        ..get("owner")
    };
    ordered.range(read).await.unwrap();
    assert_eq!(ordered.revision(), all.header.unwrap().revision);
}
