//! Memory bound for the large unary responses of one client connection of the proxy.
//!
//! A member streams a list from its store, but the proxy has to buffer it whole. Without a bound, a client that requests
//! lists and does not read them would exhaust the proxy's memory.

use std::sync::Arc;

use api::etcdserverpb as pb;
use bytes::Bytes;
use in_flight::InFlight;
use member_api::method::Method;
use prost::Message as _;
use tokio::sync::{Semaphore, watch};
use tonic::Status;

use super::LARGE_MESSAGE_BYTES;

/// Lists of one connection that are fetched concurrently. Their size is not known until they have arrived.
const MAX_CONCURRENT_LISTS: usize = 8;
/// A connection's next list waits while its unsent ones take this fraction of the pool for responses.
const POOL_DIVISOR: usize = 4;
/// Interval at which a waiting list checks whether the pool has room again.
const RECHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
/// Maximum number of keys that a Range may return without waiting for earlier lists to be read.
const MAX_PROBE_KEYS: i64 = 64;

/// The lists that one client connection is fetching or has not read yet.
#[derive(Debug)]
pub struct ListBudget {
    fetching: Semaphore,
    /// Held by the first list that waits for the client to read.
    waiting: Semaphore,
    unsent_bytes: watch::Sender<usize>,
    /// The transport charges the unsent lists of all connections to it.
    pool: InFlight,
}

impl Default for ListBudget {
    fn default() -> Self {
        Self {
            fetching: Semaphore::new(MAX_CONCURRENT_LISTS),
            waiting: Semaphore::new(1),
            unsent_bytes: watch::Sender::new(0),
            pool: InFlight::responses(),
        }
    }
}

impl ListBudget {
    /// Runs `fetch` for a request that may return a list, once the connection has room for it.
    ///
    /// Most such requests return few keys, and must not wait for the client to read earlier lists. A
    /// Range is therefore probed first. A Txn may write, so it cannot be sent twice.
    pub(super) async fn fetch<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        method: Method,
        request: Bytes,
        fetch: impl Fn(Bytes) -> F,
    ) -> Result<Bytes, Status> {
        // No acquisition fails, because the semaphores are never closed.
        let permit = self.fetching.acquire().await;
        if self.has_room() {
            return fetch(request).await;
        }
        if method == Method::Range
            && let Some(response) = self.probe(request.clone(), &fetch).await?
        {
            return Ok(response);
        }
        drop(permit);
        let first = self.waiting.acquire().await;
        let _permit = loop {
            let mut unsent = self.unsent_bytes.subscribe();
            // The limit also rises when other connections free the pool, which sends no signal.
            let has_room = unsent.wait_for(|bytes| *bytes < self.max_unsent_bytes());
            let _ = tokio::time::timeout(RECHECK_INTERVAL, has_room).await;
            let permit = self.fetching.acquire().await;
            if self.has_room() {
                break permit;
            }
        };
        drop(first);
        fetch(request).await
    }

    /// Sends a Range with a small limit, which spares the member the whole list. Returns the response
    /// if it is complete and need not wait.
    async fn probe<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        request: Bytes,
        fetch: impl Fn(Bytes) -> F,
    ) -> Result<Option<Bytes>, Status> {
        let Ok(mut range) = pb::RangeRequest::decode(request) else {
            return Ok(None);
        };
        let has_small_limit = (1..=MAX_PROBE_KEYS).contains(&range.limit);
        if !has_small_limit {
            range.limit = MAX_PROBE_KEYS;
        }
        let response = fetch(range.encode_to_vec().into()).await?;
        let is_complete = || {
            has_small_limit
                || pb::RangeResponse::decode(response.clone()).is_ok_and(|list| !list.more)
        };
        let fits = response.len() <= LARGE_MESSAGE_BYTES || self.has_room();
        Ok((fits && is_complete()).then_some(response))
    }

    fn has_room(&self) -> bool {
        *self.unsent_bytes.borrow() < self.max_unsent_bytes()
    }

    fn max_unsent_bytes(&self) -> usize {
        if self.pool.is_full() {
            LARGE_MESSAGE_BYTES
        } else {
            self.pool.usage().limit / POOL_DIVISOR
        }
    }

    /// Counts a response until the transport drops it.
    pub(super) fn charge(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.unsent_bytes.send_modify(|total| *total += bytes.len());
        let budget = Arc::clone(self);
        Bytes::from_owner(Charged { bytes, budget })
    }
}

struct Charged {
    bytes: Bytes,
    budget: Arc<ListBudget>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        let unsent = &self.budget.unsent_bytes;
        unsent.send_modify(|total| *total -= self.bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    /// Requests a list from a range of `keys` values of `size` bytes while the budget is exhausted.
    /// Returns whether it had to wait, and the limits that reached the member.
    fn congested(method: Method, limit: i64, keys: usize, size: usize) -> (bool, Vec<i64>) {
        let list = |limit: i64| -> Bytes {
            let count = if limit > 0 {
                keys.min(limit as usize)
            } else {
                keys
            };
            let response = pb::RangeResponse {
                kvs: vec![api::RawKv::encode(b"key", 1, 1, 1, &vec![0; size], 0); count],
                more: count < keys,
                ..Default::default()
            };
            response.encode_to_vec().into()
        };
        let limits = RefCell::new(Vec::new());
        let member = |request: Bytes| {
            let limit = pb::RangeRequest::decode(request).unwrap().limit;
            limits.borrow_mut().push(limit);
            ready(Ok(list(limit)))
        };
        let request = pb::RangeRequest {
            limit,
            ..Default::default()
        };
        let budget = Arc::new(ListBudget::default());
        let unread = budget.charge(vec![0; budget.max_unsent_bytes()].into());
        let mut fetch = pin!(budget.fetch(method, request.encode_to_vec().into(), member));
        let early = fetch.as_mut().now_or_never();
        let has_waited = early.is_none();
        drop(unread);
        let response = early.or_else(|| fetch.now_or_never()).unwrap();
        assert_eq!(response.unwrap(), list(limit));
        (has_waited, limits.take())
    }

    #[test]
    fn small_ranges_do_not_wait_for_unread_lists() {
        assert_eq!(congested(Method::Range, 0, 64, 10), (false, vec![64]));
        assert_eq!(congested(Method::Range, 500, 3, 10), (false, vec![64]));
        assert_eq!(congested(Method::Range, 5, 1000, 10), (false, vec![5]));
    }

    #[tokio::test]
    async fn lists_wait_and_are_fetched_whole_only_once() {
        assert_eq!(congested(Method::Range, 0, 65, 10), (true, vec![64, 0]));
        assert_eq!(
            congested(Method::Range, 500, 1000, 10),
            (true, vec![64, 500])
        );
        assert_eq!(congested(Method::Txn, 0, 1, 10), (true, vec![0]));
    }

    #[test]
    fn a_full_pool_makes_only_the_connections_with_unread_lists_wait() {
        let pool = InFlight::new(1 << 20);
        let budget = Arc::new(ListBudget {
            pool: pool.clone(),
            ..ListBudget::default()
        });
        let unread = budget.charge(vec![0; LARGE_MESSAGE_BYTES].into());
        assert!(budget.has_room());
        let _others = pool.charge(2 << 20);
        assert!(!budget.has_room());
        drop(unread);
        assert!(budget.has_room());
    }

    #[tokio::test]
    async fn few_large_values_wait() {
        assert!(congested(Method::Range, 0, 2, LARGE_MESSAGE_BYTES).0);
    }
}
