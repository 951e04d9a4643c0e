//! Member status, for frontends and metrics.

use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use member_api::{Entrant, Gauges, MemberProgress, RaftStatus, ShutdownNotice, State, Versions};

use crate::Member;
use crate::tasks::versions::storage_version_of;

impl State for Member {
    fn header(&self) -> pb::ResponseHeader {
        // The revision must be at least as new as the term.
        let raft_term = self.log.applied_term();
        pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.id,
            revision: self.store.current_revision(),
            raft_term,
        }
    }

    fn has_leader(&self) -> bool {
        self.log.leader() != 0
    }

    fn has_or_expects_leader(&self) -> bool {
        self.log.has_or_expects_leader()
    }

    fn reaches_leader(&self) -> bool {
        if self.is_leader() {
            return true;
        }
        self.log.has_route() && self.network.active_since(self.log.leader()).is_some()
    }

    fn is_leader(&self) -> bool {
        self.log.leader() == self.id
    }

    fn is_stuck(&self) -> bool {
        self.limits.fast_failover && self.log.is_stuck()
    }

    fn is_commit_stalled(&self) -> bool {
        let committed = self.log.committed();
        let since = self.leadership.commit_stalled_since(committed);
        since.is_some_and(|since| self.runtime.since(since) >= self.limits.request_timeout)
    }

    fn can_serve(&self) -> bool {
        self.log.has_route() && !self.is_stuck()
    }

    fn hold_or_refuse(&self, entrant: Entrant) -> impl Future<Output = Result<(), Error>> + Send {
        self.hold_entrant(entrant)
    }

    fn is_rebuilding(&self) -> bool {
        !self.auth.generation().is_settled()
    }

    fn is_learner(&self) -> bool {
        self.membership()
            .local()
            .is_some_and(|member| member.is_learner)
    }

    /// Checks the quota before any other validation, as etcd does. Raises the NOSPACE alarm if it
    /// is exceeded.
    async fn check_quota(&self, cost: u64) -> Result<(), Error> {
        if !self.store.admits(&self.backend, cost) {
            // The proposal ends with this request. If it fails, the next refused write has its own.
            let _ = Box::pin(self.raise_no_space_alarm()).await;
            return Err(Error::NoSpace);
        }
        // During the alarm, the request fails anyway, and gets the error that etcd would give it. That
        // must not raise this member's alarm again, because a disarm ends the alarms one at a time.
        let is_full = |quota| !mvcc::quota::can_append(quota, self.backend.size(), cost);
        if self.alarms.no_space() && self.backend.quota().is_some_and(is_full) {
            return Err(Error::NoSpace);
        }
        Ok(())
    }

    fn versions(&self) -> Versions {
        let cluster = self.membership().version().map(|v| v.to_string());
        Versions {
            server: self.release.to_string(),
            cluster: cluster.unwrap_or_default(),
            storage: storage_version_of(&self.backend.durable()),
        }
    }

    fn raft_status(&self) -> RaftStatus {
        let status = self.log.status();
        RaftStatus {
            id: self.id,
            term: status.term,
            vote: status.vote,
            commit: status.committed,
            applied: self.applied(),
            leader: status.leader,
        }
    }

    fn raft_progress(&self) -> Vec<MemberProgress> {
        if !self.is_leader() {
            return Vec::new();
        }
        // A stopped node has no progress.
        let progress = self.log.progress().unwrap_or_default();
        let members = progress.into_iter().map(|member| MemberProgress {
            id: member.id,
            matched: member.matched,
            next: member.next,
            active: member.active,
        });
        members.collect()
    }

    fn gauges(&self) -> Gauges {
        let store = self.store.stats();
        let watch = self.hub.stats();
        // Read first, so that it never exceeds the commit index.
        let applied = self.applied();
        Gauges {
            leader_changes: self.leadership.changes(),
            committed: self.log.status().committable,
            applied,
            proposals_pending: self.log.count_pending() as u64,
            quota_bytes: self.space.quota.bytes(),
            db_size: self.backend.size(),
            db_size_in_use: self.backend.size_in_use(),
            cached_bytes: store.cached_bytes as u64,
            auth_revision: self.auth.permissions().revision(),
            open_reads: self.backend.open_read_txs(),
            current_revision: store.revision,
            compact_revision: store.compacted,
            keys: store.keys as u64,
            watch_streams: watch.streams,
            watchers: watch.watchers,
            slow_watchers: watch.unsynced,
            pending_events: 0,
        }
    }

    fn member_ids(&self) -> Vec<u64> {
        let membership = self.membership();
        membership.members().map(|member| member.id).collect()
    }

    fn peer_shutdown_notices(&self) -> Vec<ShutdownNotice> {
        let extensions = self.extensions.iter();
        extensions
            .flat_map(|extension| extension.shutdown_notices())
            .collect()
    }

    fn corruption(&self) -> Option<String> {
        // Failing readiness takes the member out of service, which is more than a report.
        let errors = self.corruption.errors();
        (!errors.is_empty() && !self.limits.report_only).then(|| errors.join("; "))
    }

    fn is_quarantined(&self) -> bool {
        self.serving.is_quarantined()
    }

    async fn quarantined(&self) -> Error {
        self.serving.quarantined().await;
        self.corruption.quarantine_error()
    }

    fn serving(&self) -> tokio::sync::watch::Receiver<bool> {
        self.serving.subscribe()
    }

    fn watch_hub(&self) -> &Arc<watch::Hub> {
        &self.hub
    }
}
