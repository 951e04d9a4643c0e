//! Eviction of the calls whose client has stopped reading, while others need their memory.

use std::time::Duration;

use super::{Connection, ConnectionError, connection_error};
use crate::frame::Reason;
use crate::stream::Phase;
use crate::{Content as _, Service};

/// The interval of [`Connection::evict_stalled`] while the connection has unsent data.
pub(crate) const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive checks without progress after which a client counts as stalled.
const MAX_IDLE_CHECKS: u8 = in_flight::READER_STALL_TIMEOUT.as_secs() as u8;

const STALLED: ConnectionError =
    connection_error(Reason::EnhanceYourCalm, "the client does not read");

impl<S: Service> Connection<S> {
    /// Returns whether anything waits for the client to read.
    pub fn has_unsent(&self) -> bool {
        self.sender.unsent.has_calls() || !self.sender.output.is_empty()
    }

    /// Ends the calls that have stalled, for as long as the pool is contended. Closes the connection
    /// if the client reads nothing at all.
    pub fn evict_stalled(&mut self) {
        let is_blocked = !self.sender.output.is_empty();
        self.blocked_checks = self.blocked_checks.saturating_add(1) * u8::from(is_blocked);
        if self.blocked_checks > MAX_IDLE_CHECKS && self.must_free_memory() {
            self.sender.unsent.pool().record_eviction();
            return self.fail(STALLED);
        }
        let has_sent_data = std::mem::take(&mut self.sender.has_sent_data);
        self.read_cost += self.streams.len();
        for slot in 0..self.streams.len() {
            let stream = &mut self.streams[slot];
            // A stream that only waits for its turn on a busy connection has not stalled.
            let has_window = self.sender.initial_window + stream.send_balance > 0;
            if !stream.has_unsent() || (has_window && has_sent_data) {
                stream.idle_checks = 0;
                continue;
            }
            stream.idle_checks = stream.idle_checks.saturating_add(1);
            let is_spared = stream.is_urgent && !self.sender.unsent.pool().is_overdrawn();
            // A bulk transfer may hold memory of its own, which the connection does not see.
            let holds_memory = stream.is_bulk() || self.sender.unsent.is_charged();
            let is_needed = holds_memory && self.sender.unsent.pool().is_contended();
            if stream.idle_checks > MAX_IDLE_CHECKS && !is_spared && is_needed {
                self.evict(slot);
            }
        }
    }

    fn must_free_memory(&self) -> bool {
        self.sender.unsent.is_charged() && self.sender.unsent.pool().is_contended()
    }

    fn evict(&mut self, slot: usize) {
        self.sender.unsent.pool().record_eviction();
        if matches!(&self.streams[slot].phase, Phase::Sending(sending) if sending.body.is_refused())
        {
            self.reset_stream(slot, Reason::RefusedStream);
        } else if self.sender.send_stall_trailers(&self.streams[slot]) {
            self.finish_call(slot);
        } else {
            self.reset_stream(slot, Reason::Cancel);
        }
        self.sender.account();
    }
}
