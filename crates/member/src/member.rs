//! What all threads of a member share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use api::etcdserverpb::ResponseHeader;
use apply::{AlarmView, Digests, Op, Quota, Response};
use bootstrap::DataDir;
use cluster::Membership;
use lease::Lessor;
use metrics::Metrics;
use process::Event;
use service::Caller;

use super::background::Signals;
use super::integrity::Integrity;
use super::leadership::Leadership;
use super::proposer::Proposer;
use super::serving::Serving;
use super::{Bulk, Intervals, Limits, Network, Reads, Runtime};

/// One member as its frontends see it.
pub struct Member {
    /// This member's id.
    pub id: u64,
    /// The cluster's id.
    pub cluster_id: u64,
    /// What clients may ask.
    pub limits: Limits,
    pub(crate) intervals: Intervals,
    pub(crate) proposer: Proposer,
    pub(crate) node: consensus::Node,
    pub(crate) store: Arc<mvcc::Store>,
    pub(crate) backend: Arc<backend::Backend>,
    pub(crate) lessor: Arc<Mutex<Lessor>>,
    pub(crate) membership: Arc<RwLock<Membership>>,
    pub(crate) alarms: Arc<AlarmView>,
    pub(crate) digests: Arc<Digests>,
    pub(crate) integrity: Integrity,
    pub(crate) dirs: DataDir,
    pub(crate) quota: Quota,
    pub(crate) hub: Arc<watch::Hub>,
    pub(crate) bulk: Bulk,
    pub(crate) auth: Arc<auth::AuthView>,
    pub(crate) passwords: auth::PasswordPool,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) fs: Arc<dyn disk::Fs>,
    pub(crate) events: Sender<Event>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) reads: Reads,
    pub(crate) metrics: Arc<Metrics>,
    pub(super) epoch: Instant,
    pub(super) applied: AtomicU64,
    pub(super) stopping: AtomicBool,
    /// What clients are told that ask whether the server serves.
    pub(super) serving: Arc<Serving>,
    pub(super) leader_changes: AtomicU64,
    pub(super) leadership: Leadership,
}

impl Member {
    /// Time since the member started; leases count in it.
    pub(crate) fn now(&self) -> Duration {
        self.runtime.since(self.epoch)
    }

    /// The key-value store.
    pub fn store(&self) -> &Arc<mvcc::Store> {
        &self.store
    }

    /// The raft node.
    pub fn node(&self) -> &consensus::Node {
        &self.node
    }

    /// Spawns a background task.
    pub(crate) fn spawn<F>(self: &Arc<Self>, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.runtime.spawn(Box::pin(task(Arc::clone(self))));
    }

    /// Sends an event to the process's main thread.
    pub(crate) fn notify(&self, event: Event) {
        // Without a receiver the process is exiting already.
        let _ = self.events.send(event);
    }

    /// Rejects a client's request for data while the member is quarantined. The member's own requests pass: liveness probes
    /// must not restart it, and a quarantined leader still has to expire leases.
    pub(crate) fn check_quarantine(&self, caller: &Caller) -> Result<(), api::Error> {
        if self.serving.is_quarantined() && !matches!(caller, Caller::Root) {
            return Err(super::serving::quarantine_error());
        }
        Ok(())
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.store(index, Ordering::Release);
    }

