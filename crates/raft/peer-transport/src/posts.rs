//! Pipeline queue: messages waiting for their own `POST`.

use std::collections::VecDeque;

use api::raftpb::Message;
use primitives::Mutex;

/// The pipeline's queue and its worker count.
#[derive(Debug)]
pub struct Posts {
    capacity: usize,
    workers: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Message>,
    workers: usize,
    closed: bool,
}

/// The result of [`Posts::push`].
#[derive(Debug)]
pub enum Posted {
    /// The message is queued for a running worker.
    Queued,
    /// The message is queued, and the caller must start a worker that calls [`Posts::next`] until
    /// it returns `None`.
    NeedsWorker,
    /// The queue is full; the message is to be dropped.
    Full(Box<Message>),
    /// The queue is closed.
    Closed,
}

impl Posts {
    /// Creates a queue for `capacity` messages and at most `workers` workers.
    pub fn new(capacity: usize, workers: usize) -> Self {
        Self {
            capacity,
            workers,
            state: Mutex::default(),
        }
    }

    /// Queues a message.
    pub fn push(&self, message: Message) -> Posted {
        let mut state = self.state.lock();
        if state.closed {
            return Posted::Closed;
        }
        if state.queue.len() >= self.capacity {
            return Posted::Full(Box::new(message));
        }
        state.queue.push_back(message);
        if state.workers < self.workers {
            state.workers += 1;
            return Posted::NeedsWorker;
        }
        Posted::Queued
    }

    /// Returns the next message to post. A worker that gets `None` must exit.
    pub fn next(&self) -> Option<Message> {
        let mut state = self.state.lock();
        let next = state.queue.pop_front();
        if next.is_none() {
            state.workers -= 1;
        }
        next
    }

    /// Drops the queued messages and rejects further ones.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_start_up_to_the_limit_and_exit_when_idle() {
        let posts = Posts::new(3, 2);
        let post = || posts.push(Message::default());
        assert!(matches!(post(), Posted::NeedsWorker));
        assert!(matches!(post(), Posted::NeedsWorker));
        assert!(matches!(post(), Posted::Queued));
        assert!(matches!(post(), Posted::Full(_)));
        for _ in 0..3 {
            assert!(posts.next().is_some());
        }
        assert!(posts.next().is_none());
        assert!(matches!(post(), Posted::NeedsWorker));
        posts.close();
        assert!(posts.next().is_none());
        assert!(matches!(post(), Posted::Closed));
    }
}
