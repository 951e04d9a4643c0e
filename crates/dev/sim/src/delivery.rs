//! Delivery of Raft messages, peer requests and snapshots between member processes.

use std::io::Read as _;

use api::raftpb::{Message, MessageType};
use consensus::{Role, Status};
use futures_util::FutureExt as _;
use member::Runtime as _;
use peer_transport::SnapshotToSend;

use crate::neighbor::FOREIGN;
use crate::network::{Packet, TransportEvent};
use crate::node::{Outgoing, Request, Respond, Target};
use crate::oracle::hash;
use crate::script::InjectedBug;
use crate::world::{Event, MS, World};

/// On a thin link, a database takes turns with the streams in chunks of this size.
const CHUNK_BYTES: usize = 2048;

/// A database in flight.
pub struct Transfer {
    from: usize,
    /// The sender's incarnation.
    incarnation: u64,
    to: usize,
    message: Message,
    database: Vec<u8>,
    /// Number of bytes that have crossed a thin link.
    sent: usize,
    is_lost: bool,
}

impl World {
    /// Passes a process's outgoing item to the network.
    pub fn dispatch(&mut self, from: usize, outgoing: Outgoing) {
        match outgoing {
            Outgoing::Message(message) => self.send(from, message),
            Outgoing::Snapshot(snapshot) => self.send_database(from, snapshot),
            Outgoing::Request(request) => match self.host_at(&request.url) {
                Some(to) if self.network.is_rejected(self.now, from, to) => drop(request),
                Some(to) if self.hosts[to].misdirected_until <= self.now => {
                    self.transmit(from, to, Event::Request { from, to, request });
                }
                _ => self.export(request),
            },
            Outgoing::Response(FOREIGN, _) => self.exports.push(outgoing),
            Outgoing::Response(to, respond) => {
                self.transmit(from, to, Event::Response(to, respond));
            }
        }
    }

    /// Returns the host with this peer URL.
    pub fn host_at(&self, url: &str) -> Option<usize> {
        self.hosts.iter().position(|host| host.url == url)
    }

    fn transmit(&mut self, from: usize, to: usize, event: Event) {
        if self.network.passes(self.now, from, to) {
            let time = self.now + self.network.delay(self.now);
            self.schedule(time, event);
        } else {
            self.lost.push(event);
        }
    }

    /// Serves a peer request. If no process is running, dropping the request refuses the
    /// connection.
    pub fn serve(&mut self, from: usize, to: usize, request: Request) {
        let host = &mut self.hosts[to];
        let until = host.paused_until;
        let is_etcd = host.is_etcd;
        if until > self.now {
            self.schedule(until, Event::Request { from, to, request });
        } else if let Some(waiting) = &host.waiting {
            let response = (request.serve)(Target::StandIn(waiting.announcement.clone()));
            let respond = response
                .now_or_never()
                .expect("a stand-in responds at once");
            self.dispatch(to, Outgoing::Response(from, respond));
        } else if let Some(process) = host.enter(self.now) {
            let response = (request.serve)(Target::Member(process.member.peer_api(), is_etcd));
            let peers = std::sync::Arc::clone(&process.peers);
            process.executor.handle.spawn(Box::pin(async move {
                let respond = response.await;
                peers.outbox.lock().push(Outgoing::Response(from, respond));
            }));
            self.settle(to);
        }
    }

    pub fn take_response(&mut self, member: usize, respond: Respond) {
        respond();
        self.settle(member);
    }

    /// Tells member `from` that messages to member `to` were lost.
    pub fn unreachable(&mut self, from: usize, to: usize) {
        let id = self.network.id(to);
        if let Some(process) = &self.hosts[from].process {
            process.sink().report_unreachable(id);
            self.settle(from);
        }
    }

