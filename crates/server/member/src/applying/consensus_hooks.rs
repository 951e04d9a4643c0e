//! Consensus hooks: callbacks from the consensus threads into the member.

use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use api::raftpb::Entry;
use bootstrap::StartError;
use consensus::{Events, Leadership, LeadershipChange, ReadOutcome};
use primitives::Mutex;

use crate::Event;
use crate::Member;
use crate::tasks::background::Signals;

/// Connects the consensus threads to a member that does not exist yet when they start.
pub(crate) struct ConsensusHooks {
    member: OnceLock<Arc<Member>>,
    /// The last leadership state that consensus reported. The lock is held while the member is
    /// notified, so the member sees each leader once and in order.
    reported: Mutex<Leadership>,
    signals: Arc<Signals>,
    to_main: Mutex<Sender<Event>>,
}

impl ConsensusHooks {
    pub(crate) fn new(signals: Arc<Signals>, to_main: Sender<Event>) -> Arc<Self> {
        Arc::new(Self {
            member: OnceLock::new(),
            reported: Mutex::default(),
            signals,
            to_main: Mutex::new(to_main),
        })
    }

    /// Starts forwarding events to `member`. Must be called only once.
    pub(crate) fn connect(&self, member: &Arc<Member>) {
        let reported = self.reported.lock();
        if self.member.set(Arc::clone(member)).is_err() {
            unreachable!("the consensus hooks were connected twice");
        }
        let now = *reported;
        let before = Leadership::default();
        member.on_leadership_change(&LeadershipChange { now, before });
    }
}

impl Events for ConsensusHooks {
    fn leadership(&self, change: LeadershipChange) {
        let mut reported = self.reported.lock();
        *reported = change.now;
        let Some(member) = self.member.get() else {
            return;
        };
        if change.stepped_down() {
            member.leases.demote();
        }
        member.on_leadership_change(&change);
    }

    fn may_append(&self, entry: consensus::NextEntry<'_>) -> bool {
        self.member
            .get()
            .is_none_or(|member| member.may_append(entry))
    }

    fn replicating(&self, entries: &[Entry]) {
        if let Some(member) = self.member.get() {
            member.leases.note_changes(entries);
        }
    }

    fn confirmed(&self, term: u64, stamp: u64) {
        if let Some(member) = self.member.get() {
            member.leases.round_answered(term, stamp);
        }
    }

    fn begin_round(&self) -> Option<u64> {
        Some(self.member.get()?.leases.begin_round())
    }

    fn proposals_refused(&self, ids: &[u64]) {
        if let Some(member) = self.member.get() {
            member.log.refuse_proposals(ids);
        }
    }

    fn stuck_changed(&self, _stuck: bool) {
        if let Some(member) = self.member.get() {
            member.log.notify_availability();
        }
    }

    fn heartbeat_late(&self) {
        if let Some(member) = self.member.get() {
            member.metrics.server.heartbeat_send_failures.inc();
        }
    }

    fn first_commit_in_term(&self, _term: u64) {
        self.signals.first_commit_in_term.notify_one();
    }

    fn apply_stalled(&self) {
        self.signals.apply_stalled.notify_one();
    }

    fn log_incomplete(&self) {
        self.signals.log_incomplete.notify_one();
    }

    fn fatal(&self, error: &consensus::Error) {
        let to_main = self.to_main.lock();
        // Without a receiver the process is already exiting.
        let _ = to_main.send(Event::Fatal(StartError::Fatal {
            message: crate::WAL_FAILED,
            error: error.to_string(),
        }));
    }
}

/// Passes the results of ReadIndex rounds to the member.
pub(crate) struct ReadIndexHook(pub Arc<ConsensusHooks>);

impl consensus::ReadSink for ReadIndexHook {
    fn read_done(&self, outcome: ReadOutcome) {
        if let Some(member) = self.0.member.get() {
            member.log.finish_rounds(outcome);
        }
    }
}
