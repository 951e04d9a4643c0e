//! Charges: memory that is counted without waiting.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use crate::InFlight;

/// Bytes that count toward a pool until they are dropped.
#[derive(Debug)]
pub struct Charge {
    pool: InFlight,
    bytes: usize,
}

impl Charge {
    pub(crate) fn new(pool: InFlight, bytes: usize) -> Self {
        let mut charge = Self { pool, bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Returns the pool of this charge.
    pub const fn pool(&self) -> &InFlight {
        &self.pool
    }

    /// Returns the size of this charge.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of this charge. Setting the same size touches no shared state.
    pub fn set(&mut self, bytes: usize) {
        let pool = &self.pool.0;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            pool.charged.fetch_add(bytes - before, SeqCst);
            pool.track_usage();
            if self.pool.is_full() {
                self.pool.record_shortage();
            }
        } else if bytes < before {
            pool.charged.fetch_sub(before - bytes, SeqCst);
            pool.track_usage();
            // A waiter that this check misses is served when the next reservation ends.
            if pool.waiting.load(Relaxed) > 0 {
                pool.update(|_| ());
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
