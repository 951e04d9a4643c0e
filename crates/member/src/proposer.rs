//! Bringing requests into the log, and waiting for what they do.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::Error;
use apply::{Op, Request};
use auth::AuthInfo;
use consensus::{Node, Proposal, Refused};
use metrics::{Metrics, op_name};
use tokio::sync::mpsc;

use super::pending::{Outcome, Proposed};
use super::{Environment, IdGenerator, Limits, Pending, Runtime, Wait};

/// Committed but not applied entries at which a member stops taking proposals.
const MAX_APPLY_GAP: u64 = 5000;
/// The same for ends of leases, if they come first: they make room.
const MAX_PRIORITY_GAP: u64 = 2 * MAX_APPLY_GAP;
/// How many wishes may wait; more are dropped, since each will be wished again.
const MAX_WISHES: usize = 16;

/// Proposes what clients ask for, and what the member itself wants.
pub(crate) struct Proposer {
    /// Of requests, and of leases whose id a client leaves open.
    pub ids: IdGenerator,
    /// What waits for its entry.
    pub pending: Pending,
    /// There may be members of 3.4.
    pub(super) beside_old: AtomicBool,
    pub(super) runtime: Arc<dyn Runtime>,
    node: Node,
    limits: Limits,
    metrics: Arc<Metrics>,
    /// The member's time begins here.
    epoch: Instant,
    /// Proposals that the member itself wants made; taken by the background runtime.
    wishes: mpsc::Sender<Op>,
    wishes_taken: Mutex<Option<mpsc::Receiver<Op>>>,
}

impl Proposer {
    pub fn new(
        node: &Node,
        ids: IdGenerator,
        limits: Limits,
        env: &Environment,
        epoch: Instant,
        beside_old: bool,
    ) -> Self {
        let (wishes, taken) = mpsc::channel(MAX_WISHES);
        Self {
            ids,
            pending: Pending::default(),
            beside_old: AtomicBool::new(beside_old),
            node: node.clone(),
            limits,
            runtime: Arc::clone(&env.runtime),
            metrics: Arc::clone(&env.metrics),
            epoch,
            wishes,
            wishes_taken: Mutex::new(Some(taken)),
        }
    }

    /// Refuses a request while too many entries wait to be applied; those up to `applied` are.
    pub fn admit(&self, op: &Op, applied: u64) -> Result<(), Error> {
        let first = self.limits.priority_requests && matches!(op, Op::LeaseRevoke(_));
        let gap = if first {
            MAX_PRIORITY_GAP
        } else {
            MAX_APPLY_GAP
        };
        if self.node.status().committed > applied + gap {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Proposes a request, in the name of somebody if there is one, and waits until it is applied here.
    pub async fn propose(&self, info: Option<AuthInfo>, op: Op) -> Outcome {
        let (id, began) = (self.ids.next(), self.runtime.now());
        let request = Request {
            id,
            username: info
                .as_ref()
                .map_or_else(String::new, |info| info.username.to_string()),
            auth_revision: info.map_or(0, |info| info.revision),
            op,
        };
        let name = op_name(&request.op);
        let data = self.encode(&request).await?;
        if data.len() > self.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let started = self.runtime.now();
        let proposed = Proposed::Request(data.clone(), request);
        let wait = self.pending.register(id, proposed, started);
        if let Err(refused) = self.give(Proposal { id, data }, &wait) {
            let error = if refused.stopped {
                Error::Stopped
            } else {
                Error::TooManyRequests
            };
            self.pending.refuse(id, error);
        }
        let synced = self.metrics.disk.synced();
        let ended = wait.await;
        if let Some(applied) = ended.applied {
            self.note_parts((began, started), synced, applied);
        }
        self.count(name, started, &ended.outcome);
        ended.outcome
    }

    /// Gives a proposal to consensus. A member without others has a thread for it that writes to the disk; in a cluster,
    /// this thread does the next step for all its clients at once.
    fn give<T>(&self, proposal: Proposal, wait: &Wait<T>) -> Result<(), Refused> {
        if self.node.is_alone() {
            return self.node.propose(vec![proposal]);
        }
        self.node.enqueue_proposals(vec![proposal])?;
        wait.run_later(&self.node);
        Ok(())
    }

    /// Leaves to the call where its time went. `synced` is how long the log had been synced for when it began to wait,
    /// `turn` when its entry was applied, in the member's time.
    fn note_parts(
        &self,
        (began, started): (Instant, Instant),
        synced: Duration,
        (turn, took): (Duration, Duration),
    ) {
        let turn = self.epoch + turn;
        let breakdown = slowlog::Breakdown {
            began,
            queue: started.saturating_duration_since(began),
            raft: turn.saturating_duration_since(started),
            sync: self.metrics.disk.synced().saturating_sub(synced),
            apply: took,
        };
        breakdown.note();
    }

    fn count(&self, name: &'static str, started: Instant, outcome: &Outcome) {
        if matches!(
            outcome,
            Err(Error::Timeout
                | Error::TimeoutConnLost
                | Error::TimeoutLeaderFail
                | Error::DeadlineExceeded)
        ) {
            self.metrics.server.proposals_failed.inc();
        }
        // What is refused when it is applied was answered all the same; only what got no answer failed.
        let answered = !matches!(
            outcome,
            Err(Error::Timeout | Error::DeadlineExceeded | Error::Stopped | Error::TooManyRequests)
        );
        let took = self.runtime.since(started).as_secs_f64();
        let durations = &self.metrics.server.request_duration;
        durations.observe(name, answered, took);
    }

    /// Asks the background to propose something on the member's own behalf.
    pub fn wish(&self, op: Op) {
        if self.wishes.try_send(op).is_err() {
            tracing::debug!("a request of the member's own was dropped; too many wait already");
        }
    }

    /// For the background, once.
    pub fn take_wishes(&self) -> Option<mpsc::Receiver<Op>> {
        self.wishes_taken
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}
