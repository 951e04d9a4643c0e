//! Tracing spans for calls, with etcd's names.
//!
//! Each traced call has a server span, and its member operation is a child span. For an untraced
//! call, these functions do nothing.

use api::etcdserverpb as pb;
use otlp::{Parent, Span};
use pb::request_op::Request as RequestOp;
use tonic::Code;

use super::call::Call;
use super::tally::Tally;

const PROPOSAL_EVENT: &str = "Send raft proposal";
const RESULT_EVENT: &str = "Receive raft result";

/// Span attribute values for the gRPC status codes, indexed by code.
pub const CODE_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Returns whether `code` marks the span as failed. By the OpenTelemetry conventions for server
/// spans, a rejected request is not a server error.
pub fn is_server_error(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

/// Starts the server span of a call.
pub fn call(tracer: &std::sync::Arc<otlp::Tracer>, call: &Call) -> Option<Span> {
    let parent = call.header("traceparent").and_then(Parent::parse);
    let mut span = tracer.server_span(parent, || call.method.full_name())?;
    span.set("rpc.method", call.method.full_name());
    span.set("rpc.system.name", "grpc");
    if let Some((host, port)) = call.authority().and_then(go_compat::split_host_port) {
        span.set("server.address", host);
        if let Ok(port) = port.parse::<i64>() {
            span.set("server.port", port);
        }
    }
    Some(span)
}

/// Starts the child span of a Range.
pub fn range(tally: &Tally, range: &pb::RangeRequest) -> Option<Span> {
    let mut span = tally.child("range")?;
    span.set("range_begin", &*range.key);
    span.set("range_end", &*range.range_end);
    span.set("rev", range.revision);
    span.set("limit", range.limit);
    span.set("count_only", range.count_only);
    span.set("keys_only", range.keys_only);
    Some(span)
}

/// Starts the child span of a Put.
pub fn put(tally: &Tally, put: &pb::PutRequest) -> Option<Span> {
    let mut span = tally.child("put")?;
    span.set("key", &*put.key);
    Some(proposed(span))
}

/// Starts the child span of a DeleteRange.
pub fn delete_range(tally: &Tally, delete: &pb::DeleteRangeRequest) -> Option<Span> {
    let mut span = tally.child("delete_range")?;
    span.set("range_begin", &*delete.key);
    span.set("range_end", &*delete.range_end);
    Some(proposed(span))
}

/// Starts the child span of a Txn.
pub fn txn(tally: &Tally, txn: &pb::TxnRequest) -> Option<Span> {
    let mut span = tally.child("txn")?;
    let compared = txn.compare.first().map(|compare| &*compare.key);
    span.set("compare_first_key", compared.unwrap_or_default());
    let (key, kind, lease) = match txn.success.first().and_then(|op| op.request.as_ref()) {
        Some(RequestOp::RequestRange(range)) => (&*range.key, "range", -1),
        Some(RequestOp::RequestPut(put)) => (&*put.key, "put", put.lease),
        Some(RequestOp::RequestDeleteRange(delete)) => (&*delete.key, "delete_range", -1),
        Some(RequestOp::RequestTxn(_)) => (&b""[..], "txn", -1),
        None => (&b""[..], "", -1),
    };
    span.set("success_first_key", key);
    span.set("success_first_type", kind);
    span.set("success_first_lease", lease);
    span.set("compare_len", txn.compare.len() as i64);
    span.set("success_len", txn.success.len() as i64);
    span.set("failure_len", txn.failure.len() as i64);
    let mut ops = txn.success.iter().chain(&txn.failure);
    let reads = ops.all(|op| matches!(op.request, Some(RequestOp::RequestRange(_))));
    span.set("read_only", reads);
    Some(if reads { span } else { proposed(span) })
}

/// Starts the child span of a Compact.
pub fn compact(tally: &Tally, compaction: &pb::CompactionRequest) -> Option<Span> {
    let mut span = tally.child("compact")?;
    span.set("is_physical", compaction.physical);
    span.set("rev", compaction.revision);
    Some(proposed(span))
}

/// Starts the child span of a LeaseGrant.
pub fn lease_grant(tally: &Tally, grant: &pb::LeaseGrantRequest) -> Option<Span> {
    let mut span = tally.child("lease_grant")?;
    span.set("ttl", grant.ttl);
    Some(proposed(span))
}

/// Records the ID of a granted lease, which the member may have chosen.
pub fn granted(span: &mut Option<Span>, response: &pb::LeaseGrantResponse) {
    if let Some(span) = span {
        span.set("id", response.id);
    }
}

/// Starts the child span of a watcher, which lasts until its stream closes.
pub fn watch(tally: &Tally, create: &pb::WatchCreateRequest) -> Option<Span> {
    let mut span = tally.child("watch")?;
    span.set("key", &*create.key);
    span.set("range_end", &*create.range_end);
    span.set("start_rev", create.start_revision);
    span.set("progress_notify", create.progress_notify);
    span.set("prev_kv", create.prev_kv);
    span.set("fragment", create.fragment);
    Some(span)
}

fn proposed(mut span: Span) -> Span {
    span.event(PROPOSAL_EVENT);
    span
}

/// Ends a child span. If the request was proposed, first adds the event for the Raft result.
pub fn finish(span: Option<Span>) {
    if let Some(mut span) = span
        && span.has_events()
    {
        span.event(RESULT_EVENT);
    }
}
