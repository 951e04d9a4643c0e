//! Accounting of request bytes that were received and not yet read.
//!
//! The connection window is returned on receipt, so that a stalled stream cannot block the others. The window therefore
//! does not bound memory; these limits do.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Unread bytes that a connection may always hold.
const GUARANTEED_BYTES: usize = 4 << 20;
/// Unread bytes that a connection may hold at most.
const MAX_CONNECTION_BYTES: usize = 64 << 20;
/// Unread bytes beyond [`GUARANTEED_BYTES`] that all connections of the process may hold together.
const MAX_PROCESS_BYTES: usize = 128 << 20;

static PROCESS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The unread bytes of one connection. Below [`GUARANTEED_BYTES`] it touches no shared state.
#[derive(Debug, Default)]
pub(crate) struct Backlog(usize);

impl Backlog {
    pub const fn bytes(&self) -> usize {
        self.0
    }

    pub fn add(&mut self, bytes: usize) {
        let before = self.excess();
        self.0 += bytes;
        if self.excess() > before {
            PROCESS_BYTES.fetch_add(self.excess() - before, Ordering::Relaxed);
        }
    }

    pub fn remove(&mut self, bytes: usize) {
        let before = self.excess();
        self.0 = self.0.saturating_sub(bytes);
        if before > 0 {
            PROCESS_BYTES.fetch_sub(before - self.excess(), Ordering::Relaxed);
        }
    }

    pub fn is_over_limit(&self) -> bool {
        self.0 > GUARANTEED_BYTES
            && (self.0 > MAX_CONNECTION_BYTES
                || PROCESS_BYTES.load(Ordering::Relaxed) > MAX_PROCESS_BYTES)
    }

    const fn excess(&self) -> usize {
        self.0.saturating_sub(GUARANTEED_BYTES)
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.remove(self.0);
    }
}
