//! The ways between members. What is sent waits in the queues of [`peer::queues`], which decide which way it takes, what is
//! left out and what there is no room for. Connections take it from there, as bytes that members really send: streams, on
//! which everything arrives in order until they break, and messages that go each its own way where there is no stream.

mod turn;
mod way;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::raftpb::{Message, MessageType};
use peer::codec::{StreamDecoder, decode_message};
use peer::queues::{Posted, Sent, StreamKind};
use testkit::rng::Rng;

pub use turn::Turn;
use way::Way;

use crate::node::ELECTION;
use crate::world::Event;

/// Something on its way.
#[derive(Debug)]
pub struct Parcel {
    /// The sender.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// On which connection it was sent, if on a stream.
    connection: Option<u64>,
    bytes: Vec<u8>,
}

/// All ways, and the general noise.
pub struct Network {
    ids: Vec<u64>,
    ways: Vec<Way>,
    /// The receivers' ends of streams, by number. What is sent on others never arrives.
    readers: BTreeMap<u64, StreamDecoder>,
    /// Until when nothing gets from one member to another.
    cuts: Vec<u64>,
    /// Until when a member is not reached at one of its addresses.
    closed: Vec<[u64; 2]>,
    /// One in so many messages is lost; 0 for none.
    loss: usize,
    loss_until: u64,
    /// Nothing goes wrong any more.
    is_calm: bool,
    dice: Rng,
    /// Counts processes and connections.
    number: u64,
    /// The beginning, for clocks that only tell differences.
    epoch: Instant,
    /// What is to happen because of what has happened.
    planned: Vec<(u64, Event)>,
    /// Proposals that are passed on arrive twice, which no network of etcd's does.
    pub twice: bool,
}

/// Most members there can ever be.
const MOST: usize = 16;

/// Where a member is reached: at two places, of which one may fail.
fn addresses(member: usize) -> [String; 2] {
    ["a", "b"].map(|place| format!("http://{place}{member}:2380"))
}

impl Network {
    /// Without any member.
    pub fn new(seed: u64) -> Self {
        let way = |at: usize| Way::new(0, &addresses(at % MOST));
        Self {
            ids: Vec::new(),
            ways: (0..MOST * MOST).map(way).collect(),
            readers: BTreeMap::new(),
            cuts: vec![0; MOST * MOST],
            closed: vec![[0; 2]; MOST],
            loss: 0,
            loss_until: 0,
            is_calm: false,
            dice: Rng::new(seed),
            number: 0,
            epoch: Instant::now(),
            planned: Vec::new(),
            twice: false,
        }
    }

    /// A member that can be reached from now on.
    pub fn add(&mut self, id: u64) {
        self.ids.push(id);
    }

    /// The number of the member with this id.
    pub fn find(&self, id: u64) -> Option<usize> {
        self.ids.iter().position(|known| *known == id)
    }

    /// The id of a member.
    pub fn id(&self, member: usize) -> u64 {
        self.ids[member]
    }

    /// What is to happen because of the last calls, and when.
    pub(crate) fn take_planned(&mut self) -> Vec<(u64, Event)> {
        std::mem::take(&mut self.planned)
    }

    fn instant(&self, now: u64) -> Instant {
        self.epoch + Duration::from_micros(now)
    }

    /// A member's process has ended: what it had to say is lost, and nobody reads its connections any more.
    pub fn disconnect(&mut self, now: u64, member: usize) {
        for other in 0..self.ids.len() {
            self.number += 1;
            let way = Way::new(self.number, &addresses(other));
            let ended = std::mem::replace(&mut self.ways[member * MOST + other], way);
            for connection in ended.connections.into_iter().flatten() {
                // What the system has already may still arrive.
                if self.dice.chance(50) {
                    self.readers.remove(&connection.number);
                }
            }
            for kind in StreamKind::ALL {
                self.break_stream(now, (other, member), kind, true);
            }
        }
    }

    /// Nothing gets from one member to another until then. Connections break, or what is sent on them arrives late.
    pub fn cut(&mut self, now: u64, from: usize, to: usize, until: u64) {
        self.cuts[from * MOST + to] = until;
        for kind in StreamKind::ALL {
            if self.dice.chance(50) {
                self.break_stream(now, (from, to), kind, false);
            }
        }
    }

    /// One in `loss` messages is lost until then, and somebody is not reached at one of the places.
    pub fn disturb(&mut self, loss: u64, until: u64) {
        (self.loss, self.loss_until) = (loss as usize, until);
        let (member, place) = (self.dice.below(self.ids.len()), self.dice.below(2));
        self.closed[member][place] = until;
    }

    /// From now on everything arrives.
    pub fn heal(&mut self) {
        self.loss = 0;
        self.is_calm = true;
        self.cuts.fill(0);
        self.closed.fill([0; 2]);
    }

    fn is_noisy(&self, now: u64) -> bool {
        self.loss > 0 && now < self.loss_until
    }

    /// Whether a message sent now gets there.
    pub fn passes(&mut self, now: u64, from: usize, to: usize) -> bool {
        let lost = self.is_noisy(now) && self.dice.below(self.loss) == 0;
        self.cuts[from * MOST + to] <= now && !lost
    }

    /// How long something takes, in microseconds: mostly less than a millisecond, and now and then very long.
    pub fn delay(&mut self, now: u64) -> u64 {
        let rare = if self.is_noisy(now) { 50 } else { 4000 };
        let most = if !self.is_calm && self.dice.below(rare) == 0 {
            4 * ELECTION.as_micros() as usize
        } else if self.dice.below(30) == 0 {
            60_000
        } else {
            self.dice.pick(&[300, 300, 300, 900, 900, 5_000])
        };
        40 + self.dice.below(most) as u64
    }

    /// A member has something to say to another one.
    pub fn send(&mut self, now: u64, from: usize, to: usize, message: Message) {
        let instant = self.instant(now);
        let way = &mut self.ways[from * MOST + to];
        match way.streams.send(message.clone(), || instant) {
            Sent::Waits(kind) => {
                if let Some(connection) = &mut way.connections[kind as usize] {
                    connection.accepted.push_back(message);
                }
                self.plan_writing(now, (from, to), kind);
            }
            Sent::Full(..) => self.report_unreachable(now, from, to),
            Sent::Alone(message) => match way.posts.push(message) {
                Posted::Waits | Posted::Closed => {}
                Posted::Starts => {
                    let life = way.life;
                    self.plan(now + 20, Turn::Post { from, to, life });
                }
                Posted::Full(_) => self.report_unreachable(now, from, to),
            },
        }
    }

    fn plan(&mut self, time: u64, turn: Turn) {
        self.planned.push((time, Event::Network(turn)));
    }

    fn report_unreachable(&mut self, now: u64, from: usize, to: usize) {
        self.planned.push((now, Event::Unreachable { from, to }));
    }

    /// What the receiver reads.
    ///
    /// # Panics
    /// When members do not understand each other.
    pub fn receive(&mut self, parcel: &Parcel) -> Vec<Message> {
        let Some(number) = parcel.connection else {
            return vec![decode_message(&parcel.bytes).expect("a member's own bytes")];
        };
        let Some(decoder) = self.readers.get_mut(&number) else {
            return Vec::new();
        };
        let mut messages = Vec::new();
        decoder.push(&parcel.bytes);
        while let Some(frame) = decoder.decode().expect("a member's own bytes") {
            messages.extend(frame.message);
        }
        messages
    }
}

/// Whether the network of [`Network::twice`] delivers it twice.
fn is_proposal(message: &Message) -> bool {
    message.r#type == MessageType::MsgProp as i32
}
