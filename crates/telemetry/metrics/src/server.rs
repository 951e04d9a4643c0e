//! Request and Raft metrics.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use super::buckets::{COMMIT, DISK};
use super::factory::MetricFactory;
use super::lazy::{ByOperation, Lazy, LazyHistogram};

/// The `etcd_server_*` metrics that are updated as events happen.
#[derive(Debug)]
#[allow(missing_docs)] // each field is the metric of its name
pub struct ServerMetrics {
    pub proposals_failed: IntCounter,
    pub read_indexes_failed: IntCounter,
    pub slow_read_indexes: IntCounter,
    pub slow_apply: IntCounter,
    pub heartbeat_send_failures: IntCounter,
    pub lease_expired: IntCounter,
    pub health_success: IntCounter,
    pub health_failures: IntCounter,
    pub learner_promote_successes: IntCounter,
    /// The label `Reason` holds the error.
    pub learner_promote_failures: IntCounterVec,
    pub snapshot_apply_in_progress: IntGauge,
    /// Labels: `Type` (receive) and `API` (watch, lease-keepalive).
    pub stream_failures: IntCounterVec,
    /// Durations of this member's proposals and reads.
    pub request_duration: ByOperation,
    /// The result of the last check. Labels: `type` (livez, readyz) and `name`.
    pub healthcheck: IntGaugeVec,
    /// Labels: `type`, `name` and `status`.
    pub healthchecks: IntCounterVec,
    /// Indexed by success.
    range_duration: [LazyHistogram; 2],
    client_requests: IntCounterVec,
    client_versions: RwLock<BTreeMap<(&'static str, String), IntCounter>>,
}

/// Clients can report any version, so versions beyond this many share one label.
const MAX_CLIENT_VERSIONS: usize = 64;

impl ServerMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let counter = |name: &str, help| factory.counter(&format!("etcd_server_{name}"), help);
        let range_duration = factory.histogram_vec(
            "etcd_server_range_duration_seconds",
            "The latency distributions of txn.Range",
            &["success"],
            COMMIT,
        );
        let request_duration = factory.histogram_vec(
            "etcd_server_request_duration_seconds",
            "Response latency distribution in seconds for each type.",
            &["type", "success"],
            DISK,
        );
        Self {
            proposals_failed: counter(
                "proposals_failed_total",
                "The total number of failed proposals seen.",
            ),
            read_indexes_failed: counter(
                "read_indexes_failed_total",
                "The total number of failed read indexes seen.",
            ),
            slow_read_indexes: counter(
                "slow_read_indexes_total",
                "The total number of pending read indexes not in sync with leader's or timed out read index \
                 requests.",
            ),
            slow_apply: counter(
                "slow_apply_total",
                "The total number of slow apply requests (likely overloaded from slow disk).",
            ),
            heartbeat_send_failures: counter(
                "heartbeat_send_failures_total",
                "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            ),
            lease_expired: factory.counter(
                "etcd_debugging_server_lease_expired_total",
                "The total number of expired leases.",
            ),
            health_success: counter(
                "health_success",
                "The total number of successful health checks",
            ),
            health_failures: counter(
                "health_failures",
                "The total number of failed health checks",
            ),
            learner_promote_successes: counter(
                "learner_promote_successes",
                "The total number of successful learner promotions while this member is leader.",
            ),
            learner_promote_failures: factory.counter_vec(
                "etcd_server_learner_promote_failures",
                "The total number of failed learner promotions (likely learner not ready) while this member is \
                 leader.",
                &["Reason"],
            ),
            snapshot_apply_in_progress: factory.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 if the server is applying the incoming snapshot. 0 if none.",
            ),
            stream_failures: factory.counter_vec(
                "etcd_network_server_stream_failures_total",
                "The total number of stream failures from the local server.",
                &["Type", "API"],
            ),
            request_duration: ByOperation::new(request_duration, None),
            healthcheck: factory.gauge_vec(
                "etcd_server_healthcheck",
                "The result of each kind of healthcheck.",
                &["type", "name"],
            ),
            healthchecks: factory.counter_vec(
                "etcd_server_healthchecks_total",
                "The total number of each kind of healthcheck.",
                &["type", "name", "status"],
            ),
            range_duration: ["false", "true"].map(|ok| Lazy::new(&range_duration, &[ok])),
            client_requests: factory.counter_vec(
                "etcd_server_client_requests_total",
                "The total number of client requests per client version.",
                &["type", "client_api_version"],
            ),
            client_versions: RwLock::default(),
        }
    }

    /// Records the duration of a range read.
    pub fn observe_range(&self, success: bool, seconds: f64) {
        self.range_duration[usize::from(success)]
            .get()
            .observe(seconds);
    }

    /// Counts a request of `kind` ("unary" or "stream") from a client with this API version.
    pub fn count_client(&self, kind: &'static str, version: &str) {
        // There are few keys, so comparing them is cheaper than hashing the labels.
        let known = self
            .client_versions
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let found = known.iter().find(|((k, v), _)| *k == kind && v == version);
        if let Some((_, counter)) = found {
            counter.inc();
            return;
        }
        let full = known.len() >= MAX_CLIENT_VERSIONS;
        drop(known);
        let version = if full { "other" } else { version };
        let counter = self.client_requests.with_label_values(&[kind, version]);
        counter.inc();
        if !full {
            let mut known = self
                .client_versions
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            known.insert((kind, version.to_owned()), counter);
        }
    }
}
