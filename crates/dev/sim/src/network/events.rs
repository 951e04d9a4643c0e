//! Transport events: stream writes, stream failures and `POST` requests.

use std::task::{Context, Poll, Waker};

use peer_transport::queues::{StreamKind, Taken};
use prost::Message as _;

use super::{MAX_MEMBERS, Network, Notice, Packet, is_proposal};
use crate::world::Event;

/// A scheduled action of a member's transport.
#[derive(Clone, Copy, Debug)]
pub enum TransportEvent {
    /// A stream writes the messages in its outbox.
    #[allow(missing_docs)]
    Write {
        from: usize,
        to: usize,
        kind: StreamKind,
        connection: u64,
    },
    /// The sender notices that a stream has closed.
    #[allow(missing_docs)]
    Closed {
        from: usize,
        to: usize,
        kind: StreamKind,
        connection: u64,
    },
    /// The next queued `POST` request is sent.
    #[allow(missing_docs)]
    Post {
        from: usize,
        to: usize,
        incarnation: u64,
    },
    /// A `POST` request completes or fails.
    #[allow(missing_docs)]
    PostDone {
        from: usize,
        to: usize,
        incarnation: u64,
        /// Index of the address that the request was sent to.
        address: usize,
        ok: bool,
    },
}

impl TransportEvent {
    /// Returns the member whose transport handles the event.
    pub fn member(&self) -> usize {
        match self {
            Self::Write { from, .. }
            | Self::Closed { from, .. }
            | Self::Post { from, .. }
            | Self::PostDone { from, .. } => *from,
        }
    }
}

impl Network {
    /// Handles a transport event.
    pub fn transport_event(&mut self, now: u64, transport_event: TransportEvent) {
        match transport_event {
            TransportEvent::Write {
                from,
                to,
                kind,
                connection,
            } => self.write(now, (from, to), kind, connection),
            TransportEvent::Closed {
                from,
                to,
                kind,
                connection,
            } => self.close_stream(now, (from, to), kind, connection),
            TransportEvent::Post {
                from,
                to,
                incarnation,
            } => self.post(now, (from, to), incarnation),
            TransportEvent::PostDone {
                from,
                to,
                incarnation,
                address,
                ok,
            } => self.finish_post(now, (from, to), incarnation, address, ok),
        }
    }

    /// Schedules a write on a stream, unless one is already scheduled.
    pub(super) fn schedule_write(
        &mut self,
        now: u64,
        (from, to): (usize, usize),
        kind: StreamKind,
    ) {
        let link = &mut self.links[from * MAX_MEMBERS + to];
        let connection = link.connections[kind as usize].as_mut();
        let Some(connection) = connection.filter(|connection| !connection.is_writing) else {
            return;
        };
        connection.is_writing = true;
        let connection = connection.number;
        let event = TransportEvent::Write {
            from,
            to,
            kind,
            connection,
        };
        self.schedule(now + 10, event);
    }

    fn write(&mut self, now: u64, (from, to): (usize, usize), kind: StreamKind, number: u64) {
        let twice = self.duplicates_proposals;
        // A stream cannot lose single messages; it can only break.
        let passes = self.passes(now, from, to);
        if !passes && self.rng.chance(50) {
            self.break_stream(now, (from, to), kind, false);
        }
        // If the stream survives, retransmissions delay the data.
        let sent = now.max(self.cuts[from * MAX_MEMBERS + to]);
        let arrival = sent + self.delay(now) + if passes { 0 } else { self.delay(now) * 10 };
        let pause = self.pause(now);
        let link = &mut self.links[from * MAX_MEMBERS + to];
        let Some(connection) = link.connection(kind, number) else {
            return;
        };
        let mut context = Context::from_waker(Waker::noop());
        let mut messages = Vec::new();
        let taken = connection.outbox.poll_take(&mut context, &mut messages);
        let Poll::Ready(Taken::Batch) = taken else {
            connection.is_writing = false;
            return;
        };
        connection.verify_outbox(&messages);
        let bytes = connection.encode(&messages, |message| twice && is_proposal(message));
        // On a thin link, the stream accepts nothing more until these bytes are sent.
        let sending = self.occupy(now, (from, to), bytes.len()).unwrap_or(0);
        let stalls = self.is_too_large(now, (from, to), bytes.len());
        let connection = self.links[from * MAX_MEMBERS + to].connection(kind, number);
        let connection = connection.expect("it has just encoded the bytes");
        connection.is_stalled |= stalls;
        if connection.broken_at.is_none() && !connection.is_stalled {
            connection.last_arrival = connection.last_arrival.max(arrival + sending) + 1;
            let parcel = Packet {
                from,
                to,
                connection: Some(number),
                bytes: bytes.to_vec(),
            };
            let arrival = connection.last_arrival;
            self.pending_events.push((arrival, Event::Arrive(parcel)));
        }
        let connection = number;
        let event = TransportEvent::Write {
            from,
            to,
            kind,
            connection,
        };
        self.schedule(now + sending + pause, event);
    }

