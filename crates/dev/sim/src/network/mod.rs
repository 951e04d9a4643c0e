//! Simulated peer network.
//!
//! Outgoing messages wait in the production queues of [`peer_transport::queues`], which route, coalesce and
//! drop them. Connections carry them in the real wire encoding. A stream delivers in order until it
//! breaks. Without a stream, each message travels in its own `POST` request.

mod dialing;
mod events;
mod link;

use std::collections::BTreeMap;

use api::raftpb::{Message, MessageType};
use peer_transport::codec::{StreamDecoder, decode_message};
use peer_transport::queues::{Posted, Sent, StreamKind};
use primitives::Rng;

pub(crate) use dialing::Notice;
pub use events::TransportEvent;
use link::Link;

use crate::node::ELECTION_TIMEOUT;
use crate::world::{Event, MS};

/// Bytes in flight between two members.
#[derive(Debug)]
pub struct Packet {
    /// The sender.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// The number of the stream that carries the bytes; `None` for a `POST`.
    connection: Option<u64>,
    bytes: Vec<u8>,
}

/// All links between members, and the active network faults.
pub struct Network {
    ids: Vec<u64>,
    links: Vec<Link>,
    /// The receiving ends of open streams, by number. Bytes sent on any other stream are dropped.
    readers: BTreeMap<u64, StreamDecoder>,
    /// For each link, the time until which it is cut.
    cuts: Vec<u64>,
    /// For each link, the time until which a firewall refuses its sender's connections.
    rejected: Vec<u64>,
    /// For each link, the time until which its large packets are lost.
    small_mtu: Vec<u64>,
    /// What a member's transport has yet to learn about the peer with an ID.
    pub(crate) notices: Vec<(usize, u64, Notice)>,
    /// For each member and address, the time until which the address is unreachable.
    closed: Vec<[u64; 2]>,
    /// One in this many messages is lost; 0 for none.
    loss: usize,
    loss_until: u64,
    /// Set once all faults have stopped.
    is_healed: bool,
    /// Set for trials: latencies are short, and snapshots are not lost at random.
    pub is_steady: bool,
    /// For each member, the bandwidth of its links in bytes per millisecond, and the time until
    /// which that limit holds.
    bandwidths: Vec<(u64, u64)>,
    /// For each link, the time until which earlier bytes occupy it.
    busy_until: Vec<u64>,
    rng: Rng,
    /// The last number given to a link incarnation or a connection.
    number: u64,
    /// Events that the world has yet to schedule, with their times.
    pending_events: Vec<(u64, Event)>,
    /// Injected bug: forwarded proposals are delivered twice, which etcd's transport never does.
    pub duplicates_proposals: bool,
}

/// Maximum number of members in a run.
pub(crate) const MAX_MEMBERS: usize = 16;
/// The largest write that passes while large packets are lost.
pub(crate) const MAX_SMALL_PACKET_BYTES: usize = 1400;

/// Returns a member's two peer URLs, one of which may be unreachable.
fn addresses(member: usize) -> [String; 2] {
    ["a", "b"].map(|address| format!("http://{address}{member}:2380"))
}

impl Network {
    /// Creates a network without members.
    pub fn new(seed: u64) -> Self {
        let link = |at: usize| Link::new(0, &addresses(at % MAX_MEMBERS));
        Self {
            ids: Vec::new(),
            links: (0..MAX_MEMBERS * MAX_MEMBERS).map(link).collect(),
            readers: BTreeMap::new(),
            cuts: vec![0; MAX_MEMBERS * MAX_MEMBERS],
            rejected: vec![0; MAX_MEMBERS * MAX_MEMBERS],
            small_mtu: vec![0; MAX_MEMBERS * MAX_MEMBERS],
            notices: Vec::new(),
            closed: vec![[0; 2]; MAX_MEMBERS],
            loss: 0,
            loss_until: 0,
            is_healed: false,
            is_steady: false,
            bandwidths: vec![(0, 0); MAX_MEMBERS],
            busy_until: vec![0; MAX_MEMBERS * MAX_MEMBERS],
            rng: Rng::new(seed),
            number: 0,
            pending_events: Vec::new(),
            duplicates_proposals: false,
        }
    }

