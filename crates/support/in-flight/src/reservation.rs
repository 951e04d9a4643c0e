//! Reservations: memory that is allocated only once there is room for it.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use crate::InFlight;
use crate::queue::{Queue, Ticket};

/// The waiters buffer too much data, and this one was the last in line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected;

/// Room in a pool, or a place in its queue. Dropping it releases either.
#[derive(Debug)]
pub struct Reservation {
    pool: InFlight,
    client: Option<SocketAddr>,
    ticket: Ticket,
    /// The bytes that were requested.
    requested: usize,
    bytes: usize,
    is_granted: bool,
    depends_on_client: bool,
}

impl Reservation {
    pub(crate) fn new(
        pool: InFlight,
        client: Option<SocketAddr>,
        bytes: usize,
        may_be_rejected: bool,
    ) -> Self {
        let limit = pool.0.limit.load(Relaxed);
        let push = |queue: &mut Queue| queue.push(client, bytes, may_be_rejected, limit);
        let ticket = pool.0.update(push);
        if may_be_rejected && pool.is_overdrawn() && pool.0.update(Queue::reject_last) {
            pool.record_eviction();
        }
        Self {
            pool,
            client,
            ticket,
            requested: bytes,
            bytes,
            is_granted: false,
            depends_on_client: false,
        }
    }

    /// Polls until there is room.
    ///
    /// # Errors
    /// The pool [is overdrawn](InFlight::is_overdrawn).
    pub fn poll_granted(&mut self, cx: &Context<'_>) -> Poll<Result<(), Rejected>> {
        if self.is_granted {
            return Poll::Ready(Ok(()));
        }
        let result = self.pool.0.update(|queue| {
            match queue.waiters.get_mut(&self.ticket) {
                Some(waiter) => waiter.waker = Some(cx.waker().clone()),
                None if queue.rejected.contains(&self.ticket) => return Poll::Ready(Err(Rejected)),
                None => return Poll::Ready(Ok(())),
            }
            Poll::Pending
        });
        self.is_granted = result == Poll::Ready(Ok(()));
        result
    }

    /// Returns the size of this reservation.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of a granted reservation without waiting. Later reservations wait instead.
    pub fn resize(&mut self, bytes: usize) {
        if self.is_granted && bytes != self.bytes {
            let (pool, before) = (&self.pool.0, std::mem::replace(&mut self.bytes, bytes));
            let reserved = &pool.reserved;
            pool.update(|_| reserved.store(reserved.load(Relaxed) - before + bytes, Relaxed));
        }
    }

    /// Sets whether the holder is waiting for its client. If it is dropped meanwhile, its client has
    /// stalled or left, and the newest waiter gets the room.
    pub const fn set_depends_on_client(&mut self, depends: bool) {
        self.depends_on_client = depends;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let pool = &self.pool.0;
        pool.update(|queue| {
            queue.credit(self.client, self.requested);
            let was_granted = queue.waiters.remove(&self.ticket).is_none()
                && !queue.rejected.remove(&self.ticket);
            if was_granted {
                pool.reserved.fetch_sub(self.bytes, Relaxed);
                queue.prefers_newest |= self.depends_on_client;
            }
        });
    }
}
