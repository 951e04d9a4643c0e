//! A tour of the client: keys, a transaction, a watch, a lock and an election.
//!
//! Run it with `cargo run -p stele-client --example tour -- 127.0.0.1:2379`.

use stele_client::api::etcdserverpb::WatchCreateRequest;
use stele_client::{Client, Config, Error, Session, Txn, get, key, put};

/// Runs the tour against one server and returns the values that the watch received.
pub async fn run(endpoint: &str) -> Result<Vec<String>, Error> {
    let client = Client::new(Config::new([endpoint])).await?;
    let mut watch = client
        .watch(WatchCreateRequest {
            key: "tour".into(),
            ..Default::default()
        })
        .await?;

    client.put(put("tour", "begins")).await?;
    Txn::new()
        .when(key("tour").has_value("begins"))
        .and_then(put("tour", "goes on"))
        .or_else(get("tour"))
        .commit(&client)
        .await?;

    // Locks and leaderships end with their session, at most ten seconds after the process exits.
    let session = Session::new(&client, 10).await?;
    let lock = session.lock("guide").await?;
    lock.unlock().await?;
    let leadership = client.election("captain").campaign(&session, "me").await?;
    leadership.proclaim("still me").await?;
    leadership.resign().await?;
    session.close().await?;

    let mut seen = Vec::new();
    while seen.len() < 2
        && let Some(response) = watch.next().await?
    {
        for event in response.events {
            let pair = event.kv.unwrap_or_default();
            seen.push(String::from_utf8_lossy(&pair.value()).into_owned());
        }
    }
    Ok(seen)
}

#[cfg(not(test))]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoint = std::env::args().nth(1);
    let seen = run(endpoint.as_deref().unwrap_or("127.0.0.1:2379")).await?;
    println!("{}", seen.join("\n"));
    Ok(())
}
