//! Committed entries in log order into the state machine, results to those who wait. Which thread does it: `turns`.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Entry, Message, Snapshot};
use apply::{
    Applied, ConfChangeVerdict, Effect, Fatal, Op, Request, Response, StateMachine, Surroundings,
};
use backend::Position;
use bytes::Bytes;
use consensus::ApplyBatch;
use metrics::op_name;
use process::{Event, StartError};
use wal::snap::Snapshotter;

use super::pause::Pause;
use super::pending::{Ended, Waiter};
use super::snapshots::Snapshots;
use super::{Member, Wakes, sending};

/// Entries after which waiters are woken even in the middle of a batch, so that a long one does not hold
/// back its first answers.
const FLUSH_EVERY: usize = 64;

/// Whether the entries that follow may be applied; if not, the member is stopping.
pub(super) type Next = ControlFlow<()>;

/// Sees the state machine's progress on the thread that applies. The simulator checks its invariants here.
pub trait ApplyObserver: Send + Sync {
    /// An entry was applied, or skipped because the database has it.
    fn applied(&self, member: &Member, entry: &Entry);
    /// The database was replaced by one from the leader.
    fn restored(&self, member: &Member);
}

/// Applies what raft commits.
pub(super) struct Applier {
    pub machine: StateMachine,
    pub member: Arc<Member>,
    /// Takes disk snapshots.
    pub snapshots: Snapshots,
    /// Knows where received databases are.
    snapshotter: Snapshotter,
    /// Raft's members after the last applied change.
    conf_state: ConfState,
    /// The store's work that is in the metrics already.
    counted: mvcc::Work,
    /// Requests for the v2 store up to this entry have been logged.
    told_of_v2: u64,
    /// The waiter of an entry that has just met a corrupt record.
    pub postponed: Option<Waiter>,
    pub pause: Option<Pause>,
    /// Nothing more is applied: the member is stopping.
    ended: bool,
    observer: Option<Arc<dyn ApplyObserver>>,
}

impl Applier {
    pub fn new(
        machine: StateMachine,
        member: &Arc<Member>,
        (snapshots, snapshotter): (Snapshots, Snapshotter),
        conf_state: ConfState,
        observer: Option<Arc<dyn ApplyObserver>>,
    ) -> Self {
        Self {
            machine,
            member: Arc::clone(member),
            snapshots,
            snapshotter,
            conf_state,
            counted: mvcc::Work::default(),
            told_of_v2: member.integrity.replay_end(),
            postponed: None,
            pause: None,
            ended: false,
            observer,
        }
    }

    /// Applies a batch, or queues it while apply is paused.
    pub fn take(&mut self, batch: ApplyBatch) {
        self.run(|applier| applier.apply_batch(batch));
    }

    /// Whether an entry waits for the repair of a record.
    pub fn is_paused(&self) -> bool {
        self.pause.is_some() && !self.ended
    }

    /// Retries that entry, if there is one.
    pub fn retry(&mut self) {
        if self.is_paused() {
            self.run(Self::retry_paused);
        }
    }

    fn run(&mut self, work: impl FnOnce(&mut Self) -> Result<Next, Fatal>) {
        if self.ended {
            return;
        }
        let result = work(self);
        self.ended = !matches!(result, Ok(ControlFlow::Continue(())));
        if let Err(fatal) = result {
            self.member.notify(Event::Fatal(StartError::Panic {
                message: "failed to apply an entry".into(),
                error: fatal.to_string(),
            }));
        }
    }

    pub fn apply_batch(&mut self, batch: ApplyBatch) -> Result<Next, Fatal> {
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
            self.send_snapshot(message);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn apply_entries(&mut self, entries: Vec<Entry>) -> Result<Next, Fatal> {
        let (mut wakes, mut last) = (Wakes::default(), None);
        let mut entries = entries.into_iter();
        let mut count = 0_usize;
        while let Some(entry) = entries.next() {
            let (machine, mut around) = self.split(&mut wakes);
            match machine.follow(&entry, &mut around) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                Err(Fatal::CorruptRecord) => {
                    if !self.fail_or_pause(&entry, || entries.by_ref().collect())? {
                        break;
                    }
                }
                Err(fatal) => return Err(fatal),
            }
            self.observe(&entry);
            (last, count) = (Some(entry.index), count + 1);
            if count.is_multiple_of(FLUSH_EVERY) {
                self.publish(entry.index, &mut wakes);
            }
        }
        if let Some(last) = last {
            self.finish_batch(last, &mut wakes);
        }
        Ok(ControlFlow::Continue(()))
    }