    /// Adds a member.
    pub fn add(&mut self, id: u64) {
        self.ids.push(id);
    }

    /// Gives a member another ID. Messages to the old one are lost from now on.
    pub fn set_id(&mut self, member: usize, id: u64) {
        self.ids[member] = id;
    }

    /// Returns the number of the member with this ID.
    pub fn find(&self, id: u64) -> Option<usize> {
        self.ids.iter().position(|known| *known == id)
    }

    /// Returns the ID of a member.
    pub fn id(&self, member: usize) -> u64 {
        self.ids[member]
    }

    /// Takes the events that recent calls have produced, with their times.
    pub(crate) fn take_events(&mut self) -> Vec<(u64, Event)> {
        std::mem::take(&mut self.pending_events)
    }

    /// Handles the exit of a member's process: its queued messages are lost, and its streams break.
    pub fn disconnect(&mut self, now: u64, member: usize) {
        for other in 0..self.ids.len() {
            self.number += 1;
            let link = Link::new(self.number, &addresses(other));
            let old_link = std::mem::replace(&mut self.links[member * MAX_MEMBERS + other], link);
            for connection in old_link.connections.into_iter().flatten() {
                // Data that has reached the kernel may still arrive.
                if self.rng.chance(50) {
                    self.readers.remove(&connection.number);
                }
            }
            for kind in StreamKind::ALL {
                self.break_stream(now, (other, member), kind, true);
            }
        }
    }

    /// Cuts one direction of a link until `until`. Each stream either breaks or delivers its data
    /// late.
    pub fn cut(&mut self, now: u64, from: usize, to: usize, until: u64) {
        self.cuts[from * MAX_MEMBERS + to] = until;
        for kind in StreamKind::ALL {
            if self.rng.chance(50) {
                self.break_stream(now, (from, to), kind, false);
            }
        }
    }

    /// Resets all streams between two members, and refuses the connections of `from` until `until`.
    pub fn reject(&mut self, now: u64, from: usize, to: usize, until: u64) {
        self.rejected[from * MAX_MEMBERS + to] = until;
        for kind in StreamKind::ALL {
            self.break_stream(now, (from, to), kind, true);
            self.break_stream(now, (to, from), kind, true);
        }
    }

    /// Resets only the streams that `from` has opened to `to`, and refuses its connections until `until`.
    pub fn stop_tunnel(&mut self, now: u64, from: usize, to: usize, until: u64) {
        let rejected = &mut self.rejected[from * MAX_MEMBERS + to];
        *rejected = until.max(*rejected);
        for kind in StreamKind::ALL {
            self.break_stream(now, (to, from), kind, true);
        }
    }

    /// Returns whether a firewall refuses the connections that `from` opens to `to`.
    pub fn is_rejected(&self, now: u64, from: usize, to: usize) -> bool {
        now < self.rejected[from * MAX_MEMBERS + to]
    }

    /// Loses the large packets that a member receives, or else those that it sends, until `until`.
    pub fn lose_large_packets(&mut self, member: usize, is_inbound: bool, until: u64) {
        for peer in 0..MAX_MEMBERS {
            let (from, to) = if is_inbound {
                (peer, member)
            } else {
                (member, peer)
            };
            self.small_mtu[from * MAX_MEMBERS + to] = until;
        }
    }

    /// Returns whether a write of this size stalls its connection.
    pub fn is_too_large(&self, now: u64, (from, to): (usize, usize), bytes: usize) -> bool {
        bytes > MAX_SMALL_PACKET_BYTES && now < self.small_mtu[from * MAX_MEMBERS + to]
    }

    /// Loses one in `loss` messages until `until`, and makes one address of a random member
    /// unreachable.
    pub fn disturb(&mut self, loss: u64, until: u64) {
        self.loss = loss as usize;
        self.loss_until = until;
        let member = self.rng.below(self.ids.len());
        let address = self.rng.below(2);
        self.closed[member][address] = until;
    }

    /// Limits each link to and from a member until `until`.
    pub fn limit_bandwidth(&mut self, member: usize, bytes_per_milli: u64, until: u64) {
        self.bandwidths[member] = (bytes_per_milli.max(1), until);
    }

