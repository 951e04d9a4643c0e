//! Eviction of the calls whose client has stopped reading, while others need their memory.
//!
//! A client that pauses as a whole needs nothing meanwhile, so only other clients can displace it. A
//! ping tells it from one that runs and ignores some of its responses.

use std::time::Duration;

use super::{Connection, ConnectionError, connection_error};
use crate::frame::Reason;
use crate::sender::Sender;
use crate::stream::{Phase, Stream};
use crate::{Content as _, Service};

/// The interval of [`Connection::evict_stalled`] while the connection has unsent data.
pub(crate) const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive checks without progress after which a client counts as stalled.
const MAX_IDLE_CHECKS: u8 = in_flight::READER_STALL_TIMEOUT.as_secs() as u8;

const STALLED: ConnectionError =
    connection_error(Reason::EnhanceYourCalm, "the client does not read");

/// The state of a connection at its last check for stalls.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// Number of checks since the socket last accepted data.
    pub blocked_checks: u8,
    /// The number of reads from the socket.
    reads: u64,
    /// The same, when the last probe was sent.
    probed_at: u64,
    /// See [`in_flight::InFlight::shortages`].
    shortages: u64,
}

impl<S: Service> Connection<S> {
    /// Pings the client, unless nothing has arrived since the last such ping.
    pub(super) fn probe(&mut self) {
        let reads = self.intake.reads();
        if std::mem::replace(&mut self.stalls.probed_at, reads) != reads {
            self.send_keepalive();
        }
    }

    /// Returns whether the memory of stalled calls matters to a call that could proceed.
    fn is_memory_wanted(&mut self) -> bool {
        let pool = self.sender.unsent.pool();
        let reads = self.intake.reads();
        let is_running = std::mem::replace(&mut self.stalls.reads, reads) != reads;
        let shortages = pool.shortages();
        let had_shortage = std::mem::replace(&mut self.stalls.shortages, shortages) != shortages;
        // A bulk response that has nothing to send may itself be in line for memory.
        let may_be_in_line = |it: &&Stream<S>| it.is_bulk() && !it.has_unsent() && !it.is_parked;
        let own = self.streams.iter().filter(may_be_in_line).count();
        is_running || had_shortage || pool.is_overdrawn() || pool.usage().waiting > own
    }

    /// Returns whether anything waits for the client to read.
    pub fn has_unsent(&self) -> bool {
        self.sender.unsent.has_calls() || !self.sender.output.is_empty()
    }

    /// Ends the calls that have stalled, for as long as the pool is contended. Closes the connection
    /// if the client reads nothing at all.
    pub fn evict_stalled(&mut self) {
        let is_wanted = self.is_memory_wanted();
        let is_needed = |sender: &Sender| is_wanted && sender.unsent.pool().is_contended();
        if self.sender.unsent.pool().is_contended() {
            self.probe();
        }
        let checks = &mut self.stalls.blocked_checks;
        *checks = checks.saturating_add(1) * u8::from(!self.sender.output.is_empty());
        if *checks > MAX_IDLE_CHECKS && self.sender.unsent.is_charged() && is_needed(&self.sender) {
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
            let is_stalled = stream.idle_checks > MAX_IDLE_CHECKS;
            if is_stalled && holds_memory && !is_spared && is_needed(&self.sender) {
                self.evict(slot);
            }
        }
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
