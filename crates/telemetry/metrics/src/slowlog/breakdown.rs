//! Latency breakdown of a request.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The phases of a request's latency inside the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Breakdown {
    /// When the member started handling the request.
    pub began: Instant,
    /// Time until it was proposed, or requested its read index: authentication and checks.
    pub queue: Duration,
    /// Time from then until this member started to apply it, or reached the read index: consensus.
    pub raft: Duration,
    /// The part of `raft` during which this member was syncing its WAL.
    pub sync: Duration,
    /// Time spent applying or reading.
    pub apply: Duration,
}

thread_local! {
    /// The breakdown of the last request that finished on this thread. The RPC takes it in the same
    /// poll in which the member recorded it, so no other request can intervene. As a precaution, an
    /// RPC ignores a breakdown that began before it did.
    static LAST: Cell<Option<Breakdown>> = const { Cell::new(None) };
}

impl Breakdown {
    /// Stores the breakdown for the RPC that this request belongs to.
    pub fn record(self) {
        LAST.set(Some(self));
    }

    /// Like [`Breakdown::take`], but leaves the breakdown in place.
    pub fn peek(started: Instant) -> Option<Self> {
        LAST.get().filter(|last| last.began >= started)
    }

    /// Takes the breakdown that was recorded for an RPC that began at `started`.
    pub fn take(started: Instant) -> Option<Self> {
        LAST.take().filter(|last| last.began >= started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn breakdown_is_taken_once_and_not_by_a_later_call() {
        let began = Instant::now();
        let breakdown = Breakdown {
            began,
            queue: Duration::ZERO,
            raft: Duration::from_millis(2),
            sync: Duration::from_millis(1),
            apply: Duration::ZERO,
        };
        breakdown.record();
        assert_eq!(Breakdown::take(began), Some(breakdown));
        assert_eq!(Breakdown::take(began), None);
        breakdown.record();
        assert_eq!(Breakdown::take(began + Duration::from_nanos(1)), None);
    }
}
