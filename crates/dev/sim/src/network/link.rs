//! Directed link between two members: the sender's production queues, and the streams that drain
//! them.

use std::collections::VecDeque;
use std::sync::Arc;

use api::raftpb::{Message, MessageType};
use peer_transport::codec::StreamEncoder;
use peer_transport::queues::{Outbox, Picker, Posts, StreamKind, Streams};

/// Capacity of a stream's outbox, in messages. It is small, so that it sometimes overflows.
const MAX_OUTBOX_MESSAGES: usize = 24;
const MAX_OUTBOX_BYTES: usize = 4 << 10;
/// Maximum number of messages waiting for a `POST` request.
const MAX_QUEUED_POSTS: usize = 8;
const MAX_CONCURRENT_POSTS: usize = 2;

/// The sender's state for one peer. It is reset when the sender's process exits.
#[derive(Debug)]
pub(super) struct Link {
    /// Distinguishes this link from those of the sender's earlier processes.
    pub incarnation: u64,
    pub streams: Streams,
    pub posts: Posts,
    /// Selects among the peer's addresses.
    pub picker: Picker,
    /// The open streams, indexed by [`StreamKind`].
    pub connections: [Option<Connection>; 2],
    /// The streams in the other direction that the sender believes to be open.
    pub incoming: [Option<Incoming>; 2],
}

/// The reading end of a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Incoming {
    pub writer_id: u64,
    /// When a link heartbeat could last have arrived.
    pub heard_at: u64,
}

/// A stream that the receiver has opened.
#[derive(Debug)]
pub(super) struct Connection {
    /// A unique connection number.
    pub number: u64,
    pub reader_id: u64,
    /// Whether a lost packet holds back all later data, which neither end notices.
    pub is_stalled: bool,
    pub outbox: Arc<Outbox>,
    /// The messages that the outbox has accepted but not yet handed out.
    pub accepted: VecDeque<Message>,
    pub encoder: StreamEncoder,
    /// The arrival time of the most recently written bytes.
    pub last_arrival: u64,
    /// Whether a write is already scheduled.
    pub is_writing: bool,
    /// If the stream is broken, the time at which the receiver notices and starts to redial.
    pub broken_at: Option<u64>,
}

impl Link {
    /// Creates a link to the member with these addresses.
    pub fn new(incarnation: u64, addresses: &[String]) -> Self {
        Self {
            incarnation,
            streams: Streams::default(),
            posts: Posts::new(MAX_QUEUED_POSTS, MAX_CONCURRENT_POSTS),
            picker: Picker::new(addresses),
            connections: [None, None],
            incoming: [None, None],
        }
    }

    /// Attaches a new stream. If that closes the previous one, returns its reader's ID and the number
    /// of messages lost.
    pub fn open(&mut self, kind: StreamKind, number: u64, reader_id: u64) -> Option<(u64, usize)> {
        let outbox = Arc::new(Outbox::new(MAX_OUTBOX_MESSAGES, MAX_OUTBOX_BYTES));
        self.streams.attach(kind, Arc::clone(&outbox));
        let old = self.connections[kind as usize].replace(Connection {
            number,
            reader_id,
            is_stalled: false,
            outbox,
            accepted: VecDeque::new(),
            encoder: StreamEncoder::new(kind),
            last_arrival: 0,
            is_writing: false,
            broken_at: None,
        })?;
        Some((old.reader_id, old.outbox.close()?))
    }

    /// Returns the connection with this number, unless it has been replaced.
    pub fn connection(&mut self, kind: StreamKind, number: u64) -> Option<&mut Connection> {
        let connection = self.connections[kind as usize].as_mut();
        connection.filter(|connection| connection.number == number)
    }

    /// Returns whether the receiver knows that it has no stream of this kind.
    pub fn lacks(&self, kind: StreamKind, now: u64) -> bool {
        let connection = self.connections[kind as usize].as_ref();
        connection.is_none_or(|connection| connection.broken_at.is_some_and(|since| since <= now))
    }
}

impl Connection {
    /// Checks the messages that the outbox hands out against those that it accepted. Raft recovers
    /// from most message loss, so no other check would notice a bug here.
    ///
    /// # Panics
    /// If a message is missing, unexpected or out of order.
    pub fn verify_outbox(&mut self, taken: &[Message]) {
        for message in taken {
            loop {
                let first = self.accepted.pop_front();
                let first = first.expect("an outbox gives out only what it has accepted");
                let is_match = first == *message;
                assert!(
                    is_match || is_superseded_by(&first, message),
                    "an outbox has lost {first:?}; next is {message:?}"
                );
                // An identical later message may have superseded this one.
                let again =
                    self.accepted.front() == Some(message) && is_superseded_by(message, message);
                if is_match && !again {
                    break;
                }
            }
        }
    }

    /// Encodes `messages`, duplicating those for which `is_duplicated` holds.
    pub fn encode(
        &mut self,
        messages: &[Message],
        is_duplicated: impl Fn(&Message) -> bool,
    ) -> bytes::BytesMut {
        let mut bytes = bytes::BytesMut::new();
        for message in messages {
            self.encoder.message(message, &mut bytes);
            if is_duplicated(message) {
                self.encoder.message(message, &mut bytes);
            }
        }
        bytes
    }
}

/// Returns whether `later` makes `message` redundant for the follower.
fn is_superseded_by(message: &Message, later: &Message) -> bool {
    let both = [message, later].map(|message| message.r#type);
    both == [MessageType::MsgApp as i32; 2]
        && later.entries.starts_with(&message.entries)
        && message.term == later.term
        && message.commit <= later.commit
}
