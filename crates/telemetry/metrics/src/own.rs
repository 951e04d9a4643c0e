//! Metrics that etcd does not have, with the prefix `stele_`.

use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge};

use super::factory::MetricFactory;

/// The labels that identify a rule of `--prefix-limits-file`.
const RULE_LABELS: &[&str] = &["prefix", "depth", "mode"];

/// `stele_*`.
#[derive(Debug)]
pub struct OwnMetrics {
    /// Unix time at which the last scrubber pass finished.
    pub data_compared: IntGauge,
    /// Records that fail their checksums and could not be repaired.
    pub corrupt_records: IntGauge,
    /// Corrupt records that were replaced by an intact copy.
    pub records_repaired: IntCounter,
    /// Last entry of the earliest span on whose digest members disagree, or 0.
    pub digest_mismatch_index: IntGauge,
    /// 1 while the member reaches a second cluster with its cluster's ID.
    pub cluster_split: IntGauge,
    /// 1 while the member serves no data.
    pub quarantined: IntGauge,
    /// 1 while the member does not vote because its log is incomplete.
    pub log_incomplete: IntGauge,
    /// Seconds for which entries have waited without any becoming committed and locally durable.
    pub log_stalled: Gauge,
    /// Elections in the series that is still going on.
    pub recent_elections: IntGauge,
    /// The latest WAL syncs.
    pub recent_syncs: IntGauge,
    /// Those of them that were slow.
    pub recent_slow_syncs: IntGauge,
    /// Seconds that all of them took together.
    pub recent_sync_seconds: Gauge,
    /// v2 writes from old members, which this member does not store.
    pub v2_writes_skipped: IntCounter,
    /// Slow-request log lines dropped by the rate limit.
    pub slow_lines_dropped: IntCounter,
    /// Spans dropped because the collector did not accept them.
    pub spans_dropped: IntCounter,
    /// Spans exported to the collector.
    pub spans_sent: IntCounter,
    /// Audit records, including those that were dropped.
    pub audit_records: IntCounter,
    /// Audit records dropped because their queue was full.
    pub audit_records_dropped: IntCounter,
    /// Failed writes to the audit log.
    pub audit_write_failures: IntCounter,
    /// Automatic defragmentations that completed.
    pub auto_defrags: IntCounter,
    /// Automatic defragmentations that failed or were aborted.
    pub auto_defrag_failures: IntCounter,
    /// Estimated seconds until the database reaches its quota, or 0 if that is not imminent.
    pub quota_forecast: IntGauge,
    /// Compactions by `--auto-compact-on-nospace`.
    pub nospace_compactions: IntCounter,
    /// The share of its limit that the fullest prefix of each rule uses.
    pub prefix_limit_usage: GaugeVec,
    /// Writes that exceeded a limit, by rule.
    pub prefix_limit_exceeded: IntCounterVec,
    /// 1 while `--prefix-limits-file` cannot be reloaded.
    pub prefix_limits_invalid: IntGauge,
}

impl OwnMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let counter = |name: &str, help| factory.counter(&format!("stele_{name}"), help);
        Self {
            data_compared: factory.gauge(
                "stele_data_compared_timestamp_seconds",
                "The unix time when the scrubber last finished verifying the checksums of all records. \
                 Resets to 0 on start.",
            ),
            corrupt_records: factory.gauge(
                "stele_corrupt_records",
                "Records that fail their checksums and could not be repaired.",
            ),
            records_repaired: counter(
                "records_repaired_total",
                "Corrupt records that were replaced by an intact copy.",
            ),
            digest_mismatch_index: factory.gauge(
                "stele_digest_mismatch_index",
                "The last log index of the earliest recent span in which a peer's digest differs from this member's, \
                 or else an index at which their keys differ. 0 if all agree.",
            ),
            cluster_split: factory.gauge(
                "stele_cluster_split",
                "Whether this member reaches a second cluster with its cluster's ID. 1 if it does, 0 otherwise.",
            ),
            quarantined: factory.gauge(
                "stele_member_quarantined",
                "Whether this member votes but serves no data, because its data is corrupt or differs from the majority's. 1 is quarantined, 0 is not.",
            ),
            log_incomplete: factory.gauge(
                "stele_log_incomplete",
                "Whether this member abstains from elections until a leader has completed its log. 1 abstains, 0 votes.",
            ),
            log_stalled: factory.float_gauge(
                "stele_log_stalled_seconds",
                "Time for which entries have waited without any being committed and synced on this member. 0 if none wait.",
            ),
            recent_elections: factory.gauge(
                "stele_recent_elections",
                "Elections that this member has seen since the last 30 seconds without one.",
            ),
            recent_syncs: factory.gauge(
                "stele_recent_wal_syncs",
                "The latest syncs of the WAL: those of the shortest period that has ten, or else those of the last minute.",
            ),
            recent_slow_syncs: factory.gauge(
                "stele_recent_wal_slow_syncs",
                "Those of stele_recent_wal_syncs that took over 64 ms.",
            ),
            recent_sync_seconds: factory.float_gauge(
                "stele_recent_wal_sync_seconds",
                "Total duration of stele_recent_wal_syncs.",
            ),
            v2_writes_skipped: counter(
                "v2_writes_skipped_total",
                "Writes to the v2 store that old members have accepted and that this member does not store.",
            ),
            slow_lines_dropped: counter(
                "slow_request_log_lines_dropped_total",
                "Slow-request log lines dropped by the rate limit.",
            ),
            spans_dropped: counter(
                "tracing_spans_dropped_total",
                "Spans dropped because the collector did not accept them.",
            ),
            spans_sent: counter("tracing_spans_sent_total", "Spans sent to the collector."),
            audit_records: counter(
                "audit_records_total",
                "Audit records, including those that were dropped.",
            ),
            audit_records_dropped: counter(
                "audit_records_dropped_total",
                "Audit records dropped because the output was too slow or kept failing.",
            ),
            audit_write_failures: counter(
                "audit_write_failures_total",
                "Failed writes to the audit log. Each is retried.",
            ),
            auto_defrags: counter(
                "auto_defrag_total",
                "Automatic defragmentations that completed.",
            ),
            auto_defrag_failures: counter(
                "auto_defrag_failures_total",
                "Automatic defragmentations that failed or were aborted.",
            ),
            quota_forecast: factory.gauge(
                "stele_quota_reached_in_seconds",
                "Estimated time until the database reaches its quota at the present growth. \
                 0 unless that is less than two hours.",
            ),
            nospace_compactions: counter(
                "nospace_compactions_total",
                "Compactions that this member made as the leader to end a NOSPACE alarm.",
            ),
            prefix_limit_usage: factory.float_gauge_vec(
                "stele_prefix_limit_usage_ratio",
                "The share of its limit on keys or bytes that the fullest prefix of a rule uses.",
                RULE_LABELS,
            ),
            prefix_limit_exceeded: factory.counter_vec(
                "stele_prefix_limit_exceeded_total",
                "Writes that a rule has refused or reported.",
                RULE_LABELS,
            ),
            prefix_limits_invalid: factory.gauge(
                "stele_prefix_limits_file_invalid",
                "Whether --prefix-limits-file cannot be reloaded. 1 is invalid, 0 is valid or unset.",
            ),
        }
    }
}
