//! KV API: range, put, delete, transactions and compaction.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use pb::response_op::Response as ResponseOp;
use prost::Message;
use service::{Caller, Kv};

use crate::Member;

/// Reads of more keys than this run on the large-range pool instead of a frontend thread.
const MAX_INLINE_RANGE_KEYS: i64 = 1000;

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

impl Kv for Member {
    async fn range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, api::Error> {
        let started = self.runtime.now();
        // A shallow copy, for a retry and for the slow-request log.
        let original = request.clone();
        let mut result = self.timed_range(caller, request, started).await;
        if matches!(result, Err(api::Error::Corrupt)) {
            let read = || self.timed_range(caller, original.clone(), started);
            result = Box::pin(self.retry_after_repair(read)).await;
        }
        let took = self.runtime.since(started);
        let durations = &self.metrics.server.request_duration;
        durations.observe("Range", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took > expected {
            let summary = result.as_ref().map(|response| {
                let (count, size) = (response.kvs.len(), response.encoded_len());
                format!("range_response_count:{count} size:{size}")
            });
            let request = || slowlog::RequestText::of_range(&original);
            let (metrics, prefix) = (&self.metrics, "read-only range ");
            slowlog::read_took_too_long(metrics, (took, expected), prefix, request, summary);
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

    async fn delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, api::Error> {
        let response = self.propose_for(caller, Op::DeleteRange(request)).await?;
        let mut response = expect_response!(response, DeleteRange);
        self.fill_header(&mut response.header);
        Ok(response)
    }

    /// Runs a transaction. A read-only one is served locally, without a proposal.
    async fn txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, api::Error> {
        let mut response = if is_read_only(&request) {
            let started = self.runtime.now();
            let read = || self.read_only_txn(caller, &request);
            let mut result = Box::pin(read()).await;
            if matches!(result, Err(api::Error::Corrupt)) {
                result = Box::pin(self.retry_after_repair(read)).await;
            }
            self.record_read_only_txn(self.runtime.since(started), &request, &result);
            result?
        } else if self.proposer.baseline.is_old() {
            Box::pin(self.txn_for_baseline(caller, request)).await?
        } else {
            let op = Op::Txn(request);
            self.check_empty_ranges(caller, &op).await?;
            expect_response!(self.propose_for(caller, op).await?, Txn)
        };
        self.fill_header(&mut response.header);
        Ok(response)
    }

    async fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, api::Error> {
        let (revision, physical) = (request.revision, request.physical);
        let op = Op::Compaction(request);
        if self.proposer.baseline.is_old() {
            Box::pin(self.check_before_proposing(&Caller::Root, &op)).await?;
        }
        let result = self.propose(op).await;
        if physical && matches!(result, Ok(_) | Err(api::Error::Compacted)) {
            let store = Arc::clone(&self.store);
            // The compaction may have deleted the last corrupt record, and the client may rely on that at once.
            let wait = move || {
                store.wait_compaction(revision)?;
                if store.has_corrupt_records() {
                    // The repair task reviews them again if the database is being replaced.
                    let _ = store.review_corrupt_records();
                }
                Ok(())
            };
            let waited = self.runtime.blocking("compact-wait", wait).await?;
            waited.map_err(apply::store_error)?;
            self.integrity.request_review();
        }
        let mut response = expect_response!(result?, Compaction);
        response.header.get_or_insert_default().revision = self.store.current_revision();
        self.fill_header(&mut response.header);
        Ok(response)
    }
}

impl Member {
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
        request: pb::RangeRequest,
        began: Instant,
    ) -> Result<pb::RangeResponse, api::Error> {
        self.wait_until_readable(caller, request.serializable)
            .await?;
        let readable_at = self.runtime.now();
        let mut response = if self.auth.enabled() {
            // Boxed, to keep the future small in the common case without auth.
            Box::pin(self.authorized_range(caller, request)).await?
        } else {
            self.range_applied(request).await?
        };
        self.fill_header(&mut response.header);
        record_read_latency(began, readable_at, self.runtime.now());
        Ok(response)
    }

    async fn authorized_range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, api::Error> {
        let info = self.identify(caller).await?;
        self.auth
            .permissions()
            .check_range((&info).into(), &request)?;
        let response = self.range_applied(request).await?;
        self.auth.still_current(info.as_ref())?;
        Ok(response)
    }

    /// Serves a range from the applied state, on the large-range pool if necessary.
    async fn range_applied(
        &self,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, api::Error> {
        let started = self.runtime.now();
        let result = if self.keys_read_by(&request) > MAX_INLINE_RANGE_KEYS {
            let store = Arc::clone(&self.store);
            self.large_ranges
                .run(move || range_now(&store, &request))
                .await?
        } else {
            range_now(&self.store, &request)
        };
        self.metrics.mvcc.read(1);
        let took = self.runtime.since(started).as_secs_f64();
        self.metrics.server.observe_range(result.is_ok(), took);
        result
    }

    /// Serves a read-only transaction from the applied state, on the large-range pool if necessary.
    async fn txn_applied(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, api::Error> {
        let compares = request.compare.iter();
        let compared = compares.map(|compare| self.count_keys(&compare.key, &compare.range_end));
        let read = ranges(request)
            .flatten()
            .map(|range| self.keys_read_by(range));
        if compared.chain(read).fold(0, i64::saturating_add) <= MAX_INLINE_RANGE_KEYS {
            return apply::read_only_txn(&self.store, request);
        }
        let (store, request) = (Arc::clone(&self.store), request.clone());
        let read = move || apply::read_only_txn(&store, &request);
        self.large_ranges.run(read).await?
    }

    /// Returns about how many keys a range has to visit.
    fn keys_read_by(&self, request: &pb::RangeRequest) -> i64 {
        let is_past = (1..self.store.current_revision()).contains(&request.revision);
        if request.range_end.is_empty() || (request.count_only && !is_past) {
            return 1;
        }
        let plain = !request.count_only
            && request.sort_target == 0
            && request.min_mod_revision == 0
            && request.max_mod_revision == 0
            && request.min_create_revision == 0
            && request.max_create_revision == 0;
        if plain && (1..=MAX_INLINE_RANGE_KEYS).contains(&request.limit) {
            return request.limit;
        }
        let options = apply::range_options(request);
        if (self.store).has_create_order(&request.key, &request.range_end, &options) {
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
        let counted = self.store.range(key, end, &count);
        counted.map_or(0, |result| result.count)
    }

    fn record_read_only_txn(
        &self,
        took: Duration,
        request: &pb::TxnRequest,
        result: &Result<pb::TxnResponse, api::Error>,
    ) {
        let durations = &self.metrics.server.request_duration;
        durations.observe("ReadonlyTxn", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took <= expected {
            return;
        }
        let summary = result.as_ref().map(|txn| {
            let counts = txn.responses.iter().filter_map(|op| match &op.response {
                Some(ResponseOp::ResponseRange(range)) => {
                    Some(format!("range_response_count:{}", range.kvs.len()))
                }
                _ => None,
            });
            let counts: Vec<String> = counts.collect();
            let size = txn.encoded_len();
            format!("responses:<{}> size:{size}", counts.join(" "))
        });
        let text = || slowlog::RequestText::of_txn(request);
        let (metrics, prefix) = (&self.metrics, "read-only txn ");
        slowlog::read_took_too_long(metrics, (took, expected), prefix, text, summary);
    }

    async fn read_only_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, api::Error> {
        let began = self.runtime.now();
        self.wait_until_readable(caller, is_serializable(request))
            .await?;
        let readable_at = self.runtime.now();
        let info = self.identify(caller).await?;
        // The branches contain only ranges, so no lease is looked up.
        let keys = |_| [] as [&[u8]; 0];
        self.auth
            .permissions()
            .check_txn((&info).into(), request, &keys)?;
        let response = self.txn_applied(request).await?;
        let ranges = request.compare.len() + response.responses.len();
        self.metrics.mvcc.read(ranges);
        self.auth.still_current(info.as_ref())?;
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

/// Serves a range from the applied state on the calling thread.
fn range_now(
    store: &mvcc::Store,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, api::Error> {
    store
        .range(
            &request.key,
            &request.range_end,
            &apply::range_options(request),
        )
        .map(apply::range_response)
        .map_err(apply::store_error)
}

/// Returns whether both branches of a transaction contain only ranges.
fn is_read_only(txn: &pb::TxnRequest) -> bool {
    ranges(txn).all(|range| range.is_some())
}

/// Returns whether all ranges of a transaction are serializable, which includes having none.
fn is_serializable(txn: &pb::TxnRequest) -> bool {
    ranges(txn).all(|range| range.is_some_and(|range| range.serializable))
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
