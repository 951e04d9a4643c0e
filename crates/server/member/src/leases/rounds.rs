//! The leader's rounds of heartbeats, and the renewals that wait for one.
//!
//! The heartbeats of every tick are a round, so a renewal usually finds one within its window.
//! Otherwise it *requests* a round. That begins at once if no requested one is in flight, and else
//! when that one is answered or with the next tick, so that rounds are shared under load.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use lease::{Arrival, Stamp};

use super::Leases;
use crate::log::waiter::{Slot, WakeBatch};

/// For how many election timeouts no quorum must have answered before a renewal fails. The other
/// voters have had the time to elect a successor by then.
const MAX_SILENT_TIMEOUTS: u32 = 3;
/// The number of timers that make up a renewal's shortest wait, which is one election timeout. A
/// single one would also expire if the whole process had merely been suspended.
const TIMERS_PER_WAIT: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Rounds {
    pub machine: lease::Renewals,
    waiting: Vec<(Stamp, Arc<Slot<()>>)>,
    /// The round that was requested since the last tick, until it is answered.
    requested: Option<Stamp>,
    /// When a quorum last answered any round, or elected this member.
    pub quorum_heard_at: Duration,
}

/// How long one renewal or batch has waited for rounds.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    expired_timers: u32,
}

impl Rounds {
    fn add_waiter(&mut self, round: Stamp, slot: Arc<Slot<()>>) {
        // Waits that have timed out or were canceled must not pile up while no quorum answers.
        if self.waiting.len() == self.waiting.capacity() {
            self.waiting.retain(|(_, slot)| Arc::strong_count(slot) > 1);
            self.waiting.reserve(self.waiting.len());
        }
        self.waiting.push((round, slot));
    }

    /// Returns a round for the caller to send, if renewals wait and none is in flight for them.
    fn request(&mut self, now: Duration) -> Option<Stamp> {
        if self.waiting.is_empty() || self.requested.is_some() {
            return None;
        }
        self.requested = Some(self.machine.begin_round(now));
        self.requested
    }
}

impl Leases {
    /// Returns the stamp of a round that the caller sends after this call.
    pub fn begin_round(&self) -> Stamp {
        let mut rounds = self.rounds.lock();
        rounds.requested = None;
        rounds.machine.begin_round(self.now())
    }

    /// Wakes the renewals that a round has confirmed, and requests the next one for the others.
    pub fn round_answered(&self, term: u64, round: Stamp) {
        let now = self.now();
        let mut wakes = WakeBatch::default();
        let mut rounds = self.rounds.lock();
        rounds.machine.round_answered(term, round);
        rounds.quorum_heard_at = now;
        rounds.requested.take_if(|requested| *requested <= round);
        for (_, slot) in rounds
            .waiting
            .extract_if(.., |(needed, _)| *needed <= round)
        {
            slot.complete((), &mut wakes);
        }
        let next = rounds.request(now);
        drop(rounds);
        self.send_round(next);
    }

    /// Lets all waiting renewals decide again, at a change of leader or a stop.
    pub fn wake_renewals(&self) {
        let mut wakes = WakeBatch::default();
        let mut rounds = self.rounds.lock();
        rounds.requested = None;
        for (_, slot) in rounds.waiting.drain(..) {
            slot.complete((), &mut wakes);
        }
    }

    /// Waits until `round` is answered, but so briefly that the next decision extends the lease before
    /// it can expire.
    ///
    /// Fails once this member seems to be cut off, so that the client renews at another one. Slow syncs
    /// or a blocked consensus thread can keep it from stepping down for longer than a lease lasts.
    /// Rounds that are merely answered late, as on a full link, cause no failure.
    pub async fn wait_for_round(
        &self,
        round: Stamp,
        arrival: &Arrival,
        patience: &mut Patience,
    ) -> Result<(), Error> {
        let (slot, woken) = Slot::new();
        let requested = {
            let now = self.now();
            let mut rounds = self.rounds.lock();
            if rounds.machine.is_answered(arrival, round) || self.log.led_term().is_none() {
                return Ok(());
            }
            let silence = now.saturating_sub(rounds.quorum_heard_at);
            let is_cut_off = silence >= MAX_SILENT_TIMEOUTS * self.election_timeout;
            if is_cut_off && patience.expired_timers >= TIMERS_PER_WAIT {
                return Err(Error::Timeout);
            }
            rounds.add_waiter(round, slot);
            rounds.request(now)
        };
        self.send_round(requested);
        let limit = self.election_timeout / TIMERS_PER_WAIT;
        if self.runtime.timeout(limit, woken).await.is_none() {
            patience.expired_timers += 1;
        }
        Ok(())
    }

    fn send_round(&self, round: Option<Stamp>) {
        if let Some(round) = round {
            self.log.send_heartbeats(round);
        }
    }
}
