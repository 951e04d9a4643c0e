//! ReadIndex batching for linearizable reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use primitives::Mutex;

use crate::log::waiter::{Slot, Wait, WakeBatch};

/// The result of waiting until everything that was committed when a read began is applied locally.
pub type ReadOutcome = Result<(), api::Error>;

type Waiters = Vec<Arc<Slot<ReadOutcome>>>;

/// Linearizable reads that wait for their read index or for the apply thread to reach it.
///
/// All reads that arrive while a ReadIndex round is in flight share the next one. The consensus
/// node runs the rounds; this type only tracks their waiters.
#[derive(Debug, Default)]
pub struct PendingReads {
    state: Mutex<State>,
}

/// The round in flight.
#[derive(Debug)]
struct Round {
    number: u64,
    started: Instant,
    waiters: Waiters,
}

#[derive(Debug, Default)]
struct State {
    /// Readers for the next round.
    next: Waiters,
    /// Whether the next round is due even without readers.
    is_requested: bool,
    round: Option<Round>,
    /// Readers whose index is known but not applied yet.
    confirmed: BTreeMap<u64, Waiters>,
    /// The applied index that such readers have been waiting at, and since when.
    stalled: Option<(u64, Instant)>,
    rounds: u64,
    /// The error for new reads once the member has stopped.
    closed: Option<api::Error>,
}

/// The number of the round that the caller must start, if any.
pub type StartRound = Option<u64>;

impl PendingReads {
    /// Joins the next round. A call to [`Self::begin_round`] must follow.
    pub fn join(&self) -> Wait<ReadOutcome> {
        let (slot, wait) = Slot::new();
        let mut state = self.state.lock();
        match &state.closed {
            Some(error) => slot.complete(Err(error.clone()), &mut WakeBatch::default()),
            None => state.next.push(slot),
        }
        wait
    }

    /// Like [`Self::join`] without a reader, so that a thread without a runtime may call it.
    pub fn request_round(&self) {
        let mut state = self.state.lock();
        state.is_requested = state.closed.is_none();
    }

    /// Begins a round for the readers that have joined, unless one is in flight.
    pub fn begin_round(&self, now: Instant) -> StartRound {
        self.state.lock().begin_round(now)
    }

    /// Returns whether no round is in flight.
    pub fn is_idle(&self) -> bool {
        self.state.lock().round.is_none()
    }

    /// Returns a wait for `index` to be applied, or `None` if it already is. Starts no round.
    pub fn wait_applied(&self, index: u64, applied: impl Fn() -> u64) -> Option<Wait<ReadOutcome>> {
        if applied() >= index {
            return None;
        }
        let (slot, wait) = Slot::new();
        let mut state = self.state.lock();
        // The apply thread publishes its index before it takes the lock to look for readers.
        if applied() >= index {
            return None;
        }
        if let Some(error) = &state.closed {
            slot.complete(Err(error.clone()), &mut WakeBatch::default());
            return Some(wait);
        }
        state.confirmed.entry(index).or_default().push(slot);
        Some(wait)
    }

    /// Completes a round with its read index. Returns the number of the next round if one must
    /// start.
    ///
    /// `applied` is called with the lock held. The apply thread publishes its index before it takes
    /// the lock, so either this call sees the index, or the apply thread sees the readers.
    pub fn round_confirmed(
        &self,
        number: u64,
        index: u64,
        applied: impl Fn() -> u64,
        now: Instant,
    ) -> StartRound {
        let mut wakes = WakeBatch::default();
        let mut state = self.state.lock();
        let Round { waiters, .. } = state.round.take_if(|round| round.number == number)?;
        if applied() >= index {
            for slot in waiters {
                slot.complete(Ok(()), &mut wakes);
            }
        } else if !waiters.is_empty() {
            state.confirmed.entry(index).or_default().extend(waiters);
        }
        state.begin_round(now)
    }

    /// Fails the readers of round `number`. Returns the next round to start.
    pub fn round_failed(&self, number: u64, error: &api::Error, now: Instant) -> StartRound {
        let mut wakes = WakeBatch::default();
        let mut state = self.state.lock();
        let round = state.round.take_if(|round| round.number == number)?;
        for slot in round.waiters {
            slot.complete(Err(error.clone()), &mut wakes);
        }
        state.begin_round(now)
    }

    /// Wakes the readers whose read index is at most `applied`.
    pub fn applied(&self, applied: u64, wakes: &mut WakeBatch) {
        let mut state = self.state.lock();
        while let Some(first) = state.confirmed.first_entry() {
            if *first.key() > applied {
                break;
            }
            for slot in first.remove() {
                slot.complete(Ok(()), wakes);
            }
        }
    }

    /// Fails a round that is older than `limit`.
    pub fn expire(&self, now: Instant, limit: Duration) -> StartRound {
        let &Round {
            number, started, ..
        } = self.state.lock().round.as_ref()?;
        if now.saturating_duration_since(started) < limit {
            return None;
        }
        self.round_failed(number, &api::Error::Timeout, now)
    }

