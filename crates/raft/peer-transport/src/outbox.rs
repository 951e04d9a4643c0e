//! Send queue of one stream connection.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use api::raftpb::{Message, MessageType};
use primitives::{Mutex, MutexGuard};

/// Maximum number of messages in a batch. Each batch is one flush and thus one HTTP chunk.
const MAX_BATCH_MESSAGES: usize = 2048;
/// Size at which a batch takes no further messages.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// The send queue of a connection. Messages still queued when the connection closes are lost.
#[derive(Debug)]
pub struct Outbox {
    capacity: usize,
    capacity_bytes: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queue: VecDeque<Message>,
    bytes: usize,
    waker: Option<Waker>,
    closed: bool,
}

/// The result of [`Outbox::push`].
#[derive(Debug)]
pub enum Pushed {
    /// The message is queued.
    Ok,
    /// The queue is full; the message is to be dropped.
    Full(Message),
    /// The connection is closed; another channel may be tried.
    Closed(Message),
}

/// The result of [`Outbox::poll_take`].
#[derive(Debug)]
pub enum Taken {
    /// The batch has received the next messages, in order.
    Batch,
    /// The outbox is closed, and the connection must close too.
    Closed,
}

impl Outbox {
    /// Creates a queue limited to `capacity` messages and `capacity_bytes`. A single message is
    /// accepted regardless of its size.
    pub fn new(capacity: usize, capacity_bytes: usize) -> Self {
        Self {
            capacity,
            capacity_bytes,
            state: Mutex::new(State {
                queue: VecDeque::new(),
                bytes: 0,
                waker: None,
                closed: false,
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Queues a message.
    pub fn push(&self, message: Message) -> Pushed {
        let size = size(&message);
        let mut state = self.lock();
        if state.closed {
            return Pushed::Closed(message);
        }
        let superseded = state.queue.back().filter(|last| supersedes(&message, last));
        let superseded = superseded.map(self::size);
        let queued = state.queue.len() - usize::from(superseded.is_some());
        let bytes = state.bytes.saturating_sub(superseded.unwrap_or(0));
        if queued >= self.capacity || (queued > 0 && bytes + size > self.capacity_bytes) {
            return Pushed::Full(message);
        }
        if superseded.is_some() {
            state.queue.pop_back();
            state.bytes = bytes;
        }
        state.bytes += size;
        state.queue.push_back(message);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Pushed::Ok
    }

    /// Polls for the next messages to write, and appends them to `batch`.
    pub fn poll_take(&self, cx: &mut Context<'_>, batch: &mut Vec<Message>) -> Poll<Taken> {
        let mut state = self.lock();
        if state.closed {
            return Poll::Ready(Taken::Closed);
        }
        if state.queue.is_empty() {
            match &mut state.waker {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        }
        let mut bytes = 0;
        let mut count = 0;
        for message in state.queue.iter().take(MAX_BATCH_MESSAGES) {
            bytes += size(message);
            count += 1;
            if bytes >= MAX_BATCH_BYTES {
                break;
            }
        }
        state.bytes = state.bytes.saturating_sub(bytes);
        batch.extend(state.queue.drain(..count));
        Poll::Ready(Taken::Batch)
    }

    /// Closes the outbox and drops its messages. Returns their number, or `None` if it was already
    /// closed.
    pub fn close(&self) -> Option<usize> {
        let mut state = self.lock();
        if std::mem::replace(&mut state.closed, true) {
            return None;
        }
        state.bytes = 0;
        let lost = std::mem::take(&mut state.queue);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Some(lost.len())
    }
}

/// Returns whether `message` makes the preceding message redundant. An append without entries
/// carries only the commit index, which the next append also carries. A repeated probe starts with
/// the same entries, because a leader's log only grows during its term; on a slow link, its copies
/// would pile up faster than they are sent.
fn supersedes(message: &Message, before: &Message) -> bool {
    let append = MessageType::MsgApp as i32;
    let is_repeated =
        message.index == before.index && message.entries.len() >= before.entries.len();
    (message.r#type, before.r#type) == (append, append)
        && (before.entries.is_empty() || is_repeated)
        && message.term == before.term
        && message.commit >= before.commit
}

/// Estimates the size of a queued message in bytes.
pub(crate) fn size(message: &Message) -> usize {
    let entries: usize = message
        .entries
        .iter()
        .map(|entry| entry.data.len() + 16)
        .sum();
    entries + message.context.len() + 32
}

#[cfg(test)]
mod tests {
    use api::raftpb::Entry;

    use super::*;

    fn message(data: usize) -> Message {
        Message {
            entries: vec![Entry {
                data: vec![0; data].into(),
                ..Entry::default()
            }],
            ..Message::default()
        }
    }

    fn take(outbox: &Outbox) -> Option<usize> {
        let mut batch = Vec::new();
        match outbox.poll_take(&mut Context::from_waker(Waker::noop()), &mut batch) {
            Poll::Ready(Taken::Batch) => Some(batch.len()),
            Poll::Ready(Taken::Closed) => None,
            Poll::Pending => Some(0),
        }
    }

    #[test]
    fn queue_is_bounded_in_number_and_bytes() {
        let outbox = Outbox::new(3, 1000);
        assert!(matches!(outbox.push(message(5000)), Pushed::Ok));
        assert!(matches!(outbox.push(message(1)), Pushed::Full(_)));
        assert_eq!(take(&outbox), Some(1));
        for _ in 0..3 {
            assert!(matches!(outbox.push(message(1)), Pushed::Ok));
        }
        assert!(matches!(outbox.push(message(1)), Pushed::Full(_)));
        assert_eq!(take(&outbox), Some(3));
        assert_eq!(take(&outbox), Some(0));
        assert!(matches!(outbox.push(message(1)), Pushed::Ok));
        assert_eq!(outbox.close(), Some(1));
        assert_eq!(outbox.close(), None);
        assert!(matches!(outbox.push(message(1)), Pushed::Closed(_)));
        assert_eq!(take(&outbox), None);
    }

    #[test]
    fn append_replaces_preceding_empty_append() {
        let append = |term: u64, commit: u64, entries: usize| Message {
            r#type: MessageType::MsgApp as i32,
            term,
            commit,
            entries: vec![Entry::default(); entries],
            ..Message::default()
        };
        let outbox = Outbox::new(10, 1000);
        for message in [
            append(1, 4, 0),
            append(1, 5, 0),
            append(1, 6, 1),
            append(1, 7, 0),
            append(2, 7, 0),
            Message::default(),
            append(2, 8, 0),
        ] {
            assert!(matches!(outbox.push(message), Pushed::Ok));
        }
        let mut batch = Vec::new();
        let taken = outbox.poll_take(&mut Context::from_waker(Waker::noop()), &mut batch);
        assert!(taken.is_ready());
        let left: Vec<(u64, u64)> = batch.iter().map(|m| (m.term, m.commit)).collect();
        assert_eq!(left, [(1, 6), (1, 7), (2, 7), (0, 0), (2, 8)]);
    }

    #[test]
    fn repeated_probe_is_queued_once() {
        let append = |(term, index, entries): (u64, u64, usize)| Message {
            r#type: MessageType::MsgApp as i32,
            term,
            index,
            entries: vec![Entry::default(); entries],
            ..Message::default()
        };
        for (next, queued) in [
            ((1, 5, 2), 1),
            ((1, 5, 3), 1),
            ((1, 5, 1), 2),
            ((1, 7, 2), 2),
            ((2, 5, 2), 2),
        ] {
            let outbox = Outbox::new(queued, 1000);
            outbox.push(append((1, 5, 2)));
            assert!(matches!(outbox.push(append(next)), Pushed::Ok));
            assert_eq!(take(&outbox), Some(queued), "{next:?}");
        }
    }

    #[test]
    fn batch_ends_with_the_message_that_fills_it() {
        let outbox = Outbox::new(4096, usize::MAX);
        for _ in 0..5 {
            outbox.push(message(100 << 10));
        }
        assert_eq!(take(&outbox), Some(3));
        assert_eq!(take(&outbox), Some(2));
        for _ in 0..3000 {
            outbox.push(message(0));
        }
        assert_eq!(take(&outbox), Some(MAX_BATCH_MESSAGES));
        assert_eq!(take(&outbox), Some(3000 - MAX_BATCH_MESSAGES));
    }
}
