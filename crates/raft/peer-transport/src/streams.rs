//! Channel selection: routes a message to one of a peer's streams or to the pipeline.

use std::sync::Arc;

use api::raftpb::{Message, MessageType};
use primitives::{Mutex, MutexGuard};

use crate::kind::StreamKind;
use crate::outbox::{Outbox, Pushed};

/// The streams that a peer has opened to receive this member's messages, by kind.
#[derive(Debug, Default)]
pub struct Streams {
    outboxes: [Mutex<Option<Arc<Outbox>>>; 2],
}

/// The result of [`Streams::send`].
#[derive(Debug)]
pub enum Sent {
    /// The message is queued on this stream.
    Queued(StreamKind),
    /// This stream's queue is full; the message is to be dropped.
    Full(StreamKind, Message),
    /// No suitable stream is open; the message needs a `POST`.
    NoStream(Message),
}

impl Streams {
    fn outbox(&self, kind: StreamKind) -> MutexGuard<'_, Option<Arc<Outbox>>> {
        self.outboxes[kind as usize].lock()
    }

    /// Queues a message on the best available stream. Never blocks.
    pub fn send(&self, mut message: Message) -> Sent {
        let kind = message.r#type;
        let streams: &[StreamKind] = if kind == MessageType::MsgApp as i32 {
            &[StreamKind::MsgApp, StreamKind::Message]
        } else if kind == MessageType::MsgSnap as i32 {
            &[]
        } else {
            &[StreamKind::Message]
        };
        for stream in streams {
            let Some(outbox) = self.outbox(*stream).clone() else {
                continue;
            };
            match outbox.push(message) {
                Pushed::Ok => return Sent::Queued(*stream),
                Pushed::Full(message) => return Sent::Full(*stream, message),
                Pushed::Closed(unsent) => message = unsent,
            }
        }
        Sent::NoStream(message)
    }

    /// Attaches a newly opened stream. Returns the previous one of that kind, which the caller must
    /// close.
    pub fn attach(&self, kind: StreamKind, outbox: Arc<Outbox>) -> Option<Arc<Outbox>> {
        self.outbox(kind).replace(outbox)
    }

    /// Detaches and returns the stream of a kind, which the caller must close.
    pub fn detach(&self, kind: StreamKind) -> Option<Arc<Outbox>> {
        self.outbox(kind).take()
    }

    /// Detaches and closes a stream that has failed. Returns true if it was still open.
    /// Messages may then have been lost, even ones already taken, so the caller must report the
    /// peer as unreachable.
    pub fn close_failed(&self, kind: StreamKind, outbox: &Arc<Outbox>) -> bool {
        let mut attached = self.outbox(kind);
        if attached
            .as_ref()
            .is_some_and(|now| Arc::ptr_eq(now, outbox))
        {
            *attached = None;
        }
        drop(attached);
        outbox.close().is_some()
    }
}