    /// Occupies a link of limited bandwidth with `bytes`, after those that it already carries.
    /// Returns how long it takes until they are sent, or `None` if the link has no limit.
    pub fn occupy(&mut self, now: u64, (from, to): (usize, usize), bytes: usize) -> Option<u64> {
        let limits = [self.bandwidths[from], self.bandwidths[to]].into_iter();
        let (rate, _) = limits.filter(|(_, until)| now < *until).min()?;
        let busy_until = &mut self.busy_until[from * MAX_MEMBERS + to];
        *busy_until = now.max(*busy_until) + bytes as u64 * MS / rate;
        Some(*busy_until - now)
    }

    /// Stops all network faults.
    pub fn heal(&mut self) {
        self.loss = 0;
        self.is_healed = true;
        self.cuts.fill(0);
        self.rejected.fill(0);
        self.small_mtu.fill(0);
        self.bandwidths.fill((0, 0));
        self.closed.fill([0; 2]);
    }

    fn is_noisy(&self, now: u64) -> bool {
        self.loss > 0 && now < self.loss_until
    }

    /// Returns whether a message sent now is delivered.
    pub fn passes(&mut self, now: u64, from: usize, to: usize) -> bool {
        let lost = self.is_noisy(now) && self.rng.below(self.loss) == 0;
        self.cuts[from * MAX_MEMBERS + to] <= now && !lost
    }

    /// Draws a latency in microseconds: usually below a millisecond, occasionally several election
    /// timeouts.
    pub fn delay(&mut self, now: u64) -> u64 {
        let rare = if self.is_noisy(now) { 50 } else { 4000 };
        let max_delay = if !self.is_healed && self.rng.below(rare) == 0 {
            4 * ELECTION_TIMEOUT.as_micros() as usize
        } else if !self.is_steady && self.rng.below(30) == 0 {
            60_000
        } else {
            self.rng.pick(&[300, 300, 300, 900, 900, 5_000])
        };
        40 + self.rng.below(max_delay) as u64
    }

    /// Queues a Raft message.
    pub fn send(&mut self, now: u64, from: usize, to: usize, message: Message) {
        let link = &mut self.links[from * MAX_MEMBERS + to];
        match link.streams.send(message.clone()) {
            Sent::Queued(kind) => {
                if let Some(connection) = &mut link.connections[kind as usize] {
                    connection.accepted.push_back(message);
                }
                self.schedule_write(now, (from, to), kind);
            }
            Sent::Full(..) => self.report_unreachable(now, from, to),
            Sent::NoStream(message) => match link.posts.push(message) {
                Posted::Queued | Posted::Closed => {}
                Posted::NeedsWorker => {
                    let incarnation = link.incarnation;
                    self.schedule(
                        now + 20,
                        TransportEvent::Post {
                            from,
                            to,
                            incarnation,
                        },
                    );
                }
                Posted::Full(_) => self.report_unreachable(now, from, to),
            },
        }
    }

    fn schedule(&mut self, time: u64, event: TransportEvent) {
        self.pending_events.push((time, Event::Network(event)));
    }

    fn report_unreachable(&mut self, now: u64, from: usize, to: usize) {
        self.pending_events
            .push((now, Event::Unreachable { from, to }));
    }

    /// Decodes the messages in a packet.
    ///
    /// # Panics
    /// If the bytes cannot be decoded.
    pub fn receive(&mut self, packet: &Packet) -> Vec<Message> {
        let Some(number) = packet.connection else {
            return vec![decode_message(&packet.bytes).expect("a member's own bytes")];
        };
        let Some(decoder) = self.readers.get_mut(&number) else {
            return Vec::new();
        };
        let mut messages = Vec::new();
        decoder.push(&packet.bytes);
        while let Some(frame) = decoder.decode().expect("a member's own bytes") {
            messages.extend(frame.message);
        }
        messages
    }
}

/// Returns whether `message` is a proposal; see [`Network::duplicates_proposals`].
fn is_proposal(message: &Message) -> bool {
    message.r#type == MessageType::MsgProp as i32
}
