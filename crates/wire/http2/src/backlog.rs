//! Accounting of request bytes that a connection holds: unread ones, and those of running calls.
//!
//! The connection window is returned on receipt, so that a stalled stream cannot block the others.
//! The number of streams is unlimited, so their windows do not bound memory either.

use in_flight::{Charge, InFlight};

use crate::unsent::counted;

/// Unread bytes that a connection may always hold, and likewise for its running calls.
const GUARANTEED_BYTES: usize = 1 << 20;
/// Unread bytes above which a connection is throttled, if requests wait for memory.
const THROTTLE_ABOVE_BYTES: usize = 256 << 10;
/// Unread bytes at which the throttling ends. Few of the connection's calls can be waiting then.
const RESUME_AT_BYTES: usize = 8 << 10;
/// Memory that a running call is assumed to use apart from its request.
const CALL_OVERHEAD_BYTES: usize = 2048;

/// Number of streams whose windows together fit into the pool for requests.
const WINDOWS_PER_POOL: usize = 512;
/// The smallest stream window: one frame.
const MIN_WINDOW: usize = 16 << 10;

/// The request bytes of one connection.
#[derive(Debug)]
pub(crate) struct Backlog {
    bytes: usize,
    /// The memory of the calls that got their whole request when they started.
    running: usize,
    /// The unread bytes that the last shedding had to leave, because their calls were running.
    kept: usize,
    charge: Charge,
}

impl Backlog {
    pub fn new() -> Self {
        Self {
            bytes: 0,
            running: 0,
            kept: 0,
            charge: InFlight::requests().charge(0),
        }
    }

    /// Returns the largest stream window that suits the pool. Each request that waits for memory
    /// holds its window.
    pub fn max_stream_window(&self) -> u32 {
        let window = self.pool().usage().limit / WINDOWS_PER_POOL;
        u32::try_from(window.max(MIN_WINDOW)).unwrap_or(u32::MAX)
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    pub fn remove(&mut self, bytes: usize) {
        self.set(self.bytes.saturating_sub(bytes));
    }

    /// Returns whether the stream windows must be small from now on.
    pub fn needs_throttle(&self, is_throttled: bool) -> bool {
        let limit = if is_throttled {
            RESUME_AT_BYTES
        } else {
            THROTTLE_ABOVE_BYTES
        };
        self.bytes > limit && self.pool().usage().waiting > 0
    }

    pub fn is_over_limit(&self) -> bool {
        self.bytes > GUARANTEED_BYTES && self.pool().is_overdrawn()
    }

    /// Returns whether the backlog is over its limit, and has grown enough to be worth a scan.
    pub fn must_shed(&self) -> bool {
        self.bytes > self.kept + self.kept / 4 && self.is_over_limit()
    }

    /// Records that the remaining bytes cannot be shed.
    pub const fn keep(&mut self) {
        self.kept = self.bytes;
    }

    /// Counts a call with a request of `length` bytes, and returns the amount for [`Self::finish`].
    pub fn start(&mut self, length: usize) -> usize {
        self.running += length + CALL_OVERHEAD_BYTES;
        self.set(self.bytes);
        length + CALL_OVERHEAD_BYTES
    }

    /// Stops counting a call.
    pub fn finish(&mut self, running: &mut usize) {
        self.running -= std::mem::take(running);
        self.set(self.bytes);
    }

    /// Returns whether new calls must be refused until running ones have finished.
    pub fn has_too_many_calls(&self) -> bool {
        self.running + self.kept > GUARANTEED_BYTES && self.pool().is_overdrawn()
    }

    pub const fn pool(&self) -> &InFlight {
        self.charge.pool()
    }

    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.kept = self.kept.min(bytes);
        self.charge.set(counted(bytes + self.running));
    }
}
