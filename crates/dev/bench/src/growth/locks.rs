//! A queue of clients that wait for one lock.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::v3lockpb::{LockRequest, UnlockRequest};
use client::{Client, Session, get_prefix};

use super::population::{self, LEASE_TTL_SECONDS, Population};
use crate::{Error, database};

const LOCK: &str = "queue";
/// Interval between checks whether all clients wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Holds the lock until as many clients wait as the population's size, and then lets each of them
/// take and release it.
pub(super) async fn serve_queue(
    population: &Population,
    take_and_release: impl AsyncFn(&Client) -> Result<(), client::Error>,
) -> Result<(), Error> {
    let holder = &population.admin;
    let count = population.size;
    let session = Session::new(holder, LEASE_TTL_SECONDS).await?;
    let held = session.lock(LOCK).await?;
    let waiters = database::concurrently(count, count, |_| take_and_release(&population.client));
    let release = async {
        let keys = pb::RangeRequest {
            count_only: true,
            ..get_prefix(LOCK)
        };
        while holder.range(keys.clone()).await?.count <= count as i64 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        held.unlock().await?;
        Ok(())
    };
    tokio::try_join!(waiters, release)?;
    Ok(session.close().await?)
}

/// Waits with transactions and watches, as the `concurrency` package of etcd's Go client does.
pub(super) async fn with_recipe(client: &Client) -> Result<(), client::Error> {
    let session = Session::new(client, LEASE_TTL_SECONDS).await?;
    session.lock(LOCK).await?.unlock().await?;
    session.close().await
}

/// Waits in a call of the Lock service.
pub(super) async fn with_service(client: &Client) -> Result<(), client::Error> {
    let name = LOCK.into();
    let lease = population::grant(client, 0).await?;
    let key = client.lock(LockRequest { name, lease }).await?.key;
    client.unlock(UnlockRequest { key }).await.map(drop)
}
