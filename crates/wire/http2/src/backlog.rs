//! Accounting of request bytes that were received and not yet read.
//!
//! The connection window is returned on receipt, so that a stalled stream cannot block the others. The window therefore
//! does not bound memory; these limits do.

use threads::Charge;

/// Unread bytes that a connection may always hold.
const GUARANTEED_BYTES: usize = 4 << 20;
/// Unread bytes that a connection may hold at most.
const MAX_CONNECTION_BYTES: usize = 64 << 20;
/// Unread bytes beyond [`GUARANTEED_BYTES`] that all connections of the server may hold together.
const MAX_SERVER_BYTES: usize = 128 << 20;

/// The unread bytes of one connection. Below [`GUARANTEED_BYTES`] it touches no shared state.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    bytes: usize,
    /// The bytes beyond [`GUARANTEED_BYTES`].
    excess: Charge<Self>,
}

impl Backlog {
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
        self.bytes > GUARANTEED_BYTES
            && (self.bytes > MAX_CONNECTION_BYTES || Charge::<Self>::total() > MAX_SERVER_BYTES)
    }

    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.excess.set(bytes.saturating_sub(GUARANTEED_BYTES));
    }
}
