//! Concurrent requests that do not wait for a peer that hangs.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use member::Runtime;

/// Returns the results of `queries`, in their order. Once a result `is_enough`, the other queries
/// have `grace` to finish, and are `None` otherwise.
pub(crate) async fn gather<T>(
    runtime: &dyn Runtime,
    queries: Vec<impl Future<Output = T>>,
    is_enough: impl Fn(&T) -> bool,
    grace: Duration,
) -> Vec<Option<T>> {
    let mut results: Vec<Option<T>> = queries.iter().map(|_| None).collect();
    let mut pending = FuturesUnordered::new();
    for (at, query) in queries.into_iter().enumerate() {
        pending.push(async move { (at, query.await) });
    }
    while let Some((at, result)) = pending.next().await {
        if is_enough(results[at].insert(result)) {
            break;
        }
    }
    let mut rest = pending.take_until(runtime.sleep(grace));
    while let Some((at, result)) = rest.next().await {
        results[at] = Some(result);
    }
    results
}
