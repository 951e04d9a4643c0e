//! ReadIndex batching.
//!
//! Requests that arrive during a round share the next one. On the leader this includes requests
//! from other members, so one round of heartbeats confirms its leadership for all of them.
//!
//! A round's request is resent at intervals, when a leader becomes known, and at the first commit
//! of a term, because `raft` drops requests before that commit. As in etcd, a round that has lasted
//! an election timeout fails at a change of leader. No heartbeats are needed if the leader is the
//! sole voter, or forms a quorum with the requesting voter.

use std::mem;
use std::time::Duration;

use crate::{ReadError, ReadOutcome};

/// A read index request from another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RemoteRead {
    /// The requesting member.
    pub from: u64,
    /// The request's context, echoed in the response.
    pub context: Vec<u8>,
}

/// The requests that a round has completed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CompletedReads {
    /// Local requests.
    pub local: Option<ReadOutcome>,
    /// Other members' requests, which get the same index.
    pub remote: Vec<RemoteRead>,
}

/// A ReadIndex round in flight.
#[derive(Debug)]
struct Round {
    ids: Vec<u64>,
    /// Not notified if the round fails: their senders retry, possibly with another leader.
    remote: Vec<RemoteRead>,
    /// Contexts sent for this round. A response to any of them completes it.
    contexts: Vec<u64>,
    started: u64,
    sent: u64,
}

/// The ReadIndex state of one member. Times are in ticks.
#[derive(Debug)]
pub(crate) struct Reads {
    waiting: Vec<u64>,
    remote: Vec<RemoteRead>,
    round: Option<Round>,
    next_context: u64,
    resend_after: u64,
    timeout: u64,
}

/// Maximum number of other members' requests waiting for a round. Overflow is dropped; the senders
/// retry.
const MAX_REMOTE_READS: usize = 1 << 16;
/// Maximum number of contexts remembered per round. Reaching it takes about ten minutes without a
/// leader.
const MAX_CONTEXTS_PER_ROUND: usize = 1024;

impl Reads {
    /// Creates the state for `member`.
    ///
    /// Contexts have the layout of etcd's request IDs: the low 16 bits of the member ID, 40 bits
    /// that differ between starts, then a counter. Members with the same prefix do not collide,
    /// because responses go only to the requester and a leader confirms remote reads under its own
    /// contexts.
    pub fn new(member: u64, seed: u64, resend_after: u64, timeout: u64) -> Self {
        let next_context = (member & 0xffff) << 48 | (seed & 0xff_ffff_ffff) << 8;
        Self {
            waiting: Vec::new(),
            remote: Vec::new(),
            round: None,
            next_context,
            resend_after,
            timeout,
        }
    }

    pub fn add(&mut self, ids: &[u64]) {
        self.waiting.extend_from_slice(ids);
    }

    /// Queues another member's request.
    pub fn add_remote(&mut self, remote: RemoteRead) {
        if self.remote.len() < MAX_REMOTE_READS {
            self.remote.push(remote);
        }
    }

    /// Discards other members' requests, after this member has stepped down.
    pub fn drop_remote(&mut self) {
        self.remote.clear();
        if let Some(round) = &mut self.round {
            round.remote.clear();
        }
    }

    fn is_queue_empty(&self) -> bool {
        self.waiting.is_empty() && self.remote.is_empty()
    }

    pub fn is_idle(&self) -> bool {
        self.is_queue_empty() && self.round.is_none()
    }

    /// Returns the ticks since the current round began; 0 without a round.
    pub fn age(&self, now: u64) -> u64 {
        self.round.as_ref().map_or(0, |round| now - round.started)
    }

    /// Returns an unused context.
    pub fn context(&mut self) -> u64 {
        const LOW: u64 = (1 << 48) - 1;
        self.next_context = (self.next_context & !LOW) | (self.next_context.wrapping_add(1) & LOW);
        self.next_context
    }

    /// Starts a round if requests are waiting and none is in flight. Returns the context to send.
    pub fn start(&mut self, now: u64) -> Option<u64> {
        if self.round.is_some() || self.is_queue_empty() {
            return None;
        }
        let context = self.context();
        self.round = Some(Round {
            ids: mem::take(&mut self.waiting),
            remote: mem::take(&mut self.remote),
            contexts: vec![context],
            started: now,
            sent: now,
        });
        Some(context)
    }

    /// Returns a new context for the current round, whose last request may have been lost.
    pub fn resend(&mut self, now: u64) -> Option<u64> {
        self.round.as_ref()?;
        let context = self.context();
        let round = self.round.as_mut()?;
        if round.contexts.len() == MAX_CONTEXTS_PER_ROUND {
            round.contexts.remove(0);
        }
        round.contexts.push(context);
        round.sent = now;
        Some(context)
    }

    /// Returns a context to send if a resend is due, and the failed requests if the round has timed
    /// out. `retry_timeout` is the time between two resends, for the log.
    pub fn tick(
        &mut self,
        now: u64,
        retry_timeout: Duration,
    ) -> (Option<u64>, Option<ReadOutcome>) {
        let Some(round) = &self.round else {
            return (None, None);
        };
        if now - round.started >= self.timeout {
            return (None, self.fail(ReadError::TimedOut));
        }
        if self.is_warning_due(now) {
            tracing::warn!(
                "sent-request-id" = round.contexts.last().copied().unwrap_or_default(),
                "retry-timeout" = %go_compat::GoDuration(retry_timeout),
                "waiting for ReadIndex response took too long, retrying"
            );
        }
        if now - round.sent >= self.resend_after {
            return (self.resend(now), None);
        }
        (None, None)
    }

