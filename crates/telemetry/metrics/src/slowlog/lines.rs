//! Rate-limited log lines for slow and failed requests.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use api::etcdserverpb as pb;
use apply::{Request, Response};
use auth::AuthResponse;
use bytes::Bytes;
use go_compat::GoDuration;
use logging::{Level, Record};
use member_api::method::Method;
use prost::Message;

use super::{Breakdown, RequestText};
use crate::Metrics;

/// Rate limit for each kind of line. Formatting a line costs more than serving a request.
const MAX_LINES_PER_SECOND: u64 = 100;

/// Counts the lines of one kind in the current second.
#[derive(Default)]
struct RateLimit(AtomicU64);

/// The rate limits of one server.
#[derive(Default)]
struct RateLimits {
    slow_apply: RateLimit,
    request_stats: RateLimit,
    failed_apply: RateLimit,
}

impl RateLimit {
    /// Returns whether another line may be written. The second and the count share one word, so no
    /// lock is needed.
    fn admits(&self, second: u64) -> bool {
        const COUNT_MASK: u64 = 0xffff;
        let next = |old: u64| {
            if old >> 16 == second & (u64::MAX >> 16) {
                (old & COUNT_MASK < MAX_LINES_PER_SECOND).then_some(old + 1)
            } else {
                Some((second << 16) | 1)
            }
        };
        self.0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .is_ok()
    }
}

fn admitted(limit: fn(&RateLimits) -> &RateLimit, metrics: &Metrics) -> bool {
    let second = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    let admitted = limit(&threads::local()).admits(second);
    if !admitted {
        metrics.own.slow_lines_dropped.inc();
    }
    admitted
}

fn took_too_long(
    took: Duration,
    expected: Duration,
    prefix: &'static str,
    request: String,
    result: Result<String, &api::Error>,
) -> Record {
    let record = Record::new(Level::Warn, "apply request took too long")
        .field("took", took)
        .field("expected-duration", expected)
        .field("prefix", prefix)
        .field("request", request);
    match result {
        Ok(response) => record.field("response", response),
        Err(error) => record
            .field("response", "")
            .field("error", internal_message(error)),
    }
}

/// Logs an entry that took longer than `--warning-apply-duration` to apply. `data` is the entry's
/// content, and `result` holds the size of the response, if there is one.
pub fn apply_took_too_long(
    metrics: &Metrics,
    took: Duration,
    expected: Duration,
    data: &Bytes,
    result: Result<Option<usize>, &api::Error>,
) {
    metrics.server.slow_apply.inc();
    if !admitted(|limits| &limits.slow_apply, metrics) {
        return;
    }
    let request = Request::decode(data).map_or_else(
        |_| String::new(),
        |request| RequestText::of_request(&request),
    );
    let response = result.map(|size| size.map_or_else(String::new, |size| format!("size:{size}")));
    logging::emit(&took_too_long(took, expected, "", request, response));
}

/// Logs an entry that was rejected at apply time. Clients can trigger this at will, so it is
/// rate-limited too.
pub fn failed_to_apply(metrics: &Metrics, took: Duration, data: &Bytes, error: &api::Error) {
    if !admitted(|limits| &limits.failed_apply, metrics) {
        return;
    }
    let request = Request::decode(data).map_or_else(
        |_| String::new(),
        |request| RequestText::of_request(&request),
    );
    let record = Record::new(Level::Warn, "failed to apply request")
        .field("took", took)
        .field("request", request)
        .field("response", "")
        .field("error", internal_message(error));
    logging::emit(&record);
}

/// Returns etcd's internal message for an error, as opposed to the one that clients see.
fn internal_message(error: &api::Error) -> String {
    match error {
        api::Error::LeaseNotFound => "lease not found".to_owned(),
        other => {
            let text = other.to_string();
            match text.strip_prefix("etcdserver: mvcc: ") {
                Some(rest) => format!("mvcc: {rest}"),
                None => text,
            }
        }
    }
}

/// Logs a read that took longer than `--warning-apply-duration`. `request` is called only if the
/// line is written.
pub fn read_took_too_long(
    metrics: &Metrics,
    took: Duration,
    expected: Duration,
    prefix: &'static str,
    request: impl FnOnce() -> String,
    response: Result<String, &api::Error>,
) {
    metrics.server.slow_apply.inc();
    if admitted(|limits| &limits.slow_apply, metrics) {
        logging::emit(&took_too_long(took, expected, prefix, request(), response));
    }
}

/// A completed unary RPC.
#[derive(Debug)]
pub struct UnaryCall<'a> {
    /// The method that was called.
    pub method: Method,
    /// When the call started.
    pub started: Instant,
    /// When the result was ready, before it was encoded.
    pub finished: Instant,
    /// The client's address.
    pub remote: Option<SocketAddr>,
    /// The encoded request.
    pub request: &'a Bytes,
    /// The response; `None` for an error.
    pub response: Option<ResponseSummary>,
}

