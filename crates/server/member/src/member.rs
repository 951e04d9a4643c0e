//! Member state shared by all threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use api::etcdserverpb::ResponseHeader;
use apply::{AlarmView, Op, Response};
use lease::Lessor;
use member_api::Caller;
use membership::{Membership, Version};
use metrics::Metrics;
use primitives::{MutexGuard, RwLock, RwLockReadGuard};

use crate::Event;
use crate::compat::{self, gate};
use crate::corruption::{Condition, Corruption, records};
use crate::extension::{Extension, Extensions};
use crate::files::Files;
use crate::leadership::Leadership;
use crate::leases::Leases;
use crate::local_data::LocalData;
use crate::peer_api::PeerService;
use crate::propose::proposer::Proposer;
use crate::propose::read_rounds::ReadRounds;
use crate::rpc::inspect::Inspections;
use crate::serving::Serving;
use crate::space::Space;
use crate::tasks::background::Signals;
use crate::{DiskReadPool, Intervals, LargeRangePool, Limits, Network, PendingReads, Runtime};

/// A cluster member, as used by its frontends.
pub struct Member {
    /// This member's ID.
    pub id: u64,
    /// The cluster's ID.
    pub cluster_id: u64,
    /// Limits on client requests.
    pub limits: Limits,
    /// The release that this member reports.
    pub(crate) release: Version,
    pub(crate) intervals: Intervals,

    // The log.
    pub(crate) node: consensus::Node,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Arc<PendingReads>,
    pub(crate) read_rounds: Arc<ReadRounds>,
    pub(crate) leadership: Leadership,

    // The replicated state, which only the applier writes.
    pub(crate) applied: AtomicU64,
    pub(crate) store: Arc<mvcc::Store>,
    pub(crate) maintenance: mvcc::Maintenance,
    pub(crate) backend: Arc<backend::Backend>,
    pub(crate) hub: Arc<watch::Hub>,
    pub(crate) leases: Leases,
    pub(crate) membership: Arc<RwLock<Membership>>,
    pub(crate) alarms: Arc<AlarmView>,
    pub(crate) auth: Arc<auth::AuthView>,

    // The local state.
    pub(crate) serving: Arc<Serving>,
    pub(crate) local_data: LocalData,
    pub(crate) corruption: Corruption,
    pub(crate) space: Arc<Space>,
    pub(crate) pools: Pools,
    pub(crate) signals: Arc<Signals>,
    /// The origin of [`Member::now`].
    pub(crate) epoch: Instant,

    // The surroundings.
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) files: Files,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) events: Sender<Event>,
    pub(crate) extensions: Arc<Extensions>,
}

/// The threads for requests that would hold up a frontend.
pub(crate) struct Pools {
    pub disk_reads: DiskReadPool,
    pub large_ranges: LargeRangePool,
    /// A paginated list or a RangeStream is many reads, and must not wait for a scan before each.
    pub large_pages: LargeRangePool,
    pub passwords: auth::PasswordPool,
    pub inspections: Inspections,
}

impl Member {
    /// Returns the time since the member started, which is the clock for leases.
    pub(crate) fn now(&self) -> Duration {
        self.runtime.since(self.epoch)
    }

    /// Returns the database.
    pub fn backend(&self) -> &Arc<backend::Backend> {
        &self.backend
    }

    /// Returns the key-value store.
    pub fn store(&self) -> &Arc<mvcc::Store> {
        &self.store
    }

    /// Returns the Raft node.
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

    /// Sends an event to the thread that supervises the server.
    pub(crate) fn notify(&self, event: Event) {
        // Without a receiver the process is exiting already.
        let _ = self.events.send(event);
    }

    /// Rejects a client's request for data while the member is quarantined. The member's own requests pass: liveness probes
    /// must not restart it, and a quarantined leader still has to expire leases.
    pub(crate) fn check_quarantine(&self, caller: &Caller) -> Result<(), api::Error> {
        if self.serving.is_quarantined() && !matches!(caller, Caller::Root) {
            return Err(crate::serving::quarantine_error());
        }
        Ok(())
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.store(index, Ordering::Release);
    }

