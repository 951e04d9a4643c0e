//! Apply metrics.

use std::time::Duration;

use api::Error;
use apply::{Op, Response};

use super::buckets::COMMIT;
use super::factory::MetricFactory;
use super::lazy::ByOperation;
use super::storage::LeaseMetrics;

/// `etcd_server_apply_duration_seconds`.
#[derive(Debug)]
pub struct ApplyMetrics(ByOperation);

impl ApplyMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let family = factory.histogram_vec(
            "etcd_server_apply_duration_seconds",
            "Time to apply one committed request to the state machine.",
            &["version", "op", "success"],
            COMMIT,
        );
        Self(ByOperation::new(family, Some("v3")))
    }
}

/// Returns etcd's metric label for a request.
pub fn op_name(op: &Op) -> &'static str {
    match op {
        Op::Range(_) => "Range",
        Op::Put(_) => "Put",
        Op::DeleteRange(_) => "DeleteRange",
        Op::Txn(_) => "Txn",
        Op::Compaction(_) => "Compaction",
        Op::LeaseGrant(_) => "LeaseGrant",
        Op::LeaseRevoke(_) => "LeaseRevoke",
        Op::LeaseCheckpoint(_) => "LeaseCheckpoint",
        Op::Alarm(_) => "Alarm",
        Op::ClusterVersionSet(_) => "ClusterVersionSet",
        Op::ClusterMemberAttrSet(_) => "ClusterMemberAttrSet",
        Op::DowngradeInfoSet(_) => "DowngradeInfoSet",
        Op::DowngradeVersionTest => "DowngradeVersionTest",
        Op::Auth(op) => op.name(),
        Op::Skipped { .. } => "Skipped",
    }
}

impl super::Metrics {
    /// Records an applied request; `op` comes from [`op_name`]. The store counts the key operations
    /// itself.
    pub fn applied(&self, op: &'static str, result: &Result<Response, Error>, took: Duration) {
        // A compaction of already compacted history does not count as a failure.
        let success = matches!(result, Ok(_) | Err(Error::Compacted));
        self.apply.0.observe(op, success, took.as_secs_f64());
        match result {
            Ok(Response::LeaseGrant(grant)) => self.lease.granted(grant.ttl),
            Ok(Response::LeaseRevoke(_)) => self.lease.revoked.inc(),
            // etcd counts reading the current revision for the response header as a range.
            Ok(Response::Compaction(_)) => self.mvcc.ranges.inc(),
            _ => {}
        }
    }
}

impl LeaseMetrics {
    fn granted(&self, ttl: i64) {
        self.granted.inc();
        self.ttl.observe(ttl as f64);
    }
}
