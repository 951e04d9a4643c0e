//! Scheduling of a connection's calls, and receive-side flow control.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;

use super::{BYTES_PER_POLL, Connection, MAX_IDLE_SLOTS};
use crate::body::{Body, Inbox};
use crate::frame::Reason;
use crate::sender::Turn;
use crate::stream::Phase;
use crate::{Call, Service};

/// Maximum window that a stream gets in advance. It keeps the window within the protocol's limit.
const MAX_ADVANCE_BYTES: usize = 1 << 30;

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
        self.credit += count;
        if self.credit >= self.options.connection_window as usize / 4 {
            let increment = std::mem::take(&mut self.credit);
            self.sender.window_update(0, increment as u32);
        }
    }

    /// Resets the streams with the most unread bytes. Frees a quarter of the backlog, so that the scan stays rare.
    #[cold]
    pub(super) fn shed_backlog(&mut self) {
        let target = self.backlog.bytes() / 4 * 3;
        self.read_cost += self.streams.len();
        // Readers in other tasks report in steps, so their counts may be out of date.
        for slot in 0..self.streams.len() {
            self.collect_consumed(slot);
        }
        let mut slots: Vec<usize> = self.slots.values().copied().collect();
        slots.sort_unstable_by_key(|slot| self.streams[*slot].unread);
        while self.backlog.bytes() > target
            && let Some(slot) = slots.pop()
        {
            self.backlog.pool().record_eviction();
            self.reset_stream(slot, Reason::EnhanceYourCalm);
        }
    }

    /// Accounts for the bytes that a stream's reader has consumed.
    pub(super) fn collect_consumed(&mut self, slot: usize) {
        if let Some(inbox) = &self.streams[slot].inbox {
            let progress = inbox.take_progress();
            self.extend_window(slot, progress.expected);
            self.consume(slot, progress.consumed);
        }
    }

    /// Grants stream window for bytes that the reader [expects](Body::expect).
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

    /// Starts new calls, resumes woken streams if `woken` is set, and resumes streams that can send
    /// again. Returns `true` if `budget` ran out, so that more work may be ready.
    pub fn run(&mut self, woken: bool, budget: &mut usize) -> bool {
        while let Some((slot, id)) = self.unstarted.pop_front() {
            let stream = &mut self.streams[slot];
            if stream.id == id && self.sender.admit(stream, slot) {
                self.poll_stream(slot, Turn::Produce, budget);
            }
            if *budget == 0 {
                return true;
            }
        }
        if woken {
            self.ready.take(&mut self.woken);
        }
        while let Some(slot) = self.woken.pop() {
            // Ignore a late wake-up for a slot that no longer exists.
            if let Some(stream) = self.streams.get(slot) {
                stream.signal.reset();
                self.poll_stream(slot, Turn::Woken, budget);
            }
            if *budget == 0 {
                return true;
            }
        }
        while let Some((slot, turn)) = self.sender.next_waiting(&mut self.streams) {
            self.poll_stream(slot, turn, budget);
            if *budget == 0 {
                return true;
            }
        }
        self.release_idle_slots();
        false
    }

    /// Resumes the woken streams on the thread that has woken them. Returns `false` if work remains
    /// for the connection's own thread.
    pub fn run_inline(&mut self) -> bool {
        let is_idle =
            self.unstarted.is_empty() && self.woken.is_empty() && self.sender.output.is_empty();
        if !is_idle || !self.ready.take_inline(&mut self.woken) {
            return false;
        }
        while let Some(slot) = self.woken.pop() {
            if let Some(stream) = self.streams.get(slot) {
                stream.signal.reset();
                self.advance(slot, Turn::Woken);
            }
        }
        self.release_idle_slots();
        !self.sender.unsent.has_calls() && !self.is_finished()
    }

    /// Advances a call and charges it to `budget`. Large response chunks are charged by size.
    fn poll_stream(&mut self, slot: usize, turn: Turn, budget: &mut usize) {
        let before = self.sender.output.len();
        self.advance(slot, turn);
        let sent = self.sender.output.len() - before;
        *budget = budget.saturating_sub(1 + sent / BYTES_PER_POLL);
    }

    /// Frees the memory left behind by a burst of calls, once all have finished.
    fn release_idle_slots(&mut self) {
        if !self.slots.is_empty() || self.streams.len() <= MAX_IDLE_SLOTS {
            return;
        }
        self.streams = Vec::new();
        self.free_slots = Vec::new();
        self.slots = HashMap::new();
        self.unstarted = VecDeque::new();
        self.woken = Vec::new();
        self.sender.release_slots();
    }

    fn start_call(&mut self, slot: usize) {
        let stream = &mut self.streams[slot];
        let Phase::New(head, varying) = std::mem::replace(&mut stream.phase, Phase::Free) else {
            return;
        };
        self.calls_changed = true;
        stream.signal.allow_inline(S::may_run_inline(&head));
        let early = stream.take_early();
        let (body, consumed) = if stream.remote_open {
            let step = self.options.stream_window as usize / 4;
            let inbox = Arc::new(Inbox::new(stream.waker.clone(), step));
            if !early.is_empty() {
                inbox.push(&early);
            }
            stream.inbox = Some(Arc::clone(&inbox));
            (Body::streaming(inbox), 0)
        } else {
            stream.running = self.backlog.start(early.len());
            (Body::whole(early), stream.unread)
        };
        let call = Call {
            head,
            varying,
            body,
        };
        stream.phase = Phase::Handling(self.service.call(call));
        self.consume(slot, consumed);
    }

    fn advance(&mut self, slot: usize, turn: Turn) {
        if turn == Turn::Produce && matches!(self.streams[slot].phase, Phase::New(..)) {
            self.start_call(slot);
        }
        let stream = &mut self.streams[slot];
        if matches!(stream.phase, Phase::Free | Phase::New(..)) {
            return;
        }
        let done = self.sender.advance(stream, slot, turn);
        self.collect_consumed(slot);
        if done {
            self.finish_call(slot);
        }
    }

    /// Closes a stream whose response is complete.
    pub(super) fn finish_call(&mut self, slot: usize) {
        let stream = &self.streams[slot];
        let (id, open) = (stream.id, stream.remote_open);
        if open {
            // The client need not send the rest.
            self.sender.reset(id, Reason::NoError);
            self.abandon(id, false);
        }
        self.close(slot);
    }
}
