//! What etcd does not tell, under a prefix of its own: `stele_`.

use prometheus::{IntCounter, IntGauge};

use super::maker::Maker;

/// `stele_*`.
#[derive(Debug)]
pub struct OwnMetrics {
    /// When all records had last been compared with their checksums, in seconds since 1970.
    pub data_compared: IntGauge,
    /// Records that fail their checksums and could not be repaired.
    pub corrupt_records: IntGauge,
    /// Corrupt records that were replaced by an intact copy.
    pub records_repaired: IntCounter,
    /// Last entry of the earliest span on whose digest members disagree, or 0.
    pub digest_mismatch_index: IntGauge,
    /// 1 while the member serves no data.
    pub quarantined: IntGauge,
    /// 1 while the member does not vote because its log is incomplete.
    pub log_incomplete: IntGauge,
    /// Lines about slow requests that were left out because there were too many.
    pub slow_lines_dropped: IntCounter,
    /// Spans that were given up because the collector did not take them.
    pub spans_dropped: IntCounter,
    /// Spans the collector took.
    pub spans_sent: IntCounter,
}

impl OwnMetrics {
    pub(super) fn new(maker: &Maker<'_>) -> Self {
        let counter = |name: &str, help| maker.counter(&format!("stele_{name}"), help);
        Self {
            data_compared: maker.gauge(
                "stele_data_compared_timestamp_seconds",
                "The unix time when the last comparison of all records with their checksums was complete. \
                 Resets to 0 on start.",
            ),
            corrupt_records: maker.gauge(
                "stele_corrupt_records",
                "Records that fail their checksums and could not be repaired.",
            ),
            records_repaired: counter(
                "records_repaired_total",
                "Corrupt records that were replaced by an intact copy.",
            ),
            digest_mismatch_index: maker.gauge(
                "stele_digest_mismatch_index",
                "The last log index of the earliest recent span in which a member changed other data than this one. \
                 0 if all agree.",
            ),
            quarantined: maker.gauge(
                "stele_member_quarantined",
                "Whether this member votes but serves no data, because its data is corrupt. 1 is quarantined, 0 is not.",
            ),
            log_incomplete: maker.gauge(
                "stele_log_incomplete",
                "Whether this member abstains from elections until a leader has completed its log. 1 abstains, 0 votes.",
            ),
            slow_lines_dropped: counter(
                "slow_request_log_lines_dropped_total",
                "Log lines about slow requests that were left out because there were too many.",
            ),
            spans_dropped: counter(
                "tracing_spans_dropped_total",
                "Spans that were given up because the collector did not take them.",
            ),
            spans_sent: counter("tracing_spans_sent_total", "Spans that the collector took."),
        }
    }
}
