//! Request and Raft metrics.

use std::collections::BTreeMap;

use primitives::RwLock;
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
            "Time to read a range from the local store.",
            &["success"],
            COMMIT,
        );
        let request_duration = factory.histogram_vec(
            "etcd_server_request_duration_seconds",
            "Time that this member takes for a read or a proposal, by request type.",
            &["type", "success"],
            DISK,
        );
        Self {
            proposals_failed: counter(
                "proposals_failed_total",
                "Writes at this member that timed out, were refused, or were abandoned by their clients.",
            ),
            read_indexes_failed: counter(
                "read_indexes_failed_total",
                "ReadIndex rounds that a change of leader aborted.",
            ),
            slow_read_indexes: counter(
                "slow_read_indexes_total",
                "Linearizable reads that timed out waiting for their read index.",
            ),
            slow_apply: counter(
                "slow_apply_total",
                "Requests that took longer than --warning-apply-duration to execute.",
            ),
            heartbeat_send_failures: counter(
                "heartbeat_send_failures_total",
                "Heartbeats that this member sent late as the leader.",
            ),
            lease_expired: factory.counter(
                "etcd_debugging_server_lease_expired_total",
                "Leases that this member revoked as the leader because their TTL ran out.",
            ),
            health_success: counter(
                "health_success",
                "Requests to /health that reported healthy.",
            ),
            health_failures: counter(
                "health_failures",
                "Requests to /health that reported unhealthy.",
            ),
            learner_promote_successes: counter(
                "learner_promote_successes",
                "Learners that this member made voters as the leader.",
            ),
            learner_promote_failures: factory.counter_vec(
                "etcd_server_learner_promote_failures",
                "Requests to promote a learner that this member rejected, by reason.",
                &["Reason"],
            ),
            snapshot_apply_in_progress: factory.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while this member installs a snapshot from the leader, otherwise 0.",
            ),
            stream_failures: factory.counter_vec(
                "etcd_network_server_stream_failures_total",
                "Watch and keep-alive streams that broke for a reason other than cancellation.",
                &["Type", "API"],
            ),
            request_duration: ByOperation::new(request_duration, None),
            healthcheck: factory.gauge_vec(
                "etcd_server_healthcheck",
                "1 if the named check of /livez or /readyz passed its last run, otherwise 0.",
                &["type", "name"],
            ),
            healthchecks: factory.counter_vec(
                "etcd_server_healthchecks_total",
                "Runs of each check of /livez and /readyz, by outcome.",
                &["type", "name", "status"],
            ),
            range_duration: ["false", "true"].map(|ok| Lazy::new(&range_duration, &[ok])),
            client_requests: factory.counter_vec(
                "etcd_server_client_requests_total",
                "Unary and streaming calls, by the API version that the client announces.",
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
        let known = self.client_versions.read();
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
            let mut known = self.client_versions.write();
            known.insert((kind, version.to_owned()), counter);
        }
    }
}
