//! Metrics of continuous backups, with the prefix `stele_backup_`.

use prometheus::{Gauge, IntCounter, IntGauge};

use super::factory::MetricFactory;

/// `stele_backup_*`.
#[derive(Debug)]
pub struct BackupMetrics {
    /// 1 if the member has a backup URL.
    pub enabled: IntGauge,
    /// 1 while the member writes the backups.
    pub writer: IntGauge,
    /// Seconds since the newest moment that is known to be restorable.
    pub age: Gauge,
    /// The newest restorable revision.
    pub revision: IntGauge,
    /// Failed attempts.
    pub failures: IntCounter,
    /// Recorded gaps.
    pub gaps: IntCounter,
    /// Completed full copies.
    pub fulls: IntCounter,
    /// Bytes written to the store.
    pub uploaded_bytes: IntCounter,
    /// 1 while the backup is older than it may be.
    pub overdue: IntGauge,
    /// 1 while the member writes, and its last attempt or its last full copy has failed.
    pub failing: IntGauge,
    /// 1 while the member does not write, because that would drop encryption.
    pub unencrypted: IntGauge,
    /// 1 while a peer has other public keys.
    pub differing_keys: IntGauge,
    /// 1 if the retention is ignored, because it is shorter than the interval.
    pub short_retention: IntGauge,
}

impl BackupMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let gauge = |name: &str, help| factory.gauge(&format!("stele_backup_{name}"), help);
        let counter = |name: &str, help| factory.counter(&format!("stele_backup_{name}"), help);
        let problems = factory.gauge_vec(
            "stele_backup_problem",
            "Whether this member sees this problem with the backups. 1 if it does, 0 otherwise.",
            &["reason"],
        );
        let problem = |reason| problems.with_label_values(&[reason]);
        Self {
            overdue: problem("overdue"),
            failing: problem("failing"),
            unencrypted: problem("encryption"),
            differing_keys: problem("keys"),
            short_retention: problem("retention"),
            enabled: gauge("enabled", "Whether this member has a backup URL. 1 if it has, 0 otherwise."),
            writer: gauge("writer", "Whether this member writes the backups. 1 if it does, 0 otherwise."),
            age: factory.float_gauge(
                "stele_backup_age_seconds",
                "Seconds since the newest moment that is known to be restorable, or infinity if the member knows of none.",
            ),
            revision: gauge("revision", "The newest revision that is known to be restorable."),
            failures: counter("failures_total", "Failed attempts of this member to write a backup."),
            gaps: counter(
                "gaps_total",
                "Gaps that this member has recorded, because changes were lost before they could be uploaded.",
            ),
            fulls: counter("full_copies_total", "Full copies that this member has written."),
            uploaded_bytes: counter("uploaded_bytes_total", "Bytes that this member has written to the backup store."),
        }
    }
}
