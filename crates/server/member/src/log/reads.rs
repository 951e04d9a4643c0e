//! Waits for the log: linearizable reads, and waits until an index is applied.

use std::time::{Duration, Instant};

use api::Error;
use consensus::ReadError;

use super::Log;
use super::read_index::ReadOutcome;
use super::waiter::Wait;

/// Number of request timeouts without any applied entry after which waiting reads fail, unless the
/// member is known to be stuck. The installation of a snapshot can take more than one.
const MAX_STALLED_TIMEOUTS: u32 = 4;

/// When the local state includes everything that was committed as a read began.
pub(crate) enum Read {
    /// It does already.
    Current,
    /// It does once this wait has succeeded.
    After(Wait<ReadOutcome>),
    /// A member is too old for ReadIndex rounds, so the caller must propose an entry and wait for it.
    NeedsProposal,
}

impl Log {
    /// Begins a linearizable read.
    pub fn begin_read(&self) -> Result<Read, Error> {
        self.check_running()?;
        // A sole voter is its own quorum, so its commit index is the read index.
        if let Some(index) = self.node.read_index_now() {
            return Ok(self.wait_applied(index).map_or(Read::Current, Read::After));
        }
        if !self.baseline.has_read_index() {
            return Ok(Read::NeedsProposal);
        }
        let wait = self.reads.pending.join();
        wait.submit_later(&self.reads);
        Ok(Read::After(wait))
    }

    /// Waits, for at most `limit`, until the current commit index is applied locally.
    pub async fn wait_applied_committed(&self, limit: Duration) -> Result<(), Error> {
        let index = self.committed();
        self.wait_applied_for(index, limit).await
    }

    /// Waits, for at most `limit`, until `index` is applied locally.
    pub async fn wait_applied_for(&self, index: u64, limit: Duration) -> Result<(), Error> {
        let Some(wait) = self.wait_applied(index) else {
            return Ok(());
        };
        let outcome = self.runtime.timeout(limit, wait).await;
        outcome.unwrap_or(Err(Error::TimeoutWaitAppliedIndex))
    }

    fn wait_applied(&self, index: u64) -> Option<Wait<ReadOutcome>> {
        self.reads.pending.wait_applied(index, || self.applied())
    }

    /// Passes the result of ReadIndex rounds to their readers, and starts the next round.
    pub fn finish_rounds(&self, outcome: consensus::ReadOutcome) {
        if outcome.result.is_ok() {
            self.on_route_confirmed();
        }
        let pending = &self.reads.pending;
        for number in outcome.ids {
            let now = self.runtime.now();
            let next = match outcome.result {
                Ok(index) => pending.round_confirmed(number, index, || self.applied(), now),
                Err(error) => {
                    let error = self.record_failed_round(error);
                    pending.round_failed(number, &error, now)
                }
            };
            self.reads.start(next);
        }
    }

    /// Fails the round in flight if it has outlasted the request timeout.
    pub fn expire_round(&self, now: Instant) {
        let next = self.reads.pending.expire(now, self.limits.request_timeout);
        if next.is_some() {
            self.record_slow_read();
        }
        self.reads.start(next);
    }

    /// Fails the reads that wait for an apply that has stalled.
    pub fn expire_stalled_reads(&self, now: Instant) {
        let timeouts = if self.node.is_stuck() {
            1
        } else {
            MAX_STALLED_TIMEOUTS
        };
        let limit = timeouts * self.limits.request_timeout;
        self.reads
            .pending
            .expire_stalled(now, limit, self.applied());
    }

    /// Counts a failed round, and returns the error for its readers.
    fn record_failed_round(&self, error: ReadError) -> Error {
        match error {
            ReadError::LeaderChanged => {
                self.metrics.server.read_indexes_failed.inc();
                Error::LeaderChanged
            }
            ReadError::TimedOut => {
                self.record_slow_read();
                Error::Timeout
            }
            ReadError::Stopped => Error::Stopped,
        }
    }

    fn record_slow_read(&self) {
        self.metrics.server.slow_read_indexes.inc();
        tracing::warn!(
            timeout = %go_compat::GoDuration(self.limits.request_timeout),
            "timed out waiting for read index response (local node might have slow network)"
        );
    }
}
