//! Receive-side flow control, and the limit on what waiting requests hold.
//!
//! A stream starts with a window that fits an ordinary request. While requests wait for memory, a
//! connection that holds many of them is *throttled*: SETTINGS shrinks all its windows, so that the
//! client keeps the rest of a burst, and only streams whose readers want data get their window back.
//! Calls are shed only if the client sends too much before it has seen that.

use std::sync::atomic::Ordering::Relaxed;

use super::{Connection, State};
use crate::Service;
use crate::body::Inbox;
use crate::frame::{Reason, kind, setting};
use crate::receive_window::{Reply, SAMPLE_PING};
use crate::stream::Phase;

/// Maximum window that a stream gets in advance. It keeps the window within the protocol's limit.
const MAX_ADVANCE_BYTES: usize = 1 << 30;
/// The stream window of a throttled connection. It fits the length of a request, and tiny requests.
const THROTTLED_WINDOW_BYTES: u32 = 1024;

impl<S: Service> Connection<S> {
    /// Records that `count` bytes of a stream were consumed, and returns stream window in batches.
    pub(super) fn consume(&mut self, slot: usize, count: usize) {
        if count == 0 {
            return;
        }
        let stream = &mut self.streams[slot];
        let unread = count.min(stream.unread);
        stream.unread -= unread;
        self.backlog.remove(unread);
        let repaid = count.min(stream.advance);
        stream.advance -= repaid;
        stream.credit += count - repaid;
        if stream.remote_open && stream.credit >= self.options.stream_window as usize / 4 {
            let increment = std::mem::take(&mut stream.credit);
            stream.receive_window += increment as i64;
            self.sender.window_update(stream.id, increment as u32);
        }
    }

    /// Returns the connection window for bytes that were received, whether or not their stream reads them.
    pub(super) fn return_connection_window(&mut self, count: usize) {
        let reply = self.receive_window.received(count, self.read_at);
        if reply != Reply::Nothing {
            self.send_credit();
        }
        // Proxies that limit pings accept one that follows credit.
        if reply == Reply::CreditAndPing {
            self.sender.ping(0, SAMPLE_PING);
        }
    }

    pub(super) fn send_credit(&mut self) {
        if let Some(increment) = self.receive_window.take_credit() {
            self.sender.window_update(0, increment);
        }
    }

    /// Adds connection credit to waiting output, so that small requests need no write for it.
    pub fn piggyback_credit(&mut self) {
        if self.state == State::Open && !self.sender.output.is_empty() {
            self.send_credit();
        }
    }

    /// Accounts for the bytes that a stream's reader has consumed.
    pub(super) fn collect_consumed(&mut self, slot: usize) {
        if let Some(inbox) = &self.streams[slot].inbox {
            let progress = inbox.take_progress();
            self.extend_window(slot, progress.expected);
            self.consume(slot, progress.consumed);
            self.exempt_if_awaited(slot);
            if progress.wants_probe {
                self.probe();
            }
        }
    }

    /// Grants stream window for bytes that the reader [expects](crate::Body::expect).
    fn extend_window(&mut self, slot: usize, expected: usize) {
        let stream = &mut self.streams[slot];
        let increment = expected.min(MAX_ADVANCE_BYTES);
        let increment = increment.saturating_sub(stream.advance);
        if stream.remote_open && increment > 0 {
            stream.advance += increment;
            stream.receive_window += increment as i64;
            self.sender.window_update(stream.id, increment as u32);
        }
    }

    fn is_throttled(&self) -> bool {
        self.intake.is_throttled.load(Relaxed)
    }

    /// Starts or ends the throttling if the backlog calls for that.
    pub(super) fn update_throttle(&mut self) {
        let was_throttled = self.is_throttled();
        if self.backlog.needs_throttle(was_throttled) == was_throttled {
            return;
        }
        self.intake.is_throttled.store(!was_throttled, Relaxed);
        let window = if was_throttled {
            self.options.stream_window
        } else {
            THROTTLED_WINDOW_BYTES.min(self.options.stream_window)
        };
        self.sender.output.frame(kind::SETTINGS, 0, 0, |out| {
            out.extend(setting::INITIAL_WINDOW_SIZE.to_be_bytes());
            out.extend(window.to_be_bytes());
        });
        self.read_cost += self.streams.len();
        for slot in 0..self.streams.len() {
            self.exempt_if_awaited(slot);
        }
    }

    /// Returns the window that throttling takes to a stream whose reader waits for more data.
    pub(super) fn exempt_if_awaited(&mut self, slot: usize) {
        if !self.is_throttled() {
            return;
        }
        let stream = &mut self.streams[slot];
        let increment = self
            .options
            .stream_window
            .saturating_sub(THROTTLED_WINDOW_BYTES);
        // Before the first bytes, a reader does not know yet whether it has room for its request.
        let is_awaited = |inbox: &_| stream.received > 0 && Inbox::is_awaited(inbox);
        if !stream.is_exempt && increment > 0 && stream.inbox.as_deref().is_some_and(is_awaited) {
            stream.is_exempt = true;
            stream.receive_window += i64::from(increment);
            self.sender.window_update(stream.id, increment);
        }
    }

    /// Resets calls until a quarter of the backlog is free, so that the scan stays rare. Those that
    /// have not run go first, with a refusal that lets the client repeat them. A call that has taken all of
    /// its data may be running, and stays.
    #[cold]
    pub(super) fn shed_backlog(&mut self) {
        let target = self.backlog.bytes() / 4 * 3;
        self.read_cost += self.streams.len();
        // Readers in other tasks report in steps, so their counts may be out of date.
        for slot in 0..self.streams.len() {
            self.collect_consumed(slot);
        }
        let rank = |&slot: &usize| {
            let stream = &self.streams[slot];
            let is_unprocessed = match (&stream.phase, &stream.inbox) {
                (Phase::New(..), _) => true,
                (Phase::Handling(_), Some(inbox)) => inbox.is_unprocessed(),
                _ => false,
            };
            let is_idle = is_unprocessed || stream.inbox.as_deref().is_some_and(Inbox::has_queued);
            (is_idle && stream.unread > 0).then_some((is_unprocessed, stream.unread, slot))
        };
        let mut ranked: Vec<_> = self.slots.values().filter_map(rank).collect();
        ranked.sort_unstable();
        while self.backlog.bytes() > target
            && let Some((is_unprocessed, _, slot)) = ranked.pop()
            && (is_unprocessed || self.backlog.is_over_limit())
        {
            self.backlog.pool().record_eviction();
            let reason = if is_unprocessed {
                Reason::RefusedStream
            } else {
                Reason::EnhanceYourCalm
            };
            self.reset_stream(slot, reason);
        }
        if ranked.is_empty() {
            self.backlog.keep();
        }
    }
}
