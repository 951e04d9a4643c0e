//! The applier: feeds committed entries to the state machine in log order and completes the waiting
//! requests. The `scheduling` module decides which thread runs it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Entry, Snapshot};
use apply::{
    Applied, ApplyHost, ConfChangeOutcome, Effect, Fatal, Op, Request, Response, StateMachine,
};
use backend::Position;
use bootstrap::StartError;
use bytes::Bytes;
use consensus::ApplyBatch;
use metrics::{op_name, slowlog};
use mvcc::quota::Pace;
use threads::InlinePhase;
use threads::roles::Role;
use wal::snap::Snapshotter;

use crate::Event;
use crate::applying::pause::Pause;
use crate::compat::{self, V2Requests};
use crate::corruption::markers;
use crate::extension::Extension;
use crate::log::{ApplyTiming, Completion, Waiter};
use crate::propose::orphans;
use crate::propose::overwritten::Tracker;
use crate::snapshot::save::Snapshots;
use crate::{Member, WakeBatch, snapshot::send as snapshot_sender};

/// Waiters are woken after this many entries even in the middle of a batch, so that a long batch
/// does not delay its first responses.
const ENTRIES_PER_WAKE: usize = 64;

/// Whether to apply the following entries. `Break` means that the member is stopping.
pub(crate) type ApplyFlow = ControlFlow<()>;

/// Observes the state machine's progress on the applying thread. The simulator checks its
/// invariants here.
pub trait ApplyObserver: Send + Sync {
    /// Called after an entry was applied, or skipped because the database already contains it.
    fn applied(&self, member: &Member, entry: &Entry);
    /// Called after the database was replaced by one from the leader.
    fn restored(&self, member: &Member);
}

/// Applies the entries that Raft commits.
pub(crate) struct Applier {
    pub machine: StateMachine,
    pub member: Arc<Member>,
    /// Takes disk snapshots.
    pub snapshots: Snapshots,
    /// Locates received databases.
    snapshotter: Snapshotter,
    /// Raft's conf state after the last applied conf change.
    conf_state: ConfState,
    /// The store's counters as last added to the metrics.
    reported_work: mvcc::OpCounts,
    v2_requests: V2Requests,
    /// The waiter of an entry that has just hit a corrupt record.
    pub postponed: Option<Waiter>,
    pub pause: Option<Pause>,
    overwritten: Tracker,
    /// The last index that Raft has handed over, for the assertions.
    last_submitted: Option<u64>,
    /// Set once the member is stopping; nothing is applied after that.
    stopped: bool,
    observer: Option<Arc<dyn ApplyObserver>>,
}

impl Applier {
    pub fn new(
        machine: StateMachine,
        member: &Arc<Member>,
        snapshots: Snapshots,
        snapshotter: Snapshotter,
        conf_state: ConfState,
        observer: Option<Arc<dyn ApplyObserver>>,
    ) -> Self {
        Self {
            machine,
            member: Arc::clone(member),
            snapshots,
            snapshotter,
            conf_state,
            reported_work: mvcc::OpCounts::default(),
            v2_requests: V2Requests::new(member.corruption.replay_end),
            postponed: None,
            pause: None,
            overwritten: Tracker::default(),
            last_submitted: None,
            stopped: false,
            observer,
        }
    }

    /// Applies a batch, or queues it while apply is paused.
    pub fn submit(&mut self, batch: ApplyBatch) {
        if cfg!(debug_assertions) {
            self.assert_in_order(&batch);
        }
        self.run(|applier| applier.apply_batch(batch));
    }

    /// Checks that a batch continues the previous one. Only a snapshot may skip entries.
    fn assert_in_order(&mut self, batch: &ApplyBatch) {
        if let Some(snapshot) = &batch.snapshot {
            let index = Some(snapshot.metadata.index);
            assert!(index > self.last_submitted, "a snapshot goes back");
            self.last_submitted = index;
        }
        for entry in &batch.entries {
            let last = self.last_submitted.replace(entry.index);
            let is_next = last.is_none_or(|last| last.wrapping_add(1) == entry.index);
            assert!(is_next, "entry {} follows {last:?}", entry.index);
        }
    }

    /// Returns whether an entry is waiting for the repair of a record.
    pub fn is_paused(&self) -> bool {
        self.pause.is_some() && !self.stopped
    }

    /// Retries the paused entry, if there is one.
    pub fn retry(&mut self) {
        if self.is_paused() {
            self.run(Self::retry_paused);
        }
    }