    pub fn observe(&self, entry: &Entry) {
        if let Some(observer) = &self.observer {
            observer.applied(&self.member, entry);
        }
    }

    /// Everything up to entry `last` is applied.
    pub fn finish_batch(&mut self, last: u64, wakes: &mut Wakes) {
        self.publish(last, wakes);
        self.member.node.applied(last);
        self.snapshots
            .after_batch(&self.machine, &self.member, &self.conf_state, last);
    }

    /// Continues from a snapshot that the leader has sent, whose record in the log is durable already.
    fn restore(&mut self, snapshot: &Snapshot) -> Result<Next, Fatal> {
        let at = &snapshot.metadata;
        if at.index <= self.member.applied() {
            return Ok(ControlFlow::Continue(()));
        }
        self.log_snapshot("applying snapshot", snapshot);
        self.member.metrics.server.snapshot_apply_in_progress.set(1);
        // A database that is ahead of its log may have everything already.
        if self.machine.position().index < at.index {
            self.replace_database(snapshot)?;
        }
        self.conf_state = at.conf_state.clone();
        let index = self.machine.position().index;
        if index > at.index {
            // The entries in between will be skipped, so raft would never see their membership changes.
            tracing::info!(
                "snapshot-index" = at.index,
                "consistent-index" = index,
                "the database is ahead of the snapshot; skipping the entries it contains"
            );
            self.conf_state = self.member.membership().conf_state();
            match self
                .member
                .node
                .adopt_configuration(index, self.conf_state.clone())
            {
                Ok(()) => {}
                Err(consensus::ConfChangeError::Stopped(_)) => return Ok(ControlFlow::Break(())),
                Err(error) => return Err(Fatal::ConfChange(error.to_string())),
            }
        }
        self.snapshots.received(at.index);
        if let Err(error) = self.snapshotter.release_db_before(at.index + 1) {
            tracing::warn!(%error, "failed to remove databases of earlier snapshots");
        }
        self.publish(at.index, &mut Wakes::default());
        self.member.node.applied(at.index);
        self.member.signals.cluster_version.notify_one();
        self.member.metrics.server.snapshot_apply_in_progress.set(0);
        self.log_snapshot("applied snapshot", snapshot);
        Ok(ControlFlow::Continue(()))
    }

    /// Installs the database that came with a snapshot. It was validated when it arrived.
    fn replace_database(&mut self, snapshot: &Snapshot) -> Result<(), Fatal> {
        let (member, index) = (&self.member, snapshot.metadata.index);
        let database = self.snapshotter.find_db(index);
        let database = database.map_err(|error| Fatal::Restore(error.to_string()))?;
        member.replace_database(|| self.machine.restore(&database))?;
        if let Some(observer) = &self.observer {
            observer.restored(member);
        }
        let found = self.machine.position().index;
        if found < index {
            return Err(Fatal::Restore(format!(
                "the database is at entry {found}, the snapshot at {index}"
            )));
        }
        member.repair_members(snapshot)?;
        member.note_cluster_version();
        tracing::info!("applySnapshot: opened snapshot backend");
        member.hub.restored();
        member.network.remove_all_peers();
        for peer in member.membership().members() {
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

    /// Has the state sent to a member that is too far behind for the log.
    fn send_snapshot(&self, message: Message) {
        if self.machine.position_at(self.member.applied()).is_some() {
            sending::start(&self.member, message);
        } else {
            // A stopped node sends no more.
            let _ = self.member.node.report_snapshot(message.to, false);
        }
    }

    /// Entries up to `index` are applied: those who waited for them go on.
    fn publish(&mut self, index: u64, wakes: &mut Wakes) {
        let work = self.machine.work();
        self.member.metrics.mvcc.worked(&work.since(&self.counted));
        self.counted = work;
        self.member.set_applied(index);
        self.member.reads.applied(index, wakes);
        wakes.flush();
    }

    /// The state machine, and what is around it.
    pub fn split<'a>(&'a mut self, wakes: &'a mut Wakes) -> (&'a mut StateMachine, Around<'a>) {
        let around = Around {
            member: &self.member,
            snapshots: &mut self.snapshots,
            conf_state: &mut self.conf_state,
            told_of_v2: &mut self.told_of_v2,
            postponed: &mut self.postponed,
            running: "",
            wakes,
        };
        (&mut self.machine, around)
    }
}

/// What the entries concern outside of the state machine.
pub(super) struct Around<'a> {
    member: &'a Arc<Member>,
    snapshots: &'a mut Snapshots,
    conf_state: &'a mut ConfState,
    told_of_v2: &'a mut u64,
    postponed: &'a mut Option<Waiter>,
    /// Name of the request that is being applied.
    running: &'static str,
    wakes: &'a mut Wakes,
}

