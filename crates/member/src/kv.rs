//! Reads and writes of keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use pb::response_op::Response as ResponseOp;
use prost::Message;
use service::{Caller, Kv};

use super::Member;

/// Keys from which on an answer is built apart from the frontends.
const LONG: i64 = 1000;

/// Takes the answer of the kind that the request has; anything else would be a defect of ours.
macro_rules! expect_response {
    ($response:expr, $kind:ident) => {
        match $response {
            Response::$kind(response) => response,
            other => unreachable!("a {} was answered by {other:?}", stringify!($kind)),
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
        // A copy that shares the keys: the text of a slow range is made of it.
        let asked = request.clone();
        let mut result = self.range_counted(caller, request, started).await;
        if matches!(result, Err(api::Error::Corrupt)) {
            let read = || self.range_counted(caller, asked.clone(), started);
            result = Box::pin(self.retry_after_repair(read)).await;
        }
        let took = self.runtime.since(started);
        let counted = &self.metrics.server.request_duration;
        counted.observe("Range", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took > expected {
            let answer = result.as_ref().map(|response| {
                let (count, size) = (response.kvs.len(), response.encoded_len());
                format!("range_response_count:{count} size:{size}")
            });
            let request = || slowlog::Text::of_range(&asked);
            let (metrics, prefix) = (&self.metrics, "read-only range ");
            slowlog::read_took_too_long(metrics, (took, expected), prefix, request, answer);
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
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, api::Error> {
        let response = self.propose_for(caller, Op::DeleteRange(request)).await?;
        let mut response = expect_response!(response, DeleteRange);
        self.fill(&mut response.header);
        Ok(response)
    }

    /// Runs a transaction; one that only reads is answered here.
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
            self.note_read_only_txn(self.runtime.since(started), &request, &result);
            result?
        } else {
            let response = self.propose_for(caller, Op::Txn(request)).await?;
            expect_response!(response, Txn)
        };
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, api::Error> {
        let (revision, physical) = (request.revision, request.physical);
        let result = self.propose(Op::Compaction(request)).await;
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
        self.fill(&mut response.header);
        Ok(response)
    }
}

impl Member {
    /// Waits until this member may answer from what it has applied. One that stops may have a reason not to.
    async fn may_read(&self, caller: &Caller, serializable: bool) -> Result<(), api::Error> {
        self.check_quarantine(caller)?;
        match serializable {
            true if self.is_stopping() => Err(api::Error::Stopped),
            true => Ok(()),
            false => self.linearizable().await,
        }
    }

    async fn range_counted(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
        began: Instant,
    ) -> Result<pb::RangeResponse, api::Error> {
        self.may_read(caller, request.serializable).await?;
        let turn = self.runtime.now();
        let mut response = if self.auth.enabled() {
            // Apart, so that the future of the usual case stays small.
            Box::pin(self.permitted_range(caller, request)).await?
        } else {
            self.range_applied(request).await?
        };
        self.fill(&mut response.header);
        note_read(began, turn, self.runtime.now());
        Ok(response)
    }

    async fn permitted_range(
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

    /// Answers a range from what is applied here.
    async fn range_applied(
        &self,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, api::Error> {
        let started = self.runtime.now();
        let result = if self.is_long(&request) {
            let store = Arc::clone(&self.store);
            self.bulk.run(move || range_now(&store, &request)).await?
        } else {
            range_now(&self.store, &request)
        };
        self.metrics.mvcc.read(1);
        let took = self.runtime.since(started).as_secs_f64();
        self.metrics.server.ranged(result.is_ok(), took);
        result
    }

    /// Whether building the answer takes so long that others would feel it.
    fn is_long(&self, request: &pb::RangeRequest) -> bool {
        if request.range_end.is_empty() || request.count_only {
            return false;
        }
        let plain = request.sort_target == 0
            && request.sort_order != pb::range_request::SortOrder::Descend as i32
            && request.min_mod_revision == 0
            && request.max_mod_revision == 0
            && request.min_create_revision == 0
            && request.max_create_revision == 0;
        if plain && (1..=LONG).contains(&request.limit) {
            return false;
        }
        let count = mvcc::RangeOptions {
            count_only: true,
            ..Default::default()
        };
        self.store
            .range(&request.key, &request.range_end, &count)
            .is_ok_and(|result| result.count > LONG)
    }

    fn note_read_only_txn(
        &self,
        took: Duration,
        request: &pb::TxnRequest,
        result: &Result<pb::TxnResponse, api::Error>,
    ) {
        let counted = &self.metrics.server.request_duration;
        counted.observe("ReadonlyTxn", result.is_ok(), took.as_secs_f64());
        let expected = self.limits.warning_apply;
        if took <= expected {
            return;
        }
        let answer = result.as_ref().map(|txn| {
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
        let text = || slowlog::Text::of_txn(request);
        let (metrics, prefix) = (&self.metrics, "read-only txn ");
        slowlog::read_took_too_long(metrics, (took, expected), prefix, text, answer);
    }

    async fn read_only_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Result<pb::TxnResponse, api::Error> {
        let began = self.runtime.now();
        self.may_read(caller, is_serializable(request)).await?;
        let turn = self.runtime.now();
        let info = self.identify(caller).await?;
        // Its branches hold ranges only, so no lease is asked for.
        let keys = |_| [] as [&[u8]; 0];
        self.auth
            .permissions()
            .check_txn((&info).into(), request, &keys)?;
        let response = apply::read_only_txn(&self.store, request)?;
        let ranges = request.compare.len() + response.responses.len();
        self.metrics.mvcc.read(ranges);
        self.auth.still_current(info.as_ref())?;
        note_read(began, turn, self.runtime.now());
        Ok(response)
    }
}

/// Leaves to the call where the time of a read went: it knew its index at `turn`.
fn note_read(began: Instant, turn: Instant, ended: Instant) {
    let breakdown = slowlog::Breakdown {
        began,
        queue: Duration::ZERO,
        raft: turn.saturating_duration_since(began),
        sync: Duration::ZERO,
        apply: ended.saturating_duration_since(turn),
    };
    breakdown.note();
}

/// Answers a range from what is applied here.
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

/// Whether a transaction has nothing but ranges in both branches.
fn is_read_only(txn: &pb::TxnRequest) -> bool {
    ranges(txn).all(|range| range.is_some())
}

/// Whether it may be answered from what is applied here: all its ranges say so, or there are none.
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