    fn run(&mut self, work: impl FnOnce(&mut Self) -> Result<ApplyFlow, Fatal>) {
        if self.stopped {
            return;
        }
        let result = work(self);
        self.stopped = !matches!(result, Ok(ControlFlow::Continue(())));
        if let Err(fatal) = result {
            self.member.notify(Event::Fatal(StartError::Panic {
                message: "failed to apply an entry".into(),
                error: fatal.to_string(),
            }));
        }
    }

    pub fn apply_batch(&mut self, batch: ApplyBatch) -> Result<ApplyFlow, Fatal> {
        let Some(batch) = self.defer(batch) else {
            return Ok(ControlFlow::Continue(()));
        };
        if let Some(snapshot) = batch.snapshot
            && self.restore(&snapshot)?.is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
        if self.apply_entries(batch.entries)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        for message in batch.send_snapshots {
            snapshot_sender::start(&self.member, message);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn apply_entries(&mut self, entries: Vec<Entry>) -> Result<ApplyFlow, Fatal> {
        debug_assert!(self.pause.is_none(), "entries overtake a paused one");
        let mut wakes = WakeBatch::default();
        let mut last = None;
        let mut entries = entries.into_iter();
        let mut count = 0_usize;
        // The Ready loop must not block, so it applies only batches that have room.
        let may_wait = Role::current() == Role::Apply;
        while let Some(entry) = entries.next() {
            if may_wait && self.pace(std::slice::from_ref(&entry)) != Pace::Proceed {
                if let Some(last) = last {
                    self.announce_applied(last, &mut wakes);
                    self.member.log.report_applied(last);
                }
                if self.wait_for_room(&entry).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            let (machine, mut host) = self.split(&mut wakes);
            match machine.apply_entry(&entry, &mut host) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                Err(Fatal::CorruptRecord) => {
                    if !self.fail_or_pause(&entry, || entries.by_ref().collect())? {
                        break;
                    }
                }
                Err(fatal) => return Err(fatal),
            }
            self.finish_entry(&entry);
            self.snapshots.add_entry(entry.data.len());
            last = Some(entry.index);
            count += 1;
            if count.is_multiple_of(ENTRIES_PER_WAKE) {
                self.announce_applied(entry.index, &mut wakes);
            }
        }
        if let Some(last) = last {
            self.finish_batch(last, &mut wakes);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Publishes the term of an entry that has been applied, and shows the entry to the observer.
    pub fn finish_entry(&self, entry: &Entry) {
        self.member.log.publish_applied_term(entry.term);
        if let Some(observer) = &self.observer {
            observer.applied(&self.member, entry);
        }
    }

    /// Publishes that everything up to entry `last` is applied, and takes a snapshot if one is due.
    pub fn finish_batch(&mut self, last: u64, wakes: &mut WakeBatch) {
        self.announce_applied(last, wakes);
        self.member.log.report_applied(last);
        self.snapshots
            .after_batch(&self.machine, &self.member, &self.conf_state, last);
    }

    /// Restores from a snapshot sent by the leader. Its WAL record is already durable.
    fn restore(&mut self, snapshot: &Snapshot) -> Result<ApplyFlow, Fatal> {
        let metadata = &snapshot.metadata;
        if metadata.index <= self.member.applied() {
            return Ok(ControlFlow::Continue(()));
        }
        self.log_snapshot("applying snapshot", snapshot);
        self.overwritten.skip_entries();
        self.member.metrics.server.snapshot_apply_in_progress.set(1);
        // A database that is ahead of its log may already contain the snapshot.
        if self.machine.position().index < metadata.index {
            self.replace_database(snapshot)?;
        }
        self.conf_state = metadata.conf_state.clone();
        let index = self.machine.position().index;
        if index > metadata.index {
            // The entries in between will be skipped, so raft would never see their membership changes.
            tracing::info!(
                "snapshot-index" = metadata.index,
                "consistent-index" = index,
                "the database is ahead of the snapshot; skipping the entries it contains"
            );
            self.conf_state = self.member.membership().conf_state();
            match self
                .member
                .log
                .adopt_configuration(index, self.conf_state.clone())
            {
                Ok(()) => {}
                Err(consensus::ConfChangeError::Stopped(_)) => return Ok(ControlFlow::Break(())),
                Err(error) => return Err(Fatal::ConfChange(error.to_string())),
            }
        }
        self.snapshots.received(metadata.index);
        if let Err(error) = self.snapshotter.release_db_before(metadata.index + 1) {
            tracing::warn!(%error, "failed to remove databases of earlier snapshots");
        }
        self.member.log.publish_applied_term(metadata.term);
        self.announce_applied(metadata.index, &mut WakeBatch::default());
        self.member.log.report_applied(metadata.index);
        self.member.signals.cluster_version.notify_one();
        self.member.signals.snapshot_applied.notify_one();
        self.member.metrics.server.snapshot_apply_in_progress.set(0);
        self.log_snapshot("applied snapshot", snapshot);
        Ok(ControlFlow::Continue(()))
    }

    /// Installs the database that came with a snapshot. It was validated when it arrived.
    fn replace_database(&mut self, snapshot: &Snapshot) -> Result<(), Fatal> {
        let member = &self.member;
        let index = snapshot.metadata.index;
        let database = self.snapshotter.find_db(index);
        let database = database.map_err(|error| Fatal::Restore(error.to_string()))?;
        markers::replace_database(member, &database, |corrupt| {
            self.machine.restore(&database, corrupt)
        })?;
        if let Some(observer) = &self.observer {
            observer.restored(member);
        }
        let found = self.machine.position().index;
        if found < index {
            return Err(Fatal::Restore(format!(
                "the database is at entry {found}, the snapshot at {index}"
            )));
        }
        compat::repair_members(member, snapshot)?;
        self.machine.adopt_stored_version();
        compat::update_baseline(member);
        tracing::info!("applySnapshot: opened snapshot backend");
        member.extensions.notify(Extension::database_replaced);
        // Streams stay open: the appends that follow the snapshot are already in transit on them.
        let membership = member.membership();
        let is_member = |id| membership.members().any(|peer| peer.id == id);
        member.network.retain_peers(&is_member);
        for peer in membership.members() {
            member.network.update_peer(peer.id, &peer.peer_urls);
            member.network.add_peer(peer.id, &peer.peer_urls);
        }
        Ok(())
    }

    fn log_snapshot(&self, message: &'static str, snapshot: &Snapshot) {
        tracing::info!(
            "current-snapshot-index" = self.snapshots.last(),
            "current-applied-index" = self.member.applied(),
            "incoming-leader-snapshot-index" = snapshot.metadata.index,
            "incoming-leader-snapshot-term" = snapshot.metadata.term,
            "{message}"
        );
    }

    /// Publishes `index` as the applied index and wakes the requests and watchers that were
    /// waiting for it.
    fn announce_applied(&mut self, index: u64, wakes: &mut WakeBatch) {
        let work = self.machine.op_counts();
        self.member
            .metrics
            .mvcc
            .record_work(&work.since(&self.reported_work));
        self.reported_work = work;
        debug_assert!(
            index >= self.member.applied(),
            "the applied index goes back"
        );
        debug_assert!(
            index <= self.machine.position().index,
            "entry {index} is published before it is written"
        );
        self.member.log.publish_applied(index);
        self.member.hub.flush();
        if InlinePhase::current() == InlinePhase::Waking {
            wakes.wake_directly();
        } else {
            wakes.flush();
        }
    }

    /// Splits the applier into the state machine and its host.
    pub fn split<'a>(
        &'a mut self,
        wakes: &'a mut WakeBatch,
    ) -> (&'a mut StateMachine, MemberHost<'a>) {
        let host = MemberHost {
            member: &self.member,
            snapshots: &mut self.snapshots,
            conf_state: &mut self.conf_state,
            v2_requests: &mut self.v2_requests,
            postponed: &mut self.postponed,
            overwritten: &mut self.overwritten,
            op_name: "",
            wakes,
        };
        (&mut self.machine, host)
    }
}

/// The state outside the state machine that applying an entry affects.
pub(crate) struct MemberHost<'a> {
    member: &'a Arc<Member>,
    snapshots: &'a mut Snapshots,
    conf_state: &'a mut ConfState,
    v2_requests: &'a mut V2Requests,
    postponed: &'a mut Option<Waiter>,
    overwritten: &'a mut Tracker,
    /// Name of the request that is being applied.
    op_name: &'static str,
    wakes: &'a mut WakeBatch,
}

impl ApplyHost for MemberHost<'_> {
    type Waiter = Waiter;

    fn now(&self) -> Duration {
        self.member.now()
    }

    fn take_request(&mut self, id: u64, data: &Bytes) -> Option<(Request, Waiter)> {
        self.member.log.take_request(id, data)
    }

    fn take_conf_change_waiter(&mut self, id: u64, data: &Bytes) -> Option<Waiter> {
        self.member.log.take_conf_change_waiter(id, data)
    }

    fn begin_term(&mut self, term: u64) {
        if let Some(former) = self.member.leadership.take_replaced_before(term) {
            self.member
                .spawn(|member| orphans::fail_after_grace(member, former));
        }
        let leads = self.member.leases.promote(term);
        self.overwritten.begin_term(self.member, term, leads);
    }

    fn before_apply(&mut self, at: Position, request: &Request) {
        if let Op::Skipped { is_write } = request.op {
            self.v2_requests.skipped(self.member, at.index, is_write);
        }
        self.overwritten.before_apply(&request.op);
        self.op_name = op_name(&request.op);
    }

    fn after_apply(
        &mut self,
        entry: &Entry,
        applied: Applied,
        started: Duration,
        waiter: Option<Waiter>,
    ) {
        let took = self.member.now().saturating_sub(started);
        if let Some(result) = &applied.result {
            let metrics = &self.member.metrics;
            metrics.applied(self.op_name, result, took);
            let expected = self.member.limits.warning_apply;
            if took > expected {
                let size = result.as_ref().map(slowlog::response_size);
                slowlog::apply_took_too_long(metrics, took, expected, &entry.data, size);
            }
            if let Err(error) = result
                && !matches!(error, api::Error::Compacted)
            {
                slowlog::failed_to_apply(metrics, took, &entry.data, error);
            }
        }
        if let Some(effect) = applied.effect {
            self.run_effect(&effect);
        }
        if let Some((outcome, waiter)) = applied.result.zip(waiter) {
            let applied = Some(ApplyTiming { started, took });
            waiter.complete(Completion { outcome, applied }, self.wakes);
        }
    }

    fn postpone(&mut self, waiter: Option<Waiter>) {
        debug_assert!(self.postponed.is_none(), "a postponed waiter is lost");
        *self.postponed = waiter;
    }

    fn apply_raft_conf_change(
        &mut self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<Option<ConfState>, Fatal> {
        match self.member.log.apply_conf_change(index, change) {
            Ok(state) => {
                self.conf_state.clone_from(&state);
                Ok(Some(state))
            }
            Err(consensus::ConfChangeError::Stopped(_)) => Ok(None),
            Err(error) => Err(Fatal::ConfChange(error.to_string())),
        }
    }

    fn finish_conf_change(
        &mut self,
        index: u64,
        verdict: ConfChangeOutcome,
        waiter: Option<Waiter>,
    ) {
        if verdict.for_raft.is_some() {
            // Report this before the client gets its response: Raft would reject an immediate next
            // conf change while this one counts as unapplied.
            self.member.log.report_applied(index);
        }
        if let Ok(effect) = &verdict.result {
            self.member.update_peers(effect);
        }
        // The changes that a forcing appends have no request ID, in etcd too.
        let is_proposed = verdict.for_raft.as_ref().is_some_and(|it| it.id != 0);
        if is_proposed && let Ok(membership::Effect::RemovePeer(id)) = verdict.result {
            let had_run = verdict.removed_published;
            self.member
                .extensions
                .notify(|it| it.member_removed(id, had_run));
        }
        if verdict.removed_self {
            self.leave();
        }
        if let Some(waiter) = waiter {
            let outcome = verdict.result.map(|_| Response::Done);
            let applied = None;
            waiter.complete(Completion { outcome, applied }, self.wakes);
        }
    }
}

impl MemberHost<'_> {
    fn run_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::RaiseNoSpace => {
                let quota = self.member.space.quota.bytes();
                tracing::warn!(
                    "quota-size-bytes" = quota,
                    "quota-size" = %go_compat::human_bytes(quota.max(0) as u64),
                    error = %api::Error::NoSpace,
                    "message exceeded backend quota; raising alarm"
                );
                self.member.request_no_space_alarm();
            }
            Effect::NoSpaceBegan => self.member.extensions.notify(Extension::no_space_began),
            Effect::ClusterVersion(change) => {
                if change.from != Some(change.to) {
                    tracing::info!(
                        "cluster-version" = change.to.short(),
                        "enabled capabilities for version"
                    );
                }
                if change.is_downgrade() {
                    if let Some(from) = change.from {
                        tracing::info!(
                            "prev-cluster-version" = %from,
                            "new-cluster-version" = %change.to,
                            "Cluster version downgrade detected, forcing snapshot"
                        );
                    }
                    self.snapshots.force();
                }
                let upgraded_from = compat::log_upgrade(self.member, change);
                if upgraded_from.is_some_and(|from| compat::upgrade_needs_snapshot(from, change.to))
                {
                    self.snapshots.force();
                }
                compat::update_baseline(self.member);
                self.member.signals.cluster_version.notify_one();
            }
        }
    }

    /// Schedules the shutdown of this member, which was removed from the cluster.
    fn leave(&self) {
        self.member.spawn(|member| async move {
            member.runtime.sleep(member.intervals.leave).await;
            member.notify(Event::Removed);
        });
    }
}