impl Surroundings for Around<'_> {
    type Waiter = Waiter;

    fn now(&self) -> Duration {
        self.member.now()
    }

    fn take_request(&mut self, id: u64, data: &Bytes) -> Option<(Request, Waiter)> {
        self.member.proposer.pending.take_request(id, data)
    }

    fn take_members(&mut self, id: u64, data: &Bytes) -> Option<Waiter> {
        self.member.proposer.pending.take_members(id, data)
    }

    fn begin_term(&mut self, term: u64) {
        // Looked at under the lock: whoever loses leadership publishes that first and demotes then, so a
        // demotion cannot come in between and be undone.
        let mut lessor = self.member.lessor();
        let status = self.member.node.status();
        if status.role == consensus::Role::Leader && status.term == term {
            lessor.promote(self.member.now(), self.member.limits.election_timeout);
        }
    }

    fn begin(&mut self, at: Position, request: &Request) {
        if matches!(request.op, Op::Skipped) && at.index > *self.told_of_v2 {
            *self.told_of_v2 = u64::MAX;
            tracing::warn!("skipping requests for the v2 store: other members still serve it");
        }
        self.running = op_name(&request.op);
    }

    fn end(&mut self, entry: &Entry, applied: Applied, started: Duration, waiter: Option<Waiter>) {
        let took = self.member.now().saturating_sub(started);
        if let Some(result) = &applied.result {
            let metrics = &self.member.metrics;
            metrics.applied(self.running, result, took);
            let expected = self.member.limits.warning_apply;
            if took > expected {
                let size = result.as_ref().map(slowlog::response_size);
                slowlog::apply_took_too_long(metrics, (took, expected), &entry.data, size);
            }
            if let Err(error) = result
                && !matches!(error, api::Error::Compacted)
            {
                slowlog::failed_to_apply(metrics, took, &entry.data, error);
            }
        }
        if let Some(effect) = applied.effect {
            self.carry_out(&effect);
        }
        if let Some((outcome, waiter)) = applied.result.zip(waiter) {
            let applied = Some((started, took));
            waiter.answer(Ended { outcome, applied }, self.wakes);
        }
    }

    fn postpone(&mut self, waiter: Option<Waiter>) {
        *self.postponed = waiter;
    }

    fn change_raft(
        &mut self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<Option<ConfState>, Fatal> {
        match self.member.node.apply_conf_change(index, change) {
            Ok(state) => {
                self.conf_state.clone_from(&state);
                Ok(Some(state))
            }
            Err(consensus::ConfChangeError::Stopped(_)) => Ok(None),
            Err(error) => Err(Fatal::ConfChange(error.to_string())),
        }
    }

    fn end_members(&mut self, index: u64, verdict: ConfChangeVerdict, waiter: Option<Waiter>) {
        if verdict.for_raft.is_some() {
            // Before anybody hears of it: the next change, asked for at once, is refused by raft while this one is not
            // applied.
            self.member.node.applied(index);
        }
        if let Ok(effect) = &verdict.result {
            self.member.update_peers(effect);
        }
        if verdict.removed_self {
            self.leave();
        }
        if let Some(waiter) = waiter {
            let outcome = verdict.result.map(|_| Response::Done);
            let applied = None;
            waiter.answer(Ended { outcome, applied }, self.wakes);
        }
    }
}

impl Around<'_> {
    fn carry_out(&mut self, effect: &Effect) {
        match effect {
            Effect::RaiseNoSpace => {
                let quota = self.member.quota.bytes();
                tracing::warn!(
                    "quota-size-bytes" = quota,
                    "quota-size" = %backend::human_bytes(quota.max(0) as u64),
                    error = %api::Error::NoSpace,
                    "message exceeded backend quota; raising alarm"
                );
                self.member.wish_no_space_alarm();
            }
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
                self.member.note_cluster_version();
                self.member.signals.cluster_version.notify_one();
            }
        }
    }

    /// This member does not belong to the cluster any more.
    fn leave(&self) {
        self.member.spawn(|member| async move {
            member.runtime.sleep(member.intervals.leave).await;
            member.notify(Event::Removed);
        });
    }
}
