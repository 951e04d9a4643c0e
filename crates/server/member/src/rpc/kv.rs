//! KV API: range, put, delete, transactions and compaction.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use auth::AuthInfo;
use member_api::{Caller, DeferredRange, Kv, Partial, Rest};
use metrics::slowlog;
use pb::response_op::Response as ResponseOp;
use prost::Message;

use crate::Member;
use crate::compat::{self, gate};
use crate::corruption::records::retry_after_repair;

/// Reads of more keys than this run on the large-range pool instead of a frontend thread.
const MAX_INLINE_RANGE_KEYS: i64 = 1000;

/// The error message for a response that cannot be completed.
const ABANDONED: &str =
    "etcdserver: the response was read too slowly, and its revision is no longer available";

/// Unwraps the response variant that matches the request. Any other variant is a bug.
macro_rules! expect_response {
    ($response:expr, $kind:ident) => {
        match $response {
            Response::$kind(response) => response,
            other => unreachable!("unexpected response to {}: {other:?}", stringify!($kind)),
        }
    };
}
pub(crate) use expect_response;

/// A read in progress, and its start. As in etcd, it counts as slow even if its client gives up.
struct UnfinishedRead<'a>(&'a Member, Instant);

impl UnfinishedRead<'_> {
    /// Returns the duration of a read that has a result, and leaves the counting to the caller.
    fn finish(self) -> Duration {
        let read = std::mem::ManuallyDrop::new(self);
        read.0.runtime.since(read.1)
    }
}

impl Drop for UnfinishedRead<'_> {
    fn drop(&mut self) {
        let Self(member, started) = *self;
        if member.runtime.since(started) > member.limits.warning_apply {
            member.metrics.server.slow_apply.inc();
        }
    }
}

impl Kv for Member {
    async fn begin_range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<Partial<pb::RangeResponse>, api::Error> {
        let started = self.runtime.now();
        let unfinished = UnfinishedRead(self, started);
        let read = || self.timed_range(caller, &request, started);
        let mut result = read().await;
        if result.as_ref().is_err_and(is_transient) {
            result = Box::pin(self.retry(read)).await;
        }
        let took = unfinished.finish();
        let durations = &self.metrics.server.request_duration;
        durations.observe("Range", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took > expected {
            let summary = result.as_ref().map(|partial| {
                let count = count_pairs(&partial.response, &partial.rest);
                let size = size(partial);
                format!("range_response_count:{count} size:{size}")
            });
            let request = || slowlog::RequestText::of_range(&request);
            let metrics = &self.metrics;
            let prefix = "read-only range ";
            slowlog::read_took_too_long(metrics, took, expected, prefix, request, summary);
        }
        result
    }

    async fn put(
        &self,
        caller: &Caller,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, api::Error> {
        let response = self.propose_for(caller, Op::Put(request)).await?;
        let mut response = expect_response!(response, Put);
        self.fill_header(&mut response.header);
        Ok(response)
    }

    async fn begin_delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> Result<Partial<pb::DeleteRangeResponse>, api::Error> {
        let response = self.propose_for(caller, Op::DeleteRange(request)).await?;
        let mut partial = response
            .into_partial()
            .map(|it| expect_response!(it, DeleteRange));
        self.fill_header(&mut partial.response.header);
        Ok(partial)
    }

    /// Runs a transaction. A read-only one is served locally, without a proposal.
    async fn begin_txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> Result<Partial<pb::TxnResponse>, api::Error> {
        let mut partial = if member_api::is_read_only(&request) {
            let unfinished = UnfinishedRead(self, self.runtime.now());
            let read = || self.read_only_txn(caller, &request);
            let mut result = Box::pin(read()).await;
            if result.as_ref().is_err_and(is_transient) {
                result = Box::pin(self.retry(read)).await;
            }
            self.record_read_only_txn(unfinished.finish(), &request, &result);
            result?
        } else if self.log.baseline().is_old() {
            Box::pin(compat::txn_for_baseline(self, caller, request)).await?
        } else {
            let op = Op::Txn(request);
            txn_response(self.propose_for(caller, op).await?)
        };
        self.fill_header(&mut partial.response.header);
        Ok(partial)
    }

    async fn read_deferred(&self, range: &DeferredRange) -> Result<Vec<api::RawKv>, api::Error> {
        match self.next_batch(range).await {
            Err(api::Error::Corrupt) => {
                Box::pin(retry_after_repair(self, || self.next_batch(range))).await
            }
            result => result,
        }
    }

    async fn read_from_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        self.pools.disk_reads.run(&*self.runtime, read).await
    }

    async fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, api::Error> {
        let revision = request.revision;
        let physical = request.physical;
        let op = Op::Compaction(request);
        if self.log.baseline().is_old() {
            Box::pin(gate::check_before_proposing(self, &Caller::Root, &op)).await?;
        }
        let result = self.propose(op).await;
        if physical && matches!(result, Ok(_) | Err(api::Error::Compacted)) {
            let store = Arc::clone(&self.store);
            // The compaction may have deleted the last corrupt record, and the client may rely on that at once.
            let wait = move || {
                store.wait_compaction(revision)?;
                if store.corruption().exists() {
                    // The repair task reviews them again if the database is being replaced.
                    let _ = store.corruption().review();
                }
                Ok(())
            };
            let waited = self.runtime.blocking("compact-wait", wait).await?;
            waited.map_err(apply::store_error)?;
            self.corruption.review_requested.notify_one();
        }
        let mut response = expect_response!(result?, Compaction);
        response.header.get_or_insert_default().revision = self.store.current_revision();
        self.fill_header(&mut response.header);
        Ok(response)
    }
}

impl Member {
    /// Repeats a read that has failed with a [transient](is_transient) error. The read itself waits for
    /// the installation of a snapshot.
    async fn retry<T, F>(&self, read: impl Fn() -> F) -> Result<T, api::Error>
    where
        F: Future<Output = Result<T, api::Error>>,
    {
        loop {
            match retry_after_repair(self, &read).await {
                Err(error) if apply::is_rebuilding(&error) && !self.is_stopping() => {}
                result => return result,
            }
        }
    }