    /// Returns whether the member is shutting down.
    pub fn is_stopping(&self) -> bool {
        self.serving.is_stopping.load(Ordering::Acquire)
    }

    /// Locks the lessor.
    pub fn lessor(&self) -> MutexGuard<'_, Lessor> {
        self.leases.lessor()
    }

    /// Returns the view of tokens and permissions, for reloading the token keys.
    pub fn auth_view(&self) -> &Arc<auth::AuthView> {
        &self.auth
    }

    /// Returns the membership as of the last applied entry.
    pub fn membership(&self) -> RwLockReadGuard<'_, Membership> {
        self.membership.read()
    }

    /// Returns whether this is the only member of the cluster, learners included.
    pub(crate) fn is_single_member(&self) -> bool {
        self.membership()
            .members()
            .map(|member| member.id)
            .eq([self.id])
    }

    /// Returns the condition of this member's data.
    pub fn condition(&self) -> Condition {
        self.corruption.condition()
    }

    /// Returns whether [`member_api::Requirement::Overview`] needs no login.
    pub fn has_open_overview(&self) -> bool {
        compat::has_open_overview(self.release)
    }

    /// Returns the handler for peer requests other than Raft messages.
    pub fn peer_api(self: &Arc<Self>) -> Arc<dyn peer_transport::PeerApi> {
        Arc::new(PeerService(Arc::clone(self)))
    }

    /// Fills in a response header, keeping the revision if the operation has set one.
    pub(crate) fn fill_header(&self, header: &mut Option<ResponseHeader>) {
        let header = header.get_or_insert_default();
        header.cluster_id = self.cluster_id;
        header.member_id = self.id;
        header.raft_term = self.node.term();
        if header.revision == 0 {
            header.revision = self.store.current_revision();
        }
    }

    /// Counts and logs a read that timed out waiting for its read index.
    pub(crate) fn record_slow_read(&self) {
        self.metrics.server.slow_read_indexes.inc();
        tracing::warn!(
            timeout = %go_compat::GoDuration(self.limits.request_timeout),
            "timed out waiting for read index response (local node might have slow network)"
        );
    }

    /// Proposes a request on the member's own behalf and waits until it is applied locally.
    pub(crate) async fn propose(&self, op: Op) -> Result<Response, api::Error> {
        self.wait_until_can_propose(&op).await?;
        self.proposer.propose(None, op, None).await
    }

    /// Proposes a request on behalf of `caller` and waits until it is applied locally.
    pub(crate) async fn propose_for(
        &self,
        caller: &Caller,
        op: Op,
    ) -> Result<Response, api::Error> {
        self.wait_until_can_propose(&op).await?;
        self.check_quarantine(caller)?;
        if let Some(guard) = self
            .extensions
            .guard()
            .filter(|guard| guard.may_refuse(&op))
        {
            // A refusal reveals the result of a compare, so the permissions come first.
            let op = &op;
            let check = || gate::check_before_proposing(self, caller, op);
            let judge = move |_| async move { Ok(guard.judge(op).await) };
            Box::pin(self.read_permitted(check, judge)).await??;
        }
        let info = self.identify_proposer(caller, &op).await?;
        self.proposer.propose(info, op, None).await
    }

    /// Proposes a decision that this member took as the leader of `term`, and waits until it is
    /// applied locally. Fails with `NotLeader` or `TooManyRequests` if it cannot be appended at once.
    pub(crate) async fn propose_as_leader(
        &self,
        term: u64,
        op: Op,
    ) -> Result<Response, api::Error> {
        self.check_can_propose(&op)?;
        let info = match op {
            // The attached keys may belong to any user.
            Op::LeaseRevoke(_) => self.identify_proposer(&Caller::Root, &op).await?,
            _ => None,
        };
        self.proposer.propose(info, op, Some(term)).await
    }

    async fn identify_proposer(
        &self,
        caller: &Caller,
        op: &Op,
    ) -> Result<Option<auth::AuthInfo>, api::Error> {
        if self.proposer.baseline.needs_checks() {
            Box::pin(gate::check_before_proposing(self, caller, op)).await
        } else {
            self.identify(caller).await
        }
    }

    /// Delays a proposal while too many entries wait to be applied.
    async fn wait_until_can_propose(&self, op: &Op) -> Result<(), api::Error> {
        let check = || self.check_can_propose(op);
        match check() {
            Err(api::Error::TooManyRequests) => {}
            result => return result,
        }
        let bytes = match op {
            Op::Put(put) => prost::Message::encoded_len(put),
            Op::DeleteRange(delete) => prost::Message::encoded_len(delete),
            Op::Txn(txn) => prost::Message::encoded_len(txn),
            _ => 0,
        };
        Box::pin(crate::propose::overload::retry(
            &*self.runtime,
            bytes,
            check,
        ))
        .await
    }

    fn check_can_propose(&self, op: &Op) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        self.proposer.check_backlog(op, self.applied())
    }

    /// Waits until everything that was committed when the call began is applied locally.
    pub(crate) async fn linearizable(&self) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        // A sole voter is its own quorum, so its commit index is the read index.
        if let Some(index) = self.node.read_index_now() {
            return match self.reads.wait_applied(index, || self.applied()) {
                None => Ok(()),
                Some(wait) => wait.await,
            };
        }
        if !self.proposer.baseline.has_read_index() {
            return Box::pin(gate::read_through_log(self)).await;
        }
        let wait = self.reads.join();
        wait.submit_later(&self.read_rounds);
        wait.await
    }

    /// Waits, for at most `limit`, until the current commit index is applied locally.
    pub(crate) async fn wait_applied_committed(&self, limit: Duration) -> Result<(), api::Error> {
        let index = self.node.status().committed;
        self.wait_applied_for(index, limit).await
    }

    /// Waits, for at most `limit`, until `index` is applied locally.
    pub(crate) async fn wait_applied_for(
        &self,
        index: u64,
        limit: Duration,
    ) -> Result<(), api::Error> {
        match self.reads.wait_applied(index, || self.applied()) {
            None => Ok(()),
            Some(wait) => self
                .runtime
                .timeout(limit, wait)
                .await
                .unwrap_or(Err(api::Error::TimeoutWaitAppliedIndex)),
        }
    }

    /// Marks the member as stopping and fails all pending proposals and reads.
    pub(crate) fn begin_stop(&self) {
        self.serving.is_stopping.store(true, Ordering::Release);
        self.extensions.notify(Extension::stopping);
        self.fail_requests();
    }

    /// Fails the requests of a removed member, which would delay its exit until they time out.
    pub fn fail_requests_after_removal(self: &Arc<Self>) {
        self.spawn(|member| async move {
            // A peer's rejection can overtake the commit of the removal, whose client awaits a response.
            member.runtime.sleep(member.intervals.leave / 4).await;
            let _ = member
                .wait_applied_committed(member.limits.request_timeout)
                .await;
            member.fail_requests();
        });
    }

    fn fail_requests(&self) {
        self.proposer.pending.fail_all(&api::Error::Stopped);
        self.reads.fail_all(&api::Error::Stopped);
        self.leases.wake_renewals();
        self.proposer.availability_changed.notify_waiters();
    }

    /// Stops Raft, the background tasks and the watchers. Appended entries are made durable.
    pub fn stop(&self) {
        self.begin_stop();
        self.signals.stop.notify_one();
        self.hub.shutdown();
        self.node.stop();
        self.leadership.end();
    }

    /// Closes the database after [`Member::stop`], once the apply thread has finished. Blocks.
    pub fn close(&self) -> Result<(), backend::Error> {
        if self.store.corruption().exists() {
            // The repair task may not have persisted the latest finding.
            records::review(self);
        }
        self.backend.close()
    }

    pub(crate) fn raise_no_space_alarm(&self) {
        use api::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
        let mine = |alarm: &api::etcdserverpb::AlarmMember| {
            alarm.member_id == self.id && alarm.alarm == AlarmType::Nospace as i32
        };
        // Otherwise every rejected request would write another entry to a full disk.
        if self.alarms.no_space() && self.alarms.list().iter().any(mine) {
            return;
        }
        self.proposer.propose_internal(Op::Alarm(AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.id,
            alarm: AlarmType::Nospace as i32,
        }));
    }
}
