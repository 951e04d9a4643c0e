//! Calls on their way: who has a turn, and what their clients may still send.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;

use super::{Connection, KEPT, TURN_BYTES};
use crate::body::{Body, Inbox};
use crate::frame::Reason;
use crate::stream::Phase;
use crate::{Call, Service};

impl<S: Service> Connection<S> {
    /// Of a stream, so many bytes were read.
    pub(super) fn read(&mut self, place: usize, count: usize) {
        if count == 0 {
            return;
        }
        let stream = &mut self.streams[place];
        let unread = count.min(stream.unread);
        stream.unread -= unread;
        self.backlog.remove(unread);
        stream.credit += count;
        if stream.remote_open && stream.credit >= self.options.stream_window as usize / 4 {
            let more = std::mem::take(&mut stream.credit);
            stream.receive_window += more as i64;
            self.sender.window_update(stream.id, more as u32);
        }
    }

    /// Returns the connection window for bytes that were received, whether or not their stream reads them.
    pub(super) fn credit(&mut self, count: usize) {
        self.credit += count;
        if self.credit >= self.options.connection_window as usize / 4 {
            let more = std::mem::take(&mut self.credit);
            self.sender.window_update(0, more as u32);
        }
    }

    /// Resets the streams with the most unread bytes. Frees a quarter of the backlog, so that the scan stays rare.
    #[cold]
    pub(super) fn shed_backlog(&mut self) {
        let target = self.backlog.bytes() / 4 * 3;
        self.effort += self.streams.len();
        // Readers in other tasks report in steps, so their counts may be out of date.
        for place in 0..self.streams.len() {
            self.collect(place);
        }
        let mut places: Vec<usize> = self.places.values().copied().collect();
        places.sort_unstable_by_key(|place| self.streams[*place].unread);
        while self.backlog.bytes() > target
            && let Some(place) = places.pop()
        {
            self.refuse(place, Reason::EnhanceYourCalm);
        }
    }

    /// Takes note of what the reader of a stream has read.
    pub(super) fn collect(&mut self, place: usize) {
        if let Some(inbox) = &self.streams[place].inbox {
            let count = inbox.take_read();
            self.read(place, count);
        }
    }

    /// Begins new calls and goes on with those that may write again, and with those that were woken if `woken` says so.
    /// Whether there is more to do at once, for which there are no `turns` left.
    pub fn run(&mut self, woken: bool, turns: &mut usize) -> bool {
        while let Some((place, id)) = self.new.pop_front() {
            if self.streams[place].id == id {
                self.begin(place);
                self.take_turn(place, turns);
            }
            if *turns == 0 {
                return true;
            }
        }
        if woken {
            self.ready.take(&mut self.woken);
        }
        while let Some(place) = self.woken.pop() {
            // A late word for a place that is gone.
            if let Some(stream) = self.streams.get(place) {
                stream.alarm.reset();
                self.take_turn(place, turns);
            }
            if *turns == 0 {
                return true;
            }
        }
        while let Some(place) = self.sender.next_waiting(&mut self.streams) {
            self.take_turn(place, turns);
            if *turns == 0 {
                return true;
            }
        }
        if self.places.is_empty() && self.streams.len() > KEPT {
            self.forget_places();
        }
        false
    }

    /// Goes on with a call. Pieces of long answers take several turns.
    pub(super) fn take_turn(&mut self, place: usize, turns: &mut usize) {
        let before = self.sender.output.len();
        self.advance(place);
        let sent = self.sender.output.len() - before;
        *turns = turns.saturating_sub(1 + sent / TURN_BYTES);
    }

    /// Gives back what a crowd of calls has left.
    pub(super) fn forget_places(&mut self) {
        self.streams = Vec::new();
        self.free = Vec::new();
        self.places = HashMap::new();
        self.new = VecDeque::new();
        self.woken = Vec::new();
        self.sender.forget_places();
    }

    pub(super) fn begin(&mut self, place: usize) {
        let stream = &mut self.streams[place];
        let Phase::New(head, varying) = std::mem::replace(&mut stream.phase, Phase::Free) else {
            return;
        };
        self.calls_changed = true;
        let early = stream.take_early();
        let (body, read) = if stream.remote_open {
            let step = self.options.stream_window as usize / 4;
            let inbox = Arc::new(Inbox::new(stream.waker.clone(), step));
            if !early.is_empty() {
                inbox.push(&early);
            }
            stream.inbox = Some(Arc::clone(&inbox));
            (Body::arriving(inbox), 0)
        } else {
            (Body::whole(early), stream.unread)
        };
        let call = Call {
            head,
            varying,
            body,
        };
        stream.phase = Phase::Answering(self.service.call(call));
        self.read(place, read);
    }

    pub(super) fn advance(&mut self, place: usize) {
        let stream = &mut self.streams[place];
        if stream.id == 0 {
            return;
        }
        let done = self.sender.advance(stream, place);
        self.collect(place);
        if done {
            let stream = &self.streams[place];
            let (id, open) = (stream.id, stream.remote_open);
            if open {
                // The client need not send the rest.
                self.sender.reset(id, Reason::NoError);
                self.leave(id, false);
            }
            self.close(place);
        }
    }
}