    /// A leader was found (or lost, with id 0).
    pub(crate) fn note_leader(&self, leader: u64) {
        if leader != 0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How often a leader was found since the start.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Whether the member is on its way out.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// The leases.
    pub fn lessor(&self) -> MutexGuard<'_, Lessor> {
        self.lessor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What uses tokens and permissions, for whoever brings new keys.
    pub fn auth_view(&self) -> &Arc<auth::AuthView> {
        &self.auth
    }

    /// The members of the cluster as of the last applied entry.
    pub fn membership(&self) -> RwLockReadGuard<'_, Membership> {
        self.membership
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes a header whose revision an operation filled.
    pub(crate) fn fill(&self, header: &mut Option<ResponseHeader>) {
        let header = header.get_or_insert_default();
        header.cluster_id = self.cluster_id;
        header.member_id = self.id;
        header.raft_term = self.node.term();
        if header.revision == 0 {
            header.revision = self.store.current_revision();
        }
    }

    /// A read waited for its index longer than any request may take.
    pub(crate) fn note_slow_read(&self) {
        self.metrics.server.slow_read_indexes.inc();
        tracing::warn!(
            timeout = %gotext::GoDuration(self.limits.request_timeout),
            "timed out waiting for read index response (local node might have slow network)"
        );
    }

    /// Proposes a request on the member's own behalf and waits until it is applied here.
    pub(crate) async fn propose(&self, op: Op) -> Result<Response, api::Error> {
        self.may_propose(&op)?;
        self.proposer.propose(None, op).await
    }

    /// Proposes a request of somebody, whose name goes with it, and waits until it is applied here.
    pub(crate) async fn propose_for(
        &self,
        caller: &Caller,
        op: Op,
    ) -> Result<Response, api::Error> {
        self.may_propose(&op)?;
        self.check_quarantine(caller)?;
        let info = self.identify(caller).await?;
        self.proposer.propose(info, op).await
    }

    fn may_propose(&self, op: &Op) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        self.proposer.admit(op, self.applied())
    }

    /// Waits until everything that was committed when the call began is applied here.
    pub(crate) async fn linearizable(&self) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        // A sole voter is the quorum: what it committed is the read index.
        if let Some(index) = self.node.read_index_now() {
            return match self.reads.wait_applied(index, || self.applied()) {
                None => Ok(()),
                Some(wait) => wait.await,
            };
        }
        let (wait, start) = self.reads.join(self.runtime.now());
        self.start_read_round(start);
        wait.await
    }

    pub(crate) fn start_read_round(&self, mut start: Option<u64>) {
        while let Some(number) = start {
            start = match self.node.read_index(&[number]) {
                Ok(()) => None,
                Err(consensus::Stopped) => {
                    self.reads
                        .round_failed(Some(number), &api::Error::Stopped, self.runtime.now())
                }
            };
        }
    }

    /// Waits until what is committed now is applied here, at most for `limit`.
    pub(crate) async fn wait_applied_committed(&self, limit: Duration) -> Result<(), api::Error> {
        let index = self.node.status().committed;
        match self.reads.wait_applied(index, || self.applied()) {
            None => Ok(()),
            Some(wait) => self
                .runtime
                .timeout(limit, wait)
                .await
                .unwrap_or(Err(api::Error::TimeoutWaitAppliedIndex)),
        }
    }

    /// Ends all waits: nothing will be applied any more.
    pub(crate) fn begin_stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.proposer.pending.fail_all(&api::Error::Stopped);
        self.reads.fail_all(&api::Error::Stopped);
    }

    /// Stops raft, the background tasks and the watchers. What was appended becomes durable.
    pub fn stop(&self) {
        self.begin_stop();
        self.signals.stop.notify_one();
        self.hub.shutdown();
        self.node.stop();
    }

    /// Closes the database after [`Member::stop`], once the apply thread has finished. Blocks.
    pub fn close(&self) -> Result<(), backend::Error> {
        if self.store.has_corrupt_records() {
            // The repair task may not have persisted the latest finding.
            self.review_now();
        }
        self.backend.close()
    }

    pub(crate) fn wish_no_space_alarm(&self) {
        use api::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
        let mine = |alarm: &api::etcdserverpb::AlarmMember| {
            alarm.member_id == self.id && alarm.alarm == AlarmType::Nospace as i32
        };
        // Every refused request would write another entry into a disk that is full.
        if self.alarms.no_space() && self.alarms.list().iter().any(mine) {
            return;
        }
        self.proposer.wish(Op::Alarm(AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.id,
            alarm: AlarmType::Nospace as i32,
        }));
    }
}
