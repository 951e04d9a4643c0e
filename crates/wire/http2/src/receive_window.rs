//! The connection's receive window.
//!
//! A client writes all that the window allows into its socket, where a later lease renewal cannot
//! overtake it. Too large a window therefore delays renewals, and too small a one slows uploads.
//!
//! An adaptive window is sized by *samples*: the bytes that arrive between a ping and its
//! acknowledgement. Its *floor* follows the rule of etcd's gRPC server: a sample that nearly fills it,
//! at the highest rate so far, raises it for good. That rule stalls once the round trip grows, because
//! the rate then falls. So the window also exceeds the floor while the link drains it quickly or idles.
//!
//! At most one ping is outstanding. A client that never acknowledges it keeps the window that it has.

use std::time::{Duration, Instant};

/// The payload of the ping that starts a sample.
pub(crate) const SAMPLE_PING: [u8; 8] = *b"sampling";
/// The protocol's initial window.
const INITIAL_WINDOW_BYTES: usize = 65_535;
/// Maximum window. It bounds what a client sends before it sees that it is throttled.
const MAX_WINDOW_BYTES: usize = 4 << 20;
/// The credit that a fixed window returns in a write of its own.
const FIXED_STEP_BYTES: usize = 64 << 10;
/// A fixed window leaves its client at least the 1 MiB of Go's HTTP server.
const FIXED_WINDOW_BYTES: usize = (1 << 20) + FIXED_STEP_BYTES;
/// Minimum credit that is added to other output. The client gets this much on top of the window.
const MIN_CREDIT_BYTES: usize = 4096;
/// Minimum payload of a frame that indicates a large request.
const MIN_BULK_FRAME_BYTES: usize = 16_000;
/// Number of windows of small requests after which one of them starts a sample.
const MAX_UNSAMPLED_WINDOWS: usize = 4;
/// Minimum time between pings while the window is mostly unused.
const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Beyond the floor, the window grows to what a busy link drains in this time.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(250);
/// Minimum round trip of a sample that shrinks the window. A shorter one endangers no lease.
const MIN_SHRINK_ROUND_TRIP: Duration = Duration::from_secs(1);
/// Weight of a gap in the time to drain. A higher one would overfill a link that delivers in bursts.
const GAPS_PER_ROUND_TRIP: u32 = 2;
/// Number of round trips from which the average favours the latest one.
const WARM_UP_ROUND_TRIPS: u32 = 10;

/// The frames to send after a DATA frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Nothing,
    Credit,
    CreditAndPing,
}

/// The receive window of one connection.
#[derive(Debug)]
pub(crate) struct ReceiveWindow {
    size: usize,
    /// The credit that the client has, or has used for data that is still in flight.
    granted: usize,
    is_adaptive: bool,
    floor: Floor,
    sample: Option<Sample>,
    /// When the last ping was sent, or the connection opened.
    pinged_at: Instant,
    /// Whether the last sample used half of the window. `None` before the first one.
    was_busy: Option<bool>,
    previous_gap: Duration,
    unsampled_bytes: usize,
}

#[derive(Debug)]
struct Sample {
    /// The frame that caused the ping. Only the floor counts it in its rate.
    first_bytes: usize,
    bytes: usize,
    last_frame: Instant,
    /// The longest wait for a frame. It nears the round trip if the client runs out of credit.
    longest_gap: Duration,
}

impl Sample {
    fn add(&mut self, bytes: usize, now: Instant) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.longest_gap = self.longest_gap.max(now.duration_since(self.last_frame));
        self.last_frame = now;
    }
}

/// The window that grpc-go would derive from the samples.
#[derive(Debug)]
struct Floor {
    size: usize,
    /// The round trips that grpc-go would have measured. It also pings after small requests.
    round_trips: u32,
    mean_round_trip: Duration,
    max_bytes_per_second: usize,
    /// The largest frame since the last sample. grpc-go would have taken a rate from it too.
    max_unsampled_frame: usize,
}

impl Floor {
    fn rate(&self, bytes: usize) -> usize {
        extrapolate(bytes, self.mean_round_trip, Duration::from_secs(1))
    }

    fn update(&mut self, bytes: usize, round_trip: Duration) {
        let unsampled = std::mem::take(&mut self.max_unsampled_frame);
        if !self.mean_round_trip.is_zero() {
            self.max_bytes_per_second = self.max_bytes_per_second.max(self.rate(unsampled));
        }
        let (old, new) = match self.round_trips {
            count @ 1..WARM_UP_ROUND_TRIPS => (count - 1, 1),
            _ => (1, 9),
        };
        self.mean_round_trip = (self.mean_round_trip * old + round_trip * new) / (old + new);
        let rate = self.rate(bytes);
        if rate >= self.max_bytes_per_second {
            self.max_bytes_per_second = rate;
            if bytes >= self.size * 66 / 100 {
                self.size = MAX_WINDOW_BYTES.min(2 * bytes);
            }
        }
    }
}