    /// Fails the readers that wait for apply once it has stayed at `applied` for `limit`. A member that
    /// lags but makes progress keeps them.
    pub fn expire_stalled(&self, now: Instant, limit: Duration, applied: u64) {
        let mut wakes = WakeBatch::default();
        let mut state = self.state.lock();
        let earlier = state.stalled.take().filter(|(index, _)| *index == applied);
        let since = earlier.map_or(now, |(_, since)| since);
        if now.saturating_duration_since(since) < limit {
            state.stalled = (!state.confirmed.is_empty()).then_some((applied, since));
            return;
        }
        for slot in std::mem::take(&mut state.confirmed).into_values().flatten() {
            slot.complete(Err(api::Error::Timeout), &mut wakes);
        }
    }

    /// Fails all current and future reads with `error`, when the member stops.
    pub fn fail_all(&self, error: &api::Error) {
        let mut wakes = WakeBatch::default();
        let mut state = self.state.lock();
        state.closed = Some(error.clone());
        let round = state.round.take().map_or_default(|round| round.waiters);
        let next = std::mem::take(&mut state.next);
        let confirmed = std::mem::take(&mut state.confirmed);
        for slot in round
            .into_iter()
            .chain(next)
            .chain(confirmed.into_values().flatten())
        {
            slot.complete(Err(error.clone()), &mut wakes);
        }
    }
}

impl State {
    fn begin_round(&mut self, now: Instant) -> StartRound {
        let is_due = self.is_requested || !self.next.is_empty();
        if self.round.is_some() || !is_due {
            return None;
        }
        self.is_requested = false;
        self.rounds += 1;
        self.round = Some(Round {
            number: self.rounds,
            started: now,
            waiters: std::mem::take(&mut self.next),
        });
        Some(self.rounds)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::Future;

    use super::*;

    fn block_on<T>(work: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap()
            .block_on(work)
    }

    fn join(reads: &PendingReads, now: Instant) -> (Wait<ReadOutcome>, StartRound) {
        (reads.join(), reads.begin_round(now))
    }

    async fn with_timeout(wait: Wait<ReadOutcome>) -> ReadOutcome {
        tokio::time::timeout(Duration::from_secs(5), wait)
            .await
            .expect("a lost wake-up")
    }

    #[test]
    fn an_index_applied_while_its_round_is_confirmed_wakes_the_readers() {
        block_on(async {
            let reads = PendingReads::default();
            let (wait, round) = join(&reads, Instant::now());
            // The apply thread reaches the index just before the confirmation takes the lock, and
            // finds no readers.
            let applied = Cell::new(9);
            reads.applied(10, &mut WakeBatch::default());
            applied.set(10);
            let next = reads.round_confirmed(round.unwrap(), 10, || applied.get(), Instant::now());
            assert_eq!(next, None);
            assert!(with_timeout(wait).await.is_ok());
        });
    }

    #[test]
    fn readers_wait_until_their_index_is_applied_and_not_for_more() {
        block_on(async {
            let reads = PendingReads::default();
            let (wait, round) = join(&reads, Instant::now());
            let later = reads.wait_applied(11, || 9).unwrap();
            reads.round_confirmed(round.unwrap(), 10, || 9, Instant::now());
            let mut wakes = WakeBatch::default();
            reads.applied(9, &mut wakes);
            reads.applied(10, &mut wakes);
            drop(wakes);
            assert!(with_timeout(wait).await.is_ok());
            assert!(
                tokio::time::timeout(Duration::from_millis(20), later)
                    .await
                    .is_err()
            );
        });
    }

    #[test]
    fn readers_arriving_during_a_round_share_the_next_one() {
        block_on(async {
            let reads = PendingReads::default();
            let (first, one) = join(&reads, Instant::now());
            let (second, none) = join(&reads, Instant::now());
            let (third, none_either) = join(&reads, Instant::now());
            assert_eq!((one, none, none_either), (Some(1), None, None));
            let next = reads.round_confirmed(1, 5, || 5, Instant::now());
            assert_eq!(next, Some(2));
            assert!(with_timeout(first).await.is_ok());
            // A result of the old round must not complete the new one: its index could be too low.
            assert_eq!(reads.round_confirmed(1, 5, || 5, Instant::now()), None);
            assert_eq!(reads.round_confirmed(2, 6, || 6, Instant::now()), None);
            assert!(with_timeout(second).await.is_ok() && with_timeout(third).await.is_ok());
        });
    }

    #[test]
    fn expired_round_fails_its_readers_and_starts_the_next() {
        block_on(async {
            let reads = PendingReads::default();
            let begin = Instant::now();
            let (wait, _) = join(&reads, begin);
            let (_next, _) = join(&reads, begin);
            let limit = Duration::from_secs(7);
            assert_eq!(reads.expire(begin + limit / 2, limit), None);
            assert_eq!(reads.expire(begin + limit, limit), Some(2));
            assert!(matches!(with_timeout(wait).await, Err(api::Error::Timeout)));
        });
    }

    #[test]
    fn reads_fail_after_stop() {
        block_on(async {
            let reads = PendingReads::default();
            let (before, _) = join(&reads, Instant::now());
            reads.fail_all(&api::Error::Stopped);
            let (after, round) = join(&reads, Instant::now());
            assert_eq!(round, None);
            let applied = reads.wait_applied(5, || 4).unwrap();
            for wait in [before, after, applied] {
                assert!(matches!(with_timeout(wait).await, Err(api::Error::Stopped)));
            }
        });
    }
}