    /// Draws the time until a stream can write again: usually very short, but long if its buffers
    /// are full.
    fn pause(&mut self, now: u64) -> u64 {
        let rare = if self.is_noisy(now) { 30 } else { 4000 };
        let max_delay = if !self.is_healed && self.rng.below(rare) == 0 {
            500_000
        } else {
            self.rng.pick(&[50, 50, 50, 2000])
        };
        10 + self.rng.below(max_delay) as u64
    }

    /// Breaks a stream. Each end notices after a random delay; with `is_gone`, the receiver notices
    /// immediately.
    pub(super) fn break_stream(
        &mut self,
        now: u64,
        (from, to): (usize, usize),
        kind: StreamKind,
        is_gone: bool,
    ) {
        let is_reset = is_gone && self.is_steady || self.is_rejected(now, from, to);
        let [sender, receiver] = [0; 2].map(|_| {
            let max_delay = self.rng.pick(&[200, 200, 5_000, 100_000, 500_000]);
            now + self.rng.below(if is_reset { 200_u64 } else { max_delay })
        });
        let link = &mut self.links[from * MAX_MEMBERS + to];
        let Some(connection) = &mut link.connections[kind as usize] else {
            return;
        };
        if is_gone {
            connection.broken_at = Some(now);
        } else if connection.broken_at.is_none() {
            connection.broken_at = Some(receiver);
        } else {
            return;
        }
        let connection = connection.number;
        self.readers.remove(&connection);
        let event = TransportEvent::Closed {
            from,
            to,
            kind,
            connection,
        };
        self.schedule(sender, event);
    }

    fn close_stream(
        &mut self,
        now: u64,
        (from, to): (usize, usize),
        kind: StreamKind,
        number: u64,
    ) {
        let link = &mut self.links[from * MAX_MEMBERS + to];
        let Some(connection) = link.connection(kind, number) else {
            return;
        };
        let outbox = std::sync::Arc::clone(&connection.outbox);
        let id = connection.reader_id;
        if link.streams.close_failed(kind, &outbox) {
            self.notices.push((from, id, Notice::Lost));
            self.report_unreachable(now, from, to);
        }
    }

    fn post(&mut self, now: u64, (from, to): (usize, usize), incarnation: u64) {
        let link = &self.links[from * MAX_MEMBERS + to];
        if link.incarnation != incarnation {
            return;
        }
        let Some(message) = link.posts.next() else {
            return;
        };
        let address = self.current_address(from, to);
        let ok = self.closed[to][address] <= now
            && self.passes(now, from, to)
            && !self.is_rejected(now, from, to)
            && !self.is_too_large(now, (from, to), message.encoded_len());
        let mut response_at = now + self.delay(now);
        if ok {
            let twice = if is_proposal(&message) {
                self.duplicates_proposals
            } else {
                self.rng.below(20) == 0
            };
            for _ in 0..=usize::from(twice) {
                let parcel = Packet {
                    from,
                    to,
                    connection: None,
                    bytes: message.encode_to_vec(),
                };
                let sending = self.occupy(now, (from, to), parcel.bytes.len());
                let arrival = now + sending.unwrap_or(0) + self.delay(now);
                response_at = response_at.max(arrival + 40);
                self.pending_events.push((arrival, Event::Arrive(parcel)));
            }
        } else if !self.is_rejected(now, from, to) {
            // Only a refused connection is sure to fail at once.
            response_at += self.rng.pick(&[0, 0, 50_000, 500_000]);
        }
        // The response can be lost too.
        let ok = ok && self.passes(now, to, from);
        let event = TransportEvent::PostDone {
            from,
            to,
            incarnation,
            address,
            ok,
        };
        self.schedule(response_at, event);
    }

    fn finish_post(
        &mut self,
        now: u64,
        (from, to): (usize, usize),
        incarnation: u64,
        address: usize,
        ok: bool,
    ) {
        if self.links[from * MAX_MEMBERS + to].incarnation != incarnation {
            return;
        }
        let notice = if ok { Notice::Posted } else { Notice::Failed };
        self.notices.push((from, self.ids[to], notice));
        if !ok {
            self.mark_address_unreachable(from, to, address);
            self.report_unreachable(now, from, to);
        }
        self.post(now, (from, to), incarnation);
    }
}