    pub fn send(&mut self, from: usize, message: Message) {
        self.check_vote(from, &message);
        let Some(to) = self.network.find(message.to) else {
            return;
        };
        self.add_to_trace(hash(&[
            message.r#type as u8,
            to as u8,
            message.reject.into(),
        ]));
        for value in [
            message.term,
            message.log_term,
            message.index,
            message.commit,
        ] {
            self.add_to_trace(value);
        }
        self.add_to_trace(message.entries.len() as u64);
        self.network.send(self.now, from, to, message);
        self.schedule_network_events();
    }

    pub fn schedule_network_events(&mut self) {
        self.deliver_notices();
        for (time, event) in self.network.take_events() {
            self.schedule(time, event);
        }
    }

    pub fn transport_event(&mut self, transport_event: TransportEvent) {
        let until = self.hosts[transport_event.member()].paused_until;
        if until > self.now {
            self.schedule(until, Event::Network(transport_event));
            return;
        }
        self.network.transport_event(self.now, transport_event);
        self.schedule_network_events();
    }

    pub fn arrive(&mut self, packet: Packet) {
        let member = packet.to;
        let until = self.hosts[packet.to].paused_until;
        if let Some(held) = self.held.get_mut(&member) {
            held.push(packet);
        } else if until > self.now {
            self.held.insert(member, vec![packet]);
            self.schedule(until, Event::Wake(member));
        } else {
            self.deliver(&packet);
        }
    }

    pub fn wake(&mut self, member: usize) {
        let until = self.hosts[member].paused_until;
        if until > self.now {
            self.schedule(until, Event::Wake(member));
            return;
        }
        for packet in self.held.remove(&member).unwrap_or_default() {
            self.deliver(&packet);
        }
    }

    fn deliver(&mut self, packet: &Packet) {
        let mut messages = self.network.receive(packet);
        let sender = self.hosts[packet.from].id;
        let Some(process) = self.hosts[packet.to].enter(self.now) else {
            return;
        };
        let sink = process.sink();
        if sink.is_removed(sender) {
            if let Some(removed) = &self.hosts[packet.from].process {
                removed.sink().removed();
            }
            return;
        }
        let receiver = process.node.clone();
        self.shield_old_volume(packet.to, &mut messages);
        let mut unconfirmed = Vec::new();
        for message in messages {
            let status = receiver.status();
            match unconfirmed_read_response(&status, &message)
                .filter(|_| self.injected_bug == InjectedBug::Reads)
            {
                Some(response) => unconfirmed.push(response),
                // If the queue is full or the node has stopped, the message is lost.
                None => drop(sink.step(message)),
            }
        }
        flush(&*sink);
        drop((sink, receiver));
        for response in unconfirmed {
            self.send(packet.to, response);
        }
        self.settle(packet.to);
    }

    fn send_database(&mut self, from: usize, mut snapshot: SnapshotToSend) {
        let mut database = Vec::new();
        let is_read = snapshot.database.read_to_end(&mut database).is_ok();
        let Some(to) = self.network.find(snapshot.message.to) else {
            // The member has not started yet, or its host has a new ID.
            assert!(self.deployment.is_some(), "raft sends to members only");
            if let Some(process) = &self.hosts[from].process {
                process.sink().report_snapshot(snapshot.message.to, false);
            }
            return;
        };
        self.report.transfers += 1;
        self.check_corrupt_records(from, to, &snapshot.message.context, &mut database);
        let is_withheld = self.withhold_database(from, to);
        let is_lost = !is_read
            || is_withheld
            || self.network.is_rejected(self.now, from, to)
            || self
                .network
                .is_too_large(self.now, (from, to), database.len())
            || !self.network.passes(self.now, from, to)
            || !self.network.is_steady && self.rng.below(5) == 0;
        if self.now < self.ahead_until {
            self.backdate(&mut snapshot.message);
        }
        let time = self.now + self.network.delay(self.now) + database.len() as u64 / 20;
        let transfer = Transfer {
            from,
            incarnation: self.hosts[from].incarnation,
            to,
            message: snapshot.message,
            database,
            sent: 0,
            is_lost,
        };
        self.schedule(
            time + MS * u64::from(is_withheld) * 50,
            Event::Database(Box::new(transfer)),
        );
    }

