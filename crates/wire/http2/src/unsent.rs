//! Accounting of the responses that a connection holds for its client.
//!
//! While the server's pool for responses is full, a connection that cannot send what it has produces
//! nothing more. Its calls are parked: they are neither started nor polled until it is their turn.

use std::collections::VecDeque;

use in_flight::{Charge, InFlight};

/// The step in which a connection's memory is counted. Small calls thus touch no shared state.
const STEP_BYTES: usize = 16 * 1024;
/// Memory that a call is assumed to use while it is parked or has unsent data.
const CALL_OVERHEAD_BYTES: usize = 1024;
/// Memory that the calls of a connection may hold while the pool is full. A few streams that the
/// client does not read must not stop the others.
const ALLOWANCE_BYTES: usize = 256 * 1024;
/// The most that one call counts toward [`ALLOWANCE_BYTES`].
const MAX_WEIGHT_BYTES: usize = ALLOWANCE_BYTES / 2;
/// Number of parked calls that a connection may always have.
const GUARANTEED_PARKED_CALLS: usize = 1024;

/// Returns the part of `bytes` that is charged to a pool.
pub(crate) const fn counted(bytes: usize) -> usize {
    bytes / STEP_BYTES * STEP_BYTES
}

/// The unsent data and the parked calls of one connection.
#[derive(Debug)]
pub(crate) struct Unsent {
    /// The memory of the frames that calls have taken from their bodies.
    frames: usize,
    /// The same, with at most [`MAX_WEIGHT_BYTES`] for each.
    weight: usize,
    /// The slots of the parked calls, in the order of their turns.
    pub parked: VecDeque<usize>,
    charge: Charge,
}

impl Unsent {
    pub fn new() -> Self {
        Self {
            frames: 0,
            weight: 0,
            parked: VecDeque::new(),
            charge: InFlight::responses().charge(0),
        }
    }

    pub const fn pool(&self) -> &InFlight {
        self.charge.pool()
    }

    /// Returns whether any call is parked or has unsent data.
    pub fn has_calls(&self) -> bool {
        self.frames > 0 || !self.parked.is_empty()
    }

    /// Returns whether enough is held to count toward the pool.
    pub const fn is_charged(&self) -> bool {
        self.charge.bytes() > 0
    }

    pub const fn is_within_allowance(&self) -> bool {
        self.weight < ALLOWANCE_BYTES
    }

    /// Returns whether new calls must be refused, because even parking them takes too much memory.
    pub fn is_over_limit(&self) -> bool {
        self.parked.len() > GUARANTEED_PARKED_CALLS && self.pool().is_overdrawn()
    }

    /// Counts a frame of `length` bytes, and returns the amount to pass to [`Self::release`].
    pub fn hold(&mut self, length: usize) -> usize {
        let held = length + CALL_OVERHEAD_BYTES;
        self.frames += held;
        self.weight += held.min(MAX_WEIGHT_BYTES);
        held
    }

    /// Stops counting a call's frame.
    pub fn release(&mut self, held: &mut usize) {
        self.weight -= MAX_WEIGHT_BYTES.min(*held);
        self.frames -= std::mem::take(held);
    }

    /// Updates the charge. `output` is the length of the connection's output buffer.
    pub fn account(&mut self, output: usize) {
        let parked = self.parked.len() * CALL_OVERHEAD_BYTES;
        self.charge.set(counted(self.frames + parked + output));
    }
}
