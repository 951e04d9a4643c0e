//! `/health`: a single verdict for load balancers.

use std::sync::atomic::Ordering;

use api::Error;
use api::etcdserverpb as pb;
use http::StatusCode;
use member_api::{Caller, Frontend};

use super::reply::{self, Reply};
use super::{Endpoints, query};

impl<F: Frontend> Endpoints<F> {
    pub(super) async fn health(&self, query: Option<&str>) -> Reply {
        let serializable = query::first(query, "serializable").as_deref() == Some("true");
        let reason = self
            .failure_reason(&query::values(query, "exclude"), serializable)
            .await;
        let healthy = reason.is_empty();
        let body = format!("{{\"health\":\"{healthy}\",\"reason\":\"{reason}\"}}");
        if healthy {
            self.metrics.server.health_success.inc();
            return reply::text(body);
        }
        self.metrics.server.health_failures.inc();
        tracing::warn!(output = body, "status-code" = 503, "/health error");
        reply::error(StatusCode::SERVICE_UNAVAILABLE, &body)
    }

    /// Returns why the member is unhealthy, or an empty string if it is healthy.
    async fn failure_reason(&self, excluded: &[String], serializable: bool) -> String {
        for alarm in self.member.alarms() {
            let name = match alarm.alarm {
                1 => "NOSPACE",
                2 => "CORRUPT",
                _ => "UNKNOWN",
            };
            if !excluded.iter().any(|excluded| excluded == name) {
                tracing::warn!(alarm = name, "serving /health false due to an alarm");
                return format!("ALARM {name}");
            }
        }
        // Liveness probes use the serializable form. They must not restart a member whose vote the cluster needs.
        if !serializable && self.member.is_quarantined() {
            tracing::warn!("serving /health false; the member is quarantined");
            return "QUARANTINED".to_owned();
        }
        if !serializable && !self.member.has_or_expects_leader() {
            tracing::warn!("serving /health false; no leader");
            return "RAFT NO LEADER".to_owned();
        }
        match tokio::time::timeout(self.request_timeout, self.read(serializable)).await {
            Ok(Ok(())) => String::new(),
            Ok(Err(error)) => range_error(&error),
            Err(_) => range_error(&Error::DeadlineExceeded),
        }
    }

    /// Performs a minimal read.
    pub(super) async fn read(&self, serializable: bool) -> Result<(), Error> {
        // A liveness probe must not get the member killed while it installs a large snapshot.
        if serializable && self.member.is_rebuilding() {
            return Ok(());
        }
        if !serializable && self.is_starting.load(Ordering::Acquire) {
            let reason = "the member does not serve clients yet";
            return Err(Error::other(api::Code::Unavailable, reason));
        }
        // Unlike in etcd, a read waits for no disk, so it succeeds even while those of a quorum hang.
        if !serializable && self.member.is_commit_stalled() {
            return Err(Error::Timeout);
        }
        let request = pb::RangeRequest {
            key: vec![0].into(),
            limit: 1,
            keys_only: true,
            serializable,
            ..Default::default()
        };
        let read = || self.member.range(&Caller::Root, request.clone());
        match read().await {
            // An election would otherwise fail the probes of all members at once.
            Err(Error::LeaderChanged) => read().await.map(drop),
            result => result.map(drop),
        }
    }
}

fn range_error(error: &Error) -> String {
    tracing::warn!(%error, "serving /health false; Range fails");
    format!("RANGE ERROR:{error}")
}
