//! Link speed toward the client, which sizes the queues below the send scheduler.
//!
//! A small response cannot overtake queued data. Queues that save system calls on a fast link delay it
//! by seconds on a slow one.

use std::time::{Duration, Instant};

/// The written bytes of one measurement. They exceed what short queues absorb.
const SAMPLE_BYTES: usize = 256 * 1024;
/// A link is fast if it takes [`SAMPLE_BYTES`] within this time.
const MAX_FAST_SAMPLE_TIME: Duration = Duration::from_millis(125);
/// A link is slow if writes have to wait this long within one measurement.
const MIN_SLOW_BLOCKED_TIME: Duration = Duration::from_millis(250);

/// How fast a client receives its responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkSpeed {
    /// Too little was sent for an estimate.
    Unknown,
    /// Less than 1 MiB per second.
    Slow,
    /// More than 2 MiB per second.
    Fast,
}

/// Classifies a link by the writes to its socket.
#[derive(Debug)]
pub(crate) struct Meter {
    pub speed: LinkSpeed,
    start: Instant,
    bytes: usize,
    blocked_time: Duration,
    blocked_since: Option<Instant>,
}

impl Meter {
    pub const fn new(now: Instant) -> Self {
        Self {
            speed: LinkSpeed::Unknown,
            start: now,
            bytes: 0,
            blocked_time: Duration::ZERO,
            blocked_since: None,
        }
    }

    /// Records a write attempt, and returns the speed if it has changed. Small writes that complete
    /// rarely read the `clock`.
    pub fn record(
        &mut self,
        written: usize,
        is_blocked: bool,
        clock: impl FnOnce() -> Instant,
    ) -> Option<LinkSpeed> {
        self.bytes += written;
        if self.bytes < SAMPLE_BYTES && !is_blocked && self.blocked_since.is_none() {
            return None;
        }
        let now = clock();
        let before = self.speed;
        if let Some(since) = std::mem::replace(&mut self.blocked_since, is_blocked.then_some(now)) {
            self.blocked_time += now.duration_since(since);
        }
        if self.blocked_time >= MIN_SLOW_BLOCKED_TIME {
            self.speed = LinkSpeed::Slow;
        }
        if self.bytes >= SAMPLE_BYTES {
            if now.duration_since(self.start) <= MAX_FAST_SAMPLE_TIME {
                self.speed = LinkSpeed::Fast;
            } else if self.speed == LinkSpeed::Slow && self.blocked_time.is_zero() {
                self.speed = LinkSpeed::Unknown;
            }
            self.start = now;
            self.bytes = 0;
            self.blocked_time = Duration::ZERO;
        }
        (self.speed != before).then_some(self.speed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocked_writes_make_a_link_slow() {
        let mut now = Instant::now();
        let mut meter = Meter::new(now);
        for (millis, is_blocked, speed) in [
            (130, false, LinkSpeed::Unknown),
            (130, true, LinkSpeed::Slow),
            (1, true, LinkSpeed::Fast),
            (130, false, LinkSpeed::Fast),
            (130, true, LinkSpeed::Slow),
            (130, false, LinkSpeed::Unknown),
        ] {
            for _ in 0..40 {
                now += Duration::from_millis(millis);
                meter.record(16_384, is_blocked, || now);
            }
            assert_eq!(meter.speed, speed);
        }
    }
}
