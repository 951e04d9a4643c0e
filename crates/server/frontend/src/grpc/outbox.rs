//! Bounded message queue between a stream's work and the transport.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::Bytes;

/// Maximum number of queued messages. The work waits while the queue is full.
const MAX_QUEUED_MESSAGES: usize = 8;

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Bytes>,
    /// The work's waker, while it waits for capacity.
    waker: Option<Waker>,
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
            if queue.messages.len() >= MAX_QUEUED_MESSAGES {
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
    /// Removes and returns the next message, if any.
    pub fn take(&self) -> Option<Bytes> {
        let mut queue = lock(&self.0);
        let message = queue.messages.pop_front();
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
