//! Accounting of request bytes that were received and not yet read.
//!
//! The connection window is returned on receipt, so that a stalled stream cannot block the others.
//! The number of streams is unlimited, so their windows do not bound memory either.

use in_flight::{Charge, InFlight};

use crate::unsent::counted;

/// Unread bytes that a connection may always hold.
const GUARANTEED_BYTES: usize = 1 << 20;

/// The unread bytes of one connection.
#[derive(Debug)]
pub(crate) struct Backlog {
    bytes: usize,
    charge: Charge,
}

impl Backlog {
    pub fn new() -> Self {
        Self {
            bytes: 0,
            charge: InFlight::requests().charge(0),
        }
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

    pub fn is_over_limit(&self) -> bool {
        self.bytes > GUARANTEED_BYTES && self.pool().is_overdrawn()
    }

    pub const fn pool(&self) -> &InFlight {
        self.charge.pool()
    }

    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.charge.set(counted(bytes));
    }
}