/// The properties of a response that are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseSummary {
    /// The encoded size in bytes.
    pub size: usize,
    /// The number of key-value pairs returned, or of keys deleted.
    pub count: i64,
    /// Whether a transaction took its success branch.
    pub succeeded: bool,
}

/// Returns the encoded size of an entry's response, including its header as far as that is filled
/// in, or `None` if the entry has no response.
pub fn response_size(response: &Response) -> Option<usize> {
    Some(match response {
        Response::Done => return None,
        Response::Partial(response, rest) => response_size(response)? + rest.encoded_len(),
        Response::Range(range) => range.encoded_len(),
        Response::Put(put) => put.encoded_len(),
        Response::DeleteRange(delete) => delete.encoded_len(),
        Response::Txn(txn) => txn.encoded_len(),
        Response::Compaction(compaction) => compaction.encoded_len(),
        Response::LeaseGrant(grant) => grant.encoded_len(),
        Response::LeaseRevoke(revoke) => revoke.encoded_len(),
        Response::Alarm(alarm) => alarm.encoded_len(),
        Response::Auth(AuthResponse::UserGet(user)) => user.encoded_len(),
        Response::Auth(AuthResponse::UserList(users)) => users.encoded_len(),
        Response::Auth(AuthResponse::RoleGet(role)) => role.encoded_len(),
        Response::Auth(AuthResponse::RoleList(roles)) => roles.encoded_len(),
        Response::Auth(_) => 0,
    })
}

/// Logs a call that took longer than `--warning-unary-request-duration`, or any call at debug
/// level.
pub fn request_stats(metrics: &Metrics, call: &UnaryCall<'_>, level: Level) {
    if !admitted(|limits| &limits.request_stats, metrics) {
        return;
    }
    let took = call.started.elapsed();
    let stats = RequestStats::of(call).unwrap_or(RequestStats {
        request_count: -1,
        request_size: -1,
        response_count: -1,
        response_size: -1,
        content: String::new(),
    });
    let info = call.method.info();
    let remote = call.remote.map_or_else(String::new, |at| at.to_string());
    let started = SystemTime::now().checked_sub(took);
    let mut record = Record::new(level, "request stats")
        .field(
            "start time",
            logging::timestamp(started.unwrap_or(SystemTime::UNIX_EPOCH)),
        )
        .field("time spent", took)
        .field("remote", remote)
        .field("response type", format!("/{}/{}", info.service, info.name))
        .field("request count", stats.request_count)
        .field("request size", stats.request_size)
        .field("response count", stats.response_count)
        .field("response size", stats.response_size)
        .field("request content", stats.content);
    if let Some(parts) = Breakdown::take(call.started) {
        let encode = call.finished.elapsed();
        for (name, time) in [
            ("queue", parts.queue),
            ("raft", parts.raft),
            ("sync", parts.sync),
            ("apply", parts.apply),
            ("encode", encode),
        ] {
            record = record.field(name, GoDuration(time).to_string());
        }
    }
    logging::emit(&record);
}

struct RequestStats {
    request_count: i64,
    request_size: i64,
    response_count: i64,
    response_size: i64,
    content: String,
}

impl RequestStats {
    /// Collects the statistics, for the methods for which etcd does.
    fn of(call: &UnaryCall<'_>) -> Option<Self> {
        let bytes = call.request.clone();
        let (request_count, content) = match call.method {
            Method::Range => (0, RequestText::of_range(&Message::decode(bytes).ok()?)),
            Method::Put => (1, RequestText::of_put(&Message::decode(bytes).ok()?)),
            Method::DeleteRange => (0, RequestText::of_delete(&Message::decode(bytes).ok()?)),
            Method::Txn => (0, RequestText::of_txn(&Message::decode(bytes).ok()?)),
            _ => return None,
        };
        let (response_size, response_count) = call
            .response
            .map_or((0, 0), |summary| (summary.size, summary.count));
        let mut stats = Self {
            request_count,
            request_size: call.request.len() as i64,
            response_count,
            response_size: response_size as i64,
            content,
        };
        if call.method == Method::Txn {
            stats.count_branch(call);
        }
        Some(stats)
    }

    /// For a transaction, counts only the branch that was taken.
    fn count_branch(&mut self, call: &UnaryCall<'_>) {
        let Some(ResponseSummary { succeeded, .. }) = call.response else {
            return;
        };
        let Ok(txn) = pb::TxnRequest::decode(call.request.clone()) else {
            return;
        };
        let branch = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        self.request_count = branch.len() as i64;
        self.request_size = branch.iter().map(|op| op.encoded_len() as i64).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_lines_per_second() {
        let limit = RateLimit(AtomicU64::new(0));
        let admitted = |second| (0..1000).filter(|_| limit.admits(second)).count() as u64;
        assert_eq!(admitted(5), MAX_LINES_PER_SECOND);
        assert_eq!(admitted(6), MAX_LINES_PER_SECOND);
    }
}
