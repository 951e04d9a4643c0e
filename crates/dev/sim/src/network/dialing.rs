//! The opening of streams and their timeouts, and what a transport learns from both.

use peer_transport::codec::StreamDecoder;
use peer_transport::queues::StreamKind;

use super::link::Incoming;
use super::{MAX_MEMBERS, Network};
use crate::node::Host;
use crate::world::MS;

/// A stream is dropped if nothing arrives for five election timeouts, as in production.
const READ_TIMEOUT: u64 = 500 * MS;

/// An input of the production [`peer_transport::queues::Activity`].
#[derive(Debug)]
pub(crate) enum Notice {
    Opened,
    /// A stream was closed in favour of a new one.
    Replaced,
    /// A stream has failed.
    Lost,
    /// A `POST` has reached the peer's host.
    Posted,
    /// A dial or a `POST` has failed.
    Failed,
    /// A dial to one of this many URLs was refused.
    Refused(String, usize),
}

impl Network {
    /// Drops a member's silent incoming streams, and dials the missing ones.
    pub(crate) fn maintain_streams(&mut self, now: u64, member: usize, hosts: &[Host]) {
        for peer in hosts.iter().filter(|peer| peer.number != member) {
            for kind in StreamKind::ALL {
                if !self.keeps_reading(now, member, peer, kind) {
                    self.dial(now, member, peer, kind);
                }
            }
        }
    }

    /// Returns whether all streams between two members are open at both ends.
    pub(crate) fn is_connected(&self, one: usize, two: usize) -> bool {
        [(one, two), (two, one)].iter().all(|(from, to)| {
            let mut connections = self.links[from * MAX_MEMBERS + to].connections.iter();
            connections.all(|it| it.as_ref().is_some_and(|it| it.broken_at.is_none()))
        })
    }

    /// Returns whether `reader` still has a stream from `peer`.
    fn keeps_reading(&mut self, now: u64, reader: usize, peer: &Host, kind: StreamKind) -> bool {
        let forth = peer.number * MAX_MEMBERS + reader;
        let back = reader * MAX_MEMBERS + peer.number;
        let Some(mut incoming) = self.links[back].incoming[kind as usize].take() else {
            return false;
        };
        let link = &self.links[forth];
        let flows = link.connections[kind as usize]
            .as_ref()
            .is_some_and(|it| !it.is_stalled);
        if flows && self.cuts[forth].max(peer.paused_until) <= now {
            incoming.heard_at = now;
        }
        if link.lacks(kind, now) || now - incoming.heard_at >= READ_TIMEOUT {
            self.break_stream(now, (peer.number, reader), kind, false);
            self.notices
                .push((reader, incoming.writer_id, Notice::Lost));
            return false;
        }
        self.links[back].incoming[kind as usize] = Some(incoming);
        true
    }

    /// Opens a stream from `peer` to `reader`. On failure, the picker moves to the other address.
    fn dial(&mut self, now: u64, reader: usize, peer: &Host, kind: StreamKind) {
        let writer = peer.number;
        let address = self.current_address(reader, writer);
        let is_reached = self.closed[writer][address] <= now
            && self.passes(now, reader, writer)
            && self.passes(now, writer, reader);
        let failure = if self.is_rejected(now, reader, writer) || is_reached && !peer.is_up() {
            let urls = super::addresses(writer);
            Notice::Refused(urls[address].clone(), urls.len())
        } else if is_reached && peer.process.is_some() && peer.paused_until <= now {
            return self.open_stream(now, reader, writer, kind);
        } else {
            Notice::Failed
        };
        self.mark_address_unreachable(reader, writer, address);
        self.notices.push((reader, self.ids[writer], failure));
    }

    fn open_stream(&mut self, now: u64, reader: usize, writer: usize, kind: StreamKind) {
        self.number += 1;
        let number = self.number;
        let writer_id = self.ids[writer];
        let reader_id = self.ids[reader];
        self.readers
            .insert(number, StreamDecoder::new(kind, writer_id, reader_id));
        self.links[reader * MAX_MEMBERS + writer].incoming[kind as usize] = Some(Incoming {
            writer_id,
            heard_at: now,
        });
        self.notices.push((reader, writer_id, Notice::Opened));
        self.notices.push((writer, reader_id, Notice::Opened));
        let link = &mut self.links[writer * MAX_MEMBERS + reader];
        if let Some((id, lost)) = link.open(kind, number, reader_id) {
            self.notices.push((writer, id, Notice::Replaced));
            if lost > 0 || kind == StreamKind::MsgApp {
                self.report_unreachable(now, writer, reader);
            }
        }
    }

    /// Returns the index of the address that `from` uses to reach `to`.
    pub(super) fn current_address(&self, from: usize, to: usize) -> usize {
        let url = self.links[from * MAX_MEMBERS + to].picker.pick();
        let addresses = super::addresses(to);
        let address =
            url.and_then(|url| addresses.iter().position(|address| address == url.as_str()));
        address.expect("an address of the member")
    }

    pub(super) fn mark_address_unreachable(&self, from: usize, to: usize, address: usize) {
        let url = peer_transport::PeerUrl::parse(&super::addresses(to)[address]);
        let url = url.expect("an address of the member");
        self.links[from * MAX_MEMBERS + to].picker.unreachable(&url);
    }
}
