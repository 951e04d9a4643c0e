//! Reservations: memory that is allocated only once there is room for it.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use crate::InFlight;
use crate::queue::{Ticket, Waiter};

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
    bytes: usize,
    /// The bytes added by [`Self::grow`].
    growth: usize,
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
        let waiter = Waiter {
            bytes,
            may_be_rejected,
            waker: None,
        };
        let ticket = pool.0.update(|queue| queue.push(client, waiter));
        if may_be_rejected && pool.is_overdrawn() && pool.0.update(|queue| queue.reject_last()) {
            pool.record_eviction();
        }
        Self {
            pool,
            client,
            ticket,
            bytes,
            growth: 0,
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
        self.bytes + self.growth
    }

    /// Grows a granted reservation to `bytes` without waiting. Later reservations wait instead.
    pub fn grow(&mut self, bytes: usize) {
        let growth = bytes.saturating_sub(self.bytes());
        if self.is_granted && growth > 0 {
            self.growth += growth;
            let pool = &self.pool.0;
            pool.update(|_| pool.reserved.fetch_add(growth, Relaxed));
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
            queue.credit(self.client, self.bytes);
            let was_granted = queue.waiters.remove(&self.ticket).is_none()
                && !queue.rejected.remove(&self.ticket);
            if was_granted {
                pool.reserved.fetch_sub(self.bytes(), Relaxed);
                queue.prefers_newest |= self.depends_on_client;
            }
        });
    }
}
