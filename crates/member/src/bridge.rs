//! From the consensus threads to the member they work for.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use consensus::{Events, Leadership, LeadershipChange, ReadError, ReadOutcome};
use process::{Event, StartError};

use super::Member;
use super::background::Signals;

/// Connects the consensus threads to a member that does not exist yet when they start.
pub(super) struct Bridge {
    member: OnceLock<Arc<Member>>,
    /// The last that consensus told. Its lock is held while the member hears of it, so it hears each leader once and in order.
    told: Mutex<Leadership>,
    signals: Arc<Signals>,
    to_main: Mutex<Sender<Event>>,
}

impl Bridge {
    pub(super) fn new(signals: Arc<Signals>, to_main: Sender<Event>) -> Arc<Self> {
        Arc::new(Self {
            member: OnceLock::new(),
            told: Mutex::default(),
            signals,
            to_main: Mutex::new(to_main),
        })
    }

    /// From now on the member hears what happens. To be called once.
    pub(super) fn connect(&self, member: &Arc<Member>) {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if self.member.set(Arc::clone(member)).is_err() {
            unreachable!("the bridge is connected once");
        }
        let (now, before) = (*told, Leadership::default());
        member.note_leadership(&LeadershipChange { now, before });
    }
}

impl Events for Bridge {
    fn leadership(&self, change: LeadershipChange) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        *told = change.now;
        let Some(member) = self.member.get() else {
            return;
        };
        if change.stepped_down() {
            member.lessor().demote();
        }
        member.note_leadership(&change);
    }

    fn heartbeat_late(&self) {
        if let Some(member) = self.member.get() {
            member.metrics.server.heartbeat_send_failures.inc();
        }
    }

    fn first_commit_in_term(&self, _term: u64) {
        self.signals.first_commit_in_term.notify_one();
    }

    fn fatal(&self, error: &consensus::Error) {
        let to_main = self.to_main.lock().unwrap_or_else(PoisonError::into_inner);
        // If nobody listens, the process is ending already.
        let _ = to_main.send(Event::Fatal(StartError::Fatal {
            message: "failed to save Raft hard state and entries",
            error: error.to_string(),
        }));
    }
}

/// Takes the answers to rounds of the read index to the member.
pub(super) struct BridgeReads(pub Arc<Bridge>);

impl consensus::ReadSink for BridgeReads {
    fn read_done(&self, outcome: ReadOutcome) {
        let Some(member) = self.0.member.get() else {
            return;
        };
        for number in outcome.ids {
            let now = member.runtime.now();
            let next = match outcome.result {
                Ok(index) => member
                    .reads
                    .round_confirmed(number, index, || member.applied(), now),
                Err(error) => {
                    let error = match error {
                        ReadError::LeaderChanged => api::Error::LeaderChanged,
                        ReadError::TimedOut => {
                            member.note_slow_read();
                            api::Error::Timeout
                        }
                        ReadError::Stopped => api::Error::Stopped,
                    };
                    member.reads.round_failed(Some(number), &error, now)
                }
            };
            member.start_read_round(next);
        }
    }
}
