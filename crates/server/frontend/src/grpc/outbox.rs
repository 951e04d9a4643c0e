//! Bounded message queue between a stream's work and the transport.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::Bytes;
use threads::Charge;

/// Maximum number of queued messages. The work waits while the queue is full.
const MAX_QUEUED_MESSAGES: usize = 8;
/// Maximum number of messages in an extended queue. etcd buffers 64 KiB per stream, which is
/// about half as many keep-alive responses.
const MAX_EXTENDED_MESSAGES: usize = 4096;
/// Memory that a message in an extended queue is assumed to use.
const BYTES_PER_MESSAGE: usize = 128;
/// Memory that the extensions of all queues of a server may use.
const MAX_EXTENSION_BYTES: usize = 32 << 20;

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Bytes>,
    /// The work's waker, while it waits for capacity.
    waker: Option<Waker>,
    /// The memory beyond [`MAX_QUEUED_MESSAGES`], if the queue is extended.
    extension: Option<Charge<Self>>,
}

impl Queue {
    /// Makes room for one more message. Returns false if the queue is full.
    fn reserve(&mut self) -> bool {
        let count = self.messages.len();
        if count < MAX_QUEUED_MESSAGES {
            return true;
        }
        let has_room =
            count < MAX_EXTENDED_MESSAGES && Charge::<Self>::total() < MAX_EXTENSION_BYTES;
        let Some(extension) = self.extension.as_mut().filter(|_| has_room) else {
            return false;
        };
        extension.set(extension.bytes().max(count * BYTES_PER_MESSAGE));
        true
    }

    fn pop(&mut self) -> Option<Bytes> {
        let message = self.messages.pop_front();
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
pub(crate) struct Outbox(Arc<Mutex<Queue>>);

/// The receiving half of a stream's message queue.
#[derive(Debug)]
pub(super) struct OutboxReceiver(Arc<Mutex<Queue>>);

/// Creates a queue and returns both halves.
pub(super) fn new_outbox() -> (Outbox, OutboxReceiver) {
    let queue = Arc::default();
    (Outbox(Arc::clone(&queue)), OutboxReceiver(queue))
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Outbox {
    /// Queues an encoded message, waiting while the queue is full.
    pub async fn send(&self, encoded: Bytes) {
        let mut encoded = Some(encoded);
        poll_fn(|cx| {
            let mut queue = lock(&self.0);
            if !queue.reserve() {
                queue.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            queue.messages.extend(encoded.take());
            Poll::Ready(())
        })
        .await;
    }
}

impl OutboxReceiver {
    /// Lets the queue hold many more messages, which must be tiny.
    pub fn extend(&self) {
        lock(&self.0).extension.get_or_insert_default();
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

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        lock(&self.0).messages.is_empty()
    }
}