    /// Repeats a read that needs uncached pages, without blocking the calling thread.
    ///
    /// Another thread only prefetches the pages. If it returned the pairs, all pipelined calls of a
    /// connection would hold theirs at once, however slowly the client reads.
    async fn read_cold<R: Send + 'static, T: Send + 'static>(
        &self,
        request: R,
        prefetch: fn(&mvcc::Store, &R),
        read: fn(&mvcc::Store, &R) -> T,
    ) -> Result<T, api::Error> {
        let store = Arc::clone(&self.store);
        let prefetched = self.read_from_disk(move || {
            prefetch(&store, &request);
            (store, request)
        });
        let (store, request) = prefetched.await?;
        match mvcc::if_cached(|| read(&store, &request)) {
            Some(result) => Ok(result),
            // The pages may never all be cached at once.
            None => self.read_from_disk(move || read(&store, &request)).await,
        }
    }

    /// Reads the next pairs of a response, on the large-range pool if that needs a sort.
    async fn next_batch(&self, range: &DeferredRange) -> Result<Vec<api::RawKv>, api::Error> {
        let batch = if range.is_ready() {
            if let Some(batch) = mvcc::if_cached(|| range.read(&self.store)) {
                batch
            } else {
                let read = self.read_cold(
                    range.clone(),
                    |store, range| range.prefetch(store),
                    |store, range| range.read(store),
                );
                Box::pin(read).await?
            }
        } else {
            range.reserve(&self.store).await;
            let store = Arc::clone(&self.store);
            let range = range.clone();
            self.pools
                .large_ranges
                .run(move || range.read(&store))
                .await?
        };
        batch.map_err(|error| match error {
            mvcc::Error::Closed => api::Error::other(api::Code::Unavailable, ABANDONED),
            error => apply::store_error(error),
        })
    }

    /// Waits until this member may serve a read from its applied state. A stopping member rejects
    /// reads, because it may be stopping on corruption.
    async fn wait_until_readable(
        &self,
        caller: &Caller,
        serializable: bool,
    ) -> Result<(), api::Error> {
        self.check_quarantine(caller)?;
        match serializable {
            true if self.is_stopping() => Err(api::Error::Stopped),
            true => Ok(()),
            false => self.linearizable().await,
        }
    }

