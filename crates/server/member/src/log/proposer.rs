//! The proposer: submits requests to Raft and waits for their results.
//!
//! A request that fails has one of two outcomes. A *refused* request never applies, and clients may retry it: Go's client
//! does so on `DeadlineExceeded`. After one of etcd's timeout errors, or `Stopped`, the outcome is *unknown*.

use std::time::{Duration, Instant};

use api::Error;
use api::raftpb::ConfChange;
use apply::{Op, Request};
use auth::AuthInfo;
use consensus::{Handoff, Proposal};
use metrics::{Metrics, op_name, slowlog};
use prost::Message as _;

use super::pending::{ApplyTiming, Completion, Outcome, Pending, Proposed};
use super::waiter::Wait;
use super::{Log, overload};

/// Number of committed but unapplied entries above which proposals are delayed, and then rejected.
const MAX_APPLY_GAP: u64 = 5000;
/// The limit for lease revocations and compactions. It is higher because they free resources.
const MAX_PRIORITY_GAP: u64 = 2 * MAX_APPLY_GAP;

/// Withdraws a proposal when its caller leaves. One that Raft has taken is not proposed again.
struct Withdrawal<'a> {
    pending: &'a Pending,
    id: u64,
    handoff: Handoff,
    is_complete: bool,
}

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        self.handoff.claim();
        // The caller's reservation of memory ends now, so its copies of the request must go too.
        if !self.is_complete {
            self.pending.reject(self.id, Error::ContextCanceled);
        }
    }
}

/// Counts a proposal as failed unless it is settled. As in etcd, that includes one whose caller leaves.
struct Unsettled<'a>(Option<&'a Metrics>);

impl Unsettled<'_> {
    /// A request that is rejected when it is applied has not failed as a proposal.
    fn settle(mut self, completion: &Completion) {
        if completion.applied.is_some() || matches!(completion.outcome, Err(Error::Stopped)) {
            self.0 = None;
        }
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        if let Some(metrics) = self.0 {
            metrics.server.proposals_failed.inc();
        }
    }
}

/// Returns the encoded length of a request that changes keys, and 0 for any other.
fn payload_len(op: &Op) -> usize {
    match op {
        Op::Put(put) => put.encoded_len(),
        Op::DeleteRange(delete) => delete.encoded_len(),
        Op::Txn(txn) => txn.encoded_len(),
        _ => 0,
    }
}

const fn is_timeout(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Err(Error::Timeout | Error::TimeoutConnLost | Error::TimeoutLeaderFail)
    )
}

impl Log {
    /// Returns a new ID for a request, or for a lease whose client does not choose one.
    pub fn next_id(&self) -> u64 {
        self.ids.next()
    }

    /// Returns the number of proposals that etcd would count as pending.
    pub fn count_pending(&self) -> usize {
        self.pending.count_submitted(self.leader() != 0)
    }

    /// Fails the proposals that have outlasted the request timeout. `error` maps the start of each to
    /// its error.
    pub fn expire_proposals(&self, now: Instant, error: impl Fn(Instant) -> Error) {
        self.pending.expire(now, self.limits.request_timeout, error);
    }

    /// Fails the proposals that this member could not append as the leader of their term.
    pub fn refuse_proposals(&self, ids: &[u64]) {
        for id in ids {
            self.pending.reject(*id, Error::NotLeader);
        }
    }

    /// Offers the proposals again that the write gate has delayed.
    pub fn retry_delayed(&self) {
        self.node.retry_delayed();
    }

    /// Delays a proposal while too many entries wait to be applied.
    pub async fn wait_until_can_propose(&self, op: &Op) -> Result<(), Error> {
        let check = || self.check_can_propose(op);
        match check() {
            Err(Error::TooManyRequests) => {}
            result => return result,
        }
        Box::pin(overload::retry(&*self.runtime, payload_len(op), check)).await
    }

    /// Rejects a request whose keys and values alone exceed the limit that [`Self::propose`] enforces.
    pub fn check_size(&self, op: &Op) -> Result<(), Error> {
        if payload_len(op) > self.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        Ok(())
    }

