//! Member state shared by all threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use api::etcdserverpb::ResponseHeader;
use apply::{AlarmView, Op, Response};
use member_api::Caller;
use membership::{Membership, Version};
use metrics::Metrics;
use primitives::{RwLock, RwLockReadGuard};

use crate::Event;
use crate::compat::{self, gate};
use crate::corruption::{Condition, Corruption, records};
use crate::extension::{Extension, Extensions};
use crate::files::Files;
use crate::leadership::Leadership;
use crate::leases::Leases;
use crate::log::{Log, Read};
use crate::peer_api::PeerService;
use crate::propose::refused::RefusedWrites;
use crate::rpc::inspect::Inspections;
use crate::serving::Serving;
use crate::space::Space;
use crate::tasks::background::Signals;
use crate::{DiskReadPool, Intervals, LargeRangePool, Limits, Network, Runtime};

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
    pub(crate) log: Arc<Log>,
    pub(crate) leadership: Leadership,
    pub(crate) refused_writes: RefusedWrites,

    // The replicated state, which only the applier writes.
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
            return Err(self.corruption.quarantine_error());
        }
        Ok(())
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.log.applied()
    }

    /// Returns whether the member is shutting down.
    pub fn is_stopping(&self) -> bool {
        self.serving.is_stopping.load(Ordering::Acquire)
    }

    /// Returns the number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.count()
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

    /// Fills in a response header, keeping the revision and the term if the operation has set them.
    pub(crate) fn fill_header(&self, header: &mut Option<ResponseHeader>) {
        let header = header.get_or_insert_default();
        header.cluster_id = self.cluster_id;
        header.member_id = self.id;
        if header.raft_term == 0 {
            header.raft_term = self.log.applied_term();
        }
        if header.revision == 0 {
            header.revision = self.store.current_revision();
        }
    }

    /// Proposes a request on the member's own behalf and waits until it is applied locally.
    pub(crate) async fn propose(&self, op: Op) -> Result<Response, api::Error> {
        self.log.wait_until_can_propose(&op).await?;
        self.log.propose(None, op, None).await
    }

    /// Proposes a request on behalf of `caller` and waits until it is applied locally.
    pub(crate) async fn propose_for(
        &self,
        caller: &Caller,
        op: Op,
    ) -> Result<Response, api::Error> {
        self.log.wait_until_can_propose(&op).await?;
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
        match self.log.propose(info, op, None).await {
            Err(api::Error::NoSpace) => Err(Box::pin(self.no_space_error()).await),
            outcome => outcome,
        }
    }

    /// Proposes a decision that this member took as the leader of `term`, and waits until it is
    /// applied locally. Fails with `NotLeader` or `TooManyRequests` if it cannot be appended at once.
    pub(crate) async fn propose_as_leader(
        &self,
        term: u64,
        op: Op,
    ) -> Result<Response, api::Error> {
        self.log.check_can_propose(&op)?;
        let info = match op {
            // The attached keys may belong to any user.
            Op::LeaseRevoke(_) => self.identify_proposer(&Caller::Root, &op).await?,
            _ => None,
        };
        self.log.propose(info, op, Some(term)).await
    }

    async fn identify_proposer(
        &self,
        caller: &Caller,
        op: &Op,
    ) -> Result<Option<auth::AuthInfo>, api::Error> {
        if self.log.baseline().needs_checks() {
            Box::pin(gate::check_before_proposing(self, caller, op)).await
        } else {
            self.identify(caller).await
        }
    }

    /// Waits until everything that was committed when the call began is applied locally.
    pub(crate) async fn linearizable(&self) -> Result<(), api::Error> {
        match self.log.begin_read()? {
            Read::Current => Ok(()),
            Read::After(wait) => wait.await,
            Read::NeedsProposal => Box::pin(gate::read_through_log(self)).await,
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
                .log
                .wait_applied_committed(member.limits.request_timeout)
                .await;
            member.fail_requests();
        });
    }

    fn fail_requests(&self) {
        self.log.fail_requests();
        self.leases.wake_renewals();
        self.log.notify_availability();
    }

    /// Stops Raft, the background tasks and the watchers. Appended entries are made durable.
    pub fn stop(&self) {
        self.begin_stop();
        self.signals.stop.notify_one();
        self.hub.shutdown();
        self.log.stop();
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
}
