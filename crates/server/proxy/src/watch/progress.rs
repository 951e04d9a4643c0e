//! Progress requests of one session.
//!
//! A progress response with revision R promises that the client has all events up to R, and clients resume from R, so no
//! later event may precede it. A session has several sources, each at its own revision. When the first one reports, the
//! session fixes R as a barrier, holds back later events, and responds once every watcher has reached R.

use std::time::Duration;

use api::etcdserverpb as pb;
use tokio::time::Instant;

use super::batch::{Batch, Output};

/// Delay before sources that have not reached the barrier are asked again. It doubles with each retry.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(80);
/// How long a request is pursued. After that it gets no response, as from a member with unsynced watchers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long events may be held back.
const HOLD_TIMEOUT: Duration = Duration::from_millis(250);
/// Bytes of events that may be held back.
const MAX_HELD_BYTES: usize = 1 << 20;
/// Requests that may wait for the next round. Further ones are merged into them.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// One attempt to respond to the progress requests that had arrived when it began.
pub(super) struct Round {
    pub requests: usize,
    /// The header of the response, once a source has reported.
    pub barrier: Option<pb::ResponseHeader>,
    /// Responses with events after the barrier.
    pub held: Vec<Output>,
    held_bytes: usize,
    pub retry_at: Instant,
    retry_delay: Duration,
    deadline: Instant,
}

/// What a session does with a batch during a round.
pub(super) enum Verdict {
    Send,
    Hold,
    /// The barrier cannot be kept.
    Overrun,
}

impl Round {
    pub fn new(requests: usize) -> Self {
        let now = Instant::now();
        Self {
            requests: requests.min(MAX_QUEUED_REQUESTS),
            barrier: None,
            held: Vec::new(),
            held_bytes: 0,
            retry_at: now + FIRST_RETRY_DELAY,
            retry_delay: FIRST_RETRY_DELAY,
            deadline: now + REQUEST_TIMEOUT,
        }
    }

    pub fn judge(&self, batch: &Batch) -> Verdict {
        match self.barrier.map(|header| header.revision) {
            Some(barrier) if batch.last_revision > barrier => {
                if batch.first_revision > barrier && self.held_bytes < MAX_HELD_BYTES {
                    Verdict::Hold
                } else {
                    Verdict::Overrun
                }
            }
            _ => Verdict::Send,
        }
    }

    pub fn hold(&mut self, responses: Vec<Output>) {
        self.deadline = self.deadline.min(Instant::now() + HOLD_TIMEOUT);
        self.held_bytes += responses.iter().map(Output::size).sum::<usize>();
        self.held.extend(responses);
    }

    /// Gives up the barrier and returns the held responses. The next report sets a new one.
    pub fn release(&mut self) -> Vec<Output> {
        self.barrier = None;
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }

    /// Schedules the next retry. Returns `false` if the round has timed out.
    pub fn retry(&mut self) -> bool {
        let now = Instant::now();
        self.retry_delay = MAX_RETRY_DELAY.min(self.retry_delay * 2);
        self.retry_at = now + self.retry_delay;
        now < self.deadline
    }
}