    /// Rejects a request if the member stops, or if too many entries wait to be applied.
    pub fn check_can_propose(&self, op: &Op) -> Result<(), Error> {
        self.check_running()?;
        let applied = self.applied();
        let has_priority = matches!(op, Op::LeaseRevoke(_) | Op::Compaction(_));
        let gap = if has_priority {
            MAX_PRIORITY_GAP
        } else {
            MAX_APPLY_GAP
        };
        if self.committed() > applied + gap {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Proposes a request on behalf of the authenticated user, if any, and waits until it is
    /// applied locally. With a `term`, fails with `NotLeader` unless this member can append it at once
    /// as the leader of that term.
    pub async fn propose(&self, info: Option<AuthInfo>, op: Op, term: Option<u64>) -> Outcome {
        let id = self.next_id();
        let began = self.runtime.now();
        let request = Request {
            id,
            username: info
                .as_ref()
                .map_or_else(String::new, |info| info.username.to_string()),
            auth_revision: info.map_or(0, |info| info.revision),
            op,
        };
        let name = op_name(&request.op);
        let data = self.baseline.encode(&request, &*self.runtime).await?;
        if data.len() > self.limits.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let started = self.runtime.now();
        let proposed = Proposed::Request(data.clone(), request);
        let handoff = self.new_handoff();
        let wait = self.pending.register(id, proposed, &handoff, started);
        let unsettled = Unsettled(Some(&self.metrics));
        let submit = |handoff| {
            self.submit(Proposal {
                id,
                data: data.clone(),
                handoff,
                term,
            })
        };
        let synced = self.metrics.disk.total_sync_time();
        let completion = if term.is_some() {
            // A decision ends with its term. With a hand-off of its own, it is never proposed again.
            if let Err(error) = submit(Handoff::default()) {
                self.pending.reject(id, error);
            }
            wait.await
        } else {
            self.submit_and_wait(id, data.len(), wait, handoff, submit)
                .await
        };
        unsettled.settle(&completion);
        if let Some(applied) = completion.applied {
            self.record_latency(began, started, synced, applied);
        }
        self.record_metrics(name, started, &completion.outcome);
        completion.outcome
    }

    /// Proposes a conf change and waits until it is applied locally.
    pub async fn propose_conf_change(&self, change: &ConfChange) -> Outcome {
        let proposed = Proposed::ConfChange(change.encode_to_vec().into());
        let handoff = self.new_handoff();
        let now = self.runtime.now();
        let wait = self.pending.register(change.id, proposed, &handoff, now);
        let submit = |handoff| {
            let queued = self.node.propose_conf_change(change.clone(), handoff);
            queued.map_err(|_| Error::Stopped)
        };
        let completion =
            self.submit_and_wait(change.id, change.encoded_len(), wait, handoff, submit);
        completion.await.outcome
    }

    /// Returns the hand-off for a proposal of the calling task.
    fn new_handoff(&self) -> Handoff {
        let Some(may_have_left) = member_api::presence::current() else {
            return Handoff::default();
        };
        let term = self.has_route().then(|| self.node.term());
        Handoff::for_doubtful_caller(may_have_left, term)
    }

    /// Submits the registered proposal `id` once there are a leader and room for it, and waits for
    /// its completion. Dropping the future withdraws a proposal that was not appended or forwarded yet.
    async fn submit_and_wait(
        &self,
        id: u64,
        bytes: usize,
        mut wait: Wait<Completion>,
        handoff: Handoff,
        submit: impl Fn(Handoff) -> Result<(), Error>,
    ) -> Completion {
        let mut withdrawal = Withdrawal {
            pending: &self.pending,
            id,
            handoff,
            is_complete: false,
        };
        let lacked_leader = !self.has_route();
        let mut completion = 'completed: {
            // The rare waits are boxed, because they would enlarge the future of every request.
            if lacked_leader
                && let Some(failed) = Box::pin(self.wait_for_leader(bytes, &mut wait)).await
            {
                break 'completed failed;
            }
            let submit = || submit(withdrawal.handoff.clone());
            let mut submitted = submit();
            if matches!(submitted, Err(Error::TooManyRequests)) {
                submitted = Box::pin(overload::retry(&*self.runtime, bytes, submit)).await;
            }
            if let Err(error) = submitted {
                self.pending.reject(id, error);
            }
            wait.await
        };
        withdrawal.is_complete = true;
        // As in etcd, only a request that has found no leader is refused at its timeout.
        if lacked_leader && is_timeout(&completion.outcome) {
            let is_withdrawn = withdrawal.handoff.claim();
            if is_withdrawn {
                completion.outcome = Err(Error::DeadlineExceeded);
            }
        }
        completion
    }

    /// Waits for a route to a leader. Returns the completion of a request that fails first. If there
    /// is no memory for the wait, the bounded queue of the node holds the proposal instead.
    async fn wait_for_leader(
        &self,
        bytes: usize,
        wait: &mut Wait<Completion>,
    ) -> Option<Completion> {
        let _charge = overload::charge_delay(bytes)?;
        let began = self.runtime.now();
        let elected = self.wait_until(|| self.has_route());
        tokio::select! {
            biased;
            failed = wait => Some(failed),
            // The next sweep would fail an overdue request, and leave its outcome unknown.
            () = elected => (self.runtime.since(began) >= self.limits.request_timeout)
                .then(|| Completion::unapplied(Error::Timeout)),
        }
    }

    /// Submits a proposal to consensus.
    fn submit(&self, proposal: Proposal) -> Result<(), Error> {
        let result = self.node.propose(vec![proposal]);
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
}
