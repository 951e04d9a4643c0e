//! The connection's receive window, sized to the speed of its link.
//!
//! A client writes all that the window allows into its socket, where a later small request cannot
//! overtake it. The window therefore starts at the protocol's default, and follows what the link
//! delivers in a *target time* of two round trips plus [`MAX_QUEUE_DELAY`]. Credit cannot be taken back,
//! so a link that turns slow first drains the window that it had.

use std::time::{Duration, Instant};

/// The protocol's initial window, which is also the minimum.
const MIN_WINDOW_BYTES: usize = 65_535;
/// How long a full window may delay a small request on a short link.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(250);
/// Limit on the measured round trip, which includes any pause of the client.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// Maximum factor by which one measurement enlarges the window. It outpaces TCP's slow start.
const MAX_GROWTH: usize = 4;
/// Number of target times that a window must take before it shrinks. They outlast TCP's slow start.
const SHRINK_AFTER_TARGETS: u32 = 4;
/// Minimum payload of a frame that counts as part of a large request.
const MIN_BULK_FRAME_BYTES: usize = 1024;

/// The receive window of one connection.
#[derive(Debug)]
pub(crate) struct ReceiveWindow {
    size: usize,
    max_size: usize,
    /// The credit that the client has, or has used for data that is still in flight.
    granted: usize,
    opened: Instant,
    round_trip: Option<Duration>,
    last_frame: Instant,
    /// The start of the measurement for growing, and the bytes since then.
    burst_start: Instant,
    burst_bytes: usize,
    /// The measurement for shrinking: the time spent waiting for the rest of large requests, and all
    /// bytes meanwhile. Other waits do not count, because a quiet client says nothing about its link.
    transit_time: Duration,
    transit_bytes: usize,
}

impl ReceiveWindow {
    pub fn new(max_size: u32, now: Instant) -> Self {
        Self {
            size: MIN_WINDOW_BYTES,
            max_size: MIN_WINDOW_BYTES.max(max_size as usize),
            granted: MIN_WINDOW_BYTES,
            opened: now,
            round_trip: None,
            last_frame: now,
            burst_start: now,
            burst_bytes: 0,
            transit_time: Duration::ZERO,
            transit_bytes: 0,
        }
    }

    /// Takes the round trip from the first acknowledgement. Later ones can be queued behind data.
    pub fn settings_acknowledged(&mut self, now: Instant) {
        let elapsed = now.duration_since(self.opened);
        self.round_trip.get_or_insert(elapsed.min(MAX_ROUND_TRIP));
    }

    /// Records a DATA frame, and returns the credit to grant now, if any. `continues` is whether its
    /// stream has carried data before.
    pub fn received(&mut self, length: usize, continues: bool, now: Instant) -> Option<u32> {
        let is_bulk = continues && length >= MIN_BULK_FRAME_BYTES;
        self.grow_if_fast(length, is_bulk, now);
        self.shrink_if_slow(length, is_bulk, now);
        self.granted = self.granted.saturating_sub(length);
        let increment = self.size.saturating_sub(self.granted);
        if increment < self.size / 4 {
            return None;
        }
        self.granted = self.size;
        Some(increment as u32)
    }

    fn grow_if_fast(&mut self, length: usize, is_bulk: bool, now: Instant) {
        let elapsed = now.duration_since(self.burst_start);
        self.burst_bytes += length;
        if !is_bulk && elapsed > self.target() {
            (self.burst_start, self.burst_bytes) = (now, 0);
        } else if self.burst_bytes > self.size {
            // Up to one window can arrive at once on any link, after a retransmission.
            let fitting = self.size_for(self.size, elapsed);
            self.size = fitting.clamp(self.size, self.size.saturating_mul(MAX_GROWTH));
            (self.burst_start, self.burst_bytes) = (now, 0);
        }
    }

    fn shrink_if_slow(&mut self, length: usize, is_bulk: bool, now: Instant) {
        let previous = std::mem::replace(&mut self.last_frame, now);
        self.transit_bytes += length;
        if !is_bulk {
            return;
        }
        self.transit_time += now.duration_since(previous);
        let is_slow = self.transit_time >= self.target() * SHRINK_AFTER_TARGETS;
        if is_slow {
            let fitting = self.size_for(self.transit_bytes, self.transit_time);
            self.size = self.size.min(fitting);
        }
        if is_slow || self.transit_bytes >= 2 * self.size {
            (self.transit_time, self.transit_bytes) = (Duration::ZERO, 0);
        }
    }

    fn target(&self) -> Duration {
        MAX_QUEUE_DELAY + 2 * self.round_trip.unwrap_or_default()
    }

    /// Returns the window for a link that has delivered `bytes` in `time`.
    fn size_for(&self, bytes: usize, time: Duration) -> usize {
        let size = bytes as u128 * self.target().as_micros() / time.as_micros().max(1);
        (size.min(self.max_size as u128) as usize).max(MIN_WINDOW_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: usize = 1 << 20;
    /// Link speeds in bytes per second.
    const THIN: u32 = 125_000;
    const FAST: u32 = 1_000_000_000;

    struct Link {
        window: ReceiveWindow,
        now: Instant,
        round_trip: Duration,
        /// The client's credit, with the earliest arrival of data that uses it.
        credit: VecDeque<(Instant, usize)>,
    }

    impl Link {
        fn new(round_trip_millis: u64) -> Self {
            let (opened, round_trip) = (Instant::now(), Duration::from_millis(round_trip_millis));
            let (mut window, now) = (ReceiveWindow::new(4 << 20, opened), opened + round_trip);
            window.settings_acknowledged(now);
            Self {
                window,
                now,
                round_trip,
                credit: [(now, MIN_WINDOW_BYTES)].into(),
            }
        }

        /// Sends one request, and returns how long that takes.
        fn upload(&mut self, bytes: usize, rate: u32) -> Duration {
            let (start, mut sent) = (self.now, 0);
            while sent < bytes {
                let (at, credit) = self.credit.pop_front().unwrap();
                let length = credit.min(16_384).min(bytes - sent);
                if credit > length {
                    self.credit.push_front((at, credit - length));
                }
                self.now = self.now.max(at) + Duration::from_secs(length as u64) / rate;
                if let Some(more) = self.window.received(length, sent > 0, self.now) {
                    let at = self.now + self.round_trip;
                    self.credit.push_back((at, more as usize));
                }
                sent += length;
            }
            self.now - start
        }
    }

    #[test]
    fn window_follows_the_speed_of_the_link() {
        let mut link = Link::new(20);
        for (rate, size) in [(THIN, MIN_WINDOW_BYTES), (FAST, 4 * MIB)].repeat(2) {
            link.upload(8 * MIB, rate);
            assert_eq!(link.window.size, size);
            assert!(link.window.granted <= size);
        }
    }

    #[test]
    fn window_of_a_long_link_grows_as_fast_as_that_of_tcp() {
        for millis in [1, 50, 300] {
            for request in [4096, MIB] {
                let mut link = Link::new(millis);
                let times = (0..8 * MIB / request).map(|_| link.upload(request, FAST));
                let time: Duration = times.sum();
                let slow_start = 10 * link.round_trip + Duration::from_millis(10);
                assert!(time < slow_start, "{time:?} at {millis} ms");
            }
        }
    }

    #[test]
    fn quiet_client_keeps_its_window() {
        let mut link = Link::new(100);
        link.upload(8 * MIB, FAST);
        for bytes in [100, 5000, MIB].repeat(100) {
            link.now += Duration::from_secs(10);
            assert!(link.upload(bytes, FAST) < link.round_trip);
        }
    }
}