    async fn timed_range(
        &self,
        caller: &Caller,
        request: &pb::RangeRequest,
        began: Instant,
    ) -> Result<Partial<pb::RangeResponse>, api::Error> {
        self.wait_until_readable(caller, request.serializable)
            .await?;
        let readable_at = self.runtime.now();
        let check = || self.check_range(caller, request);
        let read = |info: Option<AuthInfo>| async move {
            // The header must not claim a term that begins during the read.
            let term = self.log.applied_term();
            let mut partial = self.range_applied(request.clone()).await?;
            partial.response.header.get_or_insert_default().raft_term = term;
            self.auth.still_current(info.as_ref()).map(|()| partial)
        };
        let mut partial = self.read_permitted(check, read).await?;
        self.fill_header(&mut partial.response.header);
        record_read_latency(began, readable_at, self.runtime.now());
        Ok(partial)
    }

    async fn check_range(
        &self,
        caller: &Caller,
        request: &pb::RangeRequest,
    ) -> Result<Option<AuthInfo>, api::Error> {
        if !self.auth.enabled() {
            return Ok(None);
        }
        let info = self.identify(caller).await?;
        self.auth
            .permissions()
            .check_range((&info).into(), request)?;
        Ok(info)
    }

    /// Serves a range from the applied state, on the large-range pool if necessary.
    async fn range_applied(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Partial<pb::RangeResponse>, api::Error> {
        let started = self.runtime.now();
        let result = if self.keys_read_by(&request, true) > MAX_INLINE_RANGE_KEYS {
            let pool = if is_page(&request) {
                &self.pools.large_pages
            } else {
                &self.pools.large_ranges
            };
            let store = Arc::clone(&self.store);
            pool.run(move || range_now(&store, &request)).await?
        } else if let Some(result) = mvcc::if_cached(|| range_now(&self.store, &request)) {
            result
        } else {
            let prefetch = |store: &_, request: &_| drop(range_now(store, request));
            Box::pin(self.read_cold(request, prefetch, range_now)).await?
        };
        self.metrics.mvcc.read(1);
        let took = self.runtime.since(started).as_secs_f64();
        self.metrics.server.observe_range(result.is_ok(), took);
        result
    }

    /// Serves a read-only transaction from the applied state, on the large-range pool if necessary.
    async fn txn_applied(
        &self,
        request: &pb::TxnRequest,
    ) -> Result<Partial<pb::TxnResponse>, api::Error> {
        let compares = request.compare.iter();
        let compared = compares.map(|compare| self.count_keys(&compare.key, &compare.range_end));
        let read = ranges(request)
            .flatten()
            .map(|range| self.keys_read_by(range, false));
        if compared.chain(read).fold(0, i64::saturating_add) <= MAX_INLINE_RANGE_KEYS {
            if let Some(result) = mvcc::if_cached(|| apply::read_only_txn(&self.store, request)) {
                return result;
            }
            let prefetch = |store: &_, request: &_| drop(apply::read_only_txn(store, request));
            return Box::pin(self.read_cold(request.clone(), prefetch, apply::read_only_txn))
                .await?;
        }
        let store = Arc::clone(&self.store);
        let request = request.clone();
        let read = move || apply::read_only_txn(&store, &request);
        self.pools.large_ranges.run(read).await?
    }

    /// Returns about how many keys a range has to visit. Only one that `is_alone`, outside a
    /// transaction, can use a cached order.
    fn keys_read_by(&self, request: &pb::RangeRequest, is_alone: bool) -> i64 {
        let is_past = (1..self.store.current_revision()).contains(&request.revision);
        if request.range_end.is_empty() || (request.count_only && !is_past) {
            return 1;
        }
        if is_page(request) && request.limit <= MAX_INLINE_RANGE_KEYS {
            return request.limit;
        }
        let options = apply::range_options(&self.store, request);
        if is_alone
            && self
                .store
                .has_create_order(&request.key, &request.range_end, &options)
        {
            return request.limit;
        }
        if is_past {
            // The keys may have been deleted since.
            let records = self.store.count_records(&request.key, &request.range_end);
            return i64::try_from(records).unwrap_or(i64::MAX);
        }
        self.count_keys(&request.key, &request.range_end)
    }

    fn count_keys(&self, key: &[u8], end: &[u8]) -> i64 {
        if end.is_empty() {
            return 1;
        }
        let count = mvcc::RangeOptions {
            count_only: true,
            ..Default::default()
        };
        // The read itself reports an error.
        let counted = self
            .store
            .range_deferring(key, end, &count, &mut mvcc::Deferral::never());
        counted.map_or(0, |result| result.count)
    }

    fn record_read_only_txn(
        &self,
        took: Duration,
        request: &pb::TxnRequest,
        result: &Result<Partial<pb::TxnResponse>, api::Error>,
    ) {
        let durations = &self.metrics.server.request_duration;
        durations.observe("ReadonlyTxn", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took <= expected {
            return;
        }
        let summary = result.as_ref().map(|txn| {
            let operations = txn.response.responses.iter().enumerate();
            let counts = operations.filter_map(|(position, op)| match &op.response {
                Some(ResponseOp::ResponseRange(range)) => Some(format!(
                    "range_response_count:{}",
                    count_pairs(range, txn.rest.operation(position))
                )),
                _ => None,
            });
            let counts: Vec<String> = counts.collect();
            let size = size(txn);
            format!("responses:<{}> size:{size}", counts.join(" "))
        });
        let text = || slowlog::RequestText::of_txn(request);
        let metrics = &self.metrics;
        let prefix = "read-only txn ";
        slowlog::read_took_too_long(metrics, took, expected, prefix, text, summary);
    }

    async fn read_only_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Result<Partial<pb::TxnResponse>, api::Error> {
        let began = self.runtime.now();
        self.wait_until_readable(caller, member_api::is_serializable(request))
            .await?;
        let readable_at = self.runtime.now();
        let check = || async move {
            let info = self.identify(caller).await?;
            // The branches contain only ranges, so no lease is looked up.
            let keys = |_| [] as [&[u8]; 0];
            self.auth
                .permissions()
                .check_txn((&info).into(), request, &keys)?;
            Ok(info)
        };
        let read = |info: Option<AuthInfo>| async move {
            let term = self.log.applied_term();
            let mut response = self.txn_applied(request).await?;
            response.response.header.get_or_insert_default().raft_term = term;
            let ranges = request.compare.len() + response.response.responses.len();
            self.metrics.mvcc.read(ranges);
            self.auth.still_current(info.as_ref()).map(|()| response)
        };
        let response = self.read_permitted(check, read).await?;
        record_read_latency(began, readable_at, self.runtime.now());
        Ok(response)
    }
}

/// Records the latency breakdown of a read for the slow-request log. The read index was applied at
/// `readable_at`.
fn record_read_latency(began: Instant, readable_at: Instant, finished: Instant) {
    let breakdown = slowlog::Breakdown {
        began,
        queue: Duration::ZERO,
        raft: readable_at.saturating_duration_since(began),
        sync: Duration::ZERO,
        apply: finished.saturating_duration_since(readable_at),
    };
    breakdown.record();
}

/// Returns whether a range is one page of a list: it visits no more keys than its limit.
fn is_page(request: &pb::RangeRequest) -> bool {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    let visits_all_keys = request.count_only || request.sort_target != 0 || filters != [0; 4];
    request.limit > 0 && !visits_all_keys
}

/// Serves a range from the applied state on the calling thread.
fn range_now(
    store: &mvcc::Store,
    request: &pb::RangeRequest,
) -> Result<Partial<pb::RangeResponse>, api::Error> {
    let options = apply::range_options(store, request);
    let mut deferral = mvcc::Deferral::default();
    let result = store.range_deferring(&request.key, &request.range_end, &options, &mut deferral);
    result
        .map(apply::range_response)
        .map_err(apply::store_error)
}

/// Unwraps the response to a proposed transaction.
pub(crate) fn txn_response(response: Response) -> Partial<pb::TxnResponse> {
    response.into_partial().map(|it| expect_response!(it, Txn))
}

/// Returns whether a read may succeed after a repair, or after a snapshot is installed.
fn is_transient(error: &api::Error) -> bool {
    matches!(error, api::Error::Corrupt) || apply::is_rebuilding(error)
}

/// Returns the number of pairs of a whole range.
fn count_pairs(range: &pb::RangeResponse, rest: &Rest) -> usize {
    range.kvs.len() + rest.pairs().map_or(0, DeferredRange::pairs)
}

/// Returns about the encoded length of a whole response.
fn size(partial: &Partial<impl Message>) -> usize {
    partial.response.encoded_len() + partial.rest.encoded_len()
}

fn ranges(txn: &pb::TxnRequest) -> impl Iterator<Item = Option<&pb::RangeRequest>> {
    txn.success
        .iter()
        .chain(&txn.failure)
        .map(|op| match &op.request {
            Some(pb::request_op::Request::RequestRange(range)) => Some(range),
            _ => None,
        })
}
