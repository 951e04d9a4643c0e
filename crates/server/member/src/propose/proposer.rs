//! The proposer: submits requests to Raft and waits for their results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use apply::{Op, Request};
use auth::AuthInfo;
use bytes::Bytes;
use consensus::{Node, Proposal};
use locks::Mutex;
use metrics::{Metrics, op_name};
use tokio::sync::mpsc;

use crate::compat::Baseline;
use crate::propose::overload;
use crate::propose::pending::{ApplyTiming, Outcome, Proposed};
use crate::{Environment, IdGenerator, Limits, Pending, Runtime};

/// Number of committed but unapplied entries above which proposals are delayed, and then rejected.
const MAX_APPLY_GAP: u64 = 5000;
/// The limit for lease revocations and compactions. It is higher because they free resources.
const MAX_PRIORITY_GAP: u64 = 2 * MAX_APPLY_GAP;
/// Capacity of the queue of internal proposals. Overflow is dropped; the originator retries.
const MAX_INTERNAL_PROPOSALS: usize = 16;

/// Proposes client requests and the member's internal proposals.
pub(crate) struct Proposer {
    /// Generates request IDs, and lease IDs when the client does not choose one.
    pub ids: IdGenerator,
    /// Proposals that wait for their entry to be applied.
    pub pending: Pending,
    /// The oldest release that must be able to apply the proposals.
    pub(crate) baseline: Baseline,
    pub(crate) runtime: Arc<dyn Runtime>,
    node: Node,
    limits: Limits,
    metrics: Arc<Metrics>,
    /// The origin of the member's clock.
    epoch: Instant,
    /// Queue of internal proposals, drained by a background task.
    internal_tx: mpsc::Sender<Op>,
    internal_rx: Mutex<Option<mpsc::Receiver<Op>>>,
}

impl Proposer {
    pub fn new(
        node: &Node,
        ids: IdGenerator,
        limits: Limits,
        env: &Environment,
        epoch: Instant,
        baseline: Baseline,
    ) -> Self {
        let (internal_tx, receiver) = mpsc::channel(MAX_INTERNAL_PROPOSALS);
        Self {
            ids,
            pending: Pending::default(),
            baseline,
            node: node.clone(),
            limits,
            runtime: Arc::clone(&env.runtime),
            metrics: Arc::clone(&env.metrics),
            epoch,
            internal_tx,
            internal_rx: Mutex::new(Some(receiver)),
        }
    }

    /// Rejects a request if the commit index is too far ahead of `applied`.
    pub fn admit(&self, op: &Op, applied: u64) -> Result<(), Error> {
        let has_priority = matches!(op, Op::LeaseRevoke(_) | Op::Compaction(_));
        let gap = if has_priority {
            MAX_PRIORITY_GAP
        } else {
            MAX_APPLY_GAP
        };
        if self.node.status().committed > applied + gap {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Proposes a request on behalf of the authenticated user, if any, and waits until it is
    /// applied locally.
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
        let submit = || self.submit(id, &data);
        let mut submitted = submit();
        if matches!(submitted, Err(Error::TooManyRequests)) {
            submitted = Box::pin(overload::retry(&*self.runtime, data.len(), submit)).await;
        }
        if let Err(error) = submitted {
            self.pending.reject(id, error);
        }
        let synced = self.metrics.disk.total_sync_time();
        let completion = wait.await;
        if let Some(applied) = completion.applied {
            self.record_latency(began, started, synced, applied);
        }
        self.record_metrics(name, started, &completion.outcome);
        completion.outcome
    }

    /// Submits a proposal to consensus.
    fn submit(&self, id: u64, data: &Bytes) -> Result<(), Error> {
        let data = data.clone();
        let result = self.node.propose(vec![Proposal { id, data }]);
        result.map_err(|rejected| {
            if rejected.stopped {
                Error::Stopped
            } else {
                Error::TooManyRequests
            }
        })
    }

    /// Records the latency breakdown for the slow-request log. `synced` is the cumulative WAL sync
    /// time when the wait began.
    fn record_latency(
        &self,
        began: Instant,
        started: Instant,
        synced: Duration,
        applied: ApplyTiming,
    ) {
        let apply_start = self.epoch + applied.started;
        let breakdown = slowlog::Breakdown {
            began,
            queue: started.saturating_duration_since(began),
            raft: apply_start.saturating_duration_since(started),
            sync: self.metrics.disk.total_sync_time().saturating_sub(synced),
            apply: applied.took,
        };
        breakdown.record();
    }

    fn record_metrics(&self, name: &'static str, started: Instant, outcome: &Outcome) {
        if matches!(
            outcome,
            Err(Error::Timeout
                | Error::TimeoutConnLost
                | Error::TimeoutLeaderFail
                | Error::DeadlineExceeded)
        ) {
            self.metrics.server.proposals_failed.inc();
        }
        // A request that is rejected at apply time still got a response. Only requests without one
        // count as failed.
        let responded = !matches!(
            outcome,
            Err(Error::Timeout | Error::DeadlineExceeded | Error::Stopped | Error::TooManyRequests)
        );
        let took = self.runtime.since(started).as_secs_f64();
        let durations = &self.metrics.server.request_duration;
        durations.observe(name, responded, took);
    }

    /// Queues an internal proposal for the background task.
    pub fn propose_internal(&self, op: Op) {
        if self.internal_tx.try_send(op).is_err() {
            tracing::debug!("a request of the member's own was dropped; too many wait already");
        }
    }

    /// Takes the receiver of internal proposals. Returns `None` after the first call.
    pub fn take_internal_receiver(&self) -> Option<mpsc::Receiver<Op>> {
        self.internal_rx.lock().take()
    }
}
