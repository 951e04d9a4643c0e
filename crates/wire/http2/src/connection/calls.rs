//! Scheduling of a connection's calls.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;

use super::{BYTES_PER_POLL, Connection, MAX_IDLE_SLOTS};
use crate::body::{Body, Inbox};
use crate::frame::Reason;
use crate::sender::Turn;
use crate::stream::Phase;
use crate::{Call, Service};

impl<S: Service> Connection<S> {
    /// Starts new calls, resumes woken streams if `woken` is set, and resumes streams that can send
    /// again. Returns `true` if `budget` ran out, so that more work may be ready.
    pub fn run(&mut self, woken: bool, budget: &mut usize) -> bool {
        while let Some((slot, id)) = self.unstarted.pop_front() {
            let stream = &mut self.streams[slot];
            if stream.id == id && self.sender.run_or_park(stream, slot) {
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
            let inbox = Arc::new(Inbox::new(
                stream.waker.clone(),
                step,
                Arc::clone(&self.intake),
            ));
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
        let id = stream.id;
        let open = stream.remote_open;
        if open {
            // The client need not send the rest.
            self.sender.reset(id, Reason::NoError);
            self.abandon(id, false);
        }
        self.close(slot);
    }
}
