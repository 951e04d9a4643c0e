//! Backlog: responses that were received, but not consumed yet.
//!
//! A server compacts its history whether or not a client has received it, so receiving must not wait
//! for a slow consumer. A decoded response is several times larger than its encoding, and can keep a
//! whole receive buffer alive. So only a response that finds the backlog empty stays decoded.

use std::sync::Arc;

use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::Error;
use crate::transport::decode::{Pairs, decode};

/// Capacity of a backlog in bytes.
pub const MAX_BYTES: u32 = 256 << 20;
/// Bytes that a response takes beyond its encoding: its slot, and the allocator's share.
const OVERHEAD_BYTES: usize = 64;

type Slot<M> = (Stored<M>, OwnedSemaphorePermit);

enum Stored<M> {
    Decoded(Box<M>),
    Encoded(Vec<u8>),
}

/// Adds responses to a backlog. They are discarded if the [`Receiver`] is gone.
#[derive(Debug)]
pub struct Sender<M> {
    slots: mpsc::UnboundedSender<Slot<M>>,
    room: Arc<Semaphore>,
    capacity: u32,
}

/// Takes responses from a backlog.
#[derive(Debug)]
pub struct Receiver<M> {
    slots: mpsc::UnboundedReceiver<Slot<M>>,
}

/// The backlog has no room for a response.
pub(crate) struct Full;

/// Creates a backlog of `capacity` bytes. While it is empty, it takes a response of any size.
pub fn channel<M>(capacity: u32) -> (Sender<M>, Receiver<M>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let sender = Sender {
        slots: sender,
        room: Arc::new(Semaphore::new(capacity as usize)),
        capacity,
    };
    let receiver = Receiver { slots: receiver };
    (sender, receiver)
}

impl<M: Message> Sender<M> {
    /// Adds a response once there is room.
    pub async fn send(&self, response: M) {
        let room = Arc::clone(&self.room).acquire_many_owned(self.cost(&response));
        let room = room.await.expect("the semaphore is never closed");
        self.add(response, room);
    }

    pub(crate) fn try_send(&self, response: M) -> Result<(), Full> {
        let room = Arc::clone(&self.room).try_acquire_many_owned(self.cost(&response));
        self.add(response, room.map_err(|_| Full)?);
        Ok(())
    }

    fn add(&self, response: M, room: OwnedSemaphorePermit) {
        let is_next = self.room.available_permits() + room.num_permits() == self.capacity as usize;
        let stored = if is_next {
            Stored::Decoded(Box::new(response))
        } else {
            Stored::Encoded(response.encode_to_vec())
        };
        let _ = self.slots.send((stored, room));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.room.available_permits() == self.capacity as usize
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.slots.is_closed()
    }

    fn cost(&self, response: &M) -> u32 {
        let bytes = u32::try_from(response.encoded_len() + OVERHEAD_BYTES);
        bytes.unwrap_or(u32::MAX).min(self.capacity)
    }
}

impl<M: Message + Default + 'static> Receiver<M> {
    /// Returns the oldest response, or `None` after the last one of a dropped [`Sender`]. Cancel safe.
    pub async fn recv(&mut self) -> Result<Option<M>, Error> {
        match self.slots.recv().await {
            None => Ok(None),
            Some((Stored::Decoded(response), _)) => Ok(Some(*response)),
            Some((Stored::Encoded(encoded), _)) => Ok(Some(decode(encoded.into(), Pairs::Copied)?)),
        }
    }

    /// Returns whether no response is waiting.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_backlog_is_bounded_in_bytes_but_takes_any_single_response() {
        let (sender, mut receiver) = channel(1000);
        for (length, fitting) in [(30, 10), (400, 2), (5000, 1)] {
            let response = "x".repeat(length);
            for _ in 0..fitting {
                sender.send(response.clone()).now_or_never().unwrap();
            }
            assert!(sender.send(response.clone()).now_or_never().is_none());
            for _ in 0..fitting {
                assert_eq!(receiver.recv().await.unwrap().unwrap(), response);
            }
            assert!(sender.is_empty());
        }
    }
}