    /// Returns whether the round has lasted another whole resend interval. Its first tick does not
    /// count, because the round may have begun just before it.
    fn is_warning_due(&self, now: u64) -> bool {
        let whole_ticks = self.age(now).saturating_sub(1);
        whole_ticks > 0 && whole_ticks.is_multiple_of(self.resend_after)
    }

    /// Completes the current round if `context` belongs to it.
    pub fn on_response(&mut self, context: &[u8], index: u64) -> CompletedReads {
        // Local contexts are 8 bytes long and never 0.
        let context = <[u8; 8]>::try_from(context).map_or(0, u64::from_be_bytes);
        let known = |round: &Round| round.contexts.contains(&context);
        let Some(round) = self.round.take_if(|round| known(round)) else {
            if self.round.is_some() {
                tracing::debug!(
                    "received-request-id" = context,
                    "ignored out-of-date read index response"
                );
            }
            return CompletedReads::default();
        };
        CompletedReads {
            local: outcome(round.ids, Ok(index)),
            remote: round.remote,
        }
    }

    /// Fails the current round.
    pub fn fail(&mut self, error: ReadError) -> Option<ReadOutcome> {
        outcome(self.round.take()?.ids, Err(error))
    }

    /// Fails the current round and all waiting local requests.
    pub fn fail_all(&mut self, error: ReadError) -> Option<ReadOutcome> {
        let mut ids = self.round.take().map_or_default(|round| round.ids);
        ids.append(&mut self.waiting);
        outcome(ids, Err(error))
    }
}

/// Returns `None` if the round had no local requests.
fn outcome(ids: Vec<u64>, result: Result<u64, ReadError>) -> Option<ReadOutcome> {
    (!ids.is_empty()).then_some(ReadOutcome { ids, result })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_during_a_round_wait_for_the_next() {
        let mut reads = Reads::new(0xabcd_ef01, 7, 5, 70);
        reads.add(&[1, 2]);
        let first = reads.start(0).unwrap();
        assert_eq!(first >> 48, 0xef01);
        reads.add(&[3]);
        assert_eq!(reads.start(0), None);
        assert_eq!(
            reads.on_response(&(first + 9).to_be_bytes(), 4),
            CompletedReads::default()
        );
        assert_eq!(
            reads.on_response(&first.to_be_bytes()[1..], 4),
            CompletedReads::default()
        );
        let outcome = reads.on_response(&first.to_be_bytes(), 4).local.unwrap();
        assert_eq!(
            outcome,
            ReadOutcome {
                ids: vec![1, 2],
                result: Ok(4)
            }
        );
        assert_ne!(reads.start(0).unwrap(), first);
    }

    #[test]
    fn lost_request_is_resent_and_either_response_counts() {
        let mut reads = Reads::new(1, 7, 5, 70);
        reads.add(&[1]);
        let first = reads.start(0).unwrap();
        assert_eq!(reads.tick(4, Duration::ZERO), (None, None));
        let (second, _) = reads.tick(5, Duration::ZERO);
        assert!(second.is_some_and(|second| second != first));
        assert_eq!(reads.tick(9, Duration::ZERO), (None, None));
        assert!(reads.on_response(&first.to_be_bytes(), 9).local.is_some());
        assert!(reads.is_idle());
    }

    #[test]
    fn round_that_merely_spans_a_tick_is_not_reported_as_slow() {
        for (resend_after, expected) in [(1, vec![2, 3, 4, 5, 6, 7]), (3, vec![4, 7])] {
            let mut reads = Reads::new(1, 7, resend_after, 70);
            reads.add(&[1]);
            reads.start(0).unwrap();
            let warnings: Vec<_> = (1..8).filter(|now| reads.is_warning_due(*now)).collect();
            assert_eq!(warnings, expected);
        }
    }

    #[test]
    fn remote_and_local_requests_share_rounds() {
        let mut reads = Reads::new(1, 7, 5, 70);
        let read_from = |from| RemoteRead {
            from,
            context: vec![9],
        };
        reads.add_remote(read_from(2));
        let first = reads.start(0).unwrap();
        reads.add(&[1]);
        reads.add_remote(read_from(3));
        let completed = reads.on_response(&first.to_be_bytes(), 4);
        assert_eq!(
            (completed.local, completed.remote),
            (None, vec![read_from(2)])
        );
        let second = reads.start(0).unwrap();
        let completed = reads.on_response(&second.to_be_bytes(), 5);
        assert!(completed.local.is_some_and(|local| local.ids == [1]));
        assert_eq!(completed.remote, [read_from(3)]);
        assert!(reads.is_idle());
    }

    #[test]
    fn round_without_response_times_out() {
        let mut reads = Reads::new(1, 7, 5, 70);
        reads.add(&[1]);
        reads.start(0).unwrap();
        for now in 1..70 {
            assert_eq!(reads.tick(now, Duration::ZERO).1, None);
        }
        assert_eq!(
            reads.tick(70, Duration::ZERO).1,
            Some(ReadOutcome {
                ids: vec![1],
                result: Err(ReadError::TimedOut)
            })
        );
        assert!(reads.is_idle());
    }
}
