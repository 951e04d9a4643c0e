//! Stream writer: sends this member's messages on a connection that a peer opened.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::raftpb::Message;
use bytes::{Bytes, BytesMut};
use threads::InlinePhase;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::codec::StreamEncoder;
use crate::kind::StreamKind;
use crate::outbox::{self, Outbox, Taken};
use crate::peer::Peer;

/// Interval between link heartbeats: a third of the peer's read timeout.
const LINK_HEARTBEAT_INTERVAL: Duration = Duration::from_nanos(5_000_000_000 / 3);

/// Upper bound on the size of a frame without entries.
const FRAME_OVERHEAD_BYTES: usize = 96;

/// Maximum size of a chunk whose allocation is kept for the next one.
const MAX_REUSED_CHUNK_BYTES: usize = 16 << 10;

/// The unbounded response body of a stream request. It encodes when the connection polls it, so it
/// needs no task of its own. If it is dropped before its outbox is closed, it reports the stream as
/// lost.
pub(crate) struct StreamWriter {
    peer: Arc<Peer>,
    kind: StreamKind,
    outbox: Arc<Outbox>,
    encoder: StreamEncoder,
    /// The messages of the current chunk; empty between polls.
    batch: Vec<Message>,
    /// The current chunk; empty between polls.
    chunk: BytesMut,
    heartbeat: Interval,
    ended: bool,
}

impl StreamWriter {
    /// Attaches a stream to the peer. Must be called inside a tokio runtime.
    pub fn attach(peer: Arc<Peer>, kind: StreamKind) -> Self {
        let mut heartbeat = interval_at(
            Instant::now() + LINK_HEARTBEAT_INTERVAL,
            LINK_HEARTBEAT_INTERVAL,
        );
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            outbox: peer.attach(kind),
            peer,
            kind,
            encoder: StreamEncoder::new(kind),
            batch: Vec::new(),
            chunk: BytesMut::new(),
            heartbeat,
            ended: false,
        }
    }

    /// Polls for the next chunk. Returns `None` when the stream is closed.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        match self.outbox.poll_take(cx, &mut self.batch) {
            // The connection's next request must not run inside the Ready loop.
            Poll::Ready(Taken::Closed) if InlinePhase::current() == InlinePhase::Polling => {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(Taken::Closed) => {
                self.ended = true;
                return Poll::Ready(None);
            }
            Poll::Ready(Taken::Batch) => self.encode_batch(),
            Poll::Pending => {
                ready!(self.heartbeat.poll_tick(cx));
                self.encoder.heartbeat(&mut self.chunk);
                // The next tick is registered on the next poll, which follows once this chunk is
                // written.
            }
        }
        let chunk = if self.chunk.len() <= MAX_REUSED_CHUNK_BYTES {
            self.chunk.split()
        } else {
            std::mem::take(&mut self.chunk)
        };
        Poll::Ready(Some(Ok(chunk.freeze())))
    }

    fn encode_batch(&mut self) {
        let out = &mut self.chunk;
        // The estimate can be a few bytes short per entry.
        let estimate: usize = self.batch.iter().map(outbox::size).sum();
        out.reserve(estimate + estimate / 8 + FRAME_OVERHEAD_BYTES);
        for message in self.batch.drain(..) {
            self.encoder.message(&message, out);
        }
        let link = &self.peer.link;
        link.shared.observer.sent(link.id, out.len());
    }
}

impl Drop for StreamWriter {
    fn drop(&mut self) {
        self.peer
            .on_stream_lost(self.kind, &self.outbox, "connection closed");
    }
}
