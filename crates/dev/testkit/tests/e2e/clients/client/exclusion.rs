//! Mutual exclusion in the library and in the Lock and Election services.

use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::api::v3electionpb::{CampaignRequest, LeaderRequest};
use client::api::v3lockpb::LockRequest;
use client::{Client, Config, Error, Observed, Session, delete, delete_prefix, get, put};
use testkit::{own, wait};
use tokio::time::timeout;

use super::concurrency::wait_for_keys;
use super::{TIMEOUT, client_of, enable_auth, metric, start};

#[derive(Clone, Copy, Debug)]
enum Recipe {
    Lock,
    Election,
    LockService,
    ElectionService,
}

async fn acquire(recipe: Recipe, session: Session) -> Result<(), Error> {
    let client = session.client();
    let lease = session.lease();
    let name = "q".into();
    match recipe {
        Recipe::Lock => session.lock("q").await.map(drop),
        Recipe::Election => client.election("q").campaign(&session, "").await.map(drop),
        Recipe::LockService => client.lock(LockRequest { name, lease }).await.map(drop),
        Recipe::ElectionService => {
            let value = "".into();
            client
                .campaign(CampaignRequest { name, lease, value })
                .await
                .map(drop)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_whose_key_was_deleted_or_replaced_does_not_win() {
    use Recipe::{Election, ElectionService, Lock, LockService};
    let server = start(&[]);
    let client = client_of(&server).await;
    let session = Session::new(&client, 600).await.unwrap();
    let own = format!("q/{:x}", session.lease());
    for recipe in [Lock, Election, LockService, ElectionService] {
        for is_replaced in [false, true] {
            client.put(put("q/holder", "")).await.unwrap();
            let waiter = tokio::spawn(acquire(recipe, session.clone()));
            wait_for_keys(&client, "q/", 2).await;
            client.put(put("q/next", "")).await.unwrap();
            client.delete_range(delete(own.clone())).await.unwrap();
            if is_replaced {
                client.put(put(own.clone(), "")).await.unwrap();
            }
            client.delete_range(delete("q/holder")).await.unwrap();
            let result = timeout(TIMEOUT, waiter).await.unwrap().unwrap();
            let error = result.expect_err("`q/next` is the holder");
            assert!(
                error.to_string().ends_with("expired"),
                "{recipe:?}: {error}"
            );
            client.delete_range(delete_prefix("q/")).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_lock_does_not_release_its_successor() {
    let server = start(&[]);
    let client = client_of(&server).await;
    let session = Session::new(&client, 600).await.unwrap();
    let stale = session.lock("q").await.unwrap();
    stale.clone().unlock().await.unwrap();
    let current = session.lock("q").await.unwrap();
    timeout(TIMEOUT, stale.deleted()).await.unwrap();
    stale.unlock().await.unwrap();
    assert_eq!(
        client
            .range(get(current.key().clone()))
            .await
            .unwrap()
            .count,
        1
    );
}

async fn next_value(observed: &mut Observed) -> String {
    let leader = timeout(TIMEOUT, observed.next()).await.unwrap().unwrap();
    String::from_utf8(leader.kvs[0].value().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observer_reports_each_true_leader_once() {
    let server = start(&[]);
    let client = client_of(&server).await;
    let set = async |key: &'static str, value: &'static str| {
        let response = client.put(put(key, value)).await.unwrap();
        response.header.unwrap().revision
    };
    let compact = async || {
        set("other", "").await;
        let revision = set("other", "").await;
        let physical = true;
        client
            .compact(pb::CompactionRequest { revision, physical })
            .await
            .unwrap();
    };
    set("e/z", "alice").await;
    compact().await;
    let mut observed = client.election("e").observe();
    assert_eq!(next_value(&mut observed).await, "alice");
    // The observer's position is compacted while the leader stays the same.
    compact().await;
    assert!(
        timeout(Duration::from_millis(200), observed.next())
            .await
            .is_err()
    );
    set("e/z", "still alice").await;
    assert_eq!(next_value(&mut observed).await, "still alice");
    // Candidates that vanish together with the leader never lead.
    set("e/y", "never").await;
    client.delete_range(delete_prefix("e/")).await.unwrap();
    set("e/b", "bob").await;
    set("e/a", "carol").await;
    set("e/a", "carol, waiting").await;
    client.delete_range(delete("e/b")).await.unwrap();
    assert_eq!(next_value(&mut observed).await, "bob");
    assert_eq!(next_value(&mut observed).await, "carol, waiting");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_service_calls_outlive_their_token() {
    let server = start(&["--bcrypt-cost=4"]);
    enable_auth(&server);
    let mut config = Config::new([server.endpoint()]);
    config.user = "root".into();
    config.password = "pw".into();
    let root = Client::new(config).await.unwrap();
    let name = "root".to_owned();
    let password = "pw".to_owned();
    let login = root.authenticate(pb::AuthenticateRequest { name, password });
    // This client cannot log in again, so it cannot hide an error by retrying.
    let mut config = Config::new([server.endpoint()]);
    config.token = login.await.unwrap().token;
    let client = Client::new(config).await.unwrap();

    root.put(put("q/holder", "first")).await.unwrap();
    let mut leaders = client
        .observe(LeaderRequest { name: "q".into() })
        .await
        .unwrap();
    leaders.message().await.unwrap();
    let session = Session::new(&client, 600).await.unwrap();
    let waiter = tokio::spawn(acquire(Recipe::LockService, session));
    wait_for_keys(&root, "q/", 2).await;
    // Both calls have a watcher once they wait.
    let both_wait =
        || (metric(&server, "etcd_debugging_mvcc_watcher_total", "") >= 2.0).then_some(());
    tokio::task::block_in_place(|| wait::until(TIMEOUT, both_wait)).unwrap();
    // A password change invalidates the user's tokens.
    server
        .etcdctl(own::etcdctl())
        .run_with_input(
            [
                "--user=root:pw",
                "user",
                "passwd",
                "root",
                "--interactive=false",
            ],
            b"pw\n",
        )
        .ok();
    assert!(client.range(get("q")).await.is_err());
    root.delete_range(delete("q/holder")).await.unwrap();
    timeout(TIMEOUT, waiter).await.unwrap().unwrap().unwrap();
    assert!(leaders.message().await.unwrap().is_some());
}
