//! Per-call metrics, tracing and audit state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Instant;

use member_api::AuditEntry;
use member_api::method::Method;
use metrics::Metrics;
use metrics::slowlog::ResponseSummary;
use otlp::Span;
use primitives::Mutex;
use tonic::{Code, Status};

use super::trace::{CODE_NAMES, is_server_error};

/// Records the metrics of one call. Dropping it without calling [`Self::end`] counts the call as
/// canceled by the client.
#[derive(Debug)]
pub struct Tally {
    metrics: Arc<Metrics>,
    method: Method,
    started: Instant,
    ended: AtomicBool,
    /// Response details for the slow-request log: size, count, and whether a transaction succeeded.
    response: (AtomicUsize, AtomicI64, AtomicBool),
    /// The call's span, if it is traced.
    span: Option<Box<Mutex<Span>>>,
    /// The call's entry, if the audit log is on.
    pub audit_entry: Option<Box<dyn AuditEntry>>,
}

impl Tally {
    /// Records the start of a call.
    pub fn start(metrics: Arc<Metrics>, method: Method) -> Self {
        metrics.grpc.started(method);
        Self {
            metrics,
            method,
            started: Instant::now(),
            ended: AtomicBool::new(false),
            response: Default::default(),
            span: None,
            audit_entry: None,
        }
    }

    /// Attaches the call's span.
    pub fn traced(mut self, span: Option<Span>) -> Self {
        self.span = span.map(|span| Box::new(Mutex::new(span)));
        self
    }

    /// Updates the call's audit entry, if it has one.
    #[inline]
    pub fn audit(&self, update: impl FnOnce(&dyn AuditEntry)) {
        if let Some(entry) = &self.audit_entry {
            update(&**entry);
        }
    }

    /// Starts a child span if the call is traced.
    pub fn child(&self, name: &str) -> Option<Span> {
        let span = self.span.as_ref()?;
        Some(span.lock().child(name))
    }

    /// Counts a message of `bytes` from the client.
    pub fn received(&self, bytes: usize) {
        self.metrics.grpc.received(self.method, bytes);
    }

    /// Counts a message of `bytes` to the client.
    pub fn sent(&self, bytes: usize) {
        // One task at a time uses a call, so this needs no atomic addition.
        let total = self.sent_bytes().wrapping_add(bytes);
        self.response.0.store(total, Ordering::Relaxed);
        self.metrics.grpc.sent(self.method, bytes);
    }

    /// Returns the size of all messages to the client so far.
    pub fn sent_bytes(&self) -> usize {
        self.response.0.load(Ordering::Relaxed)
    }

    /// Records the call's result. `None` means success.
    pub fn end(&self, failure: Option<&Status>) {
        let code = failure.map_or(Code::Ok, Status::code);
        self.ended.store(true, Ordering::Relaxed);
        self.audit(|entry| entry.finish(failure));
        if let Some(span) = &self.span {
            let name = CODE_NAMES.get(code as usize).copied();
            let mut span = span.lock();
            span.set("rpc.response.status_code", name.unwrap_or_default());
            if let Some(failure) = failure
                && is_server_error(code)
            {
                span.fail(failure.message());
            }
        }
        let metrics = &self.metrics.grpc;
        metrics.finished(self.method, code as usize, self.started);
    }

    /// Records the response's count and transaction outcome for the slow-request log.
    pub fn record_counts(&self, count: i64, succeeded: bool) {
        self.response.1.store(count, Ordering::Relaxed);
        self.response.2.store(succeeded, Ordering::Relaxed);
    }

    /// Returns the response details for the slow-request log, if a response was sent.
    pub fn response_stats(&self) -> Option<ResponseSummary> {
        let size = self.response.0.load(Ordering::Relaxed);
        (size > 0).then(|| ResponseSummary {
            size,
            count: self.response.1.load(Ordering::Relaxed),
            succeeded: self.response.2.load(Ordering::Relaxed),
        })
    }

    /// Returns the call's start time.
    pub fn started(&self) -> Instant {
        self.started
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        if !*self.ended.get_mut() {
            // Dropping the entry records the cancellation.
            self.audit_entry = None;
            self.end(Some(&Status::cancelled("")));
        }
    }
}