/// Returns the bytes that arrive in `period`, if `bytes` took `elapsed`.
fn extrapolate(bytes: usize, elapsed: Duration, period: Duration) -> usize {
    let total = bytes as u128 * period.as_micros() / elapsed.as_micros().max(1);
    usize::try_from(total).unwrap_or(usize::MAX)
}

impl ReceiveWindow {
    pub const fn new(is_adaptive: bool, now: Instant) -> Self {
        let size = if is_adaptive {
            INITIAL_WINDOW_BYTES
        } else {
            FIXED_WINDOW_BYTES
        };
        Self {
            size,
            granted: INITIAL_WINDOW_BYTES,
            is_adaptive,
            floor: Floor {
                size,
                round_trips: 0,
                mean_round_trip: Duration::ZERO,
                max_bytes_per_second: 0,
                max_unsampled_frame: 0,
            },
            sample: None,
            pinged_at: now,
            was_busy: None,
            previous_gap: Duration::ZERO,
            unsampled_bytes: 0,
        }
    }

    const fn owed(&self) -> usize {
        (self.size + MIN_CREDIT_BYTES).saturating_sub(self.granted)
    }

    /// Returns the credit that the caller must now send, unless it is too little for a frame.
    pub fn take_credit(&mut self) -> Option<u32> {
        let owed = self.owed();
        (owed >= MIN_CREDIT_BYTES).then(|| {
            self.granted += owed;
            owed as u32
        })
    }

    /// Records a DATA frame.
    pub fn received(&mut self, length: usize, now: Instant) -> Reply {
        self.granted = self.granted.saturating_sub(length);
        let step = if self.is_adaptive {
            self.size / 4
        } else {
            FIXED_STEP_BYTES
        };
        let is_due = self.owed() >= step;
        if let Some(sample) = &mut self.sample {
            sample.add(length, now);
        } else if self.is_adaptive && self.floor.size < MAX_WINDOW_BYTES {
            self.floor.round_trips = self.floor.round_trips.saturating_add(1);
            self.unsampled_bytes = self.unsampled_bytes.saturating_add(length);
            if self.needs_sample(is_due || length >= MIN_BULK_FRAME_BYTES, now) {
                self.pinged_at = now;
                self.unsampled_bytes = 0;
                self.sample = Some(Sample {
                    first_bytes: length,
                    bytes: length,
                    last_frame: now,
                    longest_gap: Duration::ZERO,
                });
                return Reply::CreditAndPing;
            }
            self.floor.max_unsampled_frame = self.floor.max_unsampled_frame.max(length);
        }
        if is_due {
            Reply::Credit
        } else {
            Reply::Nothing
        }
    }

    /// A ping costs about as much as a small request, so these rarely start a sample.
    fn needs_sample(&self, is_bulk: bool, now: Instant) -> bool {
        let may_fill = is_bulk || self.unsampled_bytes >= MAX_UNSAMPLED_WINDOWS * self.size;
        self.was_busy.map_or(may_fill, |was_busy| {
            was_busy || (may_fill && now.duration_since(self.pinged_at) >= IDLE_SAMPLE_INTERVAL)
        })
    }

    /// Takes the round trip of the handshake for that of the requests before the first sample.
    pub fn settings_acknowledged(&mut self, now: Instant) {
        if self.floor.mean_round_trip.is_zero() {
            self.floor.mean_round_trip = now.duration_since(self.pinged_at);
        }
    }

