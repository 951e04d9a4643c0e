//! Bounded message queue between a stream's work and the transport.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use in_flight::{Charge, InFlight};
use primitives::{Mutex, MutexGuard};

/// Maximum number of queued messages. The work waits while the queue is full.
const MAX_QUEUED_MESSAGES: usize = 8;
/// Queued bytes from which the work waits before it produces more. The transport accounts only for
/// the message that it has taken.
const PAUSE_BYTES: usize = 16 * 1024;
/// Maximum number of messages in an extended queue. etcd buffers 64 KiB per stream, which is
/// about half as many keep-alive responses.
const MAX_EXTENDED_MESSAGES: usize = 4096;
/// Number of messages in an extended queue that never wait for memory.
const GUARANTEED_EXTENDED_MESSAGES: usize = 512;
/// Memory that a message in an extended queue is assumed to use.
const BYTES_PER_MESSAGE: usize = 128;

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// The work's waker, while it waits for capacity.
    waker: Option<Waker>,
    /// The memory beyond [`MAX_QUEUED_MESSAGES`], if the queue is extended.
    extension: Option<Charge>,
}

impl Queue {
    /// Makes room for one more message. Returns false if the queue is full.
    fn reserve(&mut self) -> bool {
        let count = self.messages.len();
        if count < MAX_QUEUED_MESSAGES {
            return true;
        }
        let Some(extension) = &mut self.extension else {
            return false;
        };
        let is_overdrawn = count >= GUARANTEED_EXTENDED_MESSAGES && extension.pool().is_overdrawn();
        if count >= MAX_EXTENDED_MESSAGES || is_overdrawn {
            return false;
        }
        extension.set(extension.bytes().max(count * BYTES_PER_MESSAGE));
        true
    }

    fn pop(&mut self) -> Option<Bytes> {
        let message = self.messages.pop_front();
        self.bytes -= message.as_ref().map_or(0, Bytes::len);
        if let Some(extension) = &mut self.extension
            && self.messages.is_empty()
            && extension.bytes() > 0
        {
            self.messages = VecDeque::new();
            extension.set(0);
        }
        message
    }
}

/// The sending half of a stream's message queue.
///
/// The work and the body that drains the queue run alternately in one task, so a new message needs
/// no wake-up.
#[derive(Debug)]
pub(super) struct Outbox(Arc<Mutex<Queue>>);

/// The receiving half of a stream's message queue.
#[derive(Debug)]
pub(super) struct OutboxReceiver(Arc<Mutex<Queue>>);

/// Creates a queue and returns both halves.
pub(super) fn new_outbox() -> (Outbox, OutboxReceiver) {
    let queue = Arc::default();
    (Outbox(Arc::clone(&queue)), OutboxReceiver(queue))
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock()
}

impl Outbox {
    /// Queues an encoded message, waiting while the queue is full.
    pub async fn send(&self, encoded: Bytes) {
        let mut encoded = Some(encoded);
        poll_fn(|cx| {
            let mut queue = lock(&self.0);
            if let Some(message) = encoded.take_if(|_| queue.reserve()) {
                queue.bytes += message.len();
                queue.messages.push_back(message);
            }
            if encoded.is_none() && (queue.bytes < PAUSE_BYTES || queue.extension.is_some()) {
                return Poll::Ready(());
            }
            queue.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl OutboxReceiver {
    /// Lets the queue hold many more messages, which must be tiny.
    pub fn extend(&self) {
        lock(&self.0).extension = Some(InFlight::responses().charge(0));
    }

    /// Removes and returns the next message, if any.
    pub fn take(&self) -> Option<Bytes> {
        let mut queue = lock(&self.0);
        let message = queue.pop();
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        message
    }

    /// Returns whether the work waits for messages to be taken.
    pub fn is_blocking_work(&self) -> bool {
        lock(&self.0).waker.is_some()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        lock(&self.0).messages.is_empty()
    }
}
