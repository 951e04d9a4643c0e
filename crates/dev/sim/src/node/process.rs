//! Member process: the production [`Member`], and the loops that production runs on threads.

use std::panic::Location;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use futures_util::future::select;
use member::extension::{Extension, Worker};
use member::{ApplyThread, Member, Runtime as _};
use member_api::State as _;
use peer_transport::Sink;
use primitives::Mutex;

use super::executor::Executor;
use super::peers::Peers;
use super::probe::Probe;
use super::start::{MAX_APPLYING_ENTRIES, MAX_LOG_BYTES, REQUEST_TIMEOUT};
use crate::clients::Outcome;
use crate::world::Work;

/// A call must end within this many request timeouts. It may wait in turn for the member to be ready,
/// for a leader, for room in the queues and for its result.
const MAX_TIMEOUTS_PER_CALL: usize = 8;

/// One incarnation of a member. Dropping it simulates a kill.
pub struct Process {
    /// The production member.
    pub member: Arc<Member>,
    /// The member's tasks, timers and blocking jobs.
    pub(crate) executor: Executor,
    /// The Raft node, which the simulator has started for the member.
    pub(crate) node: consensus::Node,
    /// The consensus thread and the log thread.
    pub(crate) raft: consensus::Steps,
    /// The jobs that the log thread is writing to a slow disk.
    pub(crate) writing: Vec<consensus::Job>,
    pub(crate) apply: ApplyThread,
    pub(crate) scrubber: Box<dyn Worker>,
    pub(crate) standard: standard_extensions::Standard,
    /// The member calls its extensions only while they are kept here.
    pub(super) _extensions: Vec<Arc<dyn Extension>>,
    /// The threads of the watch hub.
    pub(crate) watching: watch::ManualDriver,
    pub(crate) peers: Arc<Peers>,
    pub(crate) probe: Arc<Probe>,
    /// Events for the `server` thread.
    pub(crate) events: Receiver<member::Event>,
    /// Responses to clients that the world has not collected yet.
    pub(crate) outcomes: Arc<Mutex<Vec<Outcome>>>,
    /// The member has published its attributes, so it has applied everything from before its start.
    pub(crate) serves: bool,
    /// Work that is already scheduled.
    pub(crate) scheduled: Vec<Work>,
    /// The earliest time for which [`Work::Timer`] is scheduled.
    pub(crate) timer_at: u64,
}

impl Process {
    /// Returns the receiver of incoming peer messages.
    pub(crate) fn sink(&self) -> Arc<dyn Sink> {
        self.peers
            .sink
            .lock()
            .clone()
            .expect("a member connects before it starts")
    }

    /// Runs a client's request as a task of this process, and queues its outcome.
    #[track_caller]
    pub(crate) fn request<F>(&self, request: impl FnOnce(Arc<Member>) -> F)
    where
        F: Future<Output = Option<Outcome>> + Send + 'static,
    {
        let response = request(Arc::clone(&self.member));
        let origin = Location::caller();
        let outcomes = Arc::clone(&self.outcomes);
        let runtime = self.executor.handle.clone();
        let watchdog = async move {
            // With separate sleeps, a pause of the process uses up only one of them.
            for _ in 0..MAX_TIMEOUTS_PER_CALL {
                runtime.sleep(REQUEST_TIMEOUT).await;
            }
            Some(Outcome::Hung(origin))
        };
        self.executor.handle.spawn(Box::pin(async move {
            let outcome = select(pin!(response), pin!(watchdog))
                .await
                .factor_first()
                .0;
            outcomes.lock().extend(outcome);
        }));
    }

    /// Returns whether a request is in progress. Each holds a reference to the outcomes.
    pub(crate) fn has_open_calls(&self) -> bool {
        Arc::strong_count(&self.outcomes) > 1
    }

    /// Returns the time on the process's monotonic clock.
    pub(crate) fn now(&self) -> Instant {
        self.executor.handle.now()
    }

    /// Returns whether the store's history has diverged from the cluster's.
    pub(crate) fn is_diverged(&self) -> bool {
        self.probe.is_diverged()
    }

    /// Returns whether clients can expect correct responses from this member.
    pub(crate) fn is_healthy(&self) -> bool {
        self.serves && !self.is_diverged() && !self.member.is_quarantined()
    }

    /// Finishes the log thread's iteration on a slow disk, or else runs a whole one.
    pub(crate) fn write_log(&mut self) {
        if self.writing.is_empty() {
            self.raft.write();
        } else {
            self.raft.write_jobs(std::mem::take(&mut self.writing));
        }
    }

    /// Stops as [`member::os::ThreadedMember::stop`] does, but runs the loops' last iterations
    /// instead of joining threads.
    pub(crate) fn stop(&mut self) -> Result<(), backend::Error> {
        self.member.stop();
        self.raft.run_iteration();
        self.raft.write_jobs(std::mem::take(&mut self.writing));
        self.raft.write();
        while self.apply.waiting() > 0 {
            self.apply.step();
        }
        self.member.close()
    }

    /// Returns a description of the queue sizes if one exceeds its bound.
    pub(crate) fn excess(&self) -> Option<String> {
        let log = self.node.status().log_bytes;
        let batches = self.apply.waiting();
        let pending = self.member.backend().pending_bytes();
        // Raft cannot discard unapplied entries, and each snapshot request also counts as a batch.
        let is_excess = log > MAX_LOG_BYTES && !self.apply.is_paused()
            || batches > MAX_APPLYING_ENTRIES + 8
            || pending > 1 << 20;
        is_excess.then(|| {
            format!("{log} bytes of log; {batches} batches; {pending} bytes for the database")
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Break the reference cycle: both hold parts of the member, which holds the network.
        let held = (
            std::mem::take(&mut *self.peers.outbox.lock()),
            self.peers.sink.lock().take(),
        );
        drop(held);
    }
}