    /// Completes the sample, and resizes the window.
    pub fn ping_acknowledged(&mut self, now: Instant) {
        let Some(mut sample) = self.sample.take() else {
            return;
        };
        sample.add(0, now);
        let bytes = sample.bytes.min(MAX_WINDOW_BYTES);
        let round_trip = now.duration_since(self.pinged_at);
        self.floor.update(bytes, round_trip);
        let is_busy = bytes >= self.size / 2;
        self.was_busy = Some(is_busy);
        // A client that sends little says nothing about the limit of its link.
        let may_shrink = is_busy && round_trip >= MIN_SHRINK_ROUND_TRIP;
        let min_size = if may_shrink { 0 } else { self.size };
        let max_size = self.size.max(2 * bytes.max(INITIAL_WINDOW_BYTES));
        // A single gap may be a retransmission.
        let gap = sample.longest_gap.min(self.previous_gap);
        self.previous_gap = sample.longest_gap;
        let drain_time = MAX_QUEUE_DELAY + GAPS_PER_ROUND_TRIP * gap;
        self.size = extrapolate(bytes - sample.first_bytes, round_trip, drain_time)
            .clamp(min_size, max_size)
            .clamp(self.floor.size, MAX_WINDOW_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: usize = 1 << 20;
    /// One Mbit/s in bytes per second.
    const MBIT: u32 = 125_000;

    /// A client behind a link.
    struct Link {
        window: ReceiveWindow,
        now: Instant,
        round_trip: Duration,
        /// The server's credit and pings (`None`), with the earliest arrival of their effect.
        frames: VecDeque<(Instant, Option<usize>)>,
        pings: usize,
        ignores_pings: bool,
    }

    impl Link {
        /// Opens a connection, and makes a few small calls.
        fn new(is_adaptive: bool, round_trip_millis: u64) -> Self {
            let now = Instant::now();
            let round_trip = Duration::from_millis(round_trip_millis);
            let mut link = Self {
                window: ReceiveWindow::new(is_adaptive, now),
                now: now + round_trip,
                round_trip,
                frames: [(now, Some(INITIAL_WINDOW_BYTES))].into(),
                pings: 0,
                ignores_pings: false,
            };
            link.window.settings_acknowledged(link.now);
            for _ in 0..20 {
                link.call(100, MBIT);
            }
            link
        }

        fn grant(&mut self) {
            if let Some(credit) = self.window.take_credit() {
                let at = self.now + self.round_trip;
                self.frames.push_back((at, Some(credit as usize)));
            }
        }

        /// Makes one call, and returns how long that takes.
        fn call(&mut self, mut bytes: usize, rate: u32) -> Duration {
            let start = self.now;
            while bytes > 0 {
                let (at, credit) = self.frames.pop_front().unwrap();
                self.now = self.now.max(at);
                let Some(credit) = credit else {
                    self.window.ping_acknowledged(self.now);
                    self.grant();
                    continue;
                };
                let length = credit.min(16_384).min(bytes);
                if credit > length {
                    self.frames.push_front((at, Some(credit - length)));
                }
                bytes -= length;
                self.now += Duration::from_secs(length as u64) / rate;
                let reply = self.window.received(length, self.now);
                if reply == Reply::CreditAndPing {
                    self.pings += 1;
                    if !self.ignores_pings {
                        self.frames.push_back((self.now + self.round_trip, None));
                    }
                }
                if reply != Reply::Nothing {
                    self.grant();
                }
            }
            self.grant();
            if let Some(ping) = self.frames.iter().position(|frame| frame.1.is_none()) {
                let (at, _) = self.frames.remove(ping).unwrap();
                self.window.ping_acknowledged(self.now.max(at));
            }
            self.now += self.round_trip;
            self.now - start
        }
    }

    #[test]
    fn thin_link_queues_about_a_second_of_uploads() {
        for millis in [1, 40, 200] {
            let mut link = Link::new(true, millis);
            link.call(20 * MIB, MBIT);
            assert!(link.window.size < 150_000, "{:?}", link.window);
        }
    }

    #[test]
    fn link_that_turns_thin_does_not_raise_the_floor() {
        let mut link = Link::new(true, 1);
        link.call(2000, 1000 * MBIT);
        link.call(4 * MIB, MBIT);
        assert!(link.window.size < 90_000, "{:?}", link.window);
    }

    #[test]
    fn window_grows_after_the_round_trip_has_grown() {
        for millis in [100, 400, 1000] {
            let mut link = Link::new(true, 20);
            link.call(100_000, 20 * MBIT);
            link.round_trip = Duration::from_millis(millis);
            link.call(4 * MIB, 20 * MBIT);
            let time = link.call(MIB, 20 * MBIT);
            assert!(time < Duration::from_millis(millis + 600), "{time:?}");
        }
    }

    #[test]
    fn window_doubles_on_a_long_link_and_outlasts_small_calls() {
        let mut link = Link::new(true, 300);
        assert!(link.call(16 * MIB, 1000 * MBIT) < 16 * link.round_trip);
        for _ in 0..1000 {
            link.call(20_000, MBIT);
        }
        assert_eq!(link.window.size, MAX_WINDOW_BYTES);
    }

    #[test]
    fn small_calls_rarely_cause_a_ping() {
        let mut link = Link::new(true, 1);
        for _ in 0..10_000 {
            link.call(300, 1000 * MBIT);
            assert!(link.window.granted >= INITIAL_WINDOW_BYTES);
        }
        assert!(link.pings < 30, "{}", link.pings);
    }

    #[test]
    fn client_that_ignores_pings_gets_one_and_can_upload() {
        let mut link = Link::new(true, 1);
        link.ignores_pings = true;
        link.call(8 * MIB, 1000 * MBIT);
        assert_eq!(link.pings, 1);
    }

    #[test]
    fn fixed_window_keeps_a_mebibyte_open_without_pings() {
        let mut link = Link::new(false, 300);
        assert!(link.call(8 * MIB, 1000 * MBIT) < 9 * link.round_trip);
        assert_eq!((link.pings, link.window.size), (0, FIXED_WINDOW_BYTES));
    }
}
