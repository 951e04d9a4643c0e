//! Backlog: responses that were received, but not consumed yet.
//!
//! A server compacts its history whether or not a client has received it, so receiving must not wait
//! for a slow consumer. The responses are stored encoded. A decoded one is several times larger, and
//! can keep a whole receive buffer alive.

use std::marker::PhantomData;
use std::sync::Arc;

use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::Error;
use crate::transport::frame::decode;

/// Capacity of a backlog in bytes.
pub const MAX_BYTES: u32 = 256 << 20;
/// Bytes that a response takes beyond its encoding: its slot, and the allocator's share.
const OVERHEAD_BYTES: usize = 64;

type Slot = (Vec<u8>, OwnedSemaphorePermit);

/// Adds responses to a backlog. They are discarded if the [`Receiver`] is gone.
#[derive(Debug)]
pub struct Sender<M> {
    slots: mpsc::UnboundedSender<Slot>,
    room: Arc<Semaphore>,
    capacity: u32,
    message_type: PhantomData<fn(M)>,
}

/// Takes responses from a backlog.
#[derive(Debug)]
pub struct Receiver<M> {
    slots: mpsc::UnboundedReceiver<Slot>,
    message_type: PhantomData<fn() -> M>,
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
        message_type: PhantomData,
    };
    let receiver = Receiver {
        slots: receiver,
        message_type: PhantomData,
    };
    (sender, receiver)
}

impl<M: Message> Sender<M> {
    /// Adds a response once there is room.
    pub async fn send(&self, response: &M) {
        let room = Arc::clone(&self.room).acquire_many_owned(self.cost(response));
        let room = room.await.expect("the semaphore is never closed");
        let _ = self.slots.send((response.encode_to_vec(), room));
    }

    pub(crate) fn try_send(&self, response: &M) -> Result<(), Full> {
        let room = Arc::clone(&self.room).try_acquire_many_owned(self.cost(response));
        let room = room.map_err(|_| Full)?;
        let _ = self.slots.send((response.encode_to_vec(), room));
        Ok(())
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

impl<M: Message + Default> Receiver<M> {
    /// Returns the oldest response, or `None` after the last one of a dropped [`Sender`]. Cancel safe.
    pub async fn recv(&mut self) -> Result<Option<M>, Error> {
        let Some((encoded, _room)) = self.slots.recv().await else {
            return Ok(None);
        };
        decode(encoded.into()).map(Some).map_err(Error::Rpc)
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
                sender.send(&response).now_or_never().unwrap();
            }
            assert!(sender.send(&response).now_or_never().is_none());
            for _ in 0..fitting {
                assert_eq!(receiver.recv().await.unwrap().unwrap(), response);
            }
            assert!(sender.is_empty());
        }
    }
}
