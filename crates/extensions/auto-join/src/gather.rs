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

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures_util::FutureExt as _;
    use futures_util::future::{BoxFuture, pending, ready};

    use super::*;

    /// A runtime whose timers expire at once.
    struct Expired;

    impl Runtime for Expired {
        fn now(&self) -> Instant {
            unreachable!()
        }
        fn unix_time(&self) -> Duration {
            unreachable!()
        }
        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            ready(()).boxed()
        }
        fn spawn(&self, _: BoxFuture<'static, ()>) {
            unreachable!()
        }
        fn spawn_blocking(
            &self,
            _: &'static str,
            _: Box<dyn FnOnce() + Send>,
        ) -> std::io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn a_peer_that_hangs_is_awaited_only_until_another_response_is_enough() {
        let beside = |is_enough: bool| {
            let queries = vec![pending().boxed(), ready(is_enough).boxed()];
            gather(&Expired, queries, |it| *it, Duration::ZERO).now_or_never()
        };
        assert_eq!(beside(true), Some(vec![None, Some(true)]));
        assert_eq!(beside(false), None);
    }
}