    /// Replaces a message's snapshot with that of an earlier entry, so that the database is ahead
    /// of it.
    fn backdate(&mut self, message: &mut Message) {
        let index = message
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.metadata.index);
        let earlier = self
            .oracle
            .snapshot(index.saturating_sub(1 + self.rng.below(6) as u64));
        let names_receiver = |snapshot: &api::raftpb::Snapshot| {
            let members = &snapshot.metadata.conf_state;
            members.voters.contains(&message.to) || members.learners.contains(&message.to)
        };
        if let Some(earlier) = earlier.filter(names_receiver) {
            message.snapshot = Some(earlier);
        }
    }

    /// Sends the next chunk of a database over a thin link, or else completes the transfer.
    pub fn continue_transfer(&mut self, mut transfer: Box<Transfer>) {
        let chunk = CHUNK_BYTES.min(transfer.database.len() - transfer.sent);
        let link = (transfer.from, transfer.to);
        if chunk > 0
            && !transfer.is_lost
            && let Some(sending) = self.network.occupy(self.now, link, chunk)
        {
            let sender = &self.hosts[transfer.from];
            transfer.is_lost =
                sender.process.is_none() || sender.incarnation != transfer.incarnation;
            transfer.sent += chunk;
            return self.schedule(self.now + sending, Event::Database(transfer));
        }
        self.finish_transfer(*transfer);
    }

    /// Completes a database transfer, and reports the result to the sender.
    fn finish_transfer(&mut self, transfer: Transfer) {
        let is_received =
            !transfer.is_lost && self.is_awake(transfer.to) && self.receive_database(&transfer);
        let from = transfer.from;
        let to = transfer.message.to;
        let incarnation = transfer.incarnation;
        drop(transfer);
        let host = &self.hosts[from];
        if let Some(process) = host.process.as_ref()
            && host.incarnation == incarnation
        {
            process.sink().report_snapshot(to, is_received);
            self.settle(from);
        }
    }

    /// Stores a received database as the peer server does. Returns whether the member accepted it.
    fn receive_database(&mut self, transfer: &Transfer) -> bool {
        let host = &mut self.hosts[transfer.to];
        let Some(sink) = host.enter(self.now).map(|process| process.sink()) else {
            return false;
        };
        let snapshot = transfer.message.snapshot.as_ref();
        let store = || -> Result<(), peer_transport::BoxError> {
            let mut file =
                sink.receive_snapshot(snapshot.map_or(0, |snapshot| snapshot.metadata.index))?;
            file.set_context(transfer.message.context.clone());
            transfer
                .database
                .chunks(16 << 10)
                .try_for_each(|chunk| file.write(chunk))?;
            file.finish().map(drop)
        };
        let stored = store();
        if let Err(error) = &stored
            && !host.disk.killed()
            && !host.has_hit_faults()
        {
            self.oracle.report_violation(format!(
                "member {} rejects a database: {error}",
                transfer.to
            ));
        }
        let is_received = stored.is_ok() && sink.step(transfer.message.clone()).is_ok();
        flush(&*sink);
        drop(sink);
        self.settle(transfer.to);
        is_received
    }
}

/// Returns the ReadIndex response that a leader would send if it did not confirm its leadership.
fn unconfirmed_read_response(status: &Status, message: &Message) -> Option<Message> {
    let is_read_index = message.r#type == MessageType::MsgReadIndex as i32;
    (is_read_index && status.role == Role::Leader).then(|| Message {
        r#type: MessageType::MsgReadIndexResp as i32,
        to: message.from,
        from: message.to,
        term: status.term,
        index: status.committed,
        entries: message.entries.clone(),
        ..Message::default()
    })
}

/// Ends a batch of messages, as a `peer` thread does.
fn flush(sink: &dyn peer_transport::Sink) {
    let _role = threads::roles::Role::Peer.enter();
    sink.flush();
}
